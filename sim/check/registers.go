package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"

	"granary/sim/check/picture"
)

// MonotonicReads checks the monotonic consistency level: each key must behave as a linearizable register for monotonic
// reads and listings, whatever the levels of its writes. A write that is retried with a new timestamp counts as the
// same write. MonotonicReads returns the violations, ordered by operation, and the number of keys on which
// porcupine exhausted its budget. The budget is in model steps per key; 0 means BudgetDefault.
//
// As in [CrossCheck], two checkers are used. The direct checker handles writes that are identified by their
// values. It computes each write's zone, from the first return to the last call among the write and the reads
// of it, during which the register can have held no other value. Zones must not overlap, and no deletion or
// read of another value may lie within a zone. These rules are complete for unique values. Deletions and
// values with equal ETags are left to porcupine's search for a linearization.
//
// Errors: the direct checker found a violation that porcupine did not, which indicates a bug in this package.
//
// Source: Gibbons and Korach, Testing Shared Memories, 1997 (zones).
func MonotonicReads(h *History, budget int) (all []Violation, unknown int, err error) {
	b := newKeyedHistory(h)
	b.addListings()
	for _, key := range b.keys {
		r := b.registers[key].onlyMonotonicReads(h)
		if r == nil {
			continue
		}
		direct := b.checkIntervalConflicts(r)
		if len(direct) > 0 {
			shared := b.atomicPicture(r)
			for i := range direct {
				direct[i].Picture = shared
			}
		}
		all = append(all, direct...)
		switch verdict := b.searchLinearization(r, budget); {
		case verdict == porcupine.Unknown:
			unknown++
		case verdict == porcupine.Ok && len(direct) > 0:
			err = fmt.Errorf("check: porcupine finds an order for %q, but: %v", key, direct[0])
		case verdict == porcupine.Illegal && len(direct) == 0:
			all = append(all, Violation{
				Kind:    NonMonotonic,
				Key:     key,
				Op:      -1,
				By:      -1,
				Picture: b.atomicPicture(r),
				Text:    "no order of its writes explains the reads",
			})
		}
	}
	sortViolations(all)
	return all, unknown, err
}

// onlyMonotonicReads returns a copy of the key's history with all writes but only the reads at the monotonic
// level. It returns nil if a write may take effect twice or no read is monotonic.
func (kh *keyHistory) onlyMonotonicReads(h *History) *keyHistory {
	m := &keyHistory{key: kh.key, writes: kh.writes}
	for _, w := range kh.writes {
		if h.RepeatsWrites && w.op >= 0 && h.Ops[w.op].Level != Monotonic {
			return nil
		}
	}
	for _, s := range kh.observations {
		if s.level == Monotonic {
			m.observations = append(m.observations, s)
		}
	}
	if len(m.observations) == 0 {
		return nil
	}
	return m
}

// valueInterval is a range of event numbers during which a key is known to have held one write; Gibbons and
// Korach call it a zone. If from < to, the key held the write throughout; otherwise it held the write at some
// moment between to and from.
type valueInterval struct {
	from, to int64           // first return and last call of the write and of the reads that returned it
	w        int             // index of the write, if it is known
	op       int             // the operation with the latest call
	s        *keyObservation // a read that may have returned any of several writes
}

func (i valueInterval) heldThroughout() bool { return i.from < i.to }

// checkIntervalConflicts returns a violation if a key must have held one write throughout an interval, yet is
// known to have held another within it. Such a history is not linearizable.
func (h *keyedHistory) checkIntervalConflicts(r *keyHistory) (all []Violation) {
	var long, short []valueInterval
	for _, z := range h.valueIntervals(r) {
		if z.heldThroughout() {
			long = append(long, z)
		} else {
			short = append(short, valueInterval{from: z.to, to: z.from, op: z.op, s: z.s})
		}
	}
	slices.SortFunc(long, func(x, y valueInterval) int { return cmp.Compare(x.from, y.from) })
	fail := func(held, other valueInterval) {
		all = append(all, Violation{
			Kind: NonMonotonic,
			Key:  r.key,
			Op:   held.op,
			By:   other.op,
			Text: fmt.Sprintf("%s was there from %d to %d: in between was #%d",
				h.writeText(&r.writes[held.w]), held.from, held.to, other.op),
		})
	}
	for i := 1; i < len(long); i++ {
		if long[i].from < long[i-1].to {
			fail(long[i-1], long[i])
			return all // further conflicts may be consequences of this one
		}
	}
	for _, z := range short {
		at, _ := slices.BinarySearchFunc(long, z, func(l, z valueInterval) int { return cmp.Compare(l.from, z.from) })
		if at > 0 && z.to < long[at-1].to && (z.s == nil || !h.couldProduce(&r.writes[long[at-1].w], z.s)) {
			fail(long[at-1], z)
		}
	}
	return all
}

