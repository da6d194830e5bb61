package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// BudgetDefault is the default number of model steps per key. Legal campaign histories stay below it.
const BudgetDefault = 1_000_000

// ModelReport lists the keys that [ReadAfterWriteModel] found inconsistent or could not decide. Keys in
// neither list are consistent.
type ModelReport struct {
	Keys    int      // number of keys checked
	Illegal []string // sorted
	Unknown []string // sorted; the budget ran out before a verdict
}

// ReadAfterWriteModel checks the same per-key guarantee as [ReadAfterWriteDirect], using a sequential model
// and the porcupine
// linearizability checker. The budget is in model steps per key; 0 means BudgetDefault.
//
// Cost: about 3 µs per step, times the number of concurrent writes. A write takes two steps and a read one.
func ReadAfterWriteModel(h *History, budget int) ModelReport {
	b := newKeyedHistory(h)
	b.addListings()
	rep := ModelReport{Keys: len(b.keys)}
	for _, key := range b.keys {
		switch b.searchRegularModel(b.registers[key], pointIntervals, budget) {
		case porcupine.Illegal:
			rep.Illegal = append(rep.Illegal, key)
		case porcupine.Unknown:
			rep.Unknown = append(rep.Unknown, key)
		}
	}
	return rep
}

// intervalMode selects how operations are mapped to the intervals that porcupine searches.
type intervalMode uint8

const (
	pointIntervals   intervalMode = iota // every operation is a point, so the search never branches
	readIntervals                        // reads keep their intervals
	displayIntervals                     // reads keep their intervals and writes span call to return, for visualization
)

// modelStep is one input to the porcupine model of a key: the call of a write, its acknowledgement, or a
// read.
type modelStep struct {
	kind    stepKind
	w       int             // index of the write in its register
	s       *keyObservation // for reads only
	outcome Outcome         // for calls only; used in the visualization
}

type stepKind uint8

const (
	stepCall stepKind = iota
	stepAck
	stepRead
)

// readableWrite is a write that a read may currently return.
type readableWrite struct {
	w          int
	acked      bool
	supersedes []int // writes acknowledged before this write's call; its acknowledgement removes them
}

// modelState is the set of writes that a read may currently return, ordered by write index. It is immutable.
type modelState []readableWrite

// regularModel returns the sequential specification of a regular register for one key. Every step fails once
// *steps is exhausted.
func (h *keyedHistory) regularModel(r *keyHistory, steps *int) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return modelState{{w: 0, acked: true}} },
		StepContext: func(_ context.Context, state, input, _ any) (bool, any) {
			if *steps--; *steps < 0 {
				return false, state
			}
			return h.stepRegularModel(r, state.(modelState), input.(modelStep))
		},
		Equal: func(x, y any) bool {
			return slices.EqualFunc(x.(modelState), y.(modelState), func(m, n readableWrite) bool {
				return m.w == n.w && m.acked == n.acked && slices.Equal(m.supersedes, n.supersedes)
			})
		},
		Hash: func(state any) uint64 {
			hash := uint64(0)
			for _, m := range state.(modelState) {
				hash = (hash ^ uint64(m.w)<<1) * 0x9e3779b97f4a7c15
			}
			return hash
		},
		DescribeOperation: func(input, _ any) string { return h.describeStep(r, input.(modelStep)) },
		DescribeState:     func(state any) string { return h.describeState(r, state.(modelState)) },
	}
}

// stepRegularModel reports whether a step is legal in state now, and returns the next state.
func (h *keyedHistory) stepRegularModel(r *keyHistory, now modelState, in modelStep) (bool, any) {
	switch in.kind {
	case stepCall:
		m := readableWrite{w: in.w}
		for _, n := range now {
			if n.acked {
				m.supersedes = append(m.supersedes, n.w)
			}
		}
		next := append(slices.Clone(now), m)
		slices.SortFunc(next, func(x, y readableWrite) int { return cmp.Compare(x.w, y.w) })
		return true, next
	case stepAck:
		at := slices.IndexFunc(now, func(m readableWrite) bool { return m.w == in.w })
		if at < 0 {
			return false, now
		}
		next := make(modelState, 0, len(now))
		for _, m := range now {
			switch {
			case m.w == in.w:
				next = append(next, readableWrite{w: m.w, acked: true})
			case !slices.Contains(now[at].supersedes, m.w):
				next = append(next, m)
			}
		}
		return true, next
	}
	if in.s.level == Eventual { // any earlier write
		written := func(w keyWrite) bool { return w.call < in.s.ret && h.couldProduce(&w, in.s) }
		return slices.ContainsFunc(r.writes, written), now
	}
	ok := slices.ContainsFunc(now, func(m readableWrite) bool { return h.couldProduce(&r.writes[m.w], in.s) })
	return ok, now
}

