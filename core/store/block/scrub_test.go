package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/sim/disk"
	"granary/sim/sched"
)

// clusterWithBlocks is a cluster of three whose nodes hold blocks.
func clusterWithBlocks(t *testing.T, o sched.Options, blocks [][]byte) *testCluster {
	t.Helper()
	c := newTestCluster(t, 3, o)
	for _, b := range blocks {
		if err := c.nodes[0].put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	c.Run(time.Minute)
	c.wantAll(blocks...)
	return c
}

// runFullScrub starts a scrub that verifies content, and returns what it found.
func (tn *testNode) runFullScrub() repair.ScrubPass {
	tn.c.T.Helper()
	return tn.scrubbed(false)
}

// awaitNamesOnlyScrub expects the node to run a names-only scrub by itself, and returns what it found.
func (tn *testNode) awaitNamesOnlyScrub() repair.ScrubPass {
	tn.c.T.Helper()
	return tn.scrubbed(true)
}

// scrubbed runs until a scrub of the node is over, and returns what it found.
func (tn *testNode) scrubbed(names bool) repair.ScrubPass {
	tn.c.T.Helper()
	over := func() bool {
		now, _ := tn.store.ScrubStatus()
		return now.Ended != 0 && now.Names == names
	}
	before, _ := tn.store.ScrubStatus()
	if !names {
		tn.store.StartScrub()
	}
	err := tn.c.Sched.RunUntil(time.Hour, func() bool {
		now, _ := tn.store.ScrubStatus()
		return over() && now.Began != before.Began
	})
	if err != nil {
		tn.c.T.Fatal(err)
	}
	now, _ := tn.store.ScrubStatus()
	if now.Names != names {
		tn.c.T.Errorf("pass %+v", now)
	}
	return now
}

// A scrub finds bit rot, unreadable sectors and vanished files, and resync repairs them from the other
// replicas.
func TestScrubHeals(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: scrub does not repair") {
		blocks := some(90, 5000)
		c := clusterWithBlocks(t, sched.Options{Seed: 1, Mutants: []string{mutant}}, blocks)
		a := c.nodes[0]
		for i, b := range blocks[:30] {
			h := block.HashOf(b)
			switch i % 3 {
			case 0:
				a.disk.FlipBit(h, uint64(i*977))
			case 1:
				a.disk.BreakSector(h)
			case 2:
				a.must(func(ctx context.Context, s *testStore) error { return s.disk.Remove(ctx, h) })
			}
		}
		pass := a.runFullScrub()
		found := pass.Disks[0]
		if found.Bad != 20 || pass.Missing != 10 || found.Checked != 60 || found.Bytes < 300_000 {
			t.Errorf("found %+v", found)
		}
		c.Run(time.Minute)
		if now, last := a.store.ScrubStatus(); mutant == "" && (now.Healed != 30 || last.Began != now.Began) {
			t.Errorf("pass %+v, last %+v", now, last)
		}
		bad := 0
		for _, b := range blocks {
			if !a.whole(block.HashOf(b)) {
				bad++
			}
		}
		if (bad > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d blocks are still damaged", mutant, bad)
		}
		if mutant == "" {
			c.wantAll(blocks...)
		}
	}
}

// A disk can list a block that it then does not find, such as a record whose header is zeroed.
func TestScrubRepairsBlockThatIsOnlyListed(t *testing.T) {
	blocks := some(1, 5000)
	c := clusterWithBlocks(t, sched.Options{Seed: 1}, blocks)
	h, progress := block.HashOf(blocks[0]), &missingCounter{}
	c.nodes[0].must(func(ctx context.Context, s *testStore) error {
		if err := s.disk.Remove(ctx, h); err != nil {
			return err
		}
		_, err := s.Local.NewFileScrubber(progress).CheckFile(ctx, 0, s.disk, h)
		return err
	})
	c.Run(time.Minute)
	c.wantAll(blocks...)
	if progress.missing != 1 {
		t.Errorf("the scrub counted %d missing blocks, want 1", progress.missing)
	}
}

