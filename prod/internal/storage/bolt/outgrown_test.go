package bolt

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/sim/testtier"
)

func noSpareMemory() int64 { return 1 }

// outgrown returns options with which every store exceeds the memory.
func outgrown() Options {
	o := separating()
	o.SlowDisk, o.SpareMemory = true, noSpareMemory
	return o
}

// A checkpoint whose pages do not fit into the memory together is read and applied in parts.
func TestCheckpointInSeveralParts(t *testing.T) {
	s := openScattered(t, 2*prefetchPagesMin+1, outgrown())
	if records, err := scanStore(s); err != nil || len(records) != 2*prefetchPagesMin+1 {
		t.Errorf("%d records: %v", len(records), err)
	}
}

func TestPrefetchReadsOnlyLeavesOfWrites(t *testing.T) {
	s := openScattered(t, 1000, fast())
	var writes []overlay.Write
	for i := 0; i < 2000; i += 37 {
		writes = append(writes, overlay.Write{Key: longKey(i)})
	}
	walk, leaves := s.views.current.newWalk(), 0
	walk.selects = func(r keyRange) bool { return hasWriteIn(writes, r) }
	if err := walk.prefetch(func(rawNode, keyRange) { leaves++ }); err != nil || leaves != len(writes) {
		t.Errorf("read %d leaves for %d writes: %v", leaves, len(writes), err)
	}
}

// A long scan finds its leaves requested before it reaches them. Short scans cause no reads.
func TestReadaheadFollowsLongScans(t *testing.T) {
	testtier.SkipSlow(t)
	const count = 24_000
	s := openScattered(t, count, outgrown())
	for i := count; i > 0; i -= 1000 {
		for at := i; at < i+300; at += sampleRecords {
			if _, isDue := s.readahead.advance(longKey(2 * at)); isDue {
				t.Fatalf("a short scan from %d causes reads", i)
			}
		}
	}

	r := newReadahead(s.opts, s.withTreeFile)
	defer r.stop()
	var windows []keyRange
	for i := 0; i < count; i += sampleRecords {
		window, isDue := r.advance(longKey(2 * i))
		if !isDue {
			continue
		}
		isAdjacent := len(windows) == 0 || bytes.Equal(windows[len(windows)-1].end, window.start)
		if !isAdjacent || bytes.Compare(window.start, longKey(2*i)) <= 0 {
			t.Errorf("at key %d, the window %.8s follows %.8s", 2*i, window, windows)
		}
		windows = append(windows, window)
	}
	if len(windows) < 2 || windows[len(windows)-1].end != nil {
		t.Errorf("the windows are %.8s", windows)
	}

	s.readahead.streams = nil
	err := s.View(func(r kv.Reader) error { r.Ascend(nil, nil, all); return nil })
	if err != nil || len(s.readahead.streams) != 1 || s.readahead.streams[0].leaves != prefetchPagesMin {
		t.Errorf("the scan of a view was not followed: %v", err)
	}
}

// Neither a stop nor a start waits for a checkpoint.
func TestStopAndStartLeaveWritesInLog(t *testing.T) {
	opts := outgrown()
	opts.CloseTimeout = time.Nanosecond
	m := newModel(t, 1, opts)
	for range 3 {
		m.write(50)
		m.must(m.store.Close())
		m.reopen(m.store.path)
		if records, err := scanStore(m.store); err != nil || len(records) > 0 {
			t.Fatalf("the tree has %d records: %v", len(records), err)
		}
	}
	m.opts = separating() // replays the log, as earlier versions do
	m.reopen(m.store.path)
}

