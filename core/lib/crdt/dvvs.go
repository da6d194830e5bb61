package crdt

import (
	"bytes"
	"cmp"
	"slices"
)

// Dot identifies a write by its node and time. The times of each node's writes strictly increase.
type Dot struct {
	_    struct{} `cbor:",toarray"`
	Node uint64
	Time uint64
}

// AllNodes is the wildcard node of a Context: its time is a lower bound for the time of every node.
const AllNodes uint64 = 0

// Context is a vector clock, or version vector: for each node, the time up to which all of that node's writes
// have been seen. It is sorted by node and has no duplicates. The nil Context covers no writes.
type Context []Dot

func (c Context) searchNode(node uint64) (int, bool) {
	return slices.BinarySearchFunc(c, node, func(d Dot, n uint64) int { return cmp.Compare(d.Node, n) })
}

// TimeOf returns the time up to which c covers the writes of node, or 0 if it covers none.
func (c Context) TimeOf(node uint64) (time uint64) {
	if len(c) > 0 && c[0].Node == AllNodes {
		time = c[0].Time
	}
	if i, ok := c.searchNode(node); ok {
		time = max(time, c[i].Time)
	}
	return time
}

// WithoutAllNodes returns c without its wildcard entry (see AllNodes). Use it to detect changes that a reader
// can see, because raising the wildcard time does not change any value.
func (c Context) WithoutAllNodes() Context {
	if len(c) > 0 && c[0].Node == AllNodes {
		return c[1:]
	}
	return c
}

// HasWritesNotIn reports whether c covers a write that o does not.
func (c Context) HasWritesNotIn(o Context) bool {
	return slices.ContainsFunc(c, func(d Dot) bool { return d.Time > o.TimeOf(d.Node) })
}

