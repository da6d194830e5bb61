package bucket_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/sim/sched"
)

// plainBody is a body without checksums.
type plainBody struct{ *strings.Reader }

func (plainBody) Sums() (object.BodyDigests, error) { return object.BodyDigests{ETag: "etag"}, nil }

func (plainBody) SSEC() *ssec.Key { return nil }

func putObject(ctx context.Context, n *node.Node, b bucket.Bucket) error {
	body := plainBody{strings.NewReader("content")}
	_, err := n.Objects().Put(ctx, &b, "key", nil, body.Size(), body, object.WriteOptions{})
	return err
}

func insertItem(ctx context.Context, n *node.Node, b bucket.Bucket) error {
	_, err := n.K2VStore().Insert(ctx, k2v.Write{Key: k2v.Key{Bucket: b.ID, PK: "pk", SK: "sk"},
		Value: k2v.Value{Bytes: []byte("content")}})
	return err
}

var errLost = errors.New("the test has dropped the request")

// A write is stored on node 0 before the lock, and on node 2, which misses the lock, after the check for emptiness.
// That check must not rely on nodes 1 and 2.
func TestDeletionReadsOnlyLockedReplicas(t *testing.T) {
	for _, c := range []struct {
		mutant, writeMethod, checkMethod string
		write                            func(context.Context, *node.Node, bucket.Bucket) error
	}{
		{"bucket: objects are checked on replicas without the lock", "table.write", "table.list", putObject},
		{"bucket: items are checked on replicas without the lock", "k2v.merge", "k2v.has_items", insertItem},
	} {
		for _, mutant := range sched.MutantsToTest(c.mutant) {
			w := newTestCluster(t, 0, mutant)
			b, err := w.create(0, "photos", "me")
			if err != nil {
				t.Fatal(err)
			}
			w.run(time.Second)

			w.onRequest = func(ctx context.Context, from, to int, method string) error {
				switch {
				case from == 0 && to == 2 && method == c.writeMethod:
					return w.Machines[to].Env.Sleep(ctx, 300*time.Millisecond)
				case from == 0 && to == 1 && method == c.writeMethod,
					from == 1 && to == 2 && method == "table.write",
					from == 1 && to == 0 && method == c.checkMethod:
					return errLost
				}
				return nil
			}
			writer, errWrite := w.Machines[0], errors.New("the write has not returned")
			writer.Env.Go("write", func() { errWrite = c.write(writer.Env.Background(), writer.Node, b) })
			errDelete := w.deleteBucket(1, b.Name)
			w.run(time.Second)

			if lost := errWrite == nil && errDelete == nil; lost != (mutant != "") {
				t.Errorf("%s, mutant %q: write: %v; deletion: %v", c.checkMethod, mutant, errWrite, errDelete)
			}
		}
	}
}

// A replica that has missed the lock gets it again, so the deletion survives the failure of one that has it.
func TestDeletionResendsLock(t *testing.T) {
	w := newTestCluster(t, 0)
	if _, err := w.create(0, "photos", "me"); err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)

	missed := false
	w.onRequest = func(_ context.Context, from, to int, method string) error {
		if from == 1 && to == 2 && method == "table.write" && !missed {
			missed = true
			return errLost
		}
		if to == 0 && (method == "table.list" || method == "k2v.has_items") {
			return errLost
		}
		return nil
	}
	if err := w.deleteBucket(1, "photos"); err != nil || !missed {
		t.Errorf("deletion: %v; the lock was dropped: %v", err, missed)
	}
}
