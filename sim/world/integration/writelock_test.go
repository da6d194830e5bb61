package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

func insertPlain(ctx context.Context, n *node.Node, b bucket.Bucket) error {
	_, err := n.K2VStore().Insert(ctx, k2v.Write{
		Key:   k2v.Key{Bucket: b.ID, PK: "pk", SK: "sk"},
		Value: k2v.Value{Bytes: []byte("content")},
	})
	return err
}

// threeZones returns a world of three zones with round trips of 100 ms.
func threeZones(t *testing.T, mutants ...string) *testWorld {
	t.Helper()
	w, err := newFormedCluster(t, world.DefaultOptions(7, presetTopology(t, "3dc-100ms-flat")), mutants...)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *testWorld) makeBucket(t *testing.T, name string) (b bucket.Bucket) {
	t.Helper()
	if _, err := w.MakeBucket(name); err != nil {
		t.Fatal(err)
	}
	return w.bucketOf(t, name)
}

// bucketOf returns the bucket with a name.
func (w *testWorld) bucketOf(t *testing.T, name string) (b bucket.Bucket) {
	t.Helper()
	err := w.WithBucket(name, func(_ context.Context, _ *bucket.Store, found bucket.Bucket) error {
		b = found
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// deletionRace deletes a bucket at one node, and writes into it at another one that much later. It returns
// how both ended.
func deletionRace(t *testing.T, w *testWorld, b bucket.Bucket, later time.Duration,
	write func(context.Context, *node.Node, bucket.Bucket) error) (deleted, put error) {
	t.Helper()
	err := w.Do(time.Minute, func(ctx context.Context) error {
		g := rt.NewGroup(w.Env, ctx)
		g.Go("delete", func(ctx context.Context) error {
			deleted = w.RunOn(ctx, w.Machines[1], func(ctx context.Context, n *node.Node) error {
				return n.Buckets().Delete(ctx, b)
			})
			return nil
		})
		g.Go("put", func(ctx context.Context) error {
			if err := w.Env.Sleep(ctx, later); err != nil {
				return err
			}
			put = w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
				return write(ctx, n, b)
			})
			return nil
		})
		return g.Wait()
	})
	if err != nil {
		t.Fatal(err)
	}
	return deleted, put
}

// bucketWrites are the ways to write into a bucket.
var bucketWrites = map[string]func(context.Context, *node.Node, bucket.Bucket) error{
	"object": world.PutPlain,
	"item":   insertPlain,
}

// deletionRaces starts writes at all moments of a deletion, and returns the delays at which both succeeded.
func deletionRaces(t *testing.T, w *testWorld, what string, write func(context.Context, *node.Node,
	bucket.Bucket) error) (both []time.Duration, refused, full int) {
	t.Helper()
	for later := time.Duration(0); later < time.Second; later += 35 * time.Millisecond {
		b := w.makeBucket(t, fmt.Sprintf("race-%s-%d", what, later.Milliseconds()))
		deleted, put := deletionRace(t, w, b, later, write)
		switch {
		case deleted == nil && put == nil:
			both = append(both, later)
		case errors.Is(put, bucket.ErrWriteLocked) || (deleted == nil && errors.Is(put, quorum.ErrUnknown)):
			refused++
		case errors.Is(deleted, bucket.ErrBucketNotEmpty):
			full++
		default:
			t.Errorf("%v: deletion %v, put %v", later, deleted, put)
		}
	}
	return both, refused, full
}

// TestPutRacesWithBucketDeletion: whenever a PUT overlaps with the deletion of its bucket, one of them fails.
// If the deletion
// fails, the bucket accepts writes again. If it succeeds, the name is free.
func TestPutRacesWithBucketDeletion(t *testing.T) {
	w := threeZones(t)
	for what, write := range bucketWrites {
		both, refused, full := deletionRaces(t, w, what, write)
		if len(both) > 0 {
			t.Errorf("an acknowledged %s went with its bucket, written %v after the deletion", what, both)
		}
		if refused == 0 || full == 0 {
			t.Errorf("%s: %d writes were locked out, %d deletions found objects: want some of each", what,
				refused, full)
		}
	}
	b := w.makeBucket(t, "kept")
	deleted, put := deletionRace(t, w, b, 0, world.PutPlain)
	if !errors.Is(deleted, bucket.ErrBucketNotEmpty) || put != nil {
		t.Fatalf("deletion %v, put %v", deleted, put)
	}
	err := w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[2], func(ctx context.Context, n *node.Node) error {
			return world.PutPlain(ctx, n, b)
		})
	})
	if err != nil {
		t.Errorf("put after the lock was released: %v", err)
	}
	gone := w.makeBucket(t, "again")
	deleted, put = deletionRace(t, w, gone, time.Second, world.PutPlain)
	if deleted != nil || !errors.Is(put, bucket.ErrWriteLocked) {
		t.Errorf("deletion %v, put into a deleted bucket: %v", deleted, put)
	}
	if again := w.makeBucket(t, "again"); again.ID == gone.ID {
		t.Error("a new bucket is the old one")
	}
}

