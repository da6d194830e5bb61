package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
)

func TestMain(m *testing.M) { proctest.Main(m) }

// settleTimeout is the time within which a node must report a change.
const settleTimeout = 2 * time.Minute

// populatedCluster is a cluster together with the objects written to it. Each object is written through the
// node that created its bucket.
type populatedCluster struct {
	*cluster.Cluster
	t       *proctest.T
	objects []content.Content
	buckets uint64 // they are named stock0, stock1 and so on
}

func startPopulatedCluster(t *proctest.T, o cluster.Options) *populatedCluster {
	return &populatedCluster{Cluster: t.StartThreeNodes(o), t: t}
}

// writeAndVerify creates a bucket with a small, a large and a compressible object through each running node, and
// then reads all objects written so far through each of them.
func (c *populatedCluster) writeAndVerify() {
	var up []*minio.Core
	for i, client := range c.t.Clients(c.Cluster) {
		if c.Nodes[i].Running() {
			up = append(up, client)
		}
	}
	for _, client := range up {
		id := c.buckets
		c.buckets++
		bucket := fmt.Sprint("stock", id)
		makeBucket(c.t, client, bucket)
		for _, v := range []content.Content{{ID: id, Size: 100}, {ID: id, Size: 100_000},
			{ID: id, Size: 50_000, Compressible: true}} {
			putObject(c.t, client, bucket, fmt.Sprint(v.Size), v)
			c.objects = append(c.objects, v)
		}
	}
	for _, client := range up {
		for _, v := range c.objects {
			expectObject(c.t, client, fmt.Sprint("stock", v.ID), fmt.Sprint(v.Size), v)
		}
	}
}

// awaitCluster waits until all nodes are ready, and connected to each other.
func awaitCluster(t *proctest.T, c *cluster.Cluster) {
	t.Helper()
	t.Must(c.WaitReady(t.Context()))
	t.Must(c.WaitConnected(t.Context()))
}

// restartWith stops a node, and starts it with a binary.
func restartWith(t *proctest.T, n *cluster.Node, binary string) {
	t.Helper()
	t.Must(n.Stop(t.Context()))
	n.SetBinary(binary)
	t.Get(n.Restart(t.Context()))
}

// changeCapacity applies a layout in which a node has another capacity.
func changeCapacity(t *proctest.T, n *cluster.Node) {
	t.Command(n, "layout", "assign", n.Name, "--capacity", "1G")
	t.Command(n, "layout", "apply", "--confirm", "usable_capacity_reduced")
}

func makeBucket(t *proctest.T, client *minio.Core, bucket string) {
	t.Helper()
	t.Must(client.MakeBucket(t.Context(), bucket, minio.MakeBucketOptions{}))
}

func putObject(t *proctest.T, client *minio.Core, bucket, key string, v content.Content) {
	t.Helper()
	t.Get(client.PutObject(t.Context(), bucket, key, v.Reader(), v.Size, "", "", minio.PutObjectOptions{}))
}

func expectObject(t *proctest.T, client *minio.Core, bucket, key string, want content.Content) {
	t.Helper()
	t.Must(verifyObject(t.Context(), client, bucket, key, want))
}

// verifyObject reads an object, and returns an error unless it has the wanted content.
func verifyObject(ctx context.Context, client *minio.Core, bucket, key string, want content.Content) error {
	body, info, _, err := client.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return fmt.Errorf("GET %s at %s: %w", key, client.EndpointURL(), err)
	}
	defer body.Close()
	got, err := content.ReadAndVerify(body)
	if err != nil || got != want || info.Size != want.Size {
		return fmt.Errorf("GET %s at %s: got %+v of announced size %d, want %+v: %v", key, client.EndpointURL(), got,
			info.Size, want, err)
	}
	return nil
}

// writeAndReadBack is like putObject and expectObject, for a client in the background.
func writeAndReadBack(ctx context.Context, client *minio.Core, bucket, key string, v content.Content) error {
	if _, err := client.PutObject(ctx, bucket, key, v.Reader(), v.Size, "", "", minio.PutObjectOptions{}); err != nil {
		return fmt.Errorf("PUT %s at %s: %w", key, client.EndpointURL(), err)
	}
	return verifyObject(ctx, client, bucket, key, v)
}

// repeatDuring calls request in the background, again and again, while disturb runs. No call may fail.
func repeatDuring(t *proctest.T, interval time.Duration, request func() error, disturb func()) {
	t.Helper()
	var isOver atomic.Bool
	result := make(chan error)
	go func() {
		var err error
		for tick := time.Tick(interval); err == nil && !isOver.Load(); <-tick {
			err = request()
		}
		result <- err
	}()
	stop := sync.OnceValue(func() error {
		isOver.Store(true)
		return <-result
	})
	defer stop()
	disturb()
	t.Must(stop())
}

// awaitOutput repeats a command until it succeeds and its output contains text.
func awaitOutput(t *proctest.T, n *cluster.Node, text string, args ...string) {
	t.Helper()
	t.Eventually(settleTimeout, func() error {
		out, err := n.RunCommand(t.Context(), args...)
		if err == nil && !strings.Contains(out, text) {
			err = fmt.Errorf("output of %s does not contain %q:\n%s", n.Name, text, out)
		}
		return err
	})
}

// awaitLogText polls often, so that the caller can interrupt what the text announces.
func awaitLogText(t *proctest.T, n *cluster.Node, text string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), settleTimeout)
	defer cancel()
	t.Must(cluster.Poll(ctx, 50*time.Millisecond, func() error {
		if !strings.Contains(string(t.Get(os.ReadFile(n.LogFile))), text) {
			return fmt.Errorf("%s did not log %q:\n%s", n.Name, text, n.LogTail(5))
		}
		return nil
	}))
}

func expectErrorText(t *proctest.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("want an error with %q, got: %v", text, err)
	}
}

// expectRefusal runs a command that must fail with text.
func expectRefusal(t *proctest.T, n *cluster.Node, text string, args ...string) {
	t.Helper()
	_, err := n.RunCommand(t.Context(), args...)
	expectErrorText(t, err, text)
}
