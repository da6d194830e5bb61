package study

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/sim/check"
)

// The guarantees on which a study gives verdicts, as the setting expect names them.
const (
	linearizable   = "linearizable"
	readAfterWrite = "read-after-write"
)

// The other values of the setting expect.
const (
	notLinearizable = "not-linearizable"
	anything        = "anything"
)

// ErrUnexpected means that a verdict differs from the study's setting expect.
var ErrUnexpected = errors.New("the study does not meet its expectation")

// evidence shows that a run has violated a guarantee.
type evidence struct {
	Guarantee, Key, Text string
	// Operations are a history of the key that violates the guarantee, but does not without any one of them.
	Operations []string
	Picture    []byte // porcupine's HTML page; nil if a read has returned bytes that nobody wrote
}

// findViolation returns the first violation of a guarantee in a history.
func findViolation(guarantee string, ops []check.Op) (first check.Violation, isFound bool) {
	h := &check.History{Ops: ops}
	var all []check.Violation
	if guarantee == linearizable {
		all, _, _ = check.Linearizable(h, checkerBudget) // checkHistory reports a failure of the checker
	} else {
		all = check.ReadAfterWriteDirect(h)
	}
	if len(all) == 0 {
		return first, false
	}
	return all[0], true
}

// explainViolation reduces the history of a violation's key. Times count from origin.
func explainViolation(guarantee string, h *check.History, v check.Violation, origin time.Duration) evidence {
	var ops, chosen []check.Op
	for _, op := range h.Ops {
		if op.Key == v.Key {
			op.Key = "key" // porcupine's page does not escape its texts
			ops = append(ops, op)
		}
	}
	isViolated := func(some []check.Op) bool {
		_, isFound := findViolation(guarantee, addSources(some, ops))
		return isFound
	}
	chosen = ops
	for size := (len(chosen) + 1) / 2; size > 0; size /= 2 {
		for end := len(chosen); end > 0; end -= size {
			if fewer := slices.Delete(slices.Clone(chosen), max(end-size, 0), end); isViolated(fewer) {
				chosen = fewer
			}
		}
	}

	e, shortest := evidence{Guarantee: guarantee, Key: v.Key, Text: v.Text}, addSources(chosen, ops)
	if v, isFound := findViolation(guarantee, shortest); isFound {
		if e.Text = fmt.Sprintf("#%d %s", v.Op, v.Text); v.Picture != nil {
			e.Picture = v.Picture.Render(e.Text)
		} else {
			e.Picture, _ = check.RenderKeyHistory(&check.History{Ops: shortest}, v.Key) // it has that key
		}
	}
	for i, op := range shortest {
		e.Operations = append(e.Operations, fmt.Sprintf("#%d %s", i, describeOperation(op, origin)))
	}
	return e
}

// addSources returns some operations of a key, together with each write among all that one of their reads may have
// observed. If the result violates a guarantee, then so does the whole history.
func addSources(some, all []check.Op) []check.Op {
	isChosen, isRead := map[int64]bool{}, map[check.ValueID]bool{}
	var absences []check.Op // each with the Call of the last write that had ended before the read began
	for _, op := range some {
		isChosen[op.Call] = true
		if op.Kind != check.Get || op.Outcome != check.OK {
			continue
		}
		if isRead[op.Value] = true; op.Absent {
			interval := check.Op{Return: op.Return}
			for _, write := range some {
				if write.Kind == check.Put && write.Outcome == check.OK && write.Return < op.Call {
					interval.Call = max(interval.Call, write.Call)
				}
			}
			absences = append(absences, interval)
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(op check.Op) bool {
		explains := func(absence check.Op) bool {
			return op.Call < absence.Return && (op.Outcome != check.OK || op.Return > absence.Call)
		}
		isSource := (op.Kind == check.Put && isRead[op.Value]) ||
			(op.Kind == check.Delete && slices.ContainsFunc(absences, explains))
		return !isChosen[op.Call] && !isSource
	})
}

func describeOperation(op check.Op, origin time.Duration) string {
	text := op.Kind.String()
	switch {
	case op.Absent:
		text += " finds nothing"
	case op.Kind == check.Get:
		text += " returns " + op.Value.String()
	case op.Kind == check.Put:
		text += " " + op.Value.String()
	}
	text += fmt.Sprintf(" at %s, from %.4f s to %.4f s", op.Node, (op.CalledAt - origin).Seconds(),
		(op.ReturnedAt - origin).Seconds())
	if op.Outcome != check.OK {
		text += ", outcome " + op.Outcome.String()
	}
	return text
}

// violationReport is the first evidence against a variant.
type violationReport struct {
	evidence
	Title string
	File  string // of the picture; empty if there is none
}

// listViolations returns the evidence against each variant for the weakest guarantee that it violates.
func (s *study) listViolations() (all []violationReport) {
	for _, v := range s.variants {
		var first *run
		for _, r := range v.runs {
			isWorse := first == nil || (r.ReadAfterWrite == violated && first.ReadAfterWrite != violated)
			if r.Evidence != nil && isWorse {
				first = r
			}
		}
		if first == nil || slices.Contains(v.repeats, true) {
			continue
		}
		report := violationReport{evidence: *first.Evidence}
		report.Title = fmt.Sprintf("%s is not %s: seed %d, key %q", s.nameVariant(v), report.Guarantee, first.seed,
			report.Key)
		if report.Picture != nil {
			report.File = fmt.Sprintf("violation-%d.html", len(all)+1)
		}
		all = append(all, report)
	}
	return all
}

// combineVerdicts returns the verdicts on all finished runs of a variant.
func (v *variant) combineVerdicts() (readAfterWrite, linearizable verdict) {
	for _, r := range v.runs {
		readAfterWrite, linearizable = max(readAfterWrite, r.ReadAfterWrite), max(linearizable, r.Linearizable)
	}
	return readAfterWrite, linearizable
}

// checkExpectations returns ErrUnexpected, with a line for each variant whose verdict differs from its setting.
func (s *study) checkExpectations() error {
	var lines string
	for _, v := range s.variants {
		weak, got := v.combineVerdicts()
		want, expected := holds, cmp.Or(v.System.Expect, v.Expect, anything)
		switch expected {
		case readAfterWrite:
			got = weak
		case notLinearizable:
			want = violated
		}
		if got == holds && !slices.ContainsFunc(v.runs, (*run).hasReadWrittenKey) {
			got = unchecked
		}
		if expected == anything || len(v.runs) == 0 || slices.Contains(v.repeats, true) || got == want {
			continue
		}
		lines += fmt.Sprintf("\n  %s: expected %s, but %s", s.nameVariant(v), expected, map[verdict]string{
			unchecked: "no read has succeeded for a key that the clients write, so nothing was checked",
			holds:     "no run has violated linearizability",
			undecided: "porcupine has reached no verdict; use more keys or fewer clients",
			violated:  "a run has violated that",
		}[got])
	}
	if lines == "" {
		return nil
	}
	return fmt.Errorf("%w:%s", ErrUnexpected, lines)
}

// hasReadWrittenKey reports whether a read has succeeded for a key that a client has written or deleted. The reads of
// keys that only the prefill has written satisfy any guarantee.
func (r *run) hasReadWrittenKey() bool {
	isWritten := map[string]bool{}
	for _, q := range r.Requests {
		isWritten[q.Key] = isWritten[q.Key] || q.Operation == put || q.Operation == remove
	}
	return slices.ContainsFunc(r.Requests, func(q request) bool {
		return q.Operation == get && q.Failure == "" && isWritten[q.Key]
	})
}
