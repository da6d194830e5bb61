package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// isolate cuts a node off; heal ends all cuts.
func (c *testCluster) isolate(n *testNode) {
	c.T.Helper()
	if err := c.Model.Isolate(n.Name); err != nil {
		c.T.Fatal(err)
	}
}

func (c *testCluster) heal() {
	c.Model.ClearFaults()
	c.Run(10 * time.Second)
}

// reads says how an object is read at a node: nil for these bytes.
func (n *testNode) reads(k Key, data []byte) error {
	return n.do(func(ctx context.Context, s *Store) error {
		got, err := get(ctx, s, k)
		if err == nil && string(got) != string(data) {
			err = fmt.Errorf("%d bytes that differ from the %d stored", len(got), len(data))
		}
		return err
	})
}

// story is an interleaving in which a careless garbage collector loses data. It returns what was lost, nil
// for nothing.
type story struct {
	name, mutant string
	tell         func(*testCluster) error
}

var stories = []story{
	{name: "replaced at one replica", mutant: "reclaim: content goes when it is replaced", tell: replacedAtOne},
	{name: "commit that one replica missed", mutant: "reclaim: what one replica lacks is gone", tell: commitMissed},
	{
		name:   "abort at two, completion at one",
		mutant: "reclaim: an aborted upload takes its parts along",
		tell:   abortAgainstCompletion,
	},
	{
		name:   "completed, then replaced",
		mutant: "reclaim: parts of a replaced object go with its upload",
		tell:   replacedAfterItsUpload,
	},
	{
		name:   "repaired, then replaced",
		mutant: "reclaim: content that was looked for goes with its key",
		tell:   replacedAfterRepair,
	},
	{
		name:   "client that left during the commit",
		mutant: "space: a failed speculative commit is released",
		tell:   leftDuringCommit,
	},
	{name: "part uploaded twice", mutant: "reclaim: references keyed by upload", tell: partTwice},
	{name: "coordinator that slept", mutant: "gc: a request that began too early is committed", tell: sleeper},
	{name: "upload of a lost store", mutant: "gc: only the newest stamp of a row counts", tell: lostUpload},
	{name: "replaced version", mutant: "versions: what only a version names is garbage", tell: versionReplaced},
	{
		name:   "version replaced before it was learned",
		tell:   versionOverwritten,
		mutant: "conditional: a version is acknowledged before it is stored",
	},
	{
		name:   "two deletions of versions",
		mutant: "versions: a change ignores the current version",
		tell:   versionsDeleted,
	},
	{name: "release without a quorum", mutant: "reclaim: a failed release is forgotten", tell: releaseInterrupted},
	{
		name:   "orphan scan without a replica",
		mutant: "reclaim: an offline replica has no say",
		tell:   orphanScanWithoutReplica,
	},
	{
		name:   "expiry of a restored version",
		mutant: "lifecycle: a version that is current again expires",
		tell:   expiryAfterDeletion,
	},
	{
		name:   "expiry during an undelete",
		mutant: "lifecycle: an outdated object row is believed",
		tell:   expiryDuringUndelete,
	},
	{name: "expiry of a tagged version", mutant: "lifecycle: a changed version expires", tell: expiryMissedTags},
	{name: "expiry of a marker", mutant: "lifecycle: a marker is taken to be alone", tell: expiryMissedVersion},
	{
		name:   "successor at a stale replica",
		mutant: "versions: one replica names the successor",
		tell:   successorAtStaleReplica,
	},
}

// TestStories runs every story against both the correct code and its mutants.
func TestStories(t *testing.T) {
	for _, s := range stories {
		for _, m := range sched.MutantsToTest(s.mutant) {
			t.Run(s.name+m, func(t *testing.T) {
				err := s.tell(newClusterOf(t, 31, 16*kib, flat(), quick(), m))
				if lost := err != nil; lost != (m != "") {
					t.Errorf("mutant %q: lost: %v", m, err)
				}
			})
		}
	}
}

// startAll starts the jobs of all nodes.
func (c *testCluster) startAll() {
	for _, n := range c.nodes {
		n.start()
	}
}

