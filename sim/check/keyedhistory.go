package check

import (
	"cmp"
	"slices"
	"strings"
)

// keyStateKind classifies the state that a write produces or a read observes.
type keyStateKind uint8

const (
	absence        keyStateKind = iota + 1 // the key has no object
	content                                // the key has a specific value
	unknownContent                         // the key has an object with an unidentified value
)

// keyWrite is a put or delete that may have taken effect on a key.
type keyWrite struct {
	op        int // index in the history; -1 for the implicit initial deletion
	call, ret int64
	effect    keyStateKind // unknownContent for a copy of which only the source key is known
	value     ValueID
	etag      string
	from      string // source key, for a copy
}

// keyObservation is the state of one key as seen by one read. The content is identified by value or, if that is
// zero, by etag.
type keyObservation struct {
	op        int
	call, ret int64
	effect    keyStateKind
	value     ValueID
	etag      string
	list      bool
	level     ConsistencyLevel
}

// keyHistory holds the writes and reads of one key, which the checkers treat as a register.
type keyHistory struct {
	key          string
	writes       []keyWrite // ordered by call
	observations []keyObservation
	failed       map[ValueID]int // index of each definitely failed put, by value
	index        *writeIndex
}

// keyedHistory is a History whose reads and writes are grouped by object key.
type keyedHistory struct {
	h         *History
	keys      []string // sorted; all keys in the history
	registers map[string]*keyHistory
	byETag    map[string][]ValueID // small values may share an ETag
	origin    map[ValueID]int      // index of the first put of each value
}

// newKeyedHistory groups the reads and writes of h by key. Listings are added separately by addListings.
func newKeyedHistory(h *History) *keyedHistory {
	b := &keyedHistory{
		h:         h,
		registers: map[string]*keyHistory{},
		byETag:    map[string][]ValueID{},
		origin:    map[ValueID]int{},
	}
	for i := range h.Ops {
		op := &h.Ops[i]
		if op.Kind != Put || op.Value == 0 {
			continue
		}
		if _, known := b.origin[op.Value]; !known {
			b.origin[op.Value] = i
			if op.ETag != "" {
				b.byETag[op.ETag] = append(b.byETag[op.ETag], op.Value)
			}
		}
	}
	for i := range h.Ops {
		op := &h.Ops[i]
		switch {
		case op.Kind.isWrite():
			b.addWrite(i, op)
		case op.Kind.isRead() && op.Outcome == OK:
			b.addRead(i, op)
		}
	}
	for _, key := range b.keys {
		r := b.registers[key]
		slices.SortFunc(r.writes, func(x, y keyWrite) int { return cmp.Compare(x.call, y.call) })
	}
	slices.Sort(b.keys)
	return b
}

// registerFor returns the history of one key. If there is none yet, it creates one that holds the implicit
// initial deletion.
func (h *keyedHistory) registerFor(key string) *keyHistory {
	r := h.registers[key]
	if r == nil {
		r = &keyHistory{key: key, failed: map[ValueID]int{}}
		r.writes = []keyWrite{{op: -1, effect: absence}}
		h.registers[key] = r
		h.keys = append(h.keys, key)
	}
	return r
}

func (h *keyedHistory) addWrite(i int, op *Op) {
	r := h.registerFor(op.Key)
	if op.Outcome == Failed {
		if op.Value != 0 {
			r.failed[op.Value] = i
		}
		return
	}
	w := keyWrite{
		op:     i,
		call:   op.Call,
		ret:    op.Return,
		effect: content,
		value:  op.Value,
		etag:   op.ETag,
		from:   op.CopySource,
	}
	if op.Outcome == Unknown {
		w.ret = Never
	}
	switch {
	case op.Kind == Delete:
		w.effect = absence
	case op.Value == 0 && (op.Outcome != OK || len(h.byETag[op.ETag]) == 0):
		w.effect = unknownContent
	}
	r.writes = append(r.writes, w)
}

func (h *keyedHistory) addRead(i int, op *Op) {
	s := keyObservation{
		op:     i,
		call:   op.Call,
		ret:    op.Return,
		effect: content,
		value:  op.Value,
		etag:   op.ETag,
		level:  op.Level,
	}
	if op.Absent {
		s.effect = absence
	} else if op.Value != 0 {
		s.etag = h.etagOf(op.Value)
	}
	r := h.registerFor(op.Key)
	r.observations = append(r.observations, s)
}

// etagOf returns the ETag of a value, empty if it has none.
func (h *keyedHistory) etagOf(v ValueID) string {
	if first, known := h.origin[v]; known {
		return h.h.Ops[first].ETag
	}
	return ""
}

// candidateValues returns the IDs of the written values that a read may have seen: the ID it reported or,
// without one, all values with its ETag.
func (h *keyedHistory) candidateValues(s *keyObservation) []ValueID {
	if s.value != 0 {
		return []ValueID{s.value}
	}
	return h.byETag[s.etag]
}

// couldProduce reports whether the write w could have produced the value or absence that the read s observed.
// It ignores their timing.
func (h *keyedHistory) couldProduce(w *keyWrite, s *keyObservation) bool {
	switch {
	case s.effect == absence || w.effect == absence:
		return s.effect == w.effect
	case s.effect == unknownContent:
		return true
	case w.effect == content && w.value != 0 && s.value != 0:
		return w.value == s.value
	case w.effect == content:
		return w.etag != "" && w.etag == s.etag
	}
	return slices.ContainsFunc(h.candidateValues(s), func(v ValueID) bool {
		first, known := h.origin[v]
		return known && (w.from == "" || h.h.Ops[first].Key == w.from)
	})
}

// coversKey reports whether key is within the listing's prefix and after its start key.
func (l *Listing) coversKey(key string) bool {
	return strings.HasPrefix(key, l.Prefix) && key > l.After
}

// listedName returns the common prefix that represents key in the listing, or the key itself if it is listed
// individually.
func (l *Listing) listedName(key string) (name string, common bool) {
	if l.Delimiter == "" {
		return key, false
	}
	rest := key[len(l.Prefix):]
	if i := strings.Index(rest, l.Delimiter); i >= 0 {
		return key[:len(l.Prefix)+i+len(l.Delimiter)], true
	}
	return key, false
}
