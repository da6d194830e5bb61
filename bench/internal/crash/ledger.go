package crash

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"granary/sim/check"
)

// historyRecorder records the requests and responses of clients for the checkers. It is safe for concurrent use.
type historyRecorder struct {
	began time.Time

	mu        sync.Mutex
	history   check.History
	lastValue uint64
}

// newContentID returns a unique content ID for a write.
func (r *historyRecorder) newContentID() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastValue++
	return r.lastValue
}

// beginOp records the start of an operation and returns its index in the history.
func (r *historyRecorder) beginOp(op check.Op) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Begin(time.Since(r.began), op)
}

// endOp records the completion of operation i. If change is not nil, it is called first to fill in the result.
func (r *historyRecorder) endOp(i int, o check.Outcome, change func(*check.Op)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if change != nil {
		change(&r.history.Ops[i])
	}
	r.history.End(time.Since(r.began), i, o)
}

// nextEvent returns a new event number in the history's logical order.
func (r *historyRecorder) nextEvent() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Tick()
}

// checkHistory runs all checkers on the history. Every key must have been read at or after event number
// since.
func (r *historyRecorder) checkHistory(since int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	verdict, err := check.CrossCheck(&r.history, 0)
	if err != nil {
		return err
	}
	all := append(verdict.Violations, check.Durable(&r.history, since)...)
	if n := len(verdict.Report.Unknown); n > 0 {
		return fmt.Errorf("porcupine gave up on %d of %d keys", n, verdict.Report.Keys)
	}
	return describeViolations(all, r.history.FormatKeyOps)
}

// describeViolations returns an error with the first violations, or nil if there are none. lines, unless nil,
// returns the operations on a key.
func describeViolations(all []check.Violation, lines func(key string) []string) error {
	if len(all) == 0 {
		return nil
	}
	const shown = 3
	text := fmt.Sprintf("%d violations, the first:", len(all))
	for _, v := range all[:min(shown, len(all))] {
		text += "\n" + v.String()
	}
	if key := all[0].Key; key != "" && lines != nil {
		text += "\nall operations on " + key + ":\n" + strings.Join(lines(key), "\n")
	}
	return fmt.Errorf("%s\n%s", text, check.SavePictures(all...))
}

// opCounts holds the number of recorded operations by outcome and by kind.
type opCounts struct{ ok, failed, unknown, puts, deletes, gets, lists int }

func (r *historyRecorder) countOps() opCounts {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := opCounts{ok: r.history.CountOutcome(check.OK), failed: r.history.CountOutcome(check.Failed),
		unknown: r.history.CountOutcome(check.Unknown)}
	for i := range r.history.Ops {
		switch r.history.Ops[i].Kind {
		case check.Put:
			s.puts++
		case check.Delete:
			s.deletes++
		case check.List:
			s.lists++
		default:
			s.gets++
		}
	}
	return s
}
