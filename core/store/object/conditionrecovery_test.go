package object

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// TestConditionalRecovery runs scenarios in which a Prepare phase finds an earlier proposal, in a bucket that is
// unversioned at first. As in TestConditionalVersions, a scenario returns the promise that was broken.
func TestConditionalRecovery(t *testing.T) {
	const dropsContent = "conditional: a row displaces the content of its proposal"
	const unvalidated = "conditional: prepare validates nothing"
	for _, tc := range []struct {
		name, mutant string
		play         func(*versionCluster) error
	}{
		{name: "payload", mutant: "conditional: a read recovers a row without its content", play: playRecoveryByHead},
		{name: "block lists", mutant: dropsContent, play: playRecoveryWithoutBlockLists},
		{
			name:   "repeated completion",
			mutant: "conditional: an ID identifies its proposal",
			play:   playOvertakenCompletion,
		},
		{
			name:   "refused versioning state",
			mutant: "conditional: a coordinator recovers its refused proposal",
			play:   playRefusedVersioningState,
		},
		{name: "write after enabling", mutant: unvalidated, play: playWriteAfterEnabling},
		{name: "write after deletion", mutant: unvalidated, play: playWriteAfterDeletion},
		{
			name:   "promise before deletion",
			mutant: "conditional: a barrier ignores promises",
			play:   playPromiseBeforeDeletion,
		},
		{
			name:   "closing message is lost",
			mutant: "conditional: a barrier leaves its ballot open",
			play:   playPromiseBeforeDeletion,
		},
		{name: "recovery during listing", mutant: "conditional: a barrier lists once", play: playRecoveryDuringListing},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutant) {
			t.Run(tc.name, func(t *testing.T) {
				broken := tc.play(newEmptyVersionCluster(t, mutant))
				if (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
				}
			})
		}
	}
}

// newEmptyVersionCluster returns three connected nodes whose bucket is unversioned and empty.
func newEmptyVersionCluster(t *testing.T, mutants ...string) *versionCluster {
	c := newClusterOf(t, 66, 0, flat(), table.GCConfig{}, mutants...)
	for _, n := range c.nodes { // opens the connections
		n.removes("other", "")
	}
	c.Run(5 * time.Second)
	return &versionCluster{testCluster: c, a: c.nodes[0], b: c.nodes[1], c: c.nodes[2]}
}

// expectVersion returns an error unless a node reads the given content under a version ID of the key "k".
func (n *testNode) expectVersion(version, want string) error {
	if got := n.version("k", version); got != want {
		return fmt.Errorf("version %q is %q, want %q", version, got, want)
	}
	return nil
}

// recoverAndLoseCoordinator runs a conditional write of the key "k" whose decision only a learns. A request at b then
// recovers it, with a Prepare phase that finds the row on a. Finally a is lost.
func (c *versionCluster) recoverAndLoseCoordinator(write, reveal func(context.Context, *Store) error) {
	c.inject(c.loseDecisions("bc"))
	c.a.mustEndUnknown(write)
	c.Run(time.Second)

	reconnect := c.inject(requestFault{from: c.b, to: "a", method: fetchMethod})
	c.inject(requestFault{from: c.b, to: "c", method: paxosMethod, first: 1, last: 1})
	c.b.must(reveal)
	reconnect()
	c.Run(time.Second)
	c.isolate(c.a)
}

// A HEAD request needs no content, but its recovery spreads a plain write that has reached only a. That write then
// replaces the acknowledged object on the other replicas, and must be readable without a.
func playRecoveryByHead(c *versionCluster) error {
	c.a.writes("k", "acknowledged")
	c.Run(time.Second)

	// A fast proposal stays pending on b and c. Only a could tell a reader that it was not decided.
	c.inject(requestFault{from: c.c, to: "a", method: paxosMethod})
	c.inject(requestFault{from: c.c, to: "bc", method: paxosMethod, first: 2})
	c.c.mustEndUnknown(func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, plainBucket, "k", []byte("pending"), WriteOptions{Condition: Condition{ETag: "*"}})
		return err
	})
	plain := model.Version{ID: VersionID{9}, Stamp: c.a.now(), State: model.StateComplete, Size: 5, Inline: true}
	c.a.merge("k", plain, []byte("plain"))

	reconnect := c.inject(requestFault{from: c.b, to: "a", method: fetchMethod})
	c.inject(requestFault{from: c.b, to: "c", method: paxosMethod, first: 1, last: 1})
	c.b.must(revealByRead)
	reconnect()
	c.Run(time.Second)
	c.isolate(c.a)
	return c.b.reads("k", []byte("plain"))
}