// replacedAtOne: X is acknowledged, Y reaches C alone. If C then deleted the blocks of X, and lost its disk,
// X would be gone although one node failed. Replicas do not compare their rows here.
func replacedAtOne(c *testCluster) error {
	first := int(layout.PrefixOf(model.PartitionKeyOf(testBucket))) % len(c.nodes) // which deletes references
	a, last := c.nodes[(first+1)%len(c.nodes)], c.nodes[first]
	for _, n := range c.nodes {
		n.startJobs()
		n.repair.Start()
	}
	data := content(1, 50*kib)
	a.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "k", data); return err })
	c.Run(time.Second)
	newer := hlc.At(a.Env.Wall()).Add(time.Hour)
	last.deliverRows(replica.AntiEntropy, last.batch("k",
		model.Version{
			ID:     VersionID{9},
			Stamp:  newer,
			State:  model.StateComplete,
			Size:   1,
			Inline: true,
		}, []byte("y")))
	c.Run(30 * time.Minute)
	last.crash()
	return a.reads("k", data)
}

// commitMissed: an upload is committed at A and C. B missed that, and does not learn it here. The references
// to its blocks must stay.
func commitMissed(c *testCluster) error {
	a, b := c.nodes[0], c.nodes[1]
	for _, n := range c.nodes {
		n.startJobs()
		n.repair.Start()
	}
	data := content(1, 50*kib)
	goOn, wait := a.startPut("k", data)
	c.isolate(b)
	goOn()
	if err := wait(); err != nil {
		c.T.Fatal(err)
	}
	c.Run(time.Minute)
	c.heal()
	c.Run(30 * time.Minute)
	return a.reads("k", data)
}

// complete1 applies the completion of an upload of one part to one node alone, as a batch would that reached
// only that.
func (n *testNode) complete1(k Key, id UploadID) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		refs := []PartRef{{Number: 1, ETag: "etag"}}
		up, all, err := s.Uploads().readListedParts(ctx, testBucket, k, id, refs)
		if err != nil {
			return err
		}
		v, _, err := assembleParts(all, CompleteOptions{Parts: refs, Size: -1}, PartSizeMin)
		if err != nil {
			return err
		}
		v.ID = model.CompletedVersionID(id, refs)
		v.ETag = model.NewETag("whole")
		v.Upload = id[:]
		up.CompletionNonce = 1
		if v.Stamp, err = s.clock.Now(ctx); err != nil {
			return err
		}
		rows, err := s.rows.CompletedUploadRow(k, id, up, v)
		if err != nil {
			return err
		}
		row, err := s.rows.Objects.EncodeRow([]byte(k), model.ObjectRow{Winner: v})
		if err != nil {
			return err
		}
		return n.local.Update(ctx, func(w kv.Writer) error {
			return n.tables.Store.ApplyInTx(w, model.PartitionKeyOf(testBucket), append(rows, row))
		})
	})
}

func (n *testNode) upload(k Key, data []byte, times int) (id UploadID) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) (err error) {
		if id, err = s.Uploads().CreateUpload(ctx, testBucket, k, nil, "", "", nil, UploadOptions{}); err != nil {
			return err
		}
		for range times {
			if _, err := s.Uploads().PutPart(ctx, testBucket, k, id, 1, int64(len(data)), newBody(data),
				PartOptions{}); err != nil {
				return err
			}
		}
		return nil
	})
	n.c.Run(time.Second)
	return id
}

// abortAgainstCompletion: a completion reaches C, an abort A and B. Whichever is seen at last, an object
// that is seen must be whole.
func abortAgainstCompletion(c *testCluster) error {
	a, last := c.nodes[0], c.nodes[2]
	data := content(1, 50*kib)
	id := a.upload("k", data, 1)
	last.complete1("k", id)
	c.isolate(last)
	a.must(func(ctx context.Context, s *Store) error { return s.Uploads().AbortUpload(ctx, testBucket, "k", id) })
	c.heal()
	return c.expectSurvivesGC(a, data)
}

// expectSurvivesGC runs all jobs, and expects that an object and its blocks stay.
func (c *testCluster) expectSurvivesGC(n *testNode, data []byte) error {
	c.startAll()
	c.settle()
	if c.nodes[1].references() == 0 {
		return errors.New("no reference to the completed object's blocks is left")
	}
	return n.reads("k", data)
}

