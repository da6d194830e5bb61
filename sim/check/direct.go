package check

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
)

// ReadAfterWriteDirect checks a history against the regular-register rule in the package documentation and returns all
// violations, ordered by operation. It covers reads, their content and listings. [Durable] checks that reads
// succeed at all.
//
// Cost: O(n log n) for reads and writes, and O(k log n) per listing of k keys; about 1 µs per operation.
func ReadAfterWriteDirect(h *History) []Violation {
	b := newKeyedHistory(h)
	all := b.addListings()
	for _, key := range b.keys {
		all = append(all, b.checkRegister(b.registers[key])...)
	}
	for i := range h.Ops {
		if op := &h.Ops[i]; op.Outcome == OK && !op.Absent {
			all = append(all, b.checkContent(i, op)...)
		}
	}
	sortViolations(all)
	return all
}

// writeIndex determines in O(log n) which writes of a key a read may return.
type writeIndex struct {
	acked   []int // acknowledged writes, ordered by return
	latest  []int // latest[i] is the write in acked[:i+1] with the latest call
	byValue map[ValueID][]int
	byETag  map[string][]int
	absent  latestReturnIndex
	present latestReturnIndex
	copies  []int // writes whose values are unknown
}

// latestReturnIndex finds the latest return among the writes called before a given event number. calls is
// sorted, and rets[i] is the latest return of the first i+1 writes.
type latestReturnIndex struct{ calls, rets []int64 }

func (ri *latestReturnIndex) add(w *keyWrite) {
	ret := w.ret
	if n := len(ri.rets); n > 0 {
		ret = max(ret, ri.rets[n-1])
	}
	ri.calls, ri.rets = append(ri.calls, w.call), append(ri.rets, ret)
}

// maxReturnBefore returns the latest return among the writes called before t, or -1 if there is none.
func (ri *latestReturnIndex) maxReturnBefore(t int64) int64 {
	n := sort.Search(len(ri.calls), func(i int) bool { return ri.calls[i] >= t })
	if n == 0 {
		return -1
	}
	return ri.rets[n-1]
}

// lazyWriteIndex returns the register's write index, building it on first use. All writes must have been added by
// then.
func (kh *keyHistory) lazyWriteIndex() *writeIndex {
	if kh.index == nil {
		kh.index = newWriteIndex(kh)
	}
	return kh.index
}

func newWriteIndex(r *keyHistory) *writeIndex {
	x := &writeIndex{byValue: map[ValueID][]int{}, byETag: map[string][]int{}}
	for i := range r.writes {
		w := &r.writes[i]
		if w.ret != Never {
			x.acked = append(x.acked, i)
		}
		if w.effect == absence {
			x.absent.add(w)
			continue
		}
		x.present.add(w)
		if w.value == 0 {
			x.copies = append(x.copies, i)
			continue
		}
		x.byValue[w.value] = append(x.byValue[w.value], i)
		x.byETag[w.etag] = append(x.byETag[w.etag], i)
	}
	slices.SortFunc(x.acked, func(a, b int) int { return cmp.Compare(r.writes[a].ret, r.writes[b].ret) })
	for n, i := range x.acked {
		if n > 0 && r.writes[x.latest[n-1]].call > r.writes[i].call {
			i = x.latest[n-1]
		}
		x.latest = append(x.latest, i)
	}
	return x
}

// supersedingWrite returns the write with the latest call among those acknowledged before t. For a read
// called at t, every write acknowledged before that call is superseded. No write is superseded for eventual
// reads. The implicit initial deletion counts as acknowledged, so a result always exists.
func (wi *writeIndex) supersedingWrite(r *keyHistory, t int64, level ConsistencyLevel) *keyWrite {
	if level == Eventual {
		return &r.writes[0]
	}
	n := sort.Search(len(wi.acked), func(i int) bool { return r.writes[wi.acked[i]].ret >= t })
	return &r.writes[wi.latest[max(n, 1)-1]]
}

// latestCandidateReturn returns the latest acknowledgement, as an event number, among the writes that could
// have produced the state read by s and were called before s returned. It returns -1 if there is no such
// write.
func (wi *writeIndex) latestCandidateReturn(b *keyedHistory, r *keyHistory, s *keyObservation) int64 {
	switch s.effect {
	case absence:
		return wi.absent.maxReturnBefore(s.ret)
	case unknownContent:
		return wi.present.maxReturnBefore(s.ret)
	}
	best, named := int64(-1), wi.byValue[s.value]
	if s.value == 0 {
		named = wi.byETag[s.etag]
	}
	for _, list := range [][]int{named, wi.copies} {
		for _, i := range list {
			if w := &r.writes[i]; w.call < s.ret && b.couldProduce(w, s) {
				best = max(best, w.ret)
			}
		}
	}
	return best
}

