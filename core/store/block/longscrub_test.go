package block_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/sim/disk"
	"granary/sim/sched"
)

const halfScrubbedBlocks = 100

// newHalfScrubbedNode returns a single node with two disks, whose scrub is paused about halfway.
func newHalfScrubbedNode(t *testing.T) (*testNode, repair.ScrubPass) {
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	c.awaitsDisks = true
	n := c.nodes[0]
	n.more = []*disk.Image{disk.NewImage()}
	n.restartWithPausedScrub()
	preload(some(halfScrubbedBlocks, 99), n)

	job := n.Jobs.Find(repair.ScrubJob)
	job.SetSpeedLimit(1000) // ten blocks a second
	job.Resume()
	n.store.StartScrub()
	c.Run(3 * time.Second)
	job.Pause()
	c.Run(time.Second)
	pass, _ := n.store.ScrubStatus()
	if pass.Ended != 0 || pass.Names || pass.Disks[1].Checked == 0 {
		t.Fatalf("the pass is not paused halfway: %+v", pass)
	}
	return n, pass
}

func (tn *testNode) restartWithPausedScrub() {
	tn.crash()
	tn.boot()
	tn.Jobs.Find(repair.ScrubJob).Pause()
	tn.c.Run(time.Minute)
}

func (tn *testNode) mountSecondDisk() {
	tn.more[0].Dead = false
	tn.must(func(_ context.Context, s *testStore) error {
		d, err := disk.Open(tn.Env, tn.more[0])
		s.disk.(*array.Array).BringOnline("disk 1", d, 1<<40)
		return err
	})
	tn.c.Run(time.Minute)
}

func (tn *testNode) expectRecords(when string, want int, trust local.PresenceTrust) {
	tn.c.T.Helper()
	got, err := tn.store.Local.Index.CountPresent()
	if gotTrust := tn.store.Local.PresenceTrust(); err != nil || got != int64(want) || gotTrust != trust {
		tn.c.T.Errorf("%s: %d records with trust %d, want %d with %d; %v", when, got, gotTrust, want, trust, err)
	}
}

// However late a disk is mounted, the scrub continues where it was, and reads each block once.
func TestScrubSurvivesLateDisk(t *testing.T) {
	for _, isWithinGrace := range []bool{true, false} {
		n, before := newHalfScrubbedNode(t)
		n.more[0].Dead = true
		n.restartWithPausedScrub()
		n.expectRecords("within the grace period", halfScrubbedBlocks, local.PresenceUnconfirmed)
		if !isWithinGrace {
			n.c.Run(local.DiskGrace)
			n.expectRecords("after the grace period", len(n.disk.Files()), local.PresenceConfirmed)
			n.restartWithPausedScrub()
			n.expectRecords("after another restart", len(n.disk.Files()), local.PresenceConfirmed)
		}
		n.mountSecondDisk()
		n.expectRecords("after the mount", halfScrubbedBlocks, local.PresenceConfirmed)

		job := n.Jobs.Find(repair.ScrubJob)
		job.Resume()
		n.c.Run(time.Minute)
		_, last := n.store.ScrubStatus()
		if last.Began != before.Began || last.Missing > 0 || last.Disks[1].Failed != "" ||
			last.Disks[0].Checked+last.Disks[1].Checked != halfScrubbedBlocks {
			t.Errorf("within the grace period: %t; the pass %+v has become %+v", isWithinGrace, before, last)
		}
		if read := job.State().Bytes + before.Disks[0].Bytes + before.Disks[1].Bytes; read != 100*halfScrubbedBlocks {
			t.Errorf("within the grace period: %t; %d bytes were read", isWithinGrace, read)
		}
	}
}

// The daemon reports an absence every second, which must not prolong the grace period.
func TestAbsentDiskIsGivenUpAfterGrace(t *testing.T) {
	n, _ := newHalfScrubbedNode(t)
	n.more[0].Dead = true
	remainAbsent := func(d time.Duration) {
		n.must(func(_ context.Context, s *testStore) error {
			s.disk.(*array.Array).MarkAbsent("disk 1", block.ErrDisk, local.DiskGrace)
			return nil
		})
		n.c.Run(d)
	}
	remainAbsent(local.DiskGrace - time.Second)
	n.expectRecords("within the grace period", halfScrubbedBlocks, local.PresenceUnconfirmed)
	remainAbsent(time.Minute)
	n.expectRecords("after the grace period", len(n.disk.Files()), local.PresenceConfirmed)
}

