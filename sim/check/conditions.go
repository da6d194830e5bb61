package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"

	"granary/sim/check/picture"
)

// WasAbsent is the Op.Condition of a write that requires the object not to exist. Any other condition is an
// ETag.
const WasAbsent = "absent"

// ConditionalWrites checks the keys that are written only conditionally. Each such key must behave as a linearizable
// register, even for reads at the level [ReadAfterWrite]. The register's state is an ETag, or "" for no
// object, and a conditional write takes effect if and only if its condition holds at some point between its
// call and its return.
//
// ConditionalWrites returns the violations and the number of keys on which the budget ran out. The budget is in
// model steps per key; 0 means BudgetDefault.
func ConditionalWrites(h *History, budget int) (all []Violation, unknown int) {
	return checkConditions(h, budget, false)
}

// MixedWrites is like [ConditionalWrites], but also checks the keys that have plain writes. Those are linearizable only
// if all reads have the level [Monotonic].
func MixedWrites(h *History, budget int) (all []Violation, unknown int) {
	return checkConditions(h, budget, true)
}

func checkConditions(h *History, budget int, mixed bool) (all []Violation, unknown int) {
	if budget <= 0 {
		budget = BudgetDefault
	}
	of := map[string][]porcupine.Operation{}
	plain := map[string]bool{}
	for i := range h.Ops {
		op := &h.Ops[i]
		plain[op.Key] = plain[op.Key] || (op.Kind.isWrite() && op.Condition == "" && op.Outcome != Failed)
		if !op.constrainsConditionalKey() {
			continue
		}
		ret := op.Return
		if op.Outcome == Unknown {
			ret = Never
		}
		of[op.Key] = append(of[op.Key], porcupine.Operation{
			ClientId: op.Client,
			Input:    op,
			Call:     op.Call,
			Return:   ret,
		})
	}
	for key, ops := range of { //det:ok sorted below
		if (plain[key] && !mixed) || !slices.ContainsFunc(ops,
			func(o porcupine.Operation) bool { return o.Input.(*Op).Condition != "" }) {
			continue
		}
		ops = dropImpliedReads(ops, conditionalReadResult)
		steps := budget
		switch {
		case porcupine.CheckOperations(conditionalModel(&steps), ops):
		case steps < 0:
			unknown++
		default:
			all = append(all, Violation{
				Kind:    ConditionViolated,
				Key:     key,
				Op:      -1,
				By:      -1,
				Picture: &picture.Picture{Model: conditionalModel, Ops: ops},
				Text:    fmt.Sprintf("no linearization of its %d operations explains their results", len(of[key])),
			})
		}
	}
	slices.SortFunc(all, func(a, b Violation) int { return cmp.Compare(a.Key, b.Key) })
	return all, unknown
}

// constrainsConditionalKey reports whether the operation's result constrains the state of a conditionally written
// key.
func (op *Op) constrainsConditionalKey() bool {
	switch {
	case op.Kind.isWrite():
		return op.Outcome != Failed || op.ConditionFailed
	case op.Kind.isRead():
		return op.Outcome == OK && op.Level != Eventual && (op.Absent || op.ETag != "")
	}
	return false
}

// conditionalModel returns the model of a compare-and-swap register. Every step fails once *steps is
// exhausted.
func conditionalModel(steps *int) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		StepContext: func(_ context.Context, state, input, _ any) (bool, any) {
			if *steps--; *steps < 0 {
				return false, state
			}
			return stepConditionalModel(state.(string), input.(*Op))
		},
		DescribeOperation: func(input, _ any) string { return describeConditionalOp(input.(*Op)) },
		DescribeState:     func(state any) string { return shortETag(state.(string)) },
	}
}

// shortETag abbreviates an ETag or a condition for a picture.
func shortETag(etag string) string { return fmt.Sprintf("%.6s", cmp.Or(etag, WasAbsent)) }

// describeConditionalOp returns the label of an operation in a picture.
func describeConditionalOp(op *Op) string {
	text := op.Kind.String()
	if op.Kind != Delete {
		text += " " + shortETag(op.ETag)
	}
	if op.Condition != "" {
		text += " if " + shortETag(op.Condition)
	}
	if op.Outcome != OK {
		text += ": " + op.Outcome.String()
	}
	return text
}

// stepConditionalModel applies op to a register whose current ETag is now. It reports whether op's result is
// legal in that state, and returns the next state.
func stepConditionalModel(now string, op *Op) (ok bool, next string) {
	if op.Kind.isRead() {
		return op.ETag == now, now // an absent object has an empty ETag
	}
	next = op.ETag
	if op.Kind == Delete {
		next = ""
	}
	holds := op.Condition == "" || op.Condition == now || (op.Condition == WasAbsent && now == "")
	switch {
	case op.ConditionFailed:
		return !holds, now
	case holds:
		return true, next
	}
	return op.Outcome == Unknown, now
}