// checkRegister returns a violation for each read or listing of one key that saw a superseded write, or a
// state that no write produced.
func (h *keyedHistory) checkRegister(r *keyHistory) []Violation {
	x := r.lazyWriteIndex()
	observed := map[ValueID]bool{}
	for i := range r.observations {
		for _, v := range h.candidateValues(&r.observations[i]) {
			observed[v] = true
		}
	}
	var all []Violation
	for i := range r.observations {
		s := &r.observations[i]
		superseding := x.supersedingWrite(r, s.call, s.level)
		best := x.latestCandidateReturn(h, r, s)
		if best >= superseding.call {
			continue
		}
		v := Violation{Key: r.key, Op: s.op, By: -1}
		if best >= 0 {
			h.describeSuperseded(&v, s, superseding, observed)
		} else {
			h.describeUnexplained(&v, r, s)
		}
		if s.list {
			v.Kind = listViolationKind(v.Kind, s)
		}
		all = append(all, v)
	}
	return all
}

// describeSuperseded sets the kind (Stale, Lost or Resurrected) and text of v for a read that returned a
// write which had already been overwritten or deleted.
func (h *keyedHistory) describeSuperseded(v *Violation, s *keyObservation, superseding *keyWrite,
	observed map[ValueID]bool) {
	v.By = superseding.op
	switch {
	case superseding.effect == absence:
		v.Kind = Resurrected
	case superseding.value != 0 && !observed[superseding.value]:
		v.Kind = Lost
	default:
		v.Kind = Stale
	}
	v.Text = fmt.Sprintf("saw %s, which was superseded before #%d was called: %s", h.observationText(s), superseding.op,
		h.h.Ops[superseding.op])
}

// describeUnexplained sets the kind (NeverWritten, FailedWriteSeen or FutureRead) and text of v for a read of
// a value that no eligible write produced. This never applies to absence, because every key starts with an
// implicit deletion.
func (h *keyedHistory) describeUnexplained(v *Violation, r *keyHistory, s *keyObservation) {
	v.Kind, v.Text = NeverWritten, "saw "+h.observationText(s)+", which was never written"
	for _, value := range h.candidateValues(s) {
		first, known := h.origin[value]
		failed, isFailed := r.failed[value]
		switch {
		case isFailed:
			v.Kind, v.By = FailedWriteSeen, failed
			v.Text = fmt.Sprintf("saw %s of #%d, which failed: %s", value, failed, h.h.Ops[failed])
			return
		case known && h.h.Ops[first].Key == r.key:
			v.Kind, v.By = FutureRead, first
			v.Text = fmt.Sprintf("saw %s of #%d before it was called", value, first)
			return
		case known:
			v.By = first
			v.Text = fmt.Sprintf("saw %s, which #%d wrote under %q", value, first, h.h.Ops[first].Key)
		}
	}
}

func (h *keyedHistory) observationText(s *keyObservation) string {
	switch {
	case s.effect == absence:
		return "absence"
	case s.effect == unknownContent:
		return "something"
	case s.value != 0:
		return s.value.String()
	}
	return fmt.Sprintf("etag %q", s.etag)
}

// listViolationKind maps the kind of a read violation to its counterpart for listings.
func listViolationKind(f ViolationKind, s *keyObservation) ViolationKind {
	switch {
	case s.effect == absence:
		return ListMissing
	case f == Resurrected, f == NeverWritten, f == FutureRead, f == FailedWriteSeen:
		return ListGhost
	}
	return ListStale
}

// checkContent compares the bytes, size and ETag returned by a read with those of the write.
func (h *keyedHistory) checkContent(i int, op *Op) []Violation {
	wrong := func(format string, args ...any) []Violation {
		return []Violation{{Kind: WrongBytes, Key: op.Key, Op: i, By: -1, Text: fmt.Sprintf(format, args...)}}
	}
	first, known := h.origin[op.Value]
	if op.Mismatch != "" {
		return wrong("%s", op.Mismatch)
	} else if !known || !op.Kind.isRead() {
		return nil
	}
	w := &h.h.Ops[first]
	switch {
	case op.Size >= 0 && w.Size >= 0 && op.Size != w.Size:
		return wrong("%s has %d bytes, %d were written", op.Value, op.Size, w.Size)
	case op.ETag != "" && w.ETag != "" && op.ETag != w.ETag:
		return wrong("%s has etag %q, it was written with %q", op.Value, op.ETag, w.ETag)
	}
	return nil
}
