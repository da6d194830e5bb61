package object

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/sched"
)

// newSpeculatingCluster returns a cluster whose first node has measured its round-trip times, so that it reads
// speculatively. No anti-entropy runs in it, so a replica stays stale.
func newSpeculatingCluster(t *testing.T, mutants ...string) *testCluster {
	t.Helper()
	c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutants...)
	c.open()
	return c
}

// newRepeatingCluster returns a cluster at the last feature level at which writes may start over.
func newRepeatingCluster(t *testing.T, mutants ...string) *testCluster {
	t.Helper()
	c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutants...)
	c.atPreviousLevel = true
	c.open()
	return c
}

// withoutFirstNode runs f on the second node while the first is down, and then restarts the first.
func (c *testCluster) withoutFirstNode(f func(ctx context.Context, s *Store) error) {
	c.T.Helper()
	c.Run(time.Second)
	c.nodes[0].crash()
	c.nodes[1].must(f)
	c.Run(time.Minute)
	c.nodes[0].boot()
	c.open()
}

// timeCompletion completes the upload on the first node.
func (u *uploadTest) timeCompletion(parts ...PartRef) (info Info, took time.Duration, err error) {
	n := u.c.nodes[0]
	err = n.do(func(ctx context.Context, s *Store) (err error) {
		start := n.Env.Now()
		info, err = u.complete(ctx, s, parts...)
		took = n.Env.Now() - start
		return err
	})
	return info, took, err
}

// replicasWithObject returns the number of replicas that store an existing object under k.
func (c *testCluster) replicasWithObject(k Key) (count int) {
	c.Run(10 * time.Second)
	for _, n := range c.nodes {
		if n.rows().objects[string(k)].Winner.Exists() {
			count++
		}
	}
	return count
}

// completeAfterMissedAbort completes an upload on a node that has missed its abort, and returns the number of
// replicas that then store the object.
func completeAfterMissedAbort(t *testing.T) (replicas int, err error) {
	c := newRepeatingCluster(t)
	u := c.upload("k")
	refs := u.parts([]byte("one"))
	c.withoutFirstNode(func(ctx context.Context, s *Store) error {
		return s.Uploads().AbortUpload(ctx, testBucket, u.k, u.id)
	})
	c.nodes[0].tables.StoreLocallyFirstForTest() // it stands for a nearby replica, which waits for no peer
	_, _, err = u.timeCompletion(refs...)
	return c.replicasWithObject("k"), err
}

// The nearest replica would accept the completion, and a completion wins over an abort when rows are merged.
func TestCompletionAfterMissedAbortHasNoEffect(t *testing.T) {
	replicas, err := completeAfterMissedAbort(t)
	if replicas > 0 || !errors.Is(err, ErrNoSuchUpload) || errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("%d replicas have the object of an aborted upload, and the completion returned: %v", replicas, err)
	}
}

func TestPartAfterMissedAbortIsRefused(t *testing.T) {
	c := newRepeatingCluster(t)
	u := c.upload("k")
	c.withoutFirstNode(func(ctx context.Context, s *Store) error {
		return s.Uploads().AbortUpload(ctx, testBucket, u.k, u.id)
	})
	err := c.nodes[0].do(func(ctx context.Context, s *Store) error {
		_, err := u.part(ctx, s, 1, []byte("late"))
		return err
	})
	if !errors.Is(err, ErrNoSuchUpload) {
		t.Errorf("a part of an aborted upload: %v", err)
	}
	c.checkBuffersReleased()
}

// A completion that is repeated on a node that missed it returns the first result, and does not undo a later
// write.
func TestCompletionAfterMissedCompletion(t *testing.T) {
	c := newRepeatingCluster(t)
	u := c.upload("k")
	refs := u.parts([]byte("one"))
	var first Info
	c.withoutFirstNode(func(ctx context.Context, s *Store) (err error) {
		if first, err = u.complete(ctx, s, refs...); err == nil {
			_, err = put(ctx, s, "k", []byte("later"))
		}
		return err
	})
	if again, _, err := u.timeCompletion(refs...); err != nil || again.Stamp != first.Stamp {
		t.Errorf("the repeated completion has timestamp %v, the first %v: %v", again.Stamp, first.Stamp, err)
	}
	for _, n := range c.nodes {
		n.expectContent("k", []byte("later"))
	}
}

