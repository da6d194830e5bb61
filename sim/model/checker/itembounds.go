package checker

import (
	"slices"
	"time"

	"granary/sim/model"
)

const (
	// spreadTime is the time within which, in a run without faults, a write reaches all replicas and waiting polls.
	spreadTime = 2 * time.Second
	// tombstoneAgeMin is the time for which a run without faults keeps tombstones and the IDs of writes. The guide says
	// a day or two, but simulations shorten that to seconds, and an operator or a wrong clock to nothing.
	tombstoneAgeMin = 3 * time.Second
)

// itemHistory is the part of a history that concerns one K2V item.
//
// The order of plain writes does not matter, so no search is needed for them. A read may return the model's state after
// any set of writes that includes the acknowledged ones. Two states bound these: lowerBound has what the read must have
// seen and upperBound what it may have. They differ only by concurrent writes, unknown outcomes, and writes that
// responses do not tell apart. The bounds of a read are also those of its token.
type itemHistory struct {
	*bucketHistory
	ops          []*Operation
	writes       []*itemWrite // in the order of Value.Write
	lower, upper map[*Operation]model.Item
}

// itemWrite is a write that has taken effect, or may have.
type itemWrite struct {
	model.Value
	op           *Operation    // its first attempt
	acknowledged time.Duration // or never
	effect       *model.Item   // caches certainEffect
}

func newItemHistory(b *bucketHistory, ops []*Operation) *itemHistory {
	h := &itemHistory{
		bucketHistory: b,
		ops:           ops,
		lower:         map[*Operation]model.Item{},
		upper:         map[*Operation]model.Item{},
	}
	for _, op := range ops {
		if op.Value == "" || !op.mayHaveEffect() {
			continue
		}

		// Each attempt of a plain write adds a value. Those of a conditional write are one write, unless the store has
		// forgotten the first.
		acknowledged := op.end()
		if first := h.writeOf(op); first != nil {
			first.acknowledged = min(first.acknowledged, op.end())
			if h.remembers(first.op, op) {
				continue
			}
			acknowledged = never
		}
		h.writes = append(h.writes,
			&itemWrite{Value: model.Value{Write: len(h.writes), Data: op.Value}, op: op, acknowledged: acknowledged})
	}
	return h
}

// writeOf returns the write of which op is an attempt, or nil.
func (h *itemHistory) writeOf(op *Operation) *itemWrite {
	for _, w := range h.writes {
		if w.op == op || (op.isConditional() && w.op.Invocation == op.Invocation) {
			return w
		}
	}
	return nil
}

// remembers reports whether garbage collection cannot have removed the traces of a write by the end of op.
func (h *itemHistory) remembers(write, op *Operation) bool {
	return h.Faultless && op.end()-write.Call < tombstoneAgeMin
}

// mayLinger reports whether a write may have a second copy that a token does not cover, because the store has retried
// it at another replica. Source: "Causality tokens" in docs/reference/k2v.md.
func (h *itemHistory) mayLinger(w *itemWrite) bool { return !h.Faultless && !w.op.isConditional() }

// shownData returns the data of the values that a response shows. A write returns a token if it is the only value.
func shownData(op *Operation) []string {
	if op.Value != "" && op.Response.Token != "" {
		return []string{op.Value}
	}
	return op.Response.Values
}

// acknowledgedBefore returns the state after the writes that were acknowledged before t.
func (h *itemHistory) acknowledgedBefore(t time.Duration) (item model.Item) {
	for _, w := range h.writes {
		if w.acknowledged < t {
			item = item.Join(h.certainEffect(w))
		}
	}
	return item
}

// certainEffect returns a state with the write's value, and with all that it has certainly replaced.
func (h *itemHistory) certainEffect(w *itemWrite) model.Item {
	if w.effect == nil {
		token := h.lowerBound(w.op.Basis)
		if w.op.isConditional() || w.op.Kind == model.DeleteBatch {
			token = token.Join(h.acknowledgedBefore(w.op.Call))
		}
		effect := model.Item{}.Write(w.Value, token)
		w.effect = &effect
	}
	return *w.effect
}

// possibleEffect returns a state with the write's value, and with all that it may have replaced.
func (h *itemHistory) possibleEffect(w *itemWrite) model.Item {
	token := h.possibleToken(w.op)
	for _, o := range h.writes {
		found := w.op.Kind == model.DeleteBatch || (w.op.IfNoneMatch && !o.Live())
		if found && o != w && o.op.Call < w.op.end() {
			token = token.Join(model.Item{Written: []model.Value{o.Value}})
		}
	}
	return model.Item{}.Write(w.Value, token)
}

// possibleToken returns all that the token of a request may stand for. One from an earlier bucket has no meaning.
func (h *itemHistory) possibleToken(op *Operation) model.Item {
	if op.Basis != nil && h.maySpanBuckets(op.Basis, op) {
		return model.Item{Written: h.calledBefore(op.end())}
	}
	return h.upperBound(op.Basis)
}

// calledBefore returns the values of the writes that began before t.
func (h *itemHistory) calledBefore(t time.Duration) (values []model.Value) {
	for _, w := range h.writes {
		if w.op.Call < t {
			values = append(values, w.Value)
		}
	}
	return values
}

// maySpanBuckets reports whether two requests may have been served by different buckets of the same name.
func (b *bucketHistory) maySpanBuckets(first, last *Operation) bool {
	return slices.ContainsFunc(b.bucketOps, func(op *Operation) bool {
		deletes := op.Kind == model.DeleteBucket && op.mayHaveEffect()
		return deletes && op.Call <= last.end() && op.end() >= first.Call-SettingsDelay
	})
}