type missingCounter struct {
	contentScrub
	missing int
}

func (m *missingCounter) AddMissing() { m.missing++ }

// A corrupt block found by a reader is repaired without waiting for a scrub.
func TestReaderFindsDamage(t *testing.T) {
	blocks := some(3, 5000)
	c := clusterWithBlocks(t, sched.Options{Seed: 2}, blocks)
	a := c.nodes[0]
	a.disk.FlipBit(block.HashOf(blocks[1]), 8)
	a.must(func(ctx context.Context, s *testStore) error {
		buf, err := s.Get(ctx, block.HashOf(blocks[1]), 5000)
		if err == nil {
			buf.Release()
		}
		return err
	})
	c.Run(time.Minute)
	c.wantAll(blocks...)
}

// A survey finds a block on two replicas, but it is corrupt on one and missing on the other. The first fetch
// reveals this, after which no replica claims the block and it is no longer awaited.
func TestResyncDetectsStaleSurvey(t *testing.T) {
	blocks := some(1, 5000)
	h := block.HashOf(blocks[0])
	c := clusterWithBlocks(t, sched.Options{Seed: 4}, blocks)
	remove := func(ctx context.Context, s *testStore) error { return s.disk.Remove(ctx, h) }
	c.nodes[0].disk.FlipBit(h, 8)
	c.nodes[1].must(remove)
	c.nodes[2].must(remove)
	c.nodes[2].runFullScrub()
	c.Run(10 * time.Minute)
	for i, n := range c.nodes {
		n.must(func(_ context.Context, s *testStore) error {
			missing, err := s.Local.Index.Repairs.CountMissing(0, 0xffff)
			if err != nil {
				return err
			}
			awaited, err := s.CountRecoverable(0, 0xffff)
			if missing != 1 || awaited != 0 {
				t.Errorf("node %d misses %d blocks and waits for %d", i, missing, awaited)
			}
			return err
		})
	}
}

// Files without a presence record are removed after a day. An intact file with a live reference is adopted
// immediately.
func TestScrubUnknownFiles(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: unknown files stay") {
		blocks := some(9, 5000)
		c := clusterWithBlocks(t, sched.Options{Seed: 3, Mutants: []string{mutant}}, blocks)
		a := c.nodes[0]
		junk := block.Hash{1, 2, 3}
		a.must(func(ctx context.Context, s *testStore) error {
			if err := s.deletePresence(ctx, block.HashOf(blocks[0])); err != nil {
				return err
			}
			return s.disk.Write(ctx, junk, []byte("of a write that a crash cut off"))
		})
		found := a.runFullScrub().Disks[0]
		if found.Unknown != 2 || found.Adopted != 1 || found.Removed != 0 || found.Checked != 8 {
			t.Errorf("found %+v", found)
		}
		c.wantAll(blocks...)
		a.Env.SetWallOffset(scrubGrace / 2)
		if found := a.runFullScrub().Disks[0]; found.Unknown != 1 || found.Removed != 0 {
			t.Errorf("found %+v", found)
		}
		a.Env.SetWallOffset(scrubGrace + time.Hour)
		a.runFullScrub()
		if gone := a.disk.Peek(junk) == nil; gone != (mutant == "") {
			t.Errorf("mutant %q: file gone: %v", mutant, gone)
		}
		c.wantAll(blocks...)
	}
}