// replacedAfterItsUpload: an object is replaced shortly before what is left of its upload goes. Its parts
// stay: somebody may read them.
func replacedAfterItsUpload(c *testCluster) error {
	a, b := c.nodes[0], c.nodes[1]
	c.startAll()
	id := a.upload("k", content(1, 50*kib), 1)
	a.must(func(ctx context.Context, s *Store) error { return completeOne(ctx, s, id) })
	replaced := time.Duration(0)
	for b.rows().uploads > 0 { // there is no other upload
		c.Run(time.Second)
		if gc := b.gcState(); replaced == 0 && gc.PendingPurge > 0 {
			c.Run(45 * time.Second)
			a.must(func(ctx context.Context, s *Store) error {
				_, err := put(ctx, s, "k", []byte("new"))
				return err
			})
			replaced = c.Sched.Now()
		}
	}
	c.Run(40 * time.Second)
	if since := c.Sched.Now() - replaced; replaced == 0 || since > 100*time.Second {
		c.T.Fatalf("no story: replaced %v ago", since)
	}
	if n := b.references(); n != 4 {
		return fmt.Errorf("%d references, want 4", n)
	}
	return nil
}

// replacedAfterRepair: a row of a key was unreadable, so a replica looks for content that no row names. The
// object is replaced meanwhile. Its blocks stay: somebody may read them.
func replacedAfterRepair(c *testCluster) error {
	first := c.nodes[int(layout.PrefixOf(model.PartitionKeyOf(testBucket)))%len(c.nodes)] // it deletes references
	c.startAll()
	write := func(data []byte) {
		first.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "k", data); return err })
	}
	write(content(1, 50*kib))
	c.Run(10 * time.Second)
	first.corruptRow(replica.Object, []byte("k"))
	first.tables.Repairer.StartScrub()
	c.Run(40 * time.Second)
	var since hlc.Stamp
	for _, g := range first.rows().garbage {
		since = g.At
	}
	c.Run(45 * time.Second)
	write([]byte("new"))
	for since > 0 && first.gcState().Purged < since {
		c.Run(time.Second)
	}
	c.Run(30 * time.Second)
	if n := first.references(); since == 0 || n != 4 {
		return fmt.Errorf("%d references, want 4, after a search since %v", n, since)
	}
	return nil
}

// partTwice: a part is uploaded twice with the same bytes, as a retry does. The attempt that is not needed
// must not take the blocks of the other with it.
func partTwice(c *testCluster) error {
	a := c.nodes[0]
	data := content(1, 50*kib)
	id := a.upload("k", data, 2)
	a.must(func(ctx context.Context, s *Store) error { return completeOne(ctx, s, id) })
	return c.expectSurvivesGC(a, data)
}

// completeOne completes an upload of one part.
func completeOne(ctx context.Context, s *Store, id UploadID) error {
	_, err := s.Uploads().CompleteUpload(ctx, plainBucket, "k", id, CompleteOptions{
		Parts: []PartRef{{
			Number: 1,
			ETag:   "etag",
		}},
		Size:    -1,
		Combine: combineNothing,
	})
	return err
}

// sleeper: a coordinator has stored its blocks and sleeps, until they are deleted, and nobody remembers. Then
// it commits, with a new stamp.
func sleeper(c *testCluster) error {
	a, b := c.nodes[0], c.nodes[1]
	c.startAll()
	goOn, wait := a.startPut("k", content(1, 50*kib))
	c.settle()
	if b.references() != 0 {
		c.T.Fatalf("no story: %d references", b.references())
	}
	c.clean()
	goOn()
	if wait() == nil {
		return errors.New("an upload was committed whose blocks are gone")
	}
	b.expectAbsent("k")
	return nil
}

// TestLateCompletion: of two completions of an upload one sleeps, until the object has been deleted and its blocks are
// gone, and nobody remembers the upload. Then it goes on.
func TestLateCompletion(t *testing.T) {
	for _, m := range withControl(sched.MutantsToTest("gc: a forgotten upload goes on")) {
		c := newClusterOf(t, 31, 16*kib, flat(), quick(), withUncheckedCommits(m)...)
		if err := sleepInCompletion(c); (err != nil) != (m != "") {
			t.Errorf("mutant %q: lost: %v", m, err)
		}
	}
}

