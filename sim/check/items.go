package check

import (
	"fmt"
	"slices"
	"time"

	"granary/core/lib/crdt"
	"granary/core/store/k2v"
)

// Violation kinds for K2V items.
const (
	// ItemLost means that a read returned neither an acknowledged value nor a value that superseded it.
	ItemLost ViolationKind = "lost item value"
	// ItemSuperseded means that a read returned a value after an acknowledged write had superseded it, or
	// alongside the value that superseded it.
	ItemSuperseded ViolationKind = "superseded item value"
	// ItemNeverWritten means that a read returned a value that was never written to the item, or whose write
	// failed.
	ItemNeverWritten ViolationKind = "item value from nowhere"
	// ItemTokenStale means that a causality token does not cover a previously acknowledged write.
	ItemTokenStale ViolationKind = "token misses a write"
	// PollMissed means that a poll failed to return a change.
	PollMissed ViolationKind = "poll missed a change"
	// ItemUnseen means that a conditional write succeeded although its client had not seen all of the item's
	// values.
	ItemUnseen ViolationKind = "conditional write beside an unseen value"
	// ItemsDiffer means that nodes return different states of an item at the end of the run.
	ItemsDiffer ViolationKind = "items differ at rest"
	// IndexWrong means that the K2V index does not match the items at the end of the run.
	IndexWrong ViolationKind = "index differs from the items"
)

// CausalContext describes the writes that a causality token covers: the values returned with it and whether a
// deletion was among them. It also applies to tokens derived from it by later writes.
type CausalContext struct {
	Values  []string
	Deleted bool
	At      int64 // event number of the read's return; 0: no read
	Token   string
}

// ItemOp is one write or read of an item. Values are unique, so each identifies its write.
type ItemOp struct {
	Write bool
	Key   string
	Value string        // for a write, the value; empty for a deletion
	From  CausalContext // for a write or poll, the context of the token it sent
	// Conditional marks a write that may take effect only if the item has no values beyond From.
	Conditional bool
	Sweep       bool          // a batch deletion of all values present at some point between call and return
	Got         CausalContext // the result of a read, or the token returned by a write, if any
	Outcome     Outcome
	Poll        bool // a read that waited for a change after From
	NoChange    bool // the poll ended without a change
	// Call and Return are event numbers, as in Op.
	Call, Return         int64
	CalledAt, ReturnedAt time.Duration
	Node                 int // for a final read, the 1-based index of the node asked; otherwise 0
}

// String describes the operation in one line.
func (o ItemOp) String() string {
	what := fmt.Sprintf("read %q, deleted %v", o.Got.Values, o.Got.Deleted)
	switch {
	case o.NoChange:
		what = "poll got nothing"
	case o.Write:
		what = fmt.Sprintf("write %q in place of %q, deleted %v", o.Value, o.From.Values, o.From.Deleted)
	}
	return fmt.Sprintf("[%d,%d] %v to %v %s %s: %v", o.Call, o.Return, o.CalledAt, o.ReturnedAt, o.Key, what, o.Outcome)
}

// PolledState is a state of an item that a range poll has returned.
type PolledState struct {
	CausalContext
	Call int64 // the latest event number when the poll was called
}

// ItemHistory is the history of the K2V clients.
type ItemHistory struct {
	Ops []ItemOp
	// Polled holds, for each item, the states that range polls have returned, oldest first.
	Polled map[string][]PolledState
	// Replicas is the number of replicas. An even number selects weaker promises; see K2VItems.
	Replicas int
	last     int64
}

// BeginRangePoll records the call of a range poll. It returns a function that records an item of the response.
func (h *ItemHistory) BeginRangePoll() (add func(key string, state CausalContext)) {
	if h.Polled == nil {
		h.Polled = map[string][]PolledState{}
	}
	call := h.last
	return func(key string, state CausalContext) {
		state.At = h.last
		h.Polled[key] = append(h.Polled[key], PolledState{state, call})
	}
}

// Tick allocates the next event number, a logical timestamp that orders the calls and returns of the history.
func (h *ItemHistory) Tick() int64 {
	h.last++
	return h.last
}

// Begin records the call of an operation and returns its index for End.
func (h *ItemHistory) Begin(now time.Duration, op ItemOp) int {
	op.Call = h.Tick()
	op.CalledAt = now
	op.Return = Never
	h.Ops = append(h.Ops, op)
	return len(h.Ops) - 1
}

// End records the return of operation i.
func (h *ItemHistory) End(now time.Duration, i int, o Outcome) {
	op := &h.Ops[i]
	op.Return = h.Tick()
	op.ReturnedAt = now
	op.Outcome = o
}