// With returns a context that covers the writes of c, and also the writes of d.Node up to d.Time. It does not
// modify c.
func (c Context) With(d Dot) Context {
	i, ok := c.searchNode(d.Node)
	switch {
	case d.Time <= c.TimeOf(d.Node):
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
	return slices.Concat(c[:i], Context{d}, c[i:])
}

// Join returns the context that covers the writes of both c and o.
func (c Context) Join(o Context) Context {
	for _, d := range o {
		c = c.With(d)
	}
	return c
}

// WriteID is the random identifier of a write. Retries of the write use the same ID.
type WriteID [16]byte

// DVVSValue is one of the concurrent values in a DVVS.
type DVVSValue struct {
	Time    uint64  `cbor:"1,keyasint"`
	ID      WriteID `cbor:"2,keyasint"`
	Deleted bool    `cbor:"3,keyasint,omitempty"`
	Bytes   []byte  `cbor:"4,keyasint,omitempty"` // nil if Deleted or empty
	// Retried is set if another node may have stored a copy of this write. See SupersededMax.
	Retried bool `cbor:"5,keyasint,omitempty"`
}

// asSuperseded returns a list with only the record that remains of v once it is superseded.
func (v DVVSValue) asSuperseded() []SupersededID { return []SupersededID{{v.ID, v.Time, v.Retried}} }

// DVVSEntry holds the writes of one node: the values with Time above Discard that have not been superseded,
// sorted by time.
type DVVSEntry struct {
	Node    uint64      `cbor:"1,keyasint"`
	Discard uint64      `cbor:"2,keyasint,omitempty"` // values up to this time are superseded
	Last    uint64      `cbor:"3,keyasint"`           // the node's newest time seen; >= Discard
	Values  []DVVSValue `cbor:"4,keyasint,omitempty"`
}

// SupersededID records the ID of a superseded write and the newest time of any value with that ID.
type SupersededID struct {
	ID   WriteID `cbor:"1,keyasint"`
	Time uint64  `cbor:"2,keyasint"`
	// Retried is set if it was set in any of these values.
	Retried bool `cbor:"3,keyasint,omitempty"`
}

// SupersededMax bounds the superseded write IDs that a DVVS retains. It keeps this many of the newest IDs, and
// also this many of the newest IDs of retried writes, so that neither kind can displace the other.
//
// Join obeys the lattice laws unless it has dropped the ID of a write that was retried. Replicas converge even
// then. An old copy of that write may reappear as an additional concurrent value, but no value is lost.
const SupersededMax = 256

// DVVS is a dotted version vector set: a set of concurrent values. A writer passes the Context that it has
// read; the write supersedes the values covered by that context and becomes a sibling of the others. The zero
// DVVS is empty.
//
// Values with equal IDs are copies of one write, stored again by a retry. Superseding any copy supersedes all
// of them.
//
// The AllNodes entry has no values. It records a floor: a time up to which no unseen value of any node can
// still appear. The entries of other nodes omit their history up to that floor. See RaiseFloor.
//
// Source: Almeida et al., "Scalable and Accurate Causality Tracking for Eventually Consistent Stores", 2014;
// core/store/k2v/DESIGN.md, "The item".
type DVVS struct {
	Entries    []DVVSEntry    `cbor:"1,keyasint,omitempty"` // ordered by Node
	Superseded []SupersededID `cbor:"2,keyasint,omitempty"` // ordered by ID
}

// Context returns the version vector of the writes that d has seen.
func (d DVVS) Context() Context {
	var c Context
	for _, e := range d.Entries {
		c = append(c, Dot{Node: e.Node, Time: e.Last})
	}
	return c
}

// MaxTime returns the greatest time recorded anywhere in d.
func (d DVVS) MaxTime() (time uint64) {
	for _, e := range d.Entries {
		time = max(time, e.Last, e.Discard)
	}
	for _, v := range d.AllValues {
		time = max(time, v.Time)
	}
	for _, s := range d.Superseded {
		time = max(time, s.Time)
	}
	return time
}

// AllValues iterates over the stored values and the nodes that wrote them, ordered by node and then by time.
func (d DVVS) AllValues(yield func(node uint64, v DVVSValue) bool) {
	for _, e := range d.Entries {
		for _, v := range e.Values {
			if !yield(e.Node, v) {
				return
			}
		}
	}
}

// DistinctValues returns the concurrent values, ordered by node and then by time. Values with equal IDs or equal
// bytes are reported once, as are multiple tombstones.
func (d DVVS) DistinctValues() (values []DVVSValue) {
	for _, v := range d.AllValues {
		values = append(values, v)
	}
	if len(values) < 2 { // the maps would copy the content
		return values
	}

	values = values[:0]
	ids, contents := map[WriteID]bool{}, map[string]bool{}
	for _, v := range d.AllValues {
		content := string(v.Bytes)
		content += "v"
		if v.Deleted {
			content = "d"
		}
		if !ids[v.ID] && !contents[content] {
			values = append(values, v)
		}
		ids[v.ID], contents[content] = true, true
	}
	return values
}

// HasWrite reports whether d has seen the write with the given ID, even if it was since superseded.
func (d DVVS) HasWrite(id WriteID) bool {
	if _, superseded := findSuperseded(d.Superseded, id); superseded {
		return true
	}
	for _, v := range d.AllValues {
		if v.ID == id {
			return true
		}
	}
	return false
}

// MarkRetried returns d with Retried set for the write with the given ID, whether it is superseded or not.
func (d DVVS) MarkRetried(id WriteID) DVVS {
	var marked DVVS
	if i, ok := findSuperseded(d.Superseded, id); ok {
		marked.Superseded = []SupersededID{{ID: id, Time: d.Superseded[i].Time, Retried: true}}
	}
	for node, v := range d.AllValues {
		if v.ID == id {
			v.Retried = true
			marked.Entries = []DVVSEntry{{Node: node, Values: []DVVSValue{v}}} // marking one copy is enough
		}
	}
	return d.Join(marked)
}

// Join merges two replicas of the set. The result keeps each value of d and o that neither side has
// superseded.
func (d DVVS) Join(o DVVS) DVVS {
	byNode := func(a, b DVVSEntry) int { return cmp.Compare(a.Node, b.Node) }
	entries := mergeSorted(d.Entries, o.Entries, byNode, joinEntries)
	return normalizeDVVS(entries, joinSuperseded(d.Superseded, o.Superseded))
}

// joinEntries joins two entries of the same node by taking the union of their values. A value that either
// side has superseded, through Discard or a superseded ID, is removed later by normalizeDVVS.
func joinEntries(a, b DVVSEntry) DVVSEntry {
	e := DVVSEntry{Node: a.Node, Discard: max(a.Discard, b.Discard), Last: max(a.Last, b.Last)}
	byTime := func(x, y DVVSValue) int { return cmp.Compare(x.Time, y.Time) }
	e.Values = mergeSorted(a.Values, b.Values, byTime, func(x, y DVVSValue) DVVSValue {
		x.Retried = x.Retried || y.Retried
		return x
	})
	return e
}

// normalizeDVVS removes superseded values and records their IDs, so that equal states have equal
// representations.
func normalizeDVVS(entries []DVVSEntry, superseded []SupersededID) DVVS {
	var floor uint64
	if len(entries) > 0 && entries[0].Node == AllNodes {
		floor = entries[0].Discard
	}

	// Collect all superseded IDs before removing any value. A retry may have stored a copy of the same write
	// in another node's entry, and that copy is superseded too.
	for i := range entries {
		e := &entries[i]
		e.Discard = max(e.Discard, floor)
		for _, v := range e.Values {
			if v.Time <= e.Discard {
				superseded = joinSuperseded(superseded, v.asSuperseded())
			}
		}
	}

	for i := range entries {
		e := &entries[i]
		var live []DVVSValue
		for _, v := range e.Values {
			_, isSuperseded := findSuperseded(superseded, v.ID)
			switch {
			case isSuperseded:
				superseded = joinSuperseded(superseded, v.asSuperseded())
			case v.Time > e.Discard:
				live = append(live, v)
			}
		}
		e.Values = live
	}

	if floor > 0 {
		entries, superseded = pruneBelowFloor(entries, superseded, floor)
	}

	if len(entries) == 0 {
		entries = nil
	}
	return DVVS{Entries: entries, Superseded: newestSuperseded(superseded)}
}

// pruneBelowFloor removes the entries and superseded IDs for times up to floor, which the AllNodes entry
// covers.
func pruneBelowFloor(entries []DVVSEntry, superseded []SupersededID, floor uint64) ([]DVVSEntry, []SupersededID) {
	entries = slices.DeleteFunc(entries,
		func(e DVVSEntry) bool { return e.Node != AllNodes && e.Last <= floor })
	for i := range entries {
		if e := &entries[i]; e.Node != AllNodes && e.Discard <= floor {
			e.Discard = 0
		}
	}
	var kept []SupersededID
	for _, s := range superseded {
		if s.Time > floor {
			kept = append(kept, s)
		}
	}
	return entries, kept
}

func findSuperseded(superseded []SupersededID, id WriteID) (int, bool) {
	return slices.BinarySearchFunc(superseded, SupersededID{ID: id}, compareWriteIDs)
}

// joinSuperseded merges two sorted lists of superseded IDs without modifying either.
func joinSuperseded(a, b []SupersededID) []SupersededID {
	switch {
	case len(b) == 0:
		return a
	case len(a) == 0:
		return b
	}

	return mergeSorted(a, b, compareWriteIDs, func(x, y SupersededID) SupersededID {
		return SupersededID{x.ID, max(x.Time, y.Time), x.Retried || y.Retried}
	})
}

func compareWriteIDs(a, b SupersededID) int { return bytes.Compare(a.ID[:], b.ID[:]) }

// newestSuperseded returns the IDs of the list that a DVVS retains; see SupersededMax.
func newestSuperseded(superseded []SupersededID) []SupersededID {
	if len(superseded) <= SupersededMax {
		return superseded
	}
	byTime := slices.Clone(superseded)
	slices.SortFunc(byTime, func(a, b SupersededID) int {
		return cmp.Or(cmp.Compare(b.Time, a.Time), compareWriteIDs(a, b))
	})

	kept := byTime[:0]
	newerRetries := 0
	for newer, s := range byTime {
		if newer < SupersededMax || (s.Retried && newerRetries < SupersededMax) {
			kept = append(kept, s)
		}
		if s.Retried {
			newerRetries++
		}
	}
	slices.SortFunc(kept, compareWriteIDs)
	return kept
}

// Write returns d after node has written v, superseding the values covered by seen. It also returns the time
// assigned to v, which exceeds floor and every time of that node in d.
func (d DVVS) Write(node, floor uint64, seen Context, v DVVSValue) (DVVS, uint64) {
	cover := DVVS{}
	for _, dot := range seen {
		cover.Entries = append(cover.Entries, DVVSEntry{Node: dot.Node, Discard: dot.Time, Last: dot.Time})
	}
	d = d.Join(cover)
	v.Time = max(d.Context().TimeOf(node), floor) + 1
	written := DVVS{Entries: []DVVSEntry{{Node: node, Last: v.Time, Values: []DVVSValue{v}}}}
	return d.Join(written), v.Time
}

// RaiseFloor returns d without its history of superseded values and IDs up to floor. The caller must
// guarantee that no old state with an unseen value from that period can still arrive. Live values are kept,
// as is all history newer than the oldest live value. Applied to the zero DVVS, it records only that every
// write up to floor is superseded.
func (d DVVS) RaiseFloor(floor uint64) DVVS {
	for _, v := range d.AllValues {
		floor = min(floor, v.Time-1)
	}
	if floor <= d.Context().TimeOf(AllNodes) {
		return d
	}
	return d.Join(DVVS{Entries: []DVVSEntry{{Node: AllNodes, Discard: floor, Last: floor}}})
}

// ValuesAfter returns d with only the values newer than time. The removed values are not marked as
// superseded.
func (d DVVS) ValuesAfter(time uint64) DVVS {
	out := DVVS{Entries: slices.Clone(d.Entries), Superseded: d.Superseded}
	for i := range out.Entries {
		e := &out.Entries[i]
		e.Values = slices.DeleteFunc(slices.Clone(e.Values), func(v DVVSValue) bool { return v.Time <= time })
	}
	return out
}

// UsageByNode returns the number of values in d that were written by node, and their total length in bytes.
func (d DVVS) UsageByNode(node uint64) (values, length int) {
	for n, v := range d.AllValues {
		if n == node {
			values, length = values+1, length+len(v.Bytes)
		}
	}
	return values, length
}
