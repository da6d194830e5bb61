package checker

import (
	"cmp"
	"slices"
	"time"

	"granary/sim/model"
)

// tokenSkewMax is the time by which a token may be ahead of a node's clock. Source: "Limits" in docs/reference/k2v.md.
const tokenSkewMax = time.Minute

// IsItemRequest reports whether requests of a kind concern a K2V item.
func IsItemRequest(kind model.Kind) bool {
	switch kind {
	case model.InsertItem, model.DeleteItem, model.InsertBatch, model.DeleteBatch, model.ReadItem, model.ReadBatch,
		model.PollItem, model.PollRange:
		return true
	}
	return false
}

// checkItems checks the requests for K2V items and their index, and that no live item was deleted with the bucket.
func (b *bucketHistory) checkItems() {
	requests := filter(b.ops, func(op *Operation) bool { return IsItemRequest(op.Kind) })
	for _, ops := range groupBy(requests, func(op *Operation) string { return op.Key }) {
		h := newItemHistory(b, ops)
		b.items = append(b.items, h)
		b.record(b.subjectOf(ops[0]), h.check())
	}

	for _, op := range b.ops {
		if op.Kind != model.ReadIndex || !op.AtRest || op.Outcome != Answered {
			continue
		}
		got, want := op.Response, b.countItems()
		got.Index = slices.DeleteFunc(slices.Clone(got.Index), b.mayBeCountedByLostStore)
		want.Index = slices.DeleteFunc(want.Index, b.mayBeCountedByLostStore)
		if !got.Equal(want) {
			b.report(Disagrees, b.name, op)
		}
	}
}

// mayBeCountedByLostStore reports whether the index may count an unacknowledged write that was lost with its only
// replica. Source: "Limits" in docs/reference/k2v.md.
func (b *bucketHistory) mayBeCountedByLostStore(e model.IndexEntry) bool {
	return b.Destructive && slices.ContainsFunc(b.ops, func(op *Operation) bool {
		return op.Outcome == Unknown && op.Value != "" && Folder(op.Key) == e.PartitionKey
	})
}

// countItems returns the index of the items at rest.
func (b *bucketHistory) countItems() *model.Response {
	var index []model.IndexEntry
	for _, h := range b.items {
		read := h.firstReadAtRest()
		if read == nil || len(liveData(read)) == 0 {
			continue
		}
		name := Folder(read.Key)
		i := slices.IndexFunc(index, func(e model.IndexEntry) bool { return e.PartitionKey == name })
		if i < 0 {
			i, index = len(index), append(index, model.IndexEntry{PartitionKey: name})
		}
		index[i].Count(read.Response.Values)
	}
	slices.SortFunc(index, func(a, b model.IndexEntry) int { return cmp.Compare(a.PartitionKey, b.PartitionKey) })
	return &model.Response{Index: index}
}

// mayHaveItems reports whether an item explains the refusal to delete the bucket. One replica that has missed the
// deletion of an item is enough. Source: "Limits" in docs/reference/k2v.md.
func (b *bucketHistory) mayHaveItems(refusal *Operation) bool {
	return slices.ContainsFunc(b.items, func(h *itemHistory) bool {
		if !b.Faultless {
			return model.Item{Written: h.calledBefore(refusal.Return)}.Live()
		}
		return h.fullestState(refusal).Live()
	})
}

func (h *itemHistory) check() verdict {
	for _, op := range h.ops {
		if op.Outcome == Answered && !h.explains(op) {
			return verdict{illegal: true, culprit: op}
		}
	}
	for _, op := range h.bucketOps {
		if op.Kind == model.DeleteBucket && op.Succeeded() && !h.explainsValues(op) {
			return verdict{illegal: true, culprit: op}
		}
	}
	return h.checkConditionalWrites()
}

// explains reports whether the model can give the response to op in a state between its bounds.
func (h *itemHistory) explains(op *Operation) bool {
	switch op.Response.Error {
	case "":
		if op.Value != "" {
			return h.explainsWrite(op)
		}
		return h.explainsValues(op) && h.agreesAtRest(op) && (op.Kind != model.PollItem || h.mayHaveNews(op))
	case model.NoSuchKey:
		possible := op.Kind == model.ReadItem || op.Kind == model.PollItem || op.Kind == model.DeleteBatch ||
			op.IfMatch != ""
		return possible && h.explainsValues(op) && h.agreesAtRest(op)
	case model.NotModified:
		if op.Kind == model.PollItem {
			return h.lowerBound(op).CoveredBy(h.possibleToken(op))
		}
		return op.Kind == model.PollRange
	case model.PreconditionFailed:
		return op.isConditional() && h.explainsFailedCondition(op)
	case model.MarkerExpired:
		return op.Kind == model.PollRange && (op.Basis == nil || !h.remembers(op.Basis, op) || h.mayBeAbsent(op))
	case model.InvalidRequest:
		return op.Basis != nil && 2*h.ClockError >= tokenSkewMax
	case model.NoSuchBucket, model.AccessDenied:
		return h.mayBeAbsent(op)
	}
	return false
}

// explainsValues reports whether a response shows only values that have been written and not replaced, and all that
// have been acknowledged and not replaced.
func (h *itemHistory) explainsValues(op *Operation) bool {
	lower, shown := h.lowerBound(op), shownData(op)
	for i, data := range shown {
		if len(h.sources(op, data, lower)) == 0 || slices.Contains(shown[:i], data) {
			return false
		}
	}

	kept := model.Item{Written: lower.Written, Replaced: h.upperBound(op).Replaced}.Values()
	for _, v := range kept {
		if !slices.Contains(shown, v.Data) && (v.Live() || h.mustShowTombstone(op, h.writes[v.Write], kept)) {
			return false
		}
	}
	return true
}