// A scrub removes a recorded block that has neither a reference nor an entry in the delete queue.
func TestScrubQueuesUnreferencedBlocks(t *testing.T) {
	c, blocks := newTestCluster(t, 1, sched.Options{Seed: 4}), some(2, 99)
	a, forgotten := c.nodes[0], block.HashOf(blocks[1])
	preload(blocks[:1], a)
	a.must(func(ctx context.Context, s *testStore) error {
		record := func(w kv.Writer) error { w.Put(presenceKey(forgotten), []byte{7: 100}); return nil }
		return errors.Join(s.disk.Write(ctx, forgotten, append(blocks[1], 0)), s.kv.Update(ctx, record))
	})
	a.runFullScrub()
	c.Run(2 * removeDelay)
	if a.disk.Peek(forgotten) != nil {
		t.Error("the unreferenced block was not removed")
	}
	c.wantAll(blocks[0])
}

// Neither released blocks nor unknown files are removed while a node keeps unreferenced blocks.
func TestKeepUnreferenced(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 4})
	a := c.nodes[0]
	data := some(1, 4000)[0]
	unknown := block.Hash{1, 2, 3}
	a.keepUnreferenced = true
	a.must(func(ctx context.Context, s *testStore) error { return s.disk.Write(ctx, unknown, []byte("junk")) })
	if err := errors.Join(a.put(data, 1), a.release(1, block.HashOf(data))); err != nil {
		t.Fatal(err)
	}
	a.runFullScrub()
	a.Env.SetWallOffset(scrubGrace + time.Hour)
	for _, a.keepUnreferenced = range []bool{true, false} {
		a.runFullScrub()
		c.Run(30 * time.Minute)
		for _, h := range []block.Hash{block.HashOf(data), unknown} {
			if kept := a.disk.Peek(h) != nil; kept != a.keepUnreferenced {
				t.Errorf("suspended: %v; block %s is kept: %v", a.keepUnreferenced, h, kept)
			}
		}
	}
}

// A refused write does not take along a file that was there before, and that the restored metadata does not know.
func TestRefusedWriteKeepsUnreferencedFile(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: a refused write ignores the hold") {
		c := newTestCluster(t, 1, sched.Options{Seed: 4, Mutants: []string{mutant}})
		a, data := c.nodes[0], some(1, 4000)[0]
		h := block.HashOf(data)
		a.keepUnreferenced = true
		if err := errors.Join(a.put(data, 1), a.release(1, h)); err != nil {
			t.Fatal(err)
		}
		a.must(func(ctx context.Context, s *testStore) error { return s.deletePresence(ctx, h) })
		if err := a.put(data, 1); err == nil {
			t.Error("a write with a deleted reference succeeded")
		}
		if kept := a.disk.Peek(h) != nil; kept != (mutant == "") {
			t.Errorf("mutant %q: the file is kept: %v", mutant, kept)
		}
	}
}

// Dates that were stored while the clock was years ahead stop neither the scrub nor the removal of unknown files.
func TestScrubAfterClockWasAhead(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 4})
	a, junk := c.nodes[0], block.Hash{1, 2, 3}
	a.must(func(ctx context.Context, s *testStore) error { return s.disk.Write(ctx, junk, []byte("junk")) })
	a.Env.SetWallOffset(50_000 * time.Hour)
	a.runFullScrub()
	for _, offset := range []time.Duration{0, scrubInterval} {
		_, before := a.store.ScrubStatus()
		a.Env.SetWallOffset(offset)
		c.Run(2 * time.Hour)
		if _, last := a.store.ScrubStatus(); last.Began == before.Began {
			t.Errorf("no scrub has run %v after the clock was corrected", offset)
		}
	}
	if a.disk.Peek(junk) != nil {
		t.Error("the unknown file was not removed")
	}
}

// A damaged file that has lost its record and awaits repair is reported as corrupt, not as unknown.
func TestScrubReportsKnownDamageAsCorrupt(t *testing.T) {
	blocks := some(2, 5000)
	c := clusterWithBlocks(t, sched.Options{Seed: 3}, blocks)
	a, h := c.nodes[0], block.HashOf(blocks[0])
	a.Jobs.Find(repair.ResyncJob).Pause()
	a.disk.FlipBit(h, 9)
	for pass := range 2 {
		c.Run(time.Second) // passes are told apart by their start times
		if found := a.runFullScrub().Disks[0]; found.Bad != 1 || found.Unknown != 0 {
			t.Errorf("pass %d found %+v", pass, found)
		}
	}
}

