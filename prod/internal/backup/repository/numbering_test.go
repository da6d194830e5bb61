package repository

import (
	"maps"
	"slices"
	"testing"

	"github.com/kopia/kopia/repo/blob"
)

// loseBlobs removes the blobs with the given prefixes that m has gained since it was cloned as before. It returns a
// function that brings them back.
func (m *memory) loseBlobs(before *memory, prefixes ...string) (restore func()) {
	lost := map[blob.ID][]byte{}
	for _, prefix := range prefixes {
		for _, id := range m.names(prefix) {
			if _, ok := before.blobs[id]; !ok {
				lost[id] = m.blobs[id]
				delete(m.blobs, id)
			}
		}
	}
	return func() { maps.Copy(m.blobs, lost) }
}

// interruptAttempt leaves an attempt with some checkpoints, whose Run.Cluster is name.
func (m *memory) interruptAttempt(t *testing.T, name string, checkpoints int) {
	t.Helper()
	w := must(m.open().Begin(ctx, name, m.now))
	for range checkpoints {
		check(t, w.Checkpoint(ctx))
	}
}

func TestNewRunFollowsUnindexedRuns(t *testing.T) {
	for _, isReleased := range []bool{false, true} {
		m := newMemory()
		history := []files{{"b/a": "1"}, {"b/a": "2"}, {"b/a": "3"}, {"b/a": "4"}}
		m.backUp(history[0])
		before := m.clone()
		m.backUp(history[1])
		m.backUp(history[2])
		restore := m.loseBlobs(before, indexPrefix, copyPrefix)
		if isReleased {
			must(m.open().ReleaseLost(ctx, []int{2, 3}))
		}
		m.advance(-day) // the order must not depend on the clock
		if run := m.backUp(history[3]); run.Number != 4 {
			t.Fatalf("released: %v; the new run has the number %d, want 4", isReleased, run.Number)
		}

		restore()
		check(t, verifyAll(m.open(), history, requiredRuns{1, 2, 3, 4}))
		must(m.open().Prune(ctx, 1))
		check(t, verifyAll(m.open(), history, requiredRuns{4}))
	}
}

func TestNewAttemptFollowsUnindexedCheckpoint(t *testing.T) {
	m := newMemory()
	m.backUp(files{"b/a": "1"})
	before := m.clone()
	m.backUp(files{"b/a": "2"})
	m.interruptAttempt(t, "older", 2)
	restore := m.loseBlobs(before, indexPrefix, copyPrefix)
	m.advance(-day)
	m.interruptAttempt(t, "newer", 1)

	restore()
	if got := must(m.open().Checkpoints(ctx)); len(got) != 2 || got[0].Cluster != "newer" || got[0].Number != 3 {
		t.Errorf("got the checkpoints %+v", got)
	}
}

func TestUnreadableUnindexedPackPreventsNoRun(t *testing.T) {
	m := newMemory()
	m.backUp(files{"b/a": "1"})
	before := m.clone()
	m.backUp(files{"b/a": "2"})
	m.loseBlobs(before, indexPrefix, copyPrefix)
	unreadable := slices.DeleteFunc(m.names("q"), func(id blob.ID) bool { return before.blobs[id] != nil })
	m.hook = func(op string, id blob.ID) error {
		if op == "read" && slices.Contains(unreadable, id) {
			return errInjected
		}
		return nil
	}
	check(t, errorOf(backUp(m.open(), files{"b/a": "3"}, Outcome{Complete: true})))
}

// Runs that have left no trace during a new run share their numbers with it when they return.
func TestReturnOfAbsentRuns(t *testing.T) {
	for name, tt := range map[string]struct {
		absentRuns   int
		isClockWrong bool
		wantNewest   bool
	}{
		"one run":        {1, false, true},
		"clock set back": {1, true, false},
		"two runs":       {2, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMemory()
			m.backUp(files{"b/a": "1"})
			before := m.clone()
			m.interruptAttempt(t, "cluster", 1)
			for range tt.absentRuns {
				m.backUp(files{"b/a": "old"})
			}
			restore := m.loseBlobs(before, "p", "q", indexPrefix, copyPrefix)
			if tt.isClockWrong {
				m.advance(-2 * day)
			}
			m.advance(day)
			f := files{"b/a": "new"}
			run := m.backUp(f)

			restore()
			if runs := must(m.open().Runs(ctx)); tt.wantNewest && runs[len(runs)-1].ID != run.ID {
				t.Errorf("the returned run counts as the newest of %v", numbers(runs))
			}
			m.pruneDaily(1)
			check(t, verifyRun(m.open(), run, f))

			// The next run ends the doubt.
			next := m.backUp(f)
			if got := must(m.open().Prune(ctx, 1)).Remaining; len(got) != 1 || got[0].ID != next.ID {
				t.Errorf("runs %v remain", numbers(got))
			}
		})
	}
}