// sleepInCompletion suspends a completion after its quorum read.
func sleepInCompletion(c *testCluster) error {
	a, b := c.nodes[0], c.nodes[1]
	c.startAll()
	id := a.upload("k", content(1, 50*kib), 1)
	goOn, done := rt.NewFuture[struct{}](a.Env), false
	var late error
	c.atPreviousLevel = true
	a.Env.Go("slow completion", func() {
		_, late = a.store.Uploads().CompleteUpload(a.Env.Background(), plainBucket, "k", id, CompleteOptions{
			Parts: []PartRef{{Number: 1, ETag: "etag"}},
			Size:  -1,
			Combine: func(UploadInfo, []PartInfo) (BodyDigests, error) {
				_, err := goOn.Get(rt.Forever)
				return BodyDigests{ETag: "whole"}, err
			},
		})
		done = true
	})
	c.Run(time.Second)
	complete := func(ctx context.Context, s *Store) error { return completeOne(ctx, s, id) }
	b.must(complete)
	b.remove("k")
	b.must(complete) // repeated: it brings nothing back
	b.expectAbsent("k")
	c.settle()
	if b.references() != 0 {
		c.T.Fatalf("no story: %d references", b.references())
	}
	c.clean()
	if err := b.do(complete); !errors.Is(err, ErrNoSuchUpload) {
		c.T.Errorf("completed again: %v", err)
	}
	a.Env.Go("go on", func() { goOn.Set(struct{}{}, nil) })
	c.Run(time.Minute)
	if !done || !errors.Is(late, ErrNoSuchUpload) {
		return fmt.Errorf("ended: %v, %v", done, late)
	}
	b.expectAbsent("k")
	return nil
}

// lostUpload: an upload over an object was committed at one replica alone, which lost its store. Its blocks
// were deleted. A copy of that store comes back: the object, which is older, must stay.
func lostUpload(c *testCluster) error {
	a, b := c.nodes[0], c.nodes[1]
	c.startAll()
	began, committed := a.now(), hlc.Stamp(0)
	a.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "k", []byte("old"))
		return err
	})
	a.remove("other")
	for b.gcState().Closed <= began {
		committed = a.now()
		c.Run(10 * time.Second)
	}
	b.deliverRows(replica.Unsynced, b.batch("k", model.Version{
		ID:        VersionID{7},
		Began:     began,
		Stamp:     committed,
		State:     model.StateComplete,
		Size:      5,
		BlockSize: 5,
	}, nil))
	return b.reads("k", []byte("old"))
}

// TestLateCommit: an upload that exceeds the time limit is refused, never becomes visible and leaks no data.
func TestLateCommit(t *testing.T) {
	c := reclaimCluster(t, 32)
	a, b := c.nodes[0], c.nodes[1]
	a.remove("other") // so that timestamps are closed
	goOn, wait := a.startPut("k", content(1, 50*kib))
	c.Run(5 * time.Minute)
	goOn()
	if err := wait(); !errors.Is(err, quorum.ErrUnavailable) || !strings.Contains(err.Error(), "too long") {
		t.Errorf("commit after five minutes: %v", err)
	}
	b.expectAbsent("k")
	c.settle()
	b.expectAbsent("k")
	c.clean()
	if c.Sched.RareStateCounts()["a look-up found references without an owner"] == 0 {
		t.Error("the look-ups had nothing to do")
	}
}

// startRead begins to read an object, and calls f with its content.
func startRead(ctx context.Context, s *Store, k Key, f func(io.Reader) error) error {
	o, err := s.Get(ctx, testBucket, k, GetOptions{})
	if err != nil {
		return err
	}
	defer o.Close()
	r, err := o.Open(ctx, 0, o.Info().Size)
	if err != nil {
		return err
	}
	defer r.Close()
	return f(r)
}

// TestReadTimesOut: a read that exceeds the time limit fails, since its blocks may be collected.
func TestReadTimesOut(t *testing.T) {
	c := newClusterOf(t, 35, 16*kib, flat(), quick())
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		if _, err := put(ctx, s, "k", content(1, 60*16*kib)); err != nil {
			return err
		}
		return startRead(ctx, s, "k", func(r io.Reader) error {
			buf := make([]byte, 16*kib)
			for i := range 60 {
				if _, err := r.Read(buf); err != nil {
					if !errors.Is(err, context.DeadlineExceeded) || i < 5 {
						return fmt.Errorf("read %d: %w", i, err)
					}
					return nil
				}
				if err := s.env.Sleep(ctx, 5*time.Second); err != nil {
					return err
				}
			}
			return errors.New("a read of five minutes came to its end")
		})
	})
	c.checkBuffersReleased()
}

