package crdt

import (
	"bytes"
	"cmp"
	"slices"
)

// Dot names one write by its node and time. The times of a node's writes strictly increase.
type Dot struct {
	_    struct{} `cbor:",toarray"`
	Node uint64
	Time uint64
}

// AllNodes stands for all nodes in a Context: its time counts for each of them.
const AllNodes uint64 = 0

// Context is a version vector. For each node it says up to which time all its writes were seen. It is ordered
// by node, without repetition. nil has seen nothing.
type Context []Dot

func (c Context) find(node uint64) (int, bool) {
	return slices.BinarySearchFunc(c, node, func(d Dot, n uint64) int { return cmp.Compare(d.Node, n) })
}

// At returns the time up to which c has seen a node's writes; 0 if it has seen none.
func (c Context) At(node uint64) (time uint64) {
	if len(c) > 0 && c[0].Node == AllNodes {
		time = c[0].Time
	}
	if i, ok := c.find(node); ok {
		time = max(time, c[i].Time)
	}
	return time
}

// Named returns c without AllNodes. Only these dots tell a reader about news: when the time of AllNodes
// rises, no value changes.
func (c Context) Named() Context {
	if len(c) > 0 && c[0].Node == AllNodes {
		return c[1:]
	}
	return c
}

// Newer reports whether c has seen a write that o has not.
func (c Context) Newer(o Context) bool {
	return slices.ContainsFunc(c, func(d Dot) bool { return d.Time > o.At(d.Node) })
}

// With returns c with d added.
func (c Context) With(d Dot) Context {
	i, ok := c.find(d.Node)
	switch {
	case d.Time <= c.At(d.Node):
		return c
	case d.Node == AllNodes:
		out := Context{d}
		for _, o := range c {
			if o.Time > d.Time {
				out = append(out, o)
			}
		}
		return out
	case ok:
		out := slices.Clone(c)
		out[i] = d
		return out
	}
	out := make(Context, 0, len(c)+1)
	return append(append(append(out, c[:i]...), d), c[i:]...)
}

// Join returns a context that has seen the writes of both.
func (c Context) Join(o Context) Context {
	for _, d := range o {
		c = c.With(d)
	}
	return c
}

// WriteID names a write. Its retries have the same id. It is drawn at random.
type WriteID [16]byte

// DVVSValue is one value of a DVVS.
type DVVSValue struct {
	Time    uint64  `cbor:"1,keyasint"`
	ID      WriteID `cbor:"2,keyasint"`
	Deleted bool    `cbor:"3,keyasint,omitempty"`
	Bytes   []byte  `cbor:"4,keyasint,omitempty"` // nil if Deleted or empty
}

// dvvsEntry has the writes of one node: the values with Time above Discard that no write superseded, by time.
type dvvsEntry struct {
	Node    uint64      `cbor:"1,keyasint"`
	Discard uint64      `cbor:"2,keyasint,omitempty"` // values up to it are superseded
	Last    uint64      `cbor:"3,keyasint"`           // newest time seen of the node, at least Discard
	Values  []DVVSValue `cbor:"4,keyasint,omitempty"`
}

// supersededID is the id of a superseded value, and the newest time of a value with that id.
type supersededID struct {
	ID   WriteID `cbor:"1,keyasint"`
	Time uint64  `cbor:"2,keyasint"`
}

// SupersededMax is how many ids of superseded values a DVVS remembers, the newest ones. Up to that number,
// Join is a lattice. With more, an old copy of a superseded value may come back as one more concurrent value,
// if a retry had written it. No value is lost by that.
const SupersededMax = 256

// DVVS is a set of concurrent values: a dotted version vector set. A writer passes the context that it has
// read. Its write replaces the values that this context covers, and stands beside the others. Zero has no
// values.
//
// Values with equal ids are one value, written again by a retry. When one of them is superseded, all are.
//
// An entry of AllNodes has no values. It gives a time up to which no unseen old value of any node can appear
// any more. Entries of other nodes omit what they would say about such times. See Raise.
//
// Source: Almeida et al., "Scalable and Accurate Causality Tracking for Eventually Consistent Stores", 2014;
// core/store/k2v/DESIGN.md, "The item".
type DVVS struct {
	Entries    []dvvsEntry    `cbor:"1,keyasint,omitempty"` // ordered by Node
	Superseded []supersededID `cbor:"2,keyasint,omitempty"` // ordered by ID
}