func TestOverdueScrub(t *testing.T) {
	n, _ := newHalfScrubbedNode(t)
	type step struct {
		day         int // to which the wall clock is set
		runFor      time.Duration
		wantOverdue bool
	}
	expect := func(when string, s step) {
		t.Helper()
		n.Env.SetWallOffset(time.Duration(s.day) * 24 * time.Hour)
		n.c.Run(s.runFor)
		if since, got := n.store.OverdueScrub(); got != s.wantOverdue {
			t.Errorf("%s: overdue: %t, since %v", when, got, since)
		}
	}
	expect("just after a start", step{day: 31, runFor: time.Second, wantOverdue: false})
	expect("a slow pass", step{day: 29, runFor: 15 * time.Minute, wantOverdue: false})
	expect("too slow a pass", step{day: 31, runFor: time.Second, wantOverdue: true})

	job := n.Jobs.Find(repair.ScrubJob)
	job.Resume()
	expect("after its end", step{day: 31, runFor: time.Minute, wantOverdue: false})
	expect("after months of sleep", step{day: 200, runFor: time.Second, wantOverdue: false})
	job.Pause()
	expect("paused for months", step{day: 200, runFor: time.Second, wantOverdue: true})
	job.Resume()
	expect("a pass that has begun late", step{day: 200, runFor: time.Second, wantOverdue: false})
}

// A drain ignores the default speed limit while there are no clients, but never one that the operator has set.
func TestDrainSpeed(t *testing.T) {
	const (
		count        = 64
		size         = 64 << 10
		defaultSpeed = 16 << 20
	)
	blocks := some(count, size)
	for _, tc := range []struct {
		hasClients, isFast bool
		limit              int64
	}{{isFast: true}, {hasClients: true}, {limit: defaultSpeed / 2}} {
		c := newTestCluster(t, 1, sched.Options{Seed: 1})
		n := c.nodes[0]
		preload(blocks, n)
		n.crash()
		n.more, n.drain = []*disk.Image{disk.NewImage()}, true
		n.more[0].Timing.Sync = func(*rand.Rand) time.Duration { return 5 * time.Millisecond }
		var times []time.Duration
		n.more[0].OnChange = func(block.Hash) {
			times = append(times, n.Env.Now())
			if tc.hasClients {
				n.Jobs.NoteClientRequest()
			}
		}
		n.boot()
		if tc.limit > 0 {
			n.Jobs.Find(repair.ScrubJob).SetSpeedLimit(tc.limit)
		}
		c.Run(time.Minute)

		speed := count * size / (times[len(times)-1] - times[0]).Seconds()
		if (speed > 2*defaultSpeed) != tc.isFast || len(n.disk.Files()) > 0 {
			t.Errorf("%+v: %.0f bytes a second, and %d blocks left", tc, speed, len(n.disk.Files()))
		}
	}
}

func (tn *testNode) unplugSecondDisk() {
	tn.more[0].Dead = true
	tn.must(func(_ context.Context, s *testStore) error {
		s.disk.(*array.Array).MarkAbsent("disk 1", block.ErrDisk, local.DiskGrace)
		return nil
	})
	tn.c.Run(time.Second)
}

func (tn *testNode) expectDrain(when string, want repair.DrainState) {
	tn.c.T.Helper()
	if got := tn.store.Drains(); len(got) != 1 || got[0].State != want {
		tn.c.T.Errorf("%s: drains %+v, want one that is %s", when, got, want)
	}
}