// TestReplacedWhileRead: a read that began before its version was overwritten still completes.
func TestReplacedWhileRead(t *testing.T) {
	c := reclaimCluster(t, 36)
	a, data := c.nodes[0], content(1, 60*16*kib)
	a.remove("other")
	c.Run(70 * time.Second)
	a.must(func(ctx context.Context, s *Store) error {
		if _, err := put(ctx, s, "k", data); err != nil {
			return err
		}
		return startRead(ctx, s, "k", func(r io.Reader) error {
			if _, err := put(ctx, s, "k", []byte("new")); err != nil {
				return err
			}
			var got bytes.Buffer
			for range 60 {
				if _, err := io.CopyN(&got, r, 16*kib); err != nil {
					return err
				}
				if err := s.env.Sleep(ctx, 900*time.Millisecond); err != nil {
					return err
				}
			}
			if !bytes.Equal(got.Bytes(), data) {
				return errors.New("other bytes")
			}
			return nil
		})
	})
	c.settle()
	c.clean()
}

// TestReplacedWhileItsUploadIsOpen: one replica records a completion, propagates the object, and then loses
// its store. The upload is therefore open although its object has been overwritten. The parts are kept, and
// the upload can be completed again.
func TestReplacedWhileItsUploadIsOpen(t *testing.T) {
	c := reclaimCluster(t, 38)
	a, data := c.nodes[0], content(1, 50*kib)
	id := a.upload("k", data, 1)
	var v model.Version
	a.must(func(ctx context.Context, s *Store) error {
		refs := []PartRef{{Number: 1, ETag: "etag"}}
		_, all, err := s.Uploads().readListedParts(ctx, testBucket, "k", id, refs)
		if err != nil {
			return err
		}
		v, _, err = assembleParts(all, CompleteOptions{Parts: refs, Size: -1}, PartSizeMin)
		v.ID, v.Upload = model.CompletedVersionID(id, refs), id[:]
		return err
	})
	v.Stamp = a.now()
	for _, n := range c.nodes {
		n.deliverRows(replica.AntiEntropy, n.batch("k", v, nil))
	}
	a.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "k", []byte("new"))
		return err
	})
	c.settle()
	c.clean()
	a.must(func(ctx context.Context, s *Store) error {
		if err := completeOne(ctx, s, id); err != nil {
			return err
		}
		up, err := s.Uploads().CreateUpload(ctx, testBucket, "other", nil, "", "", nil, UploadOptions{})
		return errors.Join(err, s.Uploads().AbortUpload(ctx, testBucket, "other", up))
	})
	c.nodes[1].expectContent("k", data)
}

// TestOrphans: orphaned references of objects, copies and parts are released, while references of live
// objects and running uploads are kept. A commit that arrives too late is refused.
func TestOrphans(t *testing.T) {
	c := reclaimCluster(t, 37)
	a := c.nodes[0]
	data := content(1, 50*kib)
	open := a.upload("open", data, 1)
	a.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "plain", content(2, 40*kib))
		return err
	})
	began := a.now()
	refs := []block.Ref{
		{Owner: block.Owner{1}, Bucket: testBucket, Key: "plain"},
		{Owner: block.Owner{2}, Bucket: testBucket, Key: "nowhere"},
		{Owner: block.Owner{5}, Bucket: testBucket, Key: "open", Upload: open, Part: 1},
		{Owner: block.Owner{6}, Bucket: testBucket, Key: "open", Upload: [16]byte{7}, Part: 1},
	}
	for _, ref := range refs {
		a.must(func(ctx context.Context, s *Store) error {
			buf, _, err := s.blocks.Buffers.BufferUpload(ctx, strings.NewReader("orphan"), block.SizeMax)
			if err != nil {
				return err
			}
			defer buf.Release()
			return s.blocks.Put(ctx, block.HashOf(buf.Data), buf, ref, nil)
		})
	}
	c.Run(time.Second)
	if n := len(c.leaks()); n != 3*len(refs) {
		t.Errorf("%d orphans at three nodes", n)
	}
	c.settle()
	c.clean()
	a.must(func(ctx context.Context, s *Store) error {
		err := s.Uploads().savePart(ctx, refs[2], model.UploadRow{}, model.PartRow{}, commitContent{},
			table.Write{Began: began})
		if !errors.Is(err, ErrTooSlow) {
			return fmt.Errorf("late attempt: %w", err)
		}
		_, err = s.Uploads().CompleteUpload(ctx, plainBucket, "open", open, CompleteOptions{
			Parts: []PartRef{{
				Number: 1,
				ETag:   "etag",
			}},
			Size:    -1,
			Combine: combineNothing,
		})
		return err
	})
	a.expectContent("open", data)
}