// A read beyond the end of an object needs no block list, but must not write the row back without one.
func TestWriteBackOfUnsatisfiableRangeHasContent(t *testing.T) {
	c := newTestCluster(t, 67, 0)
	c.atPreviousLevel = true // a mark would spare the write-back
	a := c.nodes[0]
	b := c.nodes[1]
	data := content(1, InlineMax+1)
	c.inject(requestFault{from: a, to: "b", method: writeMethod})
	a.writes("k", string(data))
	c.Run(time.Minute)
	if _, ok := b.rows().objects["k"]; ok {
		t.Fatal("b has not missed the write")
	}

	c.isolate(c.nodes[2])
	b.must(func(ctx context.Context, s *Store) error {
		o, err := s.atLevel(table.Monotonic).Get(ctx, testBucket, "k", GetOptions{Offset: int64(len(data))})
		if err == nil {
			o.Close()
		}
		return err
	})
	c.isolate(a)
	b.must(func(ctx context.Context, s *Store) error {
		o, err := s.atLevel(table.Eventual).Get(ctx, testBucket, "k", GetOptions{})
		if err == nil {
			o.Close()
		}
		return err
	})
}

// Version 0.6 proposes a copy with a block list for each part. No read returns more than one of them.
func playRecoveryWithoutBlockLists(c *versionCluster) error {
	first, second := content(1, PartSizeMin), content(2, 100)
	u := c.upload("source")
	parts := u.parts(first, second)
	c.a.must(func(ctx context.Context, s *Store) error {
		_, err := u.complete(ctx, s, parts...)
		return err
	})
	c.Run(5 * time.Second)

	c.recoverAndLoseCoordinator(func(ctx context.Context, s *Store) error {
		return proposeCopyWithAllLists(ctx, s, "source", "k")
	}, func(ctx context.Context, s *Store) error {
		_, err := s.Lister().ListVersions(ctx, testBucket, VersionsQuery{Prefix: "k", Max: PageMax})
		return err
	})
	return c.b.reads("k", slices.Concat(first, second))
}

// proposeCopyWithAllLists copies a multipart object to a free key, with all block lists in the proposal. The copy adds
// no references to the blocks, so the source must stay.
func proposeCopyWithAllLists(ctx context.Context, s *Store, from, to Key) error {
	source, err := s.get(ctx, testBucket, from, GetOptions{}, false)
	if err != nil {
		return err
	}
	defer source.Close()

	var with commitContent
	for _, p := range source.version.Parts {
		list, err := s.readContentRow(ctx, testBucket, from, model.ContentSortKey([]byte(from), p.Owner, 0))
		if err != nil {
			return err
		}
		row, err := s.rows.Contents.EncodeRow(model.ContentSortKey([]byte(to), p.Owner, 0), list)
		if err != nil {
			return err
		}
		with.rows = append(with.rows, row)
	}

	v := source.version
	v.ID, v.Upload = model.NewID(s.env), nil
	w := newObjectWrite(plainBucket, to, WriteOptions{Condition: Condition{Absent: true}})
	_, err = s.commitVersion(ctx, w, v, with, nil)
	return err
}