// searchRegularModel runs porcupine on one key.
func (h *keyedHistory) searchRegularModel(r *keyHistory, f intervalMode, budget int) porcupine.CheckResult {
	if budget <= 0 {
		budget = BudgetDefault
	}
	legal := porcupine.CheckOperations(h.regularModel(r, &budget), h.porcupineOperations(r, f))
	switch {
	case budget < 0:
		return porcupine.Unknown
	case legal:
		return porcupine.Ok
	}
	return porcupine.Illegal
}

// porcupineOperations converts a key's history into porcupine operations. Event numbers are doubled to leave room
// for a point just after each event. The package documentation explains why reads can be shrunk to points.
func (h *keyedHistory) porcupineOperations(r *keyHistory, f intervalMode) []porcupine.Operation {
	var ops []porcupine.Operation
	add := func(op int, in modelStep, call, ret int64) {
		client := 0
		if op >= 0 {
			client = h.h.Ops[op].Client
		}
		ops = append(ops, porcupine.Operation{ClientId: client, Input: in, Call: call, Return: ret})
	}
	for i := 1; i < len(r.writes); i++ {
		w := &r.writes[i]
		add(w.op, modelStep{kind: stepCall, w: i, outcome: h.h.Ops[w.op].Outcome}, 2*w.call, 2*w.call)
		if w.ret == Never {
			continue
		}
		from := 2 * w.ret
		if f == displayIntervals {
			from = 2*w.call + 1
		}
		add(w.op, modelStep{kind: stepAck, w: i}, from, 2*w.ret)
	}
	for i := range r.observations {
		s := &r.observations[i]
		from, to := 2*s.call, 2*s.ret
		if f == pointIntervals {
			from = h.readLinearizationPoint(r, s)
			to = from
		}
		add(s.op, modelStep{kind: stepRead, s: s}, from, to)
	}
	return ops
}

// readLinearizationPoint picks the instant at which the model treats a read as happening, in doubled event
// numbers: just after the call of the first write within the read's interval that could have produced its
// result, or otherwise the read's own call.
func (h *keyedHistory) readLinearizationPoint(r *keyHistory, s *keyObservation) int64 {
	for i := range r.writes { // ordered by call
		w := &r.writes[i]
		if w.call > s.ret {
			break
		}
		if w.call > s.call && h.couldProduce(w, s) {
			return 2*w.call + 1
		}
	}
	return 2 * s.call
}

func (h *keyedHistory) describeStep(r *keyHistory, in modelStep) string {
	switch in.kind {
	case stepCall:
		s := h.writeText(&r.writes[in.w]) + " called"
		if in.outcome == Unknown {
			s += ", outcome unknown"
		}
		return s
	case stepAck:
		return h.writeText(&r.writes[in.w])
	}
	kind := "read"
	if in.s.list {
		kind = "listing"
	}
	return fmt.Sprintf("%s #%d: %s", kind, in.s.op, h.observationText(in.s))
}

func (h *keyedHistory) describeState(r *keyHistory, now modelState) string {
	var parts []string
	for _, m := range now {
		s := h.writeText(&r.writes[m.w])
		if !m.acked {
			s += "?"
		}
		parts = append(parts, s)
	}
	return "{" + strings.Join(parts, ", ") + "}"
}

func (h *keyedHistory) writeText(w *keyWrite) string {
	switch {
	case w.op < 0:
		return "nothing"
	case w.effect == absence:
		return fmt.Sprintf("delete #%d", w.op)
	case w.effect == unknownContent:
		return fmt.Sprintf("copy #%d of %q", w.op, w.from)
	}
	return fmt.Sprintf("put #%d %s", w.op, w.value)
}
