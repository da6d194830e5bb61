package repair

import (
	"context"
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
	"granary/sim/testtier"
)

// The scrub finds a corrupt row that no request reads, and the row is repaired. Readable rows are unchanged.
func TestScrubFindsCorruptionInUnreadRows(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(3) {
		c, rows := newPopulatedCluster(t, seed, 3000)
		a := c.nodes[0]
		bad := []string{"0000", "1500", "2999"}
		for _, k := range bad {
			a.corruptRow(t, k)
		}
		a.Do(func(ctx context.Context) {
			a.Env.Sleep(ctx, time.Minute)
			if n := len(a.Unreadable.rows); n != 0 {
				t.Errorf("seed %d: %d rows to be repaired before any scrub", seed, n)
			}
			a.StartScrub()
			a.Env.Sleep(ctx, 2*repairDelay)
			s := a.Jobs.Find(ScrubJob).State()
			if s.Done != prefixCount || s.Total != prefixCount || s.Bytes == 0 {
				t.Errorf("seed %d: job %+v", seed, s)
			}
		})
		if got := c.localRows(a, a.voted, markPK); len(got) != len(rows) {
			t.Errorf("seed %d: %d rows after the scrub, want %d", seed, len(got), len(rows))
		}
		if done := a.Jobs.Find(RowRepairJob).State().Done; done != int64(len(bad)) {
			t.Errorf("seed %d: %d rows were repaired, want %d", seed, done, len(bad))
		}
	}
}

// A scrub pass starts two weeks after the previous pass started, and continues after a restart.
func TestScrubPasses(t *testing.T) {
	c := newCluster(t, 1)
	a := c.nodes[0]
	a.Do(func(ctx context.Context) {
		s := newRowScrubber(a.Repairer, job.NewRegistry(a.Env))
		step := func() time.Duration {
			rest, err := s.runStep(ctx)
			if err != nil {
				t.Fatal(err)
			}
			return rest
		}
		step()
		if rest := step(); rest != scrubPollInterval || s.progressShown {
			t.Errorf("rest %v after the first start, want %v", rest, scrubPollInterval)
		}
		s.saveState(ctx, scrubState{Began: a.Env.Wall().Add(-scrubInterval).UnixMilli()}) // the last one is long ago
		step()
		s = newRowScrubber(a.Repairer, job.NewRegistry(a.Env)) // another life
		for step() == 0 {
		}
		if state := s.job.State(); state.Done != prefixCount {
			t.Errorf("job %+v after a pass that was due", state)
		}
		if state, _, err := s.loadState(); err != nil || len(state.Next) != 0 {
			t.Errorf("state %+v, %v", state, err)
		}
	})
}

// A pass that began while the clock was years ahead does not postpone the next one.
func TestScrubAfterClockWasAhead(t *testing.T) {
	a := newCluster(t, 1).nodes[0]
	a.Do(func(ctx context.Context) {
		s := newRowScrubber(a.Repairer, job.NewRegistry(a.Env))
		s.saveState(ctx, scrubState{Began: a.Env.Wall().AddDate(5, 0, 0).UnixMilli()})
		if rest, err := s.runStep(ctx); rest != 0 || err != nil {
			t.Errorf("the scrub rests for %v (error: %v), want a new pass", rest, err)
		}
	})
}

// A node restarts after its scrub found a corrupt row but before the repair. The row may never be read
// otherwise, so the scrub must find it again.
func TestScrubResumes(t *testing.T) {
	c, _ := newPopulatedCluster(t, 1, 3000)
	a := c.nodes[0]
	a.corruptRow(t, "1500")
	a.Do(func(ctx context.Context) {
		var s *rowScrubber
		restart := func() {
			a.Unreadable.rows = nil
			s = newRowScrubber(a.Repairer, job.NewRegistry(a.Env))
		}
		pass := func() (found int) {
			for rest := time.Duration(0); rest == 0; {
				var err error
				if rest, err = s.runStep(ctx); err != nil {
					t.Fatal(err)
				}
			}
			return len(a.Unreadable.rows)
		}
		restart()
		s.requested = true
		for life := range 2 {
			if n := pass(); n != 1 {
				t.Errorf("life %d: %d rows to be repaired, want 1", life, n)
			}
			restart()
		}
		pass()
		a.Env.Sleep(ctx, 2*repairDelay)
		pass()
		restart()
		if n := pass(); n != 0 {
			t.Errorf("%d rows to be repaired after the repair", n)
		}
		if state, _, err := s.loadState(); err != nil || len(state.Resume) != 0 {
			t.Errorf("state %+v, %v", state, err)
		}
	})
}

// Below feature level 6, version 0.6 recorded a read error only as a request to scan all rows. The error is reported
// until a pass has corrected what was derived from the unreadable rows.
func TestReadErrorIsKeptAfterUpgrade(t *testing.T) {
	a := newCluster(t, 1).nodes[0]
	a.Jobs.Find(ScrubJob).Pause()
	a.Do(func(ctx context.Context) {
		state := scrubState{Began: a.Env.Wall().UnixMilli(), Resume: []byte{rowkey.First}}
		err := scrubRecord.Save(ctx, a.Repairer.store, state)
		if err != nil {
			t.Fatal(err)
		}
		expectErrors := func(when string, want int64) {
			var isRecorded bool
			a.Repairer.store.View(func(r kv.Reader) error { isRecorded = HasRecordedReadErrors(r); return nil })
			if got, err := a.CountReadErrors(); got != want || isRecorded != (want > 0) || err != nil {
				t.Errorf("%s: %d read errors (recorded: %v, error: %v), want %d", when, got, isRecorded, err, want)
			}
		}
		expectErrors("after the upgrade", 1)

		recoveries := 0
		a.OnReadsRecovered(func() { recoveries++ })
		s := newRowScrubber(a.Repairer, job.NewRegistry(a.Env))
		for rest := time.Duration(0); rest == 0; {
			if rest, err = s.runStep(ctx); err != nil {
				t.Fatal(err)
			}
		}
		expectErrors("after the scrub", 0)
		if recoveries != 1 {
			t.Errorf("the scrub reported %d recoveries, want 1", recoveries)
		}
	})
}
