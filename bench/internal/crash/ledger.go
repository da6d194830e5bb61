package crash

import (
	"fmt"
	"strings"

	"granary/bench/history"
	"granary/sim/check"
)

// checkHistory runs all checkers on the history. Every key must have been read at or after event number
// since.
func checkHistory(r *history.Recorder, since int64) error {
	h := r.Snapshot()
	verdict, err := check.CrossCheck(h, 0)
	if err != nil {
		return err
	}
	all := append(verdict.Violations, check.Durable(h, since)...)
	if n := len(verdict.Report.Unknown); n > 0 {
		return fmt.Errorf("porcupine gave up on %d of %d keys", n, verdict.Report.Keys)
	}
	return describeViolations(all, h.FormatKeyOps)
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

func countOps(r *history.Recorder) opCounts {
	h := r.Snapshot()
	s := opCounts{
		ok:      h.CountOutcome(check.OK),
		failed:  h.CountOutcome(check.Failed),
		unknown: h.CountOutcome(check.Unknown),
	}
	for i := range h.Ops {
		switch h.Ops[i].Kind {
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