// TestBucketDeletionAbortsUploads checks that a bucket with only incomplete multipart uploads can be deleted,
// which aborts them. A new bucket of the same name does not inherit them, and further parts are rejected.
func TestBucketDeletionAbortsUploads(t *testing.T) {
	w := threeZones(t)
	b := w.makeBucket(t, "bucket")
	var id object.UploadID
	part := func(ctx context.Context, n *node.Node) error {
		data := strings.NewReader("content")
		_, err := n.Objects().Uploads().PutPart(ctx, b.ID, "key", id, 1, data.Size(), plainBody{data},
			object.PartOptions{})
		return err
	}
	err := w.Do(time.Minute, func(ctx context.Context) error {
		if err := w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) (err error) {
			id, err = n.Objects().Uploads().CreateUpload(ctx, b.ID, "key", nil, "", "", nil, object.UploadOptions{})
			if err != nil {
				return err
			}
			return part(ctx, n)
		}); err != nil {
			return err
		}
		return w.RunOn(ctx, w.Machines[1], func(ctx context.Context, n *node.Node) error {
			return n.Buckets().Delete(ctx, b)
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	again := w.makeBucket(t, "bucket")
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[2], func(ctx context.Context, n *node.Node) error {
			if err := part(ctx, n); !errors.Is(err, object.ErrNoSuchUpload) {
				t.Errorf("a part of the old upload: %v", err)
			}
			page, err := n.Objects().Uploads().ListUploads(ctx, again.ID, "", "", "", "", 10)
			if len(page.Uploads) > 0 {
				t.Errorf("the new bucket has %v", page.Uploads)
			}
			return err
		})
	})
	if err != nil {
		t.Error(err)
	}
}

// TestWriteLockIsReleasedAfterCrash: a crash interrupts the deletion of a bucket. After some minutes the write lock is
// released.
func TestWriteLockIsReleasedAfterCrash(t *testing.T) {
	w := threeZones(t)
	b := w.makeBucket(t, "bucket")
	m := w.Machines[1]
	err := w.Do(time.Minute, func(ctx context.Context) error {
		m.Env.Go("delete", func() { _ = m.Node.Buckets().Delete(m.Env.Background(), b) })
		if err := w.Env.Sleep(ctx, 380*time.Millisecond); err != nil {
			return err
		}
		w.Crash(m)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	try := func() error {
		return w.Do(time.Minute, func(ctx context.Context) error {
			return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
				return world.PutPlain(ctx, n, b)
			})
		})
	}
	if err := try(); !errors.Is(err, bucket.ErrWriteLocked) {
		t.Fatalf("put while the bucket is locked: %v", err)
	}
	if err := w.Sched.Run(6 * time.Minute); err != nil {
		t.Fatal(err)
	}
	if err := try(); err != nil {
		t.Errorf("put after some minutes: %v", err)
	}
}

// A write is stored on node 0 before the lock, and on node 2, which misses the lock, after the check for emptiness.
// That check must not rely on nodes 1 and 2.
func TestDeletionReadsOnlyLockedReplicas(t *testing.T) {
	for _, c := range []struct {
		mutant, writeMethod, checkMethod string
		write                            func(context.Context, *node.Node, bucket.Bucket) error
	}{
		{"bucket: objects are checked on replicas without the lock", "table.write", "table.list", world.PutPlain},
		{"bucket: items are checked on replicas without the lock", "k2v.merge", "k2v.has_items", insertPlain},
	} {
		for _, mutant := range sched.MutantsToTest(c.mutant) {
			var racing []*world.Machine // nil until the race begins
			o := world.DefaultOptions(0, netsim.UniformTopology("town", 3, 1, netsim.Path{Delay: 10 * time.Millisecond},
				netsim.Path{}))
			o.Intercept = func(ctx context.Context, caller rt.NodeID, callee *world.Machine, method string,
				handle func(context.Context) error) error {
				from := slices.IndexFunc(racing, func(m *world.Machine) bool { return m.ID == caller })
				switch to := slices.Index(racing, callee); {
				case from == 0 && to == 2 && method == c.writeMethod:
					_ = callee.Env.Sleep(ctx, 300*time.Millisecond)
				case from == 0 && to == 1 && method == c.writeMethod,
					from == 1 && to == 2 && method == "table.write",
					from == 2 && method == "table.pull", // a sync would bring the lock
					from == 1 && to == 0 && method == c.checkMethod:
					return errors.New("the test has dropped the request")
				}
				return handle(ctx)
			}
			w, err := newFormedCluster(t, o, mutant)
			if err != nil {
				t.Fatal(err)
			}
			b := w.makeBucket(t, "photos")
			if err := w.Sched.Run(time.Second); err != nil {
				t.Fatal(err)
			}

			racing = w.Machines
			racing[0].Node.Tables().StoreLocallyFirstForTest()
			deleted, wrote := deletionRace(t, w, b, 0, c.write)
			if lost := wrote == nil && deleted == nil; lost != (mutant != "") {
				t.Errorf("%s, mutant %q: write: %v; deletion: %v", c.checkMethod, mutant, wrote, deleted)
			}
		}
	}
}