// completeAfterMissedPart replaces a part with other content under the same ETag, which the first node misses.
// It completes the upload on that node, and returns the error of reading the newer content.
func completeAfterMissedPart(t *testing.T) error {
	c := newRepeatingCluster(t)
	u := c.upload("k")
	putPart := func(data string) func(context.Context, *Store) error {
		return func(ctx context.Context, s *Store) error {
			_, err := s.Uploads().PutPart(ctx, testBucket, u.k, u.id, 1, int64(len(data)), newBody([]byte(data)),
				PartOptions{})
			return err
		}
	}
	c.nodes[0].must(putPart("older"))
	c.withoutFirstNode(putPart("newer"))
	if _, _, err := u.timeCompletion(PartRef{Number: 1, ETag: "etag"}); err != nil {
		t.Fatal(err)
	}
	return c.nodes[1].reads("k", []byte("newer"))
}

func TestCompletionAfterMissedPartUsesIt(t *testing.T) {
	if err := completeAfterMissedPart(t); err != nil {
		t.Error(err)
	}
}

// The replicas store a completion behind a concurrent write, but their replies are delayed. Another node acknowledges
// the client's retry. The first call then writes again, which must not withdraw the acknowledged version ID.
func TestAcknowledgedCompletionKeepsItsVersionID(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a completion moves") {
		c := newRepeatingCluster(t, mutant)
		u := c.upload("k")
		refs := u.parts([]byte("one"))
		c.setVersioning(bucket.Versioned)
		c.Run(time.Second)
		a, b := c.nodes[0], c.nodes[1]
		resume := rt.NewFuture[struct{}](a.Env)
		complete := func(ctx context.Context, s *Store) (Info, error) {
			return s.Uploads().CompleteUpload(ctx, versionedBucket, u.k, u.id, CompleteOptions{
				Parts: refs,
				Size:  -1,
				Combine: func(UploadInfo, []PartInfo) (BodyDigests, error) {
					_, err := resume.Get(ctx)
					return BodyDigests{ETag: "whole"}, err
				},
			})
		}

		var first, retry Info
		a.Env.Go("first call", func() { first, _ = complete(a.Env.Background(), a.store) })
		c.Run(2 * roundTrip)
		if err := errors.Join(c.Model.CutOneWay("b", "a"), c.Model.CutOneWay("c", "a")); err != nil {
			t.Fatal(err)
		}
		c.Sched.After(2100*time.Millisecond, c.Model.ClearFaults)
		b.Clock.Merge(b.now().Add(5 * time.Second))
		concurrent := b.writes("k", "concurrent")
		a.Env.Go("resume", func() { resume.Set(struct{}{}, nil) })
		c.Run(500 * time.Millisecond)
		b.must(func(ctx context.Context, s *Store) (err error) {
			retry, err = complete(ctx, s)
			return err
		})
		c.Run(time.Minute)

		if first.Stamp <= retry.Stamp {
			t.Fatalf("the first call did not write again: it has timestamp %v, the retry %v", first.Stamp, retry.Stamp)
		}
		if got := b.version("k", retry.VersionName); (got == "one") != (mutant == "") {
			t.Errorf("mutant %q: the acknowledged version has: %s", mutant, got)
		}

		// The two versions share their parts.
		if mutant == "" {
			b.removes("k", first.VersionName)
			b.removes("k", concurrent)
			b.expect("k", "", "one", retry.VersionName, "one")
		}
	}
}

// A node whose clock is behind has missed a write of the key, and fails while it completes an upload. The client's
// retry succeeds, so the completion must replace that earlier write.
func TestInterruptedCompletionReplacesEarlierWrite(t *testing.T) {
	c := newRepeatingCluster(t)
	a, b := c.nodes[0], c.nodes[1]
	u := c.upload("k")
	refs := u.parts([]byte("one"))
	c.Run(time.Second)
	c.isolate(a)
	b.Clock.Merge(b.now().Add(5 * time.Second))
	b.writes("k", "earlier")
	c.Model.ClearFaults()

	a.Env.Go("first call", func() { _, _ = u.complete(a.Env.Background(), a.store, refs...) })
	c.Run(roundTrip * 7 / 4) // the read, and the way of the write to the other replicas
	a.crash()
	c.Run(time.Second)
	b.must(func(ctx context.Context, s *Store) error {
		_, err := u.complete(ctx, s, refs...)
		return err
	})
	b.expectContent("k", []byte("one"))
}