// FormatKeyOps returns one line of text for each operation on a K2V item, for failure reports.
func (h *ItemHistory) FormatKeyOps(key string) (lines []string) {
	for _, op := range h.Ops {
		if op.Key == key {
			lines = append(lines, op.String())
		}
	}
	return lines
}

// itemChecker checks the history of one K2V item.
type itemChecker struct {
	key        string
	replicas   int
	ops        []*ItemOp
	writes     map[string]*ItemOp // writes by value
	deletes    []*ItemOp
	pasts      map[bool]map[string]map[string]bool // memoized causal pasts by value, with and without sweeps
	violations []Violation
}

// K2VItems checks the operations on K2V items, key by key. It relies on values being unique and treats causality
// tokens as version vectors. The causal past of a value consists of the values that its writer had read, and
// their causal pasts. For a read R and a write w acknowledged before R was called, it reports:
//
//   - ItemLost: R returns neither w's value nor a value with w in its causal past.
//   - ItemSuperseded: R returns a value that w superseded, or two values of which one is in the causal past
//     of the other.
//   - ItemTokenStale: R's token does not cover the token that w sent or the token that w returned.
//   - ItemUnseen: a conditional write succeeded without an earlier acknowledged w in its causal past, or two
//     succeeded and neither is in the causal past of the other.
//   - PollMissed: a poll timed out although it had not seen w, which was acknowledged at least pollSlack
//     earlier; or the last state that a range poll returned differs from the final read.
//
// The rules are lenient where a history is ambiguous. With tombstone collection, any read may have included a
// collected deletion, and the token disappears with the last value. Deletions have no identity, so a deletion
// returned by a read may be any deletion called earlier. A sweep deletes every value acknowledged before its
// call, and may delete any value whose write was called before the sweep returned.
//
// With an even number of replicas, a read quorum is smaller than a write quorum, and two limits that
// docs/reference/k2v.md describes come within reach of a campaign. Both concern a value that a client received before
// its write was acknowledged. It may outlive the write that supersedes it, but not until the final reads. And a later
// range poll may drop it.
func K2VItems(h *ItemHistory) []Violation {
	keys := map[string]*itemChecker{}
	var order []string
	for i := range h.Ops {
		op := &h.Ops[i]
		j := keys[op.Key]
		if j == nil {
			j = &itemChecker{
				key:      op.Key,
				replicas: h.Replicas,
				writes:   map[string]*ItemOp{},
				pasts:    map[bool]map[string]map[string]bool{false: {}, true: {}},
			}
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
				j.checkRead(op)
			}
		}
		j.checkConditionalWrites()
		j.checkFinalReads()
		j.checkRangePolls(h.Polled[key])
		all = append(all, j.violations...)
	}
	return all
}

func (ic *itemChecker) addViolation(f ViolationKind, op *ItemOp, format string, args ...any) {
	ic.violations = append(ic.violations, Violation{
		Kind: f,
		Key:  ic.key,
		Op:   -1,
		By:   -1,
		Text: fmt.Sprintf(format, args...) + "; " + op.String(),
	})
}

// causalPast returns the set of K2V values that the token of s covers: the values read with it and,
// transitively, the values that their writers had read. If swept is set, it includes values that a
// DeleteBatch may have deleted.
func (ic *itemChecker) causalPast(s CausalContext, swept bool) map[string]bool {
	all := map[string]bool{}
	for _, v := range s.Values {
		all[v] = true
		for u := range ic.causalPastOfValue(v, swept) {
			all[u] = true
		}
	}
	if s.Deleted {
		for _, d := range ic.deletes {
			if d.Call < s.At && d.Outcome != Failed && d.From.At < s.At {
				for u := range ic.causalPast(d.From, swept) {
					all[u] = true
				}
				for u, w := range ic.writes {
					if swept && d.Sweep && w.Call < min(d.Return, s.At) {
						all[u] = true
					}
				}
			}
		}
	}
	return all
}

// causalPastOfValue returns the K2V values that the writer of v had read, directly or transitively. The
// result is memoized.
func (ic *itemChecker) causalPastOfValue(v string, swept bool) map[string]bool {
	pasts := ic.pasts[swept]
	if p, ok := pasts[v]; ok {
		return p
	}
	w := ic.writes[v]
	if w == nil {
		return nil
	}
	pasts[v] = nil // there are no cycles: a write follows its reads
	p := ic.causalPast(w.From, swept)
	pasts[v] = p
	return p
}

// withCollectedDeletion extends s by a deletion that may have been garbage-collected before r returned, and
// that the client therefore could not see.
func withCollectedDeletion(s CausalContext, r *ItemOp) CausalContext {
	s.Deleted, s.At = true, r.Return
	return s
}