// freshAsOf returns the time before which a write must have been acknowledged for a response to reflect it.
func (h *itemHistory) freshAsOf(op *Operation) time.Duration {
	isPoll := op.Kind == model.PollItem || op.Kind == model.PollRange
	switch {
	case isPoll && h.Faultless:
		return max(op.Call, op.Return-spreadTime)
	case op.Value == "" || !op.Succeeded() || op.Kind == model.DeleteBatch:
		return op.Call
	case h.Faultless: // only the replica that executes a write decides whether it returns a token
		return op.Call - spreadTime
	}
	return 0
}

// lowerBound returns the writes that must be visible to op. The result is empty if op is nil.
func (h *itemHistory) lowerBound(op *Operation) model.Item {
	if item, ok := h.lower[op]; ok || op == nil || h.isUnreliable(op) {
		return item
	}

	item := h.acknowledgedBefore(h.freshAsOf(op))
	if op.Kind == model.PollRange {
		item = item.Join(h.lowerBound(op.Basis)) // a client never receives an older state
	}
	if op.Response.Token != "" && op.Value != "" {
		item = item.Join(h.certainEffect(h.writeOf(op)))
	}

	// Whichever write a value comes from, the response has seen what all of them have in common.
	known := item
	for _, data := range shownData(op) {
		var common model.Item
		for i, w := range h.sources(op, data, known) {
			effect := h.certainEffect(w)
			if i > 0 {
				effect = model.Item{
					Written:  intersect(common.Written, effect.Written),
					Replaced: intersect(common.Replaced, effect.Replaced),
				}
			}
			common = effect
		}
		item = item.Join(common)
	}
	h.lower[op] = item
	return item
}

// upperBound returns the writes that op may have seen: those that it shows, all deletions, whose tombstones may have
// been collected, and all that these may have replaced. It is empty for nil.
func (h *itemHistory) upperBound(op *Operation) model.Item {
	if item, ok := h.upper[op]; ok || op == nil {
		return item
	}
	item := h.upperBoundOf(shownData(op), op.Return)
	h.upper[op] = item
	return item
}

func (h *itemHistory) upperBoundOf(shown []string, t time.Duration) (item model.Item) {
	for _, w := range h.writes {
		if w.op.Call < t && (!w.Live() || slices.Contains(shown, w.Data)) {
			item = item.Join(h.possibleEffect(w))
		}
	}
	begun := h.calledBefore(t)
	return model.Item{Written: intersect(item.Written, begun), Replaced: intersect(item.Replaced, begun)}
}

// sources returns the writes from which op can have the given data, if it has seen the state known.
func (h *itemHistory) sources(op *Operation, data string, known model.Item) (sources []*itemWrite) {
	for _, w := range h.writes {
		if w.Data != data || w.op.Call >= op.Return {
			continue
		}
		if !slices.Contains(known.Replaced, w.Value) || h.showsSecondCopy(op, w) {
			sources = append(sources, w)
		}
	}
	return sources
}

// showsSecondCopy reports whether op may show a retried value beside one that has replaced it. At rest, only the copy
// of a client that polls a range may still have it. Source: "Polling a range" in docs/reference/k2v.md.
func (h *itemHistory) showsSecondCopy(op *Operation, w *itemWrite) bool {
	if !h.mayLinger(w) || (op.AtRest && op.Kind != model.PollRange) {
		return false
	}
	return slices.ContainsFunc(h.writes, func(o *itemWrite) bool {
		shown := o.op.Call < op.Return && slices.Contains(shownData(op), o.Data)
		return shown && slices.Contains(h.possibleEffect(o).Replaced, w.Value)
	})
}

// fullestState returns a state with every value that op may have found, other than its own.
func (h *itemHistory) fullestState(op *Operation) (item model.Item) {
	replaced := h.acknowledgedBefore(op.Call).Replaced
	for _, w := range h.writes {
		own := w.op == op || (op.isConditional() && w.op.Invocation == op.Invocation)
		if !own && w.op.Call < op.Return && (!slices.Contains(replaced, w.Value) || h.mayLinger(w)) {
			item.Written = append(item.Written, w.Value)
		}
	}
	return item
}

// isUnreliable reports whether the guide promises nothing about the freshness of a response.
func (h *itemHistory) isUnreliable(op *Operation) bool {
	if op.Kind == model.DeleteBucket {
		return false
	}

	if op.Kind == model.PollRange {
		for earlier := op.Basis; earlier != nil; earlier = earlier.Basis {
			if h.mayBeDropped(earlier) || h.maySpanBuckets(earlier, op) {
				return true
			}
		}
	}

	// The node may have used a deleted bucket, which can have kept only values that were never acknowledged.
	acknowledged := func(w *itemWrite) bool {
		return w.Live() && w.acknowledged != never && slices.Contains(shownData(op), w.Data)
	}
	return !op.AtRest && h.mayBeAbsent(op) && !slices.ContainsFunc(h.writes, acknowledged)
}

// mayBeDropped reports whether a poll may have returned an unacknowledged value while only one of two replicas
// answered. Source: "Polling a range" in docs/reference/k2v.md.
func (h *itemHistory) mayBeDropped(poll *Operation) bool {
	return h.Replicas == 2 && !h.Faultless && slices.ContainsFunc(h.writes, func(w *itemWrite) bool {
		return w.op.Call < poll.Return && w.acknowledged >= poll.Call && slices.Contains(poll.Response.Values, w.Data)
	})
}

func intersect(a, b []model.Value) []model.Value {
	return slices.DeleteFunc(slices.Clone(a), func(v model.Value) bool { return !slices.Contains(b, v) })
}
