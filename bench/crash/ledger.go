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
func (l *historyRecorder) newContentID() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastValue++
	return l.lastValue
}

// beginOp records the start of an operation and returns its index in the history.
func (l *historyRecorder) beginOp(op check.Op) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.history.Begin(time.Since(l.began), op)
}

// endOp records the completion of operation i. If change is not nil, it is called first to fill in the result.
func (l *historyRecorder) endOp(i int, o check.Outcome, change func(*check.Op)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if change != nil {
		change(&l.history.Ops[i])
	}
	l.history.End(time.Since(l.began), i, o)
}

// nextEvent returns a new event number in the history's logical order.
func (l *historyRecorder) nextEvent() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.history.Tick()
}

// checkHistory runs all checkers on the history. Every key must have been read at or after event number
// since.
func (l *historyRecorder) checkHistory(since int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	verdict, err := check.CrossCheck(&l.history, 0)
	if err != nil {
		return err
	}
	all := append(verdict.Violations, check.Durable(&l.history, since)...)
	if n := len(verdict.Report.Unknown); n > 0 {
		return fmt.Errorf("porcupine gave up on %d of %d keys", n, verdict.Report.Keys)
	}
	return describeViolations(all, l.history.FormatKeyOps)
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
	return fmt.Errorf("%s", text)
}

// opCounts holds the number of recorded operations by outcome and by kind.
type opCounts struct{ ok, failed, unknown, puts, deletes, gets, lists int }

func (l *historyRecorder) countOps() opCounts {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := opCounts{ok: l.history.CountOutcome(check.OK), failed: l.history.CountOutcome(check.Failed),
		unknown: l.history.CountOutcome(check.Unknown)}
	for i := range l.history.Ops {
		switch l.history.Ops[i].Kind {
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
