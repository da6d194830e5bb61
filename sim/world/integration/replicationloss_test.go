package integration

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/route"
	"granary/core/node"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
)

// After a node is declared lost, the destination may hold the last copy of objects and items. It receives no request
// until the operator confirms the recovery, or sets the destination again.
func TestLossSuspendsReplication(t *testing.T) {
	t.Run("confirm", func(t *testing.T) { testLossSuspendsReplication(t, true) })
	t.Run("set again", func(t *testing.T) { testLossSuspendsReplication(t, false) })
}

func testLossSuspendsReplication(t *testing.T, confirms bool) {
	w, c, e := newReplicatedBucket(t, 1, true, func(*testWorld) {})
	itemRequests := 0
	w.Outside["k2v.example.org"] = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		itemRequests++
		_, _ = io.Copy(io.Discard, r.Body)
		rw.WriteHeader(http.StatusServiceUnavailable) // so that the item is still being retried after the loss
	})
	onNode := func(f func(context.Context, *node.Node, bucket.Bucket, bucket.ReplicationTarget) error) {
		w.runAsClient(t, func(ctx context.Context) error {
			return w.RunOn(ctx, w.anyRunningMachine(), func(ctx context.Context, n *node.Node) error {
				b, err := n.Buckets().ByName(ctx, "photos")
				if err != nil {
					return err
				}
				return f(ctx, n, b, *b.Replication)
			})
		})
	}
	onNode(func(ctx context.Context, n *node.Node, b bucket.Bucket, to bucket.ReplicationTarget) error {
		to.K2VEndpoint = "http://k2v.example.org"
		if err := n.Buckets().SetReplication(ctx, b, &to); err != nil {
			return err
		}
		return n.K2VStore().InsertBatch(ctx,
			[]k2v.Write{{Key: k2v.Key{Bucket: b.ID, PK: "p", SK: "s"}, Value: k2v.Value{Bytes: []byte("v")}}})
	})
	if e.settle(t); itemRequests == 0 {
		t.Fatal("the item is not being replicated")
	}

	lost := w.Machines[len(w.Machines)-1]
	w.Destroy(lost)
	w.mustRun(t, time.Minute)
	onNode(func(ctx context.Context, n *node.Node, _ bucket.Bucket, _ bucket.ReplicationTarget) error {
		return n.Cluster().MarkNodeLost(ctx, lost.ID)
	})
	w.mustRun(t, 2*time.Minute)
	e.log, itemRequests = nil, 0
	c.expect(204, "DELETE", "/photos/from-before", nil)
	w.mustRun(t, 3*time.Minute)
	if s := w.replicationBacklog(t); len(e.log) > 0 || itemRequests > 0 || !strings.Contains(s.Error, "declared lost") {
		t.Errorf("status %+v; %d K2V requests; S3 requests: %q", s, itemRequests, e.log)
	}

	if !hasWarning(t, w, 0, "confirming would overwrite or delete up to 1 object") {
		t.Error("the status does not announce the deletion")
	}

	if confirms {
		answerOf[route.EmptyResponse](c, "POST", "/v1/merge/confirm", "")
	} else {
		onNode(func(ctx context.Context, n *node.Node, b bucket.Bucket, to bucket.ReplicationTarget) error {
			to.K2VEndpoint = ""
			return n.Replicator().SetDestination(ctx, b, &to)
		})
	}
	if e.settle(t); len(w.describeObjects(t, "there")) > 0 {
		t.Errorf("replication has not resumed: the destination has %q", w.describeObjects(t, "there"))
	}
	if paused := w.AwaitsConfirmation(); paused == confirms {
		t.Errorf("lifecycle rules are paused: %t", paused)
	}
}