// Two calls complete an upload, and so propose the same ID. The call at c is slow, and its replica misses both the
// other call and a write that replaces the object. It then finds its ID among the ancestors of that write.
func playOvertakenCompletion(c *versionCluster) error {
	c.setVersioning(bucket.Versioned)
	u := c.upload("k")
	parts := u.parts([]byte("first"))
	complete := func(ctx context.Context, s *Store, pause time.Duration) error {
		_, err := s.Uploads().CompleteUpload(ctx, versionedBucket, "k", u.id, CompleteOptions{
			Parts:     parts,
			Size:      -1,
			Condition: Condition{Absent: true},
			Combine: func(UploadInfo, []PartInfo) (BodyDigests, error) {
				return BodyDigests{ETag: "whole"}, s.env.Sleep(ctx, pause)
			},
		})
		return err
	}
	c.c.Env.Go("complete", func() { _ = complete(c.c.Env.Background(), c.c.store, 5*time.Second) })
	c.Run(time.Second)

	c.inject(requestFault{from: c.a, to: "c", method: "table."})
	c.inject(requestFault{from: c.b, to: "c", method: "table."})
	c.a.must(func(ctx context.Context, s *Store) error { return complete(ctx, s, 0) })
	c.b.must(func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, versionedBucket, "k", []byte("second"),
			WriteOptions{Condition: Condition{ETag: "whole"}})
		return err
	})

	// Without a's answer, the fast proposal remains outstanding.
	c.inject(requestFault{from: c.c, to: "a", method: paxosMethod, first: 1, last: 1})
	c.Run(replica.WriteTimeout)
	return c.b.expectVersion("", "second")
}

// writeOnSlowPath starts a write of the key "k" at a. It misses the fast path, as every write does during a migration,
// so a's third request to each replica is the Accept message.
func (c *versionCluster) writeOnSlowPath(condition Condition) {
	c.inject(requestFault{from: c.a, to: "abc", method: paxosMethod, first: 1, last: 1})
	c.err = errRunning
	c.a.Env.Go("write", func() {
		c.created, c.err = putWith(c.a.Env.Background(), c.a.store, plainBucket, "k", []byte("new"),
			WriteOptions{Condition: condition})
	})
	c.Run(3 * time.Second)
}

// holdAccept delays the Accept messages of writeOnSlowPath.
func (c *versionCluster) holdAccept() (deliver func()) {
	return c.inject(requestFault{from: c.a, to: "abc", method: paxosMethod, first: 3, last: 3, holds: true})
}

// Versioning is enabled after Prepare, but a has yet to hear of that. It alone accepts its own unversioned proposal.
func playRefusedVersioningState(c *versionCluster) error {
	c.a.writes("k", "old")
	c.Run(time.Second)
	deliver := c.holdAccept()
	c.writeOnSlowPath(Condition{ETag: "*"})

	c.setBucketAt([]*testNode{c.b, c.c}, bucket.Versioned, 0)
	deliver()
	c.Run(3 * time.Second)
	return errors.Join(c.err, c.b.expectVersion(NullVersion, "old"))
}

// Versioning has been enabled without a, and c is unreachable. The refusal by b alone does not rule a proposal out.
func playWriteAfterEnabling(c *versionCluster) error {
	c.a.writes("k", "old")
	c.Run(time.Second)
	c.setBucketAt([]*testNode{c.b, c.c}, bucket.Versioned, 0)

	c.inject(requestFault{from: c.a, to: "c", method: paxosMethod})
	c.writeOnSlowPath(Condition{ETag: "*"})
	return c.b.expectVersion(NullVersion, "old")
}

// The bucket has been deleted without a, whose Accept messages are lost, so that it sees no refusal of them.
func playWriteAfterDeletion(c *versionCluster) error {
	c.findEmptyWithoutA(c.lockBucketWithoutA())
	c.inject(requestFault{from: c.a, to: "bc", method: paxosMethod, first: 3, last: 3})
	c.writeOnSlowPath(Condition{Absent: true})
	return c.a.expectVersion("", "-")
}

// Only a has accepted a proposal when its coordinator fails, and the bucket is deleted without it. The deletion's first
// three recoveries lose the message that closes their ballot.
func playPromiseBeforeDeletion(c *versionCluster) error {
	reconnect := c.inject(requestFault{from: c.a, to: "bc", method: paxosMethod, first: 3})
	c.writeOnSlowPath(Condition{Absent: true})
	c.Run(replica.WriteTimeout)
	reconnect()

	for _, n := range []int{2, 4, 6} {
		c.inject(requestFault{from: c.b, to: "bc", method: paxosMethod, first: n, last: n})
	}
	c.findEmptyWithoutA(c.lockBucketWithoutA())
	return c.expectNoRecoveryAtA()
}