// valueIntervals returns, for each write that was acknowledged or identified by a read, the interval during
// which the key is known to have held it. Each read that could have returned any of several writes gets its
// own interval.
func (h *keyedHistory) valueIntervals(r *keyHistory) []valueInterval {
	of := make([]valueInterval, len(r.writes))
	for i, w := range r.writes {
		of[i] = valueInterval{from: w.ret, to: w.call, w: i, op: w.op}
	}
	var all []valueInterval
	for i := range r.observations {
		s := &r.observations[i]
		w := h.uniqueWriter(r, s)
		if w < 0 {
			all = append(all, valueInterval{from: s.ret, to: s.call, op: s.op, s: s})
			continue
		}
		of[w].from = min(of[w].from, s.ret)
		if s.call > of[w].to {
			of[w].to, of[w].op = s.call, s.op
		}
	}
	for _, z := range of[1:] { // except for the initial deletion
		if z.from < Never {
			all = append(all, z)
		}
	}
	return all
}

// uniqueWriter returns the index of the only write that explains an observation, or -1 if there is not
// exactly one.
func (h *keyedHistory) uniqueWriter(r *keyHistory, s *keyObservation) int {
	found := -1
	for i := range r.writes {
		if h.couldProduce(&r.writes[i], s) {
			if found >= 0 || r.writes[i].op < 0 {
				return -1
			}
			found = i
		}
	}
	return found
}

// searchLinearization uses porcupine to decide whether the reads and writes of one key are linearizable. It
// returns porcupine.Unknown after budget model steps.
func (h *keyedHistory) searchLinearization(r *keyHistory, budget int) porcupine.CheckResult {
	if budget <= 0 {
		budget = BudgetDefault
	}
	ops := dropImpliedReads(h.atomicOperations(r), atomicReadResult)
	if porcupine.CheckOperations(h.atomicRegisterModel(r, &budget), ops) {
		return porcupine.Ok
	}
	if budget < 0 {
		return porcupine.Unknown
	}
	return porcupine.Illegal
}

// atomicPicture returns the picture of searchLinearization.
func (h *keyedHistory) atomicPicture(r *keyHistory) *picture.Picture {
	return &picture.Picture{
		Ops:   dropImpliedReads(h.atomicOperations(r), atomicReadResult),
		Model: func(steps *int) porcupine.Model { return h.atomicRegisterModel(r, steps) },
	}
}

// atomicOperations converts a key's history into the inputs of atomicRegisterModel.
func (h *keyedHistory) atomicOperations(r *keyHistory) []porcupine.Operation {
	var ops []porcupine.Operation
	for i := 1; i < len(r.writes); i++ {
		w := &r.writes[i]
		seen := func(s keyObservation) bool { return h.couldProduce(w, &s) }
		if w.ret < Never || slices.ContainsFunc(r.observations, seen) { // otherwise the write can be ordered last
			ops = append(ops, porcupine.Operation{Input: i, Call: w.call, Return: w.ret})
		}
	}
	for i := range r.observations {
		s := &r.observations[i]
		ops = append(ops, porcupine.Operation{Input: s, Call: s.call, Return: s.ret})
	}
	return ops
}

// atomicRegisterModel returns the model of an atomic register whose state is the index of a write. Every step fails
// once *steps is exhausted.
func (h *keyedHistory) atomicRegisterModel(r *keyHistory, steps *int) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return 0 },
		StepContext: func(_ context.Context, state, input, _ any) (bool, any) {
			if *steps--; *steps < 0 {
				return false, state
			}
			if s, ok := input.(*keyObservation); ok {
				return h.couldProduce(&r.writes[state.(int)], s), state
			}
			return true, input
		},
		DescribeOperation: func(input, _ any) string {
			if s, ok := input.(*keyObservation); ok {
				return h.describeStep(r, modelStep{kind: stepRead, s: s})
			}
			return h.writeText(&r.writes[input.(int)])
		},
		DescribeState: func(state any) string { return h.writeText(&r.writes[state.(int)]) },
	}
}