// mustShowTombstone reports whether a tombstone cannot have been collected: it is recent, or its item has been live
// ever since. kept has the values that nothing can have replaced.
func (h *itemHistory) mustShowTombstone(op *Operation, deletion *itemWrite, kept []model.Value) bool {
	if op.Kind == model.ReadItem && h.remembers(deletion.op, op) && !h.maySpanBuckets(deletion.op, op) {
		return true
	}
	return slices.ContainsFunc(kept, func(v model.Value) bool {
		return v.Live() && h.writes[v.Write].acknowledged < deletion.op.Call
	})
}

// explainsWrite checks the response to a write that has succeeded. Its condition is left to checkConditionalWrites.
func (h *itemHistory) explainsWrite(op *Operation) bool {
	switch {
	case op.Kind == model.InsertBatch:
		return true
	case op.Kind == model.DeleteBatch:
		return h.fullestState(op).Live()
	case op.Response.Token != "":
		return h.explainsValues(op)
	}

	// The replica must have had another value. It may be one whose replacement had not arrived there.
	others := slices.DeleteFunc(h.calledBefore(op.Return), func(v model.Value) bool { return v == h.writeOf(op).Value })
	return !h.Faultless || !model.Item{Written: others}.CoveredBy(h.lowerBound(op.Basis))
}

// mayHaveNews reports whether PollItem may have found a write that its token does not cover.
func (h *itemHistory) mayHaveNews(op *Operation) bool {
	return !model.Item{Written: h.upperBound(op).Written}.CoveredBy(h.certainToken(op))
}

// certainToken returns the values of which the token of a request covers every copy.
func (h *itemHistory) certainToken(op *Operation) model.Item {
	lingers := func(v model.Value) bool { return h.mayLinger(h.writes[v.Write]) }
	return model.Item{Written: slices.DeleteFunc(slices.Clone(h.lowerBound(op.Basis).Written), lingers)}
}

// explainsFailedCondition reports whether a value of another write may have made the condition fail.
func (h *itemHistory) explainsFailedCondition(op *Operation) bool {
	if h.mayBeAbsent(op) {
		return true
	}
	if w := h.writeOf(op); w != nil && w.acknowledged < op.Call && h.remembers(w.op, op) {
		return false // a retry succeeds if the first attempt did
	}
	return !h.fullestState(op).Satisfies(&op.Request, h.certainToken(op))
}

func (h *itemHistory) firstReadAtRest() *Operation {
	for _, op := range h.ops {
		if op.AtRest && op.Succeeded() && op.Kind != model.PollRange {
			return op
		}
	}
	return nil
}

// agreesAtRest reports whether a read at rest shows the same live values as the first one. Writes with an unknown
// outcome have then taken effect everywhere or nowhere.
func (h *itemHistory) agreesAtRest(op *Operation) bool {
	first := h.firstReadAtRest()
	if !op.AtRest || first == nil || h.isUnreliable(op) {
		return true
	}
	want := liveData(first)
	got := slices.DeleteFunc(liveData(op), func(data string) bool {
		secondCopy := func(w *itemWrite) bool { return w.Data == data && h.showsSecondCopy(op, w) }
		return !slices.Contains(want, data) && slices.ContainsFunc(h.writes, secondCopy)
	})
	return slices.Equal(got, want)
}

func liveData(op *Operation) []string {
	values := slices.Clone(op.Response.Values)
	return slices.DeleteFunc(values, func(data string) bool { return data == model.Tombstone })
}

// chainState is the state of a search over the conditional writes of an item. It has those that have succeeded.
type chainState struct{ model.Item }

func (s chainState) equal(o chainState) bool { return slices.Equal(s.Written, o.Written) }
func (s chainState) hash() uint64            { return uint64(len(s.Written)) }

// checkConditionalWrites searches for an order of the conditional writes that are known to have succeeded. Each
// condition must hold for all of them before it, and for the plain writes that were acknowledged before its call. It
// may miss the other plain writes. Source: "Conditional writes" in docs/reference/k2v.md.
func (h *itemHistory) checkConditionalWrites() verdict {
	var events []event[chainState]
	for _, w := range h.writes {
		until := h.succeededBy(w)
		if !w.op.isConditional() || until == never {
			continue
		}

		// A value does not count if a deletion may have replaced it. That helps only If-None-Match, because the token
		// of If-Match would have to cover the tombstone, and so the value too.
		var deleted []model.Value
		if w.op.IfNoneMatch {
			deleted = h.upperBoundOf(nil, until).Replaced
		}
		acknowledged, token := h.acknowledgedBefore(w.op.Call), h.possibleToken(w.op)
		events = append(events, event[chainState]{w.op, w.op.Call, until, func(s chainState) []chainState {
			found := model.Item{Written: s.Join(acknowledged).Written, Replaced: deleted}
			if !found.Satisfies(&w.op.Request, token) {
				return nil
			}
			return []chainState{{s.Write(w.Value, model.Item{})}}
		}})
	}
	return search([]chainState{{}}, events)
}

// succeededBy returns the time at which a write was acknowledged or its value was first read, or never.
func (h *itemHistory) succeededBy(w *itemWrite) time.Duration {
	t := w.acknowledged
	if slices.ContainsFunc(h.writes, func(o *itemWrite) bool { return o != w && o.Data == w.Data }) {
		return t
	}
	for _, op := range h.ops {
		if slices.Contains(op.Response.Values, w.Data) {
			t = min(t, op.Return)
		}
	}
	return t
}