// New blocks go to a drained disk while the other one is absent, so the drain is not finished until they have moved.
func TestDrainWhileTargetIsAbsent(t *testing.T) {
	for _, isLate := range []bool{false, true} {
		n, _ := newHalfScrubbedNode(t)
		n.drain = true
		n.restartWithPausedScrub()
		n.expectDrain("with both disks", repair.DrainFinished)

		n.unplugSecondDisk()
		if isLate {
			n.restartWithPausedScrub()
		}
		preload(some(1, 77), n)
		n.expectDrain("without the target", repair.DrainRunning)

		n.mountSecondDisk()
		n.expectDrain("after its return", repair.DrainFinished)
		if left := len(n.disk.Files()); left > 0 {
			t.Errorf("late: %t; %d blocks are left on the drained disk", isLate, left)
		}
	}
}

// A node that claims to be adopting files keeps its peers from reporting blocks as lost.
func TestBriefAbsenceDuringScrubIsNoAdoption(t *testing.T) {
	n, before := newHalfScrubbedNode(t)
	n.unplugSecondDisk()
	job := n.Jobs.Find(repair.ScrubJob)
	job.SetSpeedLimit(10)
	job.Resume()
	n.mountSecondDisk()

	pass, _ := n.store.ScrubStatus()
	if isAdopting := n.store.Local.IsAdopting(); isAdopting || pass.Began != before.Began || pass.Ended != 0 {
		t.Errorf("adopting: %t, during the pass %+v", isAdopting, pass)
	}
}

// The result of a drain is not stored. After a restart, it must not wait for the scrub of the other disks, which can
// take weeks and be followed by the next one at once.
func TestDrainIsReportedAfterRestartDuringScrub(t *testing.T) {
	n, _ := newHalfScrubbedNode(t)
	n.drain = true
	n.restartWithPausedScrub()
	n.expectDrain("before the restart", repair.DrainFinished)

	for range 2 { // the first start resumes the interrupted pass, and the second finds it running
		n.Crash(func() {}) // a power cut would bring removed files back
		n.boot()
		n.Jobs.Find(repair.ScrubJob).SetSpeedLimit(2)
		n.c.Run(3 * time.Minute)
		if pass, _ := n.store.ScrubStatus(); pass.Ended != 0 || pass.Names {
			t.Fatalf("no scrub is running: %+v", pass)
		}
		n.expectDrain("after a restart", repair.DrainFinished)
	}
}

// The daemon takes a second to notice that a disk was unmounted. The reads that fail until then show no damage.
func TestUnmountedDiskIsNotCorrupt(t *testing.T) {
	n, before := newHalfScrubbedNode(t)
	n.more[0].Unmounted = true
	h := n.more[0].Files()[0]
	if err := n.do(func(ctx context.Context, s *testStore) error { return s.Local.Reconcile(ctx, h) }); err == nil {
		t.Error("a block was reconciled without its disk")
	}
	n.Jobs.Find(repair.ScrubJob).Resume()
	n.c.Run(5 * time.Second)
	n.more[0].Unmounted = false
	n.unplugSecondDisk()
	n.mountSecondDisk()

	_, last := n.store.ScrubStatus()
	if last.Began != before.Began || last.Missing > 0 || last.Disks[1].Bad > 0 ||
		last.Disks[0].Checked+last.Disks[1].Checked != halfScrubbedBlocks {
		t.Errorf("the pass %+v has become %+v", before, last)
	}
}

// An upload of a block whose disk is unmounted must not raise the alert about corruption.
func TestRepeatedUploadFindsNoCorruptionOnUnmountedDisk(t *testing.T) {
	for _, isNoticed := range []bool{false, true} {
		n, _ := newHalfScrubbedNode(t)
		if isNoticed {
			n.unplugSecondDisk()
		} else {
			n.more[0].Unmounted = true
		}
		for _, data := range some(halfScrubbedBlocks, 99) {
			if err := n.put(data, 2); err != nil {
				t.Fatalf("noticed: %t; %v", isNoticed, err)
			}
		}
		if count := n.c.Sched.Counter("block_corrupt_total"); count != 0 {
			t.Errorf("noticed: %t; %v blocks count as corrupt", isNoticed, count)
		}
	}
}

