package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
)

// TestJoin creates a three-zone cluster with three commands and checks the messages along the way.
func TestJoin(test *testing.T) {
	t := proctest.StartParallel(test)
	ctx, opts := t.Context(), t.Options()
	c := t.Own(cluster.StartFirstNode(ctx, opts, 3))
	expectWaitingForNodes(t, c, "2 more nodes needed")
	t.Must(c.AddNode(ctx, opts))
	expectWaitingForNodes(t, c, "1 more node needed")
	t.Must(c.AddNode(ctx, opts))
	t.Must(c.CreateDefaultKey(ctx))

	t.Log("a token cannot be used twice")
	_, err := cluster.RunStandalone(ctx, t.Options(), "join", t.Get(c.JoinToken(ctx, 0)), "--zone", "zone4")
	expectErrorText(t, err, "token")

	t.Log("objects written through one node can be read through the others")
	const bucket = "across"
	clients := t.Clients(c)
	makeBucket(t, clients[0], bucket)
	for i, writer := range clients {
		for j, size := range []int64{100, 5000, 3 << 20} {
			v := content.Content{ID: uint64(10*i + j), Size: size}
			putObject(t, writer, bucket, fmt.Sprint(v.ID), v)
			for _, reader := range clients {
				expectObject(t, reader, bucket, fmt.Sprint(v.ID), v)
			}
		}
	}

	t.Log("SIGTERM ends all three cleanly, and granary server starts them again")
	t.Must(c.Stop(ctx))
	for _, n := range c.Nodes {
		t.Must(n.Start())
	}
	t.Must(c.WaitReady(ctx))
	large := content.Content{ID: 2, Size: 3 << 20}
	expectObject(t, t.Get(c.S3Client(1)), bucket, "2", large)

	t.Log("a node that lost everything but its key joins again by one command")
	t.Must(c.WipeAndRejoin(ctx, c.Nodes[2]))
	expectObject(t, t.Get(c.S3Client(2)), bucket, "2", large)
}

// expectWaitingForNodes sends an S3 request to every node and expects status 503 with a message that contains
// what.
func expectWaitingForNodes(t *proctest.T, c *cluster.Cluster, what string) {
	for i, client := range t.Clients(c) {
		_, err := client.ListBuckets(t.Context())
		if e := minio.ToErrorResponse(err); e.StatusCode != 503 || !strings.Contains(e.Message, what) {
			t.Errorf("%s answers %d %s: %v, want 503 and %q", c.Nodes[i].Name, e.StatusCode, e.Code, err, what)
		}
	}
}