// The reads of an update and the work of a checkpoint are progress. Other reads may come from the cache of a hung disk.
func TestProgressOfCommits(t *testing.T) {
	s := openScattered(t, 10, outgrown())
	expect := func(name string, want bool, f func()) {
		s.progressAt.Store(-1)
		f()
		if got := s.LastProgress() >= 0; got != want {
			t.Errorf("%s counts as progress: %v", name, got)
		}
	}
	checkpoint := func() { runCheckpointOf(t, s, randomWrites(0, 10, 1)) }
	expect("a checkpoint", true, checkpoint)
	err := errors.Join(s.View(func(r kv.Reader) error {
		expect("a view", false, func() { r.Get(longKey(0)) })
		return nil
	}), s.Update(t.Context(), func(w kv.Writer) error {
		expect("an update's read", true, func() { w.Get(longKey(0)) })
		expect("a checkpoint beside a stuck update", false, checkpoint)
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
}

func TestBackgroundReadersPauseForRequests(t *testing.T) {
	const busy = 50 * time.Millisecond
	var now time.Duration
	d := diskShare{now: func() time.Duration { return now }, sleep: func(step time.Duration) { now += step }}
	expectPause := func(name string, busy time.Duration, isCommitting bool, want time.Duration) {
		began := now
		d.yield(busy, func() bool { return isCommitting })
		if now-began != want {
			t.Errorf("%s: paused for %v, want %v", name, now-began, want)
		}
	}
	expectPause("idle", busy, false, 0)
	d.extendPause(pauseFactor * busy)
	expectPause("beside another reader", busy, true, 2*pauseFactor*busy)
	expectPause("endless commit", time.Hour, true, pauseMax)
	d.noteLookup()
	expectPause("one lookup", time.Hour, false, demandTime)
}

// The node calls Compact every minute, which must not sweep the file each time.
func TestCompactionKeepsCheckpointInterval(t *testing.T) {
	for _, c := range []struct {
		spareBytes int64
		age        time.Duration
		isDeferred bool
	}{{lowSpaceBytes, 0, true}, {lowSpaceBytes, outgrownCheckpointInterval, false}, {0, 0, false}} {
		opts := outgrown()
		opts.FreeSpace = func() (int64, int64) { return c.spareBytes, lowSpaceBytes }
		m := newModel(t, 1, opts)
		m.setRange(0, 1, 10)
		m.store.oldestWrite -= c.age
		m.must(m.store.Compact(t.Context(), func(context.Context, int64) error { return nil }))
		if isDeferred := m.store.rowsLogged.Load(); isDeferred != c.isDeferred {
			t.Errorf("%+v: deferred: %v", c, isDeferred)
		}
	}
}

func TestBackgroundReadersStopForLateCommit(t *testing.T) {
	for _, tt := range []struct{ age, commitEnds, want time.Duration }{
		{lateCommitTime / 2, time.Hour, lateCommitTime / 2},
		{lateCommitTime, 4 * time.Second, 4 * time.Second},
		{lateCommitTime, time.Hour, lateCommitTimeMax},
	} {
		var isReading atomic.Bool
		isReading.Store(true)
		now := tt.age
		d := diskShare{
			now: func() time.Duration { return now },
			sleep: func(step time.Duration) {
				now += step
				isReading.Store(now < tt.commitEnds)
			},
		}
		d.awaitLateCommit(&isReading)
		if now != tt.want {
			t.Errorf("from %v of a commit of %v: waited until %v, want %v", tt.age, tt.commitEnds, now, tt.want)
		}
	}
}

// Many concurrent lookups must not keep a commit from the disk until its writes time out. A few never wait.
func TestCrowdOfViewsPausesForLateCommit(t *testing.T) {
	s := openScattered(t, 10, outgrown())
	var now time.Duration
	s.share.now, s.share.sleep = func() time.Duration { return now }, func(step time.Duration) { now += step }
	s.share.commitBegan.Store(0)
	var openViews func(n int) error
	openViews = func(n int) error {
		if n == 0 {
			return nil
		}
		return s.View(func(kv.Reader) error { return openViews(n - 1) })
	}

	for _, tt := range []struct {
		views     int
		isReading bool
		age, want time.Duration
	}{
		{crowdedViews, true, lateCommitTime, pauseMax},
		{crowdedViews - 1, true, lateCommitTime, 0},
		{crowdedViews, true, lateCommitTime / 2, 0},
		{crowdedViews, false, lateCommitTime, 0},
	} {
		now = tt.age
		s.commitReads.Store(tt.isReading)
		if err := openViews(tt.views); err != nil || now-tt.age != tt.want {
			t.Errorf("%+v: waited for %v: %v", tt, now-tt.age, err)
		}
	}
}

func TestOnlyLongViewsPause(t *testing.T) {
	s := openScattered(t, 1000, outgrown())
	err := s.viewTree(func(r *verifyingReader, _ pendingWrites) error {
		hasPaused := false
		r.yield = func(time.Duration) { hasPaused = true }
		for i, want := range []bool{false, false, true} {
			r.Ascend(nil, nil, all)
			if hasPaused != want {
				t.Errorf("after %d records, paused is %t", 1000*(i+1), hasPaused)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestOutgrownStoreAddsProcessors(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	for _, tt := range []struct {
		opts    Options
		setting string
		want    int
	}{{fast(), "", 2}, {outgrown(), "2", 2}, {outgrown(), "", faultingProcessors}} {
		t.Setenv("GOMAXPROCS", tt.setting)
		openScattered(t, 10, tt.opts)
		if got := runtime.GOMAXPROCS(0); got != tt.want {
			t.Errorf("slow disk %t, GOMAXPROCS=%s: %d processors, want %d", tt.opts.SlowDisk, tt.setting, got, tt.want)
		}
	}
}
