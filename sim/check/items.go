package check

import (
	"fmt"
	"slices"
	"time"

	"granary/core/lib/crdt"
	"granary/core/store/k2v"
)

// The faults of K2V items.
const (
	// ItemLost: a read shows neither an acknowledged value nor one that replaced it.
	ItemLost Fault = "lost item value"
	// ItemBack: a read shows a value after an acknowledged write had replaced it, or next to the value that
	// replaced it.
	ItemBack Fault = "superseded item value"
	// ItemThinAir: a read shows a value that nobody wrote there, or one of a failed write.
	ItemThinAir Fault = "item value from nowhere"
	// ItemToken: a token does not cover a write that was acknowledged before.
	ItemToken Fault = "token misses a write"
	// PollMissed: a poll did not return a change.
	PollMissed Fault = "poll missed a change"
	// ItemUnseen: a conditional write succeeded, although its client had not seen all that the item had.
	ItemUnseen Fault = "conditional write beside an unseen value"
	// ItemsDiffer: nodes show different states of an item at the end.
	ItemsDiffer Fault = "items differ at rest"
	// IndexWrong: the index does not match the items at the end.
	IndexWrong Fault = "index differs from the items"
)

// Seen is the causal context of a token: the values that were read with it, whether a deletion was among
// them, and the later writes with tokens that derive from it.
type Seen struct {
	Values  []string
	Deleted bool
	At      int64 // event number of the read's return; 0: no read
	Token   string
}

// ItemOp is one write or read of an item. Values are unique, so each identifies its write.
type ItemOp struct {
	Write bool
	Key   string
	Value string // of a write; empty: a deletion
	From  Seen   // of a write: what its token covers
	// Conditional: a write that must happen only if the item has nothing else than From.
	Conditional bool
	Sweep       bool // a deletion of all values that the store found, at some time between call and return
	Got         Seen // of a read: its result; of a write: the returned token, if any
	Outcome     Outcome
	Wait        bool // a poll: a read that waited for something newer than From
	Nothing     bool // the poll ended without a change
	// Call and Return are event numbers, as in Op.
	Call, Return         int64
	CalledAt, ReturnedAt time.Duration
	Node                 int // the node that a final read asked, from 1; 0: not a final read
}

// String describes the operation in one line.
func (o ItemOp) String() string {
	what := fmt.Sprintf("read %q, deleted %v", o.Got.Values, o.Got.Deleted)
	switch {
	case o.Nothing:
		what = "poll got nothing"
	case o.Write:
		what = fmt.Sprintf("write %q in place of %q, deleted %v", o.Value, o.From.Values, o.From.Deleted)
	}
	return fmt.Sprintf("[%d,%d] %v to %v %s %s: %v", o.Call, o.Return, o.CalledAt, o.ReturnedAt, o.Key, what,
		o.Outcome)
}

// ItemHistory is the history of the K2V clients.
type ItemHistory struct {
	Ops []ItemOp
	// Told has, for each item, the last causal context that a poll of its range returned.
	Told map[string]crdt.Context
	last int64
}

// Tick returns the next event number.
func (h *ItemHistory) Tick() int64 {
	h.last++
	return h.last
}

// Begin records a call and returns its index for End.
func (h *ItemHistory) Begin(now time.Duration, op ItemOp) int {
	op.Call, op.CalledAt, op.Return = h.Tick(), now, Forever
	h.Ops = append(h.Ops, op)
	return len(h.Ops) - 1
}

// End records a return.
func (h *ItemHistory) End(now time.Duration, i int, o Outcome) {
	op := &h.Ops[i]
	op.Return, op.ReturnedAt, op.Outcome = h.Tick(), now, o
}

// Lines describes the operations on a key, for reports.
func (h *ItemHistory) Lines(key string) (lines []string) {
	for _, op := range h.Ops {
		if op.Key == key {
			lines = append(lines, op.String())
		}
	}
	return lines
}