// As above, but c has missed the write. After c has answered the listing behind the barrier, and before b does, another
// recovery closes its ballot on b alone.
func playRecoveryDuringListing(c *versionCluster) error {
	reconnect := c.inject(requestFault{from: c.a, to: "c", method: paxosMethod})
	c.inject(requestFault{from: c.a, to: "b", method: paxosMethod, first: 3})
	c.writeOnSlowPath(Condition{Absent: true})
	c.Run(replica.WriteTimeout)
	reconnect()

	lock := c.lockBucketWithoutA()
	deliver := c.inject(requestFault{from: c.b, to: "b", method: "table.list", holds: true})
	c.b.Env.Go("barrier", func() {
		c.err = FinishConditionalWrites(c.b.Env.Background(), c.b.tables, c.b.store.rows, testBucket, lock)
	})
	c.Run(time.Second)

	// The listing at c finds the proposal on a, but its recovery does not.
	c.inject(requestFault{from: c.c, to: "b", method: "table.list"})
	c.inject(requestFault{from: c.c, to: "a", method: paxosMethod})
	c.inject(requestFault{from: c.c, to: "c", method: paxosMethod, first: 2})
	c.c.must(func(ctx context.Context, s *Store) error {
		return recoverListedWrites(ctx, s.tables, s.rows, testBucket, nil)
	})
	deliver()
	c.Run(3 * time.Second)
	c.requireSuccess()
	return c.expectNoRecoveryAtA()
}

// expectNoRecoveryAtA returns an error if the key "k" exists after a has resolved its pending write.
func (c *versionCluster) expectNoRecoveryAtA() error {
	c.a.must(func(ctx context.Context, s *Store) error {
		return FinishConditionalWrites(ctx, s.tables, s.rows, testBucket, nil)
	})
	return c.a.expectVersion("", "-")
}

// lockBucketWithoutA locks the bucket for deletion on b and c.
func (c *versionCluster) lockBucketWithoutA() (lock *table.Barrier) {
	locked, err := codec.Marshal(struct {
		Count uint64 `cbor:"1,keyasint"`
		State uint8  `cbor:"2,keyasint"`
	}{Count: 1, State: 1})
	if err != nil {
		c.T.Fatal(err)
	}

	c.inject(requestFault{from: c.b, to: "a", method: "table."})
	c.b.must(func(ctx context.Context, s *Store) (err error) {
		lock, err = s.tables.WriteToAll(ctx, "write lock",
			[]replica.Row{{Table: replica.WriteLock, Sort: testBucket[:], Value: locked}})
		return err
	})
	return lock
}

// findEmptyWithoutA continues the deletion that lockBucketWithoutA has begun.
func (c *versionCluster) findEmptyWithoutA(lock *table.Barrier) {
	c.b.must(func(ctx context.Context, _ *Store) error {
		_, err := c.b.deleter.CheckNoObjects(ctx, testBucket, lock, nil)
		return err
	})
}

// A refused proposal is not acknowledged even if a deletion overlooks its promises, which takes another mutant.
func TestRecoveryInLockedBucket(t *testing.T) {
	if !sched.MutantsBuilt {
		t.Skip("only for make mutants")
	}
	for _, mutant := range []string{"", "conditional: a refused proposal is acknowledged"} {
		c := newEmptyVersionCluster(t, mutant, "conditional: a barrier ignores promises")
		if broken := playRecoveryInLockedBucket(c); (broken != nil) != (mutant != "") {
			t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
		}
	}
}

// A deletion passes the promises on b and c. Meanwhile a accepts the proposal, which b refuses and c misses, and which
// a then recovers.
func playRecoveryInLockedBucket(c *versionCluster) error {
	c.inject(requestFault{from: c.a, to: "c", method: paxosMethod, first: 3, last: 3})
	resume := c.holdAccept()
	c.writeOnSlowPath(Condition{Absent: true})
	c.findEmptyWithoutA(c.lockBucketWithoutA())

	resume()
	c.Run(replica.WriteTimeout)
	if !errors.Is(c.err, quorum.ErrUnknown) || errors.Is(c.err, bucket.ErrWriteLocked) {
		return fmt.Errorf("the write returned %v, want an unknown outcome", c.err)
	}
	return nil
}