// Context returns the writes that d has seen.
func (d DVVS) Context() Context {
	var c Context
	for _, e := range d.Entries {
		c = append(c, Dot{Node: e.Node, Time: e.Last})
	}
	return c
}

// Newest returns the newest time anywhere in d.
func (d DVVS) Newest() (time uint64) {
	for _, e := range d.Entries {
		time = max(time, e.Last, e.Discard)
	}
	for _, v := range d.Dots {
		time = max(time, v.Time)
	}
	for _, s := range d.Superseded {
		time = max(time, s.Time)
	}
	return time
}

// Dots iterates over the stored values and the nodes that wrote them, in the order of node and time.
func (d DVVS) Dots(yield func(node uint64, v DVVSValue) bool) {
	for _, e := range d.Entries {
		for _, v := range e.Values {
			if !yield(e.Node, v) {
				return
			}
		}
	}
}

// Values returns the concurrent values, in the order of node and time. Equal ids, equal bytes and deletions
// appear once.
func (d DVVS) Values() (values []DVVSValue) {
	ids, contents := map[WriteID]bool{}, map[string]bool{}
	for _, v := range d.Dots {
		content := string(v.Bytes)
		if content += "v"; v.Deleted {
			content = "d"
		}
		if !ids[v.ID] && !contents[content] {
			values = append(values, v)
		}
		ids[v.ID], contents[content] = true, true
	}
	return values
}

// Has reports whether d has seen the write with an id, superseded or not.
func (d DVVS) Has(id WriteID) bool {
	if _, superseded := findSuperseded(d.Superseded, id); superseded {
		return true
	}
	for _, v := range d.Dots {
		if v.ID == id {
			return true
		}
	}
	return false
}

// Join implements Lattice.
func (d DVVS) Join(o DVVS) DVVS {
	out := make([]dvvsEntry, 0, max(len(d.Entries), len(o.Entries)))
	a, b := d.Entries, o.Entries
	for len(a) > 0 && len(b) > 0 {
		switch {
		case a[0].Node < b[0].Node:
			out, a = append(out, a[0]), a[1:]
		case a[0].Node > b[0].Node:
			out, b = append(out, b[0]), b[1:]
		default:
			out = append(out, joinEntries(a[0], b[0]))
			a, b = a[1:], b[1:]
		}
	}
	out = append(append(out, a...), b...)
	return normal(out, joinSuperseded(d.Superseded, o.Superseded))
}

// joinEntries joins two entries of one node. If one of them has seen a value but lacks it, the value was
// superseded there: by its Discard, or by a superseded id, which normal applies.
func joinEntries(a, b dvvsEntry) dvvsEntry {
	e := dvvsEntry{Node: a.Node, Discard: max(a.Discard, b.Discard), Last: max(a.Last, b.Last)}
	x, y := a.Values, b.Values
	for len(x) > 0 || len(y) > 0 {
		switch {
		case len(y) == 0 || len(x) > 0 && x[0].Time < y[0].Time:
			e.Values, x = append(e.Values, x[0]), x[1:]
		case len(x) == 0 || y[0].Time < x[0].Time:
			e.Values, y = append(e.Values, y[0]), y[1:]
		default:
			e.Values, x, y = append(e.Values, x[0]), x[1:], y[1:]
		}
	}
	return e
}

// normal drops superseded values and keeps their ids. Equal states get equal forms.
func normal(entries []dvvsEntry, superseded []supersededID) DVVS {
	var floor uint64
	if len(entries) > 0 && entries[0].Node == AllNodes {
		floor = entries[0].Discard
	}
	for i := range entries {
		e := &entries[i]
		e.Discard = max(e.Discard, floor)
		for _, v := range e.Values {
			if v.Time <= e.Discard {
				superseded = joinSuperseded(superseded, []supersededID{{v.ID, v.Time}})
			}
		}
	}
	for i := range entries {
		e := &entries[i]
		var live []DVVSValue
		for _, v := range e.Values {
			_, again := findSuperseded(superseded, v.ID)
			switch {
			case again:
				superseded = joinSuperseded(superseded, []supersededID{{v.ID, v.Time}})
			case v.Time > e.Discard:
				live = append(live, v)
			}
		}
		e.Values = live
	}
	if floor > 0 {
		entries, superseded = above(entries, superseded, floor)
	}
	if len(entries) == 0 {
		entries = nil
	}
	return DVVS{Entries: entries, Superseded: newestSuperseded(superseded)}
}