// itemJudge judges one key.
type itemJudge struct {
	key     string
	ops     []*ItemOp
	writes  map[string]*ItemOp // writes by value
	deletes []*ItemOp
	pasts   map[bool]map[string]map[string]bool // causal pasts of values, with sweeps and without
	found   []Violation
}

// Items judges the operations on K2V items, key by key. It uses the values, which are unique, and the tokens
// as version vectors. The causal past of a value has every value that its writer had read, and their causal
// pasts. Let R be a read, and w a write that was acknowledged before R was called.
//
//   - ItemLost: R shows neither the value of w nor one with w in its causal past.
//   - ItemBack: R shows a value that w replaced, or two values of which one is in the causal past of the
//     other.
//   - ItemToken: the token of R does not cover the token with which w was made, or the one that w returned.
//   - ItemUnseen: a conditional write succeeded without w in its causal past, acknowledged before; or two
//     succeeded of which neither is in the causal past of the other.
//   - PollMissed: a poll ended without a change, although it had not seen w, acknowledged pollSlack before.
//
// Some histories are ambiguous, and then the rules are lenient. If tombstones are collected, every read may
// have included a collected deletion, and the token disappears with the last value. Deletions have no
// identity: if a read shows one, it may be any deletion that was called before. So the rules cannot tell
// several deletions of one item apart. A sweep deletes every value that was acknowledged before its call, and
// may delete any whose write was called before the sweep returned.
func Items(h *ItemHistory) []Violation {
	keys := map[string]*itemJudge{}
	var order []string
	for i := range h.Ops {
		op := &h.Ops[i]
		j := keys[op.Key]
		if j == nil {
			j = &itemJudge{key: op.Key, writes: map[string]*ItemOp{},
				pasts: map[bool]map[string]map[string]bool{false: {}, true: {}}}
			keys[op.Key], order = j, append(order, op.Key)
		}
		j.ops = append(j.ops, op)
		switch {
		case op.Write && op.Value == "":
			j.deletes = append(j.deletes, op)
		case op.Write:
			j.writes[op.Value] = op
		}
	}
	slices.Sort(order)
	var all []Violation
	for _, key := range order {
		j := keys[key]
		for _, op := range j.ops {
			if !op.Write && op.Outcome == OK {
				j.read(op)
			}
		}
		j.conditions()
		j.rest()
		all = append(all, j.found...)
	}
	return append(all, h.told()...)
}

func (j *itemJudge) fail(f Fault, op *ItemOp, format string, args ...any) {
	j.found = append(j.found, Violation{Fault: f, Key: j.key, Op: -1, By: -1,
		Text: fmt.Sprintf(format, args...) + "; " + op.String()})
}

// past returns all values that s covers: those that were read, and their causal pasts. If swept is set, it
// includes values that a sweep may have deleted.
func (j *itemJudge) past(s Seen, swept bool) map[string]bool {
	all := map[string]bool{}
	for _, v := range s.Values {
		all[v] = true
		for u := range j.pastOf(v, swept) {
			all[u] = true
		}
	}
	if s.Deleted {
		for _, d := range j.deletes {
			if d.Call < s.At && d.Outcome != Failed && d.From.At < s.At {
				for u := range j.past(d.From, swept) {
					all[u] = true
				}
				for u, w := range j.writes {
					if swept && d.Sweep && w.Call < min(d.Return, s.At) {
						all[u] = true
					}
				}
			}
		}
	}
	return all
}

// pastOf returns the causal past of a value.
func (j *itemJudge) pastOf(v string, swept bool) map[string]bool {
	pasts := j.pasts[swept]
	if p, ok := pasts[v]; ok {
		return p
	}
	w := j.writes[v]
	if w == nil {
		return nil
	}
	pasts[v] = nil // there are no cycles: a write follows its reads
	p := j.past(w.From, swept)
	pasts[v] = p
	return p
}

// maybe returns s extended by what the client may also have known: a deletion that was collected before its
// read.
func maybe(s Seen, r *ItemOp) Seen {
	s.Deleted, s.At = true, r.Return
	return s
}