// Uploads of blocks whose disk is absent must not overflow the reports of damage, since a scrub can take days.
func TestRepeatedUploadsDuringAbsenceStartNoScrub(t *testing.T) {
	n, before := newHalfScrubbedNode(t)
	n.Jobs.Find(repair.ScrubJob).Resume()
	n.c.Run(time.Minute)
	blocks := some(700, 98)
	preload(blocks, n)

	n.unplugSecondDisk()
	for _, data := range blocks {
		if err := n.put(data, 2); err != nil {
			t.Fatal(err)
		}
	}
	n.mountSecondDisk()
	n.c.Run(10 * time.Minute)
	if _, last := n.store.ScrubStatus(); last.Began != before.Began {
		t.Errorf("another scrub has run: %+v", last)
	}
}

// A block keeps its record if its disk goes offline in the middle of a check.
func TestDiskLeavesDuringCheckOfBlock(t *testing.T) {
	n, _ := newHalfScrubbedNode(t)
	n.disk.Hung = true // holds the check at the first disk
	err := n.do(func(ctx context.Context, s *testStore) error {
		check := rt.NewGroup(n.Env, ctx)
		check.Go("check", func(ctx context.Context) error { return s.Local.Reconcile(ctx, n.more[0].Files()[0]) })
		if err := n.Env.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
		n.disk.Hung, n.more[0].Dead = false, true
		s.disk.(*array.Array).MarkAbsent("disk 1", block.ErrDisk, local.DiskGrace)
		return check.Wait()
	})
	if !errors.Is(err, local.ErrDiskUnavailable) {
		t.Errorf("the check returned %v", err)
	}
	n.expectRecords("after the check", halfScrubbedBlocks, local.PresenceUnconfirmed)
}

// A disk that was unmounted long ago does not keep a verification from finding a loss on another disk.
func TestVerificationFindsLossAfterDiskWasGivenUp(t *testing.T) {
	n, _ := newHalfScrubbedNode(t)
	n.more[0].Unmounted = true
	n.must(func(_ context.Context, s *testStore) error {
		s.disk.(*array.Array).MarkAbsent("disk 1", local.ErrDiskAbsent, local.DiskGrace)
		return nil
	})
	n.c.Run(2 * local.DiskGrace)

	h := n.disk.Files()[0]
	n.must(func(ctx context.Context, s *testStore) error { return s.disk.Remove(ctx, h) })
	err := n.do(func(ctx context.Context, s *testStore) error { return s.Local.VerifyLocalCopy(ctx, h) })
	if err == nil || errors.Is(err, local.ErrDiskUnavailable) {
		t.Errorf("the verification returned %v", err)
	}
	n.expectRecords("after the verification", len(n.disk.Files()), local.PresenceConfirmed)
}

// unlistedDisk lists no files, as if each had been moved there after the listing. It calls beforeRead for each read.
type unlistedDisk struct {
	block.Disk
	beforeRead *func()
}

func (unlistedDisk) List(context.Context, byte) ([]block.Hash, error) { return nil, nil }

func (d unlistedDisk) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	(*d.beforeRead)()
	return d.Disk.Read(ctx, h, dst)
}

// ignoredProgress is the progress of a scrub that only looks for missing files.
type ignoredProgress struct{ local.ScrubProgress }

func (ignoredProgress) AddMissing() {}

// A block that a listing has missed keeps its record if its disk goes offline while the scrub looks for it again.
func TestDiskLeavesWhileScrubConfirmsLoss(t *testing.T) {
	n, _ := newHalfScrubbedNode(t)
	beforeRead := func() {}
	n.wrapMember = func(d block.Disk) block.Disk { return unlistedDisk{d, &beforeRead} }
	n.restartWithPausedScrub()

	err := n.do(func(ctx context.Context, s *testStore) error {
		beforeRead = func() {
			n.more[0].Dead = true
			s.disk.(*array.Array).MarkAbsent("disk 1", block.ErrDisk, local.DiskGrace)
		}
		shard := n.more[0].Files()[2][0]
		records, err := s.Local.NewFileScrubber(ignoredProgress{}).FindMissing(ctx, shard)
		if records != 1 { // the check of a second block would notice the absence, and cancel that of the first
			t.Errorf("the shard has %d blocks, want 1", records)
		}
		return err
	})
	if !errors.Is(err, local.ErrDiskUnavailable) {
		t.Errorf("the search returned %v", err)
	}
	n.expectRecords("after the search", halfScrubbedBlocks, local.PresenceUnconfirmed)
}