// above drops what entries and ids say about times up to floor, which the entry of AllNodes covers.
func above(entries []dvvsEntry, superseded []supersededID, floor uint64) ([]dvvsEntry, []supersededID) {
	entries = slices.DeleteFunc(entries,
		func(e dvvsEntry) bool { return e.Node != AllNodes && e.Last <= floor })
	for i := range entries {
		if e := &entries[i]; e.Node != AllNodes && e.Discard <= floor {
			e.Discard = 0
		}
	}
	var left []supersededID
	for _, s := range superseded {
		if s.Time > floor {
			left = append(left, s)
		}
	}
	return entries, left
}

func findSuperseded(superseded []supersededID, id WriteID) (int, bool) {
	return slices.BinarySearchFunc(superseded, id, func(s supersededID, id WriteID) int {
		return bytes.Compare(s.ID[:], id[:])
	})
}

// joinSuperseded changes neither operand.
func joinSuperseded(a, b []supersededID) []supersededID {
	switch {
	case len(b) == 0:
		return a
	case len(a) == 0:
		return b
	}
	out := make([]supersededID, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		switch order := bytes.Compare(a[0].ID[:], b[0].ID[:]); {
		case order < 0:
			out, a = append(out, a[0]), a[1:]
		case order > 0:
			out, b = append(out, b[0]), b[1:]
		default:
			out = append(out, supersededID{a[0].ID, max(a[0].Time, b[0].Time)})
			a, b = a[1:], b[1:]
		}
	}
	return append(append(out, a...), b...)
}

// newestSuperseded keeps the newest SupersededMax ids.
func newestSuperseded(superseded []supersededID) []supersededID {
	if len(superseded) <= SupersededMax {
		return superseded
	}
	byTime := slices.Clone(superseded)
	slices.SortFunc(byTime, func(a, b supersededID) int {
		return cmp.Or(cmp.Compare(b.Time, a.Time), bytes.Compare(a.ID[:], b.ID[:]))
	})
	byTime = byTime[:SupersededMax]
	slices.SortFunc(byTime, func(a, b supersededID) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	return byTime
}

// Write returns d after a write of v at node. The write supersedes the values that seen covers. It returns
// the time of v, which exceeds floor and all times that d has seen of node.
func (d DVVS) Write(node, floor uint64, seen Context, v DVVSValue) (DVVS, uint64) {
	cover := DVVS{}
	for _, dot := range seen {
		cover.Entries = append(cover.Entries, dvvsEntry{Node: dot.Node, Discard: dot.Time, Last: dot.Time})
	}
	d = d.Join(cover)
	v.Time = max(d.Context().At(node), floor) + 1
	one := DVVS{Entries: []dvvsEntry{{Node: node, Last: v.Time, Values: []DVVSValue{v}}}}
	return d.Join(one), v.Time
}

// Raise returns d without its memory of times up to floor: which values were superseded, and their ids. The
// caller must be certain that no old state with an unseen value of such a time can appear any more. Live
// values stay, and so does the memory that is newer than the oldest of them. A zero d remembers only that
// everything up to floor was superseded.
func (d DVVS) Raise(floor uint64) DVVS {
	for _, v := range d.Dots {
		floor = min(floor, v.Time-1)
	}
	if floor <= d.Context().At(AllNodes) {
		return d
	}
	return d.Join(DVVS{Entries: []dvvsEntry{{Node: AllNodes, Discard: floor, Last: floor}}})
}

// Above returns d without the values up to a time. It does not mark them as superseded.
func (d DVVS) Above(time uint64) DVVS {
	out := DVVS{Entries: slices.Clone(d.Entries), Superseded: d.Superseded}
	for i := range out.Entries {
		e := &out.Entries[i]
		e.Values = slices.DeleteFunc(slices.Clone(e.Values), func(v DVVSValue) bool { return v.Time <= time })
	}
	return out
}

// Own returns the number of values in d that node wrote, and their total length in bytes.
func (d DVVS) Own(node uint64) (values, length int) {
	for n, v := range d.Dots {
		if n == node {
			values, length = values+1, length+len(v.Bytes)
		}
	}
	return values, length
}