// A scrub starts on schedule, keeps its cursor across a restart, and honors the configured rate limit.
func TestScrubResumesAfterRestart(t *testing.T) {
	blocks := some(200, 5000)
	c := newTestCluster(t, 1, sched.Options{Seed: 4})
	a := c.nodes[0]
	for _, b := range blocks {
		if err := a.put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	job := a.Jobs.Find(repair.ScrubJob)
	job.SetSpeedLimit(10_000)
	a.Env.SetWallOffset(scrubInterval - 2*time.Hour)
	c.Run(time.Hour)
	if now, _ := a.store.ScrubStatus(); now.Began != 0 {
		t.Error("a scrub began too early")
	}
	over := func() bool { now, _ := a.store.ScrubStatus(); return now.Began != 0 }
	if err := c.Sched.RunUntil(2*time.Hour, over); err != nil {
		t.Fatal(err)
	}
	c.Run(50 * time.Second)
	now, _ := a.store.ScrubStatus()
	checked := now.Disks[0].Checked
	if s := job.State(); now.Ended != 0 || checked < 64 || checked > 150 || s.Done < 64 || s.Done > checked ||
		s.Total != 200 {
		t.Errorf("pass %+v, job %+v", now, s)
	}
	a.crash()
	a.boot()
	a.Env.SetWallOffset(scrubInterval)
	c.Run(30 * time.Second)
	now, _ = a.store.ScrubStatus()
	if now.Ended == 0 || now.Disks[0].Checked != 200 {
		t.Errorf("pass %+v", now)
	}
	if s := a.Jobs.Find(repair.ScrubJob).State(); s.Done != 200 || s.Bytes > 700_000 {
		t.Errorf("job %+v: it began again", s)
	}
}

// A new disk receives its share of the blocks, a second disk is drained, and the blocks of a failed disk are
// resynced onto the others.
func TestDiskAddDrainAndFailure(t *testing.T) {
	blocks := some(120, 5000)
	c := clusterWithBlocks(t, sched.Options{Seed: 5}, blocks)
	a := c.nodes[0]
	a.crash()
	a.more = []*disk.Image{disk.NewImage(), disk.NewImage()}
	a.boot()
	moved := int64(0)
	for _, d := range a.awaitNamesOnlyScrub().Disks {
		moved += d.Moved
	}
	first := len(a.disk.Files())
	second := len(a.more[0].Files())
	third := len(a.more[1].Files())
	if first+second+third != 120 || min(first, second, third) < 25 || moved != int64(second+third) {
		t.Errorf("%d, %d and %d files, %d moved", first, second, third, moved)
	}
	c.wantAll(blocks...)

	a.crash()
	a.drain = true
	a.boot()
	a.awaitNamesOnlyScrub()
	if n := len(a.disk.Files()); n != 0 {
		t.Errorf("%d files on a drained disk", n)
	}
	c.wantAll(blocks...)

	lost := len(a.more[0].Files())
	a.more[0].Dead = true
	a.store.StartScrub() // meets the dead disk, and begins again without it
	err := c.Sched.RunUntil(time.Hour, func() bool {
		now, _ := a.store.ScrubStatus()
		return now.Names && now.Ended != 0 && now.Disks[1].Failed != ""
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Run(time.Minute)
	if s := a.Jobs.Find(repair.ScrubJob).State(); s.Done != s.Total {
		t.Errorf("the pass is over, and its job at %d of %d", s.Done, s.Total)
	}
	if s := a.Jobs.Find(repair.ResyncJob).State(); s.Done < int64(lost) || s.Done != s.Total {
		t.Errorf("lost %d, job %+v", lost, s)
	}
	c.wantAll(blocks...)
}
