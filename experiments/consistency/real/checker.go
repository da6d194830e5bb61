package main

import (
	"errors"
	"fmt"
	"slices"

	"granary/sim/check"
	"granary/sim/check/picture"
)

// column is a kind of finding, and the heading under which the table counts it. README.md defines each.
type column string

const (
	stale        column = "stale"
	nonlinear    column = "nonlinear"
	twoWinners   column = "two-winners"
	nonlinearCAS column = "nonlinear-cas"
	lost         column = "lost"
	invalid      column = "invalid"
	unreadable   column = "unreadable"
	undecided    column = "undecided"
)

var columns = []column{stale, nonlinear, twoWinners, nonlinearCAS, lost, invalid, unreadable, undecided}

// checker examines the history of one scenario.
type checker struct {
	nodes           int
	finalReadsBegin int64 // an event number
	budget          int   // in steps of porcupine for each key; 0 means the default
}

// keyVerdict holds the requests for one key, and the findings about them.
type keyVerdict struct {
	ops        []check.Op
	reads      int // that were answered
	conditions int // that had at least one winner
	counts     map[column]int
	picture    *picture.Picture // nil unless the key is not linearizable
}

// result is the outcome of one run of a scenario on a store.
type result struct {
	store    store
	scenario string
	checker  checker
	keys     []keyVerdict
}

func (r result) count(c column) (sum int) {
	for _, key := range r.keys {
		sum += key.counts[c]
	}
	return sum
}

// groupBy returns the groups of items that have the same key, in the order of their first appearance.
func groupBy[T any](items []T, keyOf func(T) string) (groups [][]T) {
	indexes := map[string]int{}
	for _, item := range items {
		key := keyOf(item)
		if _, ok := indexes[key]; !ok {
			indexes[key], groups = len(groups), append(groups, nil)
		}
		groups[indexes[key]] = append(groups[indexes[key]], item)
	}
	return groups
}

func splitByKey(h *check.History) [][]check.Op {
	return groupBy(h.Ops, func(op check.Op) string { return op.Key })
}

// checkHistory checks each key. It fails if no PUT was acknowledged, because any store would then pass.
func (c checker) checkHistory(h *check.History) (result, error) {
	r := result{checker: c}
	if !slices.ContainsFunc(h.Ops, func(op check.Op) bool { return op.Kind == check.Put && op.Outcome == check.OK }) {
		return r, fmt.Errorf("no PUT succeeded, so there is nothing to check; the first requests were:\n%s",
			formatRequests(h.Ops[:min(len(h.Ops), proofLength)]))
	}
	for _, ops := range splitByKey(h) {
		verdict, err := c.checkKey(ops)
		if err != nil {
			return r, err
		}
		r.keys = append(r.keys, verdict)
	}
	return r, nil
}

// checkKey checks the requests for one key. It fails only if the checkers of sim/check contradict each other.
func (c checker) checkKey(ops []check.Op) (keyVerdict, error) {
	v := keyVerdict{ops: ops, counts: map[column]int{}}
	regular, err := check.CrossCheck(&check.History{Ops: ops}, c.budget)
	invalidReads, missingAt := map[int]bool{}, map[string]bool{}
	for _, violation := range regular.Violations {
		switch read := ops[violation.Op]; violation.Kind {
		case check.Stale, check.Lost, check.Resurrected:
			v.counts[stale]++
			if read.Absent && read.Call > c.finalReadsBegin {
				missingAt[read.Node] = true
			}
		default:
			invalidReads[violation.Op] = true
		}
	}
	v.counts[invalid] = len(invalidReads)
	if len(missingAt) == c.nodes {
		v.counts[lost] = 1
	}

	// Values are unique, and keys with conditional writes are never deleted, so a condition can hold only once.
	winners, readableAt := map[string]int{}, map[string]bool{}
	for _, op := range ops {
		switch {
		case op.Outcome != check.OK:
		case op.Kind == check.Get:
			v.reads++
			if op.Call > c.finalReadsBegin {
				readableAt[op.Node] = true
			}
		case op.Condition != "":
			winners[op.Condition]++
			if winners[op.Condition] == 2 {
				v.counts[twoWinners]++
			}
		}
	}
	v.conditions = len(winners)
	if len(readableAt) < c.nodes {
		v.counts[unreadable] = 1
	}

	err = errors.Join(err, c.searchLinearization(&v))
	return v, err
}

// searchLinearization adds porcupine's verdict to v.
func (c checker) searchLinearization(v *keyVerdict) (err error) {
	// A write that may have failed, and on which no response depends, would only enlarge the search.
	h := &check.History{Ops: slices.DeleteFunc(slices.Clone(v.ops), func(op check.Op) bool {
		return op.Outcome == check.Unknown && !mayExplainResponse(op, v.ops)
	})}
	var violations []check.Violation
	if slices.ContainsFunc(v.ops, func(op check.Op) bool { return op.Condition != "" }) {
		violations, v.counts[undecided] = check.ConditionalWrites(h, c.budget)
		v.counts[nonlinearCAS] = len(violations)
	} else {
		violations, v.counts[undecided], err = check.Linearizable(h, c.budget)
		v.counts[nonlinear] = len(violations)
	}
	if len(violations) > 0 {
		v.picture = violations[0].Picture
	}
	return err
}

// mayExplainResponse reports whether the response to one of ops may depend on the effect of op. If not, removing op
// cannot make a legal history illegal.
func mayExplainResponse(op check.Op, ops []check.Op) bool {
	if op.Kind == check.Get {
		return false
	}
	return slices.ContainsFunc(ops, func(other check.Op) bool {
		if op.Kind == check.Delete {
			return other.Absent && op.Call < other.Return
		}
		wasRead := other.Kind == check.Get && other.Value == op.Value
		mayHaveWon := other.ConditionFailed && !op.ConditionFailed
		return wasRead || mayHaveWon || other.Condition == op.ETag
	})
}

// proofLength is the number of requests up to which a history is shown in full. It is more instructive with its
// context, such as the abandoned write that has caused a loss.
const proofLength = 6

// shrinkProof removes requests from a key's history as long as the finding remains. Whatever is illegal in the
// remainder is therefore illegal in the whole history.
func (c checker) shrinkProof(v keyVerdict, finding column) keyVerdict {
	if len(v.ops) <= proofLength {
		return v
	}
	if finding == unreadable { // the evidence is the failure of the final reads
		v.ops = v.ops[len(v.ops)-proofLength:]
		return v
	}
	for previous := 0; previous != len(v.ops); {
		previous = len(v.ops)
		for i := len(v.ops) - 1; i >= 0; i-- {
			if mayExplainResponse(v.ops[i], v.ops) {
				continue
			}
			smaller, err := c.checkKey(slices.Delete(slices.Clone(v.ops), i, i+1))
			if err == nil && smaller.counts[finding] > 0 {
				v = smaller
			}
		}
	}
	return v
}