// A copy reads the source and commits. If the source has several parts, it stores their block lists in between.
func TestRoundTripsOfCopy(t *testing.T) {
	one, two := content(1, PartSizeMin), content(2, 1000)
	for roundTrips, parts := range map[time.Duration][][]byte{2: {one}, 3: {one, two}} {
		c := newClusterOf(t, 1, 256*kib, flat(), table.GCConfig{})
		c.open()
		u := c.upload("source")
		if _, _, err := u.timeCompletion(u.parts(parts...)...); err != nil {
			t.Fatal(err)
		}
		c.Run(10 * time.Second)
		n := c.nodes[0]
		n.must(func(ctx context.Context, s *Store) error {
			start := n.Env.Now()
			_, err := s.Copier().Copy(ctx, plainBucket, "copy", CopySource{
				Bucket: testBucket,
				Key:    "source",
				Check:  func(Info) error { return nil },
			}, nil, WriteOptions{})
			if took := n.Env.Now() - start; took > roundTrips*roundTrip+roundTrip/2 {
				t.Errorf("the copy of %d parts took %v", len(parts), took)
			}
			return err
		})
		c.nodes[1].expectContent("copy", slices.Concat(parts...))
	}
}

// deleteOneOfTwoCompletions lets two concurrent completions of an upload of "one" create two versions of the key
// k. It deletes the older (0) or the newer (1), waits for garbage collection, and returns the other's ID.
func (c *testCluster) deleteOneOfTwoCompletions(removed int) (kept string) {
	c.T.Helper()
	c.setVersioning(bucket.Versioned)
	u, n := c.upload("k"), c.nodes[0]
	refs := u.parts([]byte("one"))
	var names [2]string
	n.must(func(ctx context.Context, s *Store) error {
		s = s.atLevel(table.Monotonic) // reads at a quorum before it writes
		slow, err := s.Uploads().CompleteUpload(ctx, versionedBucket, u.k, u.id, CompleteOptions{
			Parts: refs,
			Size:  -1,
			Combine: func(UploadInfo, []PartInfo) (BodyDigests, error) {
				fast, err := u.complete(ctx, s, refs...)
				names[0] = fast.VersionName
				return BodyDigests{ETag: fast.ETag}, err
			},
		})
		names[1] = slow.VersionName
		return err
	})
	if names[0] == names[1] {
		c.T.Fatalf("the completions did not overlap: both created %s", names[0])
	}
	n.writes("k", "later")
	n.removes("k", names[removed])
	c.Run(8 * time.Minute)
	return names[1-removed]
}

// The versions of concurrent completions share their parts, which are freed with the last of them.
func TestConcurrentCompletionsShareParts(t *testing.T) {
	for _, removed := range []int{0, 1} {
		c := reclaimCluster(t, 1)
		kept := c.deleteOneOfTwoCompletions(removed)
		if got := c.nodes[0].version("k", kept); got != "one" {
			t.Errorf("after deleting version %d, the other has: %s", removed, got)
		}
		c.nodes[0].removes("k", kept)
		c.Run(8 * time.Minute)
		c.clean()
	}
}

// A part replaces an earlier attempt even if its coordinator's clock is behind, and it has not heard from the others.
func TestPartReplacedByNodeWithSlowClock(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("multipart: a part ignores the earlier attempts") {
		c := newRepeatingCluster(t, mutant)
		a, b := c.nodes[0], c.nodes[1]
		u := c.upload("k")
		c.Run(time.Second)
		ahead := b.now().Add(5 * time.Second)
		c.isolate(a)
		b.Clock.Merge(ahead)
		b.must(func(ctx context.Context, s *Store) error {
			_, err := u.part(ctx, s, 1, []byte("old"))
			return err
		})
		c.Model.ClearFaults()

		var ref PartRef
		var problems []string
		a.must(func(ctx context.Context, s *Store) (err error) {
			if ref, err = u.part(ctx, s, 1, []byte("new")); err != nil {
				return err
			}
			parts, _, _, err := s.Uploads().ListParts(ctx, testBucket, u.k, u.id, 0, 1)
			if err == nil && parts[0].ETag != ref.ETag {
				problems = append(problems, "the replaced part is listed")
			}
			return err
		})
		expectDetected(t, mutant, problems)
		if _, _, err := u.timeCompletion(ref); err != nil {
			t.Fatal(err)
		}
		b.expectContent("k", []byte("new"))
	}
}