// versionReplaced: two versions in blocks, of which the older one is replaced. Its content stays.
func versionReplaced(c *testCluster) error {
	c.startAll()
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	data := string(content(1, 50*kib))
	first := a.writes("k", data)
	a.writes("k", string(content(2, 50*kib)))
	c.settle()
	if got := a.version("k", first); got != data {
		return fmt.Errorf("the first version is %.80q", got)
	}
	return nil
}

// versionOverwritten: a version is written under a condition. Before the other replicas learn that it was
// decided, plain writes replace it there. Then its coordinator is gone.
func versionOverwritten(c *testCluster) error {
	c.setVersioning(bucket.Versioned)
	for _, n := range c.nodes { // opens the connections
		n.writes("other", "x")
		n.tables.StoreLocallyFirstForTest() // so that its plain write overtakes the decision
	}
	var name string
	write := func(after time.Duration, data string, cond Condition) func(context.Context, *Store) error {
		return func(ctx context.Context, s *Store) error {
			if err := s.env.Sleep(ctx, after); err != nil {
				return err
			}
			i, err := putWith(ctx, s, versionedBucket, "k", []byte(data), WriteOptions{Condition: cond})
			if cond.Absent {
				name = i.VersionName
			}
			return err
		}
	}
	c.runConcurrently(write(0, "first", Condition{Absent: true}), write(roundTrip*5/4, "b", Condition{}),
		write(roundTrip*5/4, "c", Condition{}))
	c.Run(time.Second)
	c.isolate(c.nodes[0])
	if got := c.nodes[1].version("k", name); got != "first" {
		return fmt.Errorf("the first version is %.80q", got)
	}
	return nil
}

// versionsDeleted: the two newest versions of a key are deleted at about the same time. The object is what is
// left.
func versionsDeleted(c *testCluster) error {
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	for i := range 30 {
		k := Key(fmt.Sprint(i))
		a.writes(k, "old")
		second, third := a.writes(k, "second"), a.writes(k, "third")
		c.runConcurrently(removing(k, third), func(ctx context.Context, s *Store) error {
			if err := s.env.Sleep(ctx, time.Duration(i)*roundTrip/4); err != nil {
				return err
			}
			return removing(k, second)(ctx, s)
		})
		if got := a.version(k, ""); got != "old" {
			return fmt.Errorf("the object is %q after %d attempts", got, i+1)
		}
	}
	return nil
}

// leftDuringCommit: the client disconnects after the replicas have merged a speculative commit, but before the
// coordinator has their replies. The upload has failed, yet its object is visible and needs its blocks.
func leftDuringCommit(c *testCluster) error {
	c.open()
	a := c.nodes[0]
	data := content(1, 50*kib)
	before := c.nodes[1].references()
	err := a.do(func(ctx context.Context, s *Store) error {
		request, cancel := a.Env.WithCancel(ctx)
		a.Env.Go("disconnect", func() { a.Env.Sleep(ctx, roundTrip*8/10); cancel() })
		_, err := put(request, s, "k", data)
		return err
	})
	c.Run(5 * time.Second)
	if read := c.nodes[1].reads("k", data); err == nil || read != nil {
		c.T.Fatalf("want a failed upload of a visible object: upload: %v; read: %v", err, read)
	}
	if n := c.nodes[1].references() - before; n != 4 {
		return fmt.Errorf("%d references are left of 4", n)
	}
	return nil
}