func (ic *itemChecker) checkRead(r *ItemOp) {
	if r.Poll && r.NoChange {
		ic.checkTimedOutPoll(r)
		return
	}
	past := ic.causalPast(withCollectedDeletion(r.Got, r), true)
	seen, _ := k2v.ParseToken(r.Got.Token)
	for _, v := range r.Got.Values {
		if w := ic.writes[v]; w == nil || w.Outcome == Failed || w.Call > r.Return {
			ic.addViolation(ItemNeverWritten, r, "value %q", v)
		}
		for _, u := range r.Got.Values {
			if u != v && ic.causalPastOfValue(v, false)[u] && !ic.mayBeSecondCopyBeside(u, v, r) {
				ic.addViolation(ItemSuperseded, r, "%q is still there beside %q, whose writer had read it", u, v)
			}
		}
	}
	for _, w := range ic.ops {
		if !w.Write || w.Outcome != OK || w.Return > r.Call {
			continue
		}
		if w.Value != "" && !past[w.Value] {
			ic.addViolation(ItemLost, r, "%q is missing, written by %v", w.Value, w)
		}
		for _, token := range []string{w.From.Token, w.Got.Token} {
			if c, _ := k2v.ParseToken(token); c.HasWritesNotIn(seen) && r.Got.Token != "" {
				ic.addViolation(ItemTokenStale, r, "its token does not cover that of %v", w)
			}
		}
		for _, v := range r.Got.Values {
			swept := w.Sweep && ic.writes[v] != nil && ic.writes[v].Outcome == OK && ic.writes[v].Return < w.Call
			if swept || (slices.Contains(w.From.Values, v) && v != w.Value && !ic.mayMissSecondCopy(w, v, r)) {
				ic.addViolation(ItemSuperseded, r, "%q was replaced by %v", v, w)
			}
		}
	}
}

// isReadQuorumSmaller reports whether a read can succeed with fewer replicas than a write needs.
func (ic *itemChecker) isReadQuorumSmaller() bool { return ic.replicas > 0 && ic.replicas%2 == 0 }

// wasUnacknowledged reports whether write w was in progress at event number at, or had ended with an unknown outcome.
func wasUnacknowledged(w *ItemOp, at int64) bool {
	return w.Call <= at && (w.Outcome == Unknown || w.Return > at)
}

// mayMissSecondCopy reports whether read r may still show the value v that write w supersedes, because v was retried at
// another replica, and w's client had read only the first copy. Conditional writes are not retried in this way.
func (ic *itemChecker) mayMissSecondCopy(w *ItemOp, v string, r *ItemOp) bool {
	first := ic.writes[v]
	if !ic.isReadQuorumSmaller() || r.Node != 0 || first == nil || first.Conditional {
		return false
	}
	return w.Write && w.Outcome != Failed && slices.Contains(w.From.Values, v) && wasUnacknowledged(first, w.From.At)
}

// mayBeSecondCopyBeside reports whether read r may show u beside its successor v, because the write of v, or one that
// may lie between the two, has missed a second copy of u.
func (ic *itemChecker) mayBeSecondCopyBeside(u, v string, r *ItemOp) bool {
	past := ic.causalPastOfValue(v, false)
	return slices.ContainsFunc(ic.ops, func(w *ItemOp) bool {
		return (w.Value == v || w.Value == "" || past[w.Value]) && ic.mayMissSecondCopy(w, u, r)
	})
}

// checkConditionalWrites reports a successful conditional write that had not seen a value acknowledged before
// its call, and two successful conditional writes of which neither had seen the other.
func (ic *itemChecker) checkConditionalWrites() {
	var done []*ItemOp
	pasts := map[*ItemOp]map[string]bool{}
	for _, w := range ic.ops {
		if !w.Write || w.Outcome != OK || w.Value == "" {
			continue
		}
		done = append(done, w)
		if w.Conditional {
			pasts[w] = ic.causalPast(withCollectedDeletion(w.From, w), true)
		}
	}
	for _, w := range done {
		for _, u := range done {
			switch past := pasts[w]; {
			case u == w || !w.Conditional || past[u.Value]:
			case u.Return < w.Call, u.Conditional && !pasts[u][w.Value]:
				ic.addViolation(ItemUnseen, w, "%q was not seen, written by %v", u.Value, u)
			}
		}
	}
}

// pollSlack is the time within which polls must observe an acknowledged write.
const pollSlack = 15 * time.Second

func (ic *itemChecker) checkTimedOutPoll(r *ItemOp) {
	past := ic.causalPast(withCollectedDeletion(r.From, r), true)
	for _, w := range ic.ops {
		if w.Write && w.Outcome == OK && w.Value != "" && !past[w.Value] &&
			(w.Return < r.Call || w.ReturnedAt+pollSlack < r.ReturnedAt) && w.Call > r.From.At {
			ic.addViolation(PollMissed, r, "the poll missed %v", w)
		}
	}
}