func (j *itemJudge) read(r *ItemOp) {
	if r.Wait && r.Nothing {
		j.nothing(r)
		return
	}
	past := j.past(maybe(r.Got, r), true)
	seen, _ := k2v.ParseToken(r.Got.Token)
	for _, v := range r.Got.Values {
		if w := j.writes[v]; w == nil || w.Outcome == Failed || w.Call > r.Return {
			j.fail(ItemThinAir, r, "value %q", v)
		}
		for _, u := range r.Got.Values {
			if u != v && j.pastOf(v, false)[u] {
				j.fail(ItemBack, r, "%q is still there beside %q, whose writer had read it", u, v)
			}
		}
	}
	for _, w := range j.ops {
		if !w.Write || w.Outcome != OK || w.Return > r.Call {
			continue
		}
		if w.Value != "" && !past[w.Value] {
			j.fail(ItemLost, r, "%q is missing, written by %v", w.Value, w)
		}
		for _, token := range []string{w.From.Token, w.Got.Token} {
			if c, _ := k2v.ParseToken(token); c.Newer(seen) && r.Got.Token != "" {
				j.fail(ItemToken, r, "its token does not cover that of %v", w)
			}
		}
		for _, v := range r.Got.Values {
			swept := w.Sweep && j.writes[v] != nil && j.writes[v].Outcome == OK && j.writes[v].Return < w.Call
			if swept || slices.Contains(w.From.Values, v) && v != w.Value {
				j.fail(ItemBack, r, "%q was replaced by %v", v, w)
			}
		}
	}
}

// conditions judges the conditional writes that succeeded.
func (j *itemJudge) conditions() {
	var done []*ItemOp
	pasts := map[*ItemOp]map[string]bool{}
	for _, w := range j.ops {
		if !w.Write || w.Outcome != OK || w.Value == "" {
			continue
		}
		done = append(done, w)
		if w.Conditional {
			pasts[w] = j.past(maybe(w.From, w), true)
		}
	}
	for _, w := range done {
		for _, u := range done {
			switch past := pasts[w]; {
			case u == w || !w.Conditional || past[u.Value]:
			case u.Return < w.Call, u.Conditional && !pasts[u][w.Value]:
				j.fail(ItemUnseen, w, "%q was not seen, written by %v", u.Value, u)
			}
		}
	}
}

// pollSlack is the maximum time after which polls must know an acknowledged write.
const pollSlack = 15 * time.Second

func (j *itemJudge) nothing(r *ItemOp) {
	past := j.past(maybe(r.From, r), true)
	for _, w := range j.ops {
		if w.Write && w.Outcome == OK && w.Value != "" && !past[w.Value] &&
			(w.Return < r.Call || w.ReturnedAt+pollSlack < r.ReturnedAt) && w.Call > r.From.At {
			j.fail(PollMissed, r, "the poll missed %v", w)
		}
	}
}

// rest compares the final reads of all nodes.
func (j *itemJudge) rest() {
	var first *ItemOp
	for _, op := range j.ops {
		switch {
		case op.Node == 0 || op.Outcome != OK:
		case first == nil:
			first = op
		case len(op.Got.Values)+len(first.Got.Values) == 0:
			// One node may have the tombstone, and the other one has collected it.
		case op.Got.Token != first.Got.Token || !slices.Equal(op.Got.Values, first.Got.Values):
			j.fail(ItemsDiffer, op, "node %d shows %q, node %d %q", op.Node, op.Got.Values, first.Node,
				first.Got.Values)
		}
	}
}

// told demands that polls have returned the last state of every item.
func (h *ItemHistory) told() (all []Violation) {
	for _, op := range h.Ops {
		if op.Node == 0 || op.Outcome != OK {
			continue
		}
		last, _ := k2v.ParseToken(op.Got.Token)
		if told := h.Told[op.Key]; last.Named().Newer(told) {
			all = append(all, Violation{Fault: PollMissed, Key: op.Key, Op: -1, By: -1,
				Text: fmt.Sprintf("polls of its range returned context %v, the item has %v", told, last)})
		}
	}
	return all
}