// checkFinalReads checks that all nodes return the same values and causality token for the item at the end of
// the run.
func (ic *itemChecker) checkFinalReads() {
	var first *ItemOp
	for _, op := range ic.ops {
		switch {
		case op.Node == 0 || op.Outcome != OK:
		case first == nil:
			first = op
		case len(op.Got.Values)+len(first.Got.Values) == 0:
			// One node may still have a tombstone that the other has collected.
		case op.Got.Token != first.Got.Token || !slices.Equal(op.Got.Values, first.Got.Values):
			ic.addViolation(ItemsDiffer, op, "node %d shows %q, node %d %q", op.Node, op.Got.Values, first.Node,
				first.Got.Values)
		}
	}
}

// checkRangePolls checks that the last of the states that range polls have returned is the item's final state.
// Tombstones are not compared, because they may have been collected since.
func (ic *itemChecker) checkRangePolls(polls []PolledState) {
	var last CausalContext
	if len(polls) > 0 {
		last = polls[len(polls)-1].CausalContext
	}
	for _, op := range ic.ops {
		if op.Node == 0 || op.Outcome != OK {
			continue
		}
		isCurrent := slices.Equal(last.Values, op.Got.Values) && !hasWritesNotIn(op.Got, last)
		if !isCurrent && !ic.isExplainedByDroppedWrites(polls, op.Got) {
			finalContext, _ := k2v.ParseToken(op.Got.Token)
			polledContext, _ := k2v.ParseToken(last.Token)
			ic.addViolation(PollMissed, op, "the last poll of its range returned %q with context %v, the item has %v",
				last.Values, polledContext, finalContext)
		}
	}
}

// isExplainedByDroppedWrites reports whether the last poll may differ from the final state only because polls have
// returned unacknowledged writes that they could not write back.
func (ic *itemChecker) isExplainedByDroppedWrites(polls []PolledState, final CausalContext) bool {
	if !ic.isReadQuorumSmaller() || len(polls) == 0 {
		return false
	}
	last, dropped := polls[len(polls)-1], ic.findDroppedWrites(polls, final)

	// Each write of the final state must still have been returned by some poll.
	var reported crdt.Context
	for _, poll := range polls {
		context, _ := k2v.ParseToken(poll.Token)
		reported = reported.Join(context)
	}
	finalContext, _ := k2v.ParseToken(final.Token)
	if len(dropped) == 0 || finalContext.WithoutAllNodes().HasWritesNotIn(reported) {
		return false
	}

	// A value that only one of the states has must have been written or superseded by a dropped write, and must not
	// have been superseded by any other acknowledged write.
	for _, v := range slices.Concat(last.Values, final.Values) {
		if slices.Contains(last.Values, v) && slices.Contains(final.Values, v) {
			continue
		}
		isCause := func(w *ItemOp) bool { return w.Value == v || w.Sweep || ic.causalPast(w.From, true)[v] }
		isMissed := func(w *ItemOp) bool {
			return w.Write && w.Outcome == OK && slices.Contains(w.From.Values, v) && !slices.Contains(dropped, w)
		}
		if !slices.ContainsFunc(dropped, isCause) || slices.ContainsFunc(ic.ops, isMissed) {
			return false
		}
	}
	return true
}

// findDroppedWrites returns the writes that a poll has returned before their acknowledgment, and that the last poll or
// the final state may rightly lack. The last poll must include what was acknowledged before its call, and the final
// state everything that was ever acknowledged.
func (ic *itemChecker) findDroppedWrites(polls []PolledState, final CausalContext) (dropped []*ItemOp) {
	last := polls[len(polls)-1]
	for _, poll := range polls {
		byPoll := hasWritesNotIn(poll.CausalContext, last.CausalContext)
		byItem := hasWritesNotIn(poll.CausalContext, final)
		for _, w := range ic.ops {
			isReturned := slices.Contains(poll.Values, w.Value) || (w.Value == "" && poll.Deleted)
			mayLack := (byPoll && w.Return > last.Call) || ((byPoll || byItem) && w.Outcome == Unknown)
			if w.Write && isReturned && wasUnacknowledged(w, poll.At) && mayLack {
				dropped = append(dropped, w)
			}
		}
	}
	return dropped
}

// hasWritesNotIn reports whether the token of a covers a write that the token of b does not.
func hasWritesNotIn(a, b CausalContext) bool {
	first, _ := k2v.ParseToken(a.Token)
	second, _ := k2v.ParseToken(b.Token)
	return first.WithoutAllNodes().HasWritesNotIn(second)
}
