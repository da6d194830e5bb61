package mail

import "slices"

// The functions of this file find what a server must write before it shows a state. They are pure, so any
// server finds it, also after the first one has died. Source: DESIGN.md, "Late rows".

// skipped returns the UIDs that the tail says were passed without a message.
func (t tail) skipped() UIDSet {
	var ranges []Range
	for _, r := range t {
		ranges = append(ranges, r.record.Skipped...)
	}
	return Union(ranges)
}

// gaps returns the UIDs below the last entry that have no entry, and that nobody has skipped yet.
func (t tail) gaps(base *checkpoint) UIDSet {
	known, top := []Range(t.skipped()), UID(0)
	for _, r := range t {
		if r.isClaim() {
			known, top = append(known, Range{First: r.First, Last: r.last}), max(top, r.last)
		}
	}
	if top < base.view.UIDNext {
		return nil
	}
	return without(UIDSet{{First: base.view.UIDNext, Last: top}}, Union(known))
}

// missing returns the least stamp that a row names and that is unknown, unless a later row says so; else 0.
func (t tail) missing(base *checkpoint) (least uint64) {
	known := map[uint64]bool{0: true, base.view.HighestModSeq: true}
	for _, f := range base.Folded {
		known[f.Stamp] = true
	}
	for _, r := range t {
		known[r.Stamp] = true
	}
	declared := ^uint64(0) // later rows say that all from here on may be missing
	for _, r := range slices.Backward(t) {
		for _, stamp := range append([]uint64{r.Prev}, r.record.Repeats...) {
			if !known[stamp] && stamp < declared && (least == 0 || stamp < least) {
				least = stamp
			}
		}
		if r.record.Missing != 0 {
			declared = min(declared, r.record.Missing)
		}
	}
	return least
}

// lateMessages returns the messages of a state that some client may have passed: their UIDs were skipped, or
// the checkpoint went beyond them.
func (t tail) lateMessages(base *checkpoint, v *View) []Message {
	ranges := []Range(t.skipped())
	for _, r := range t {
		if r.isClaim() && r.First < base.view.UIDNext {
			ranges = append(ranges, Range{First: r.First, Last: r.last})
		}
	}
	return v.Messages.pick(Union(ranges))
}

// floor returns the stamp above which the row's writer may have lacked rows.
func (r *row) floor() uint64 {
	if r.record.Missing != 0 {
		return min(r.Prev, r.record.Missing-1)
	}
	return max(r.Prev, firstModSeq)
}

// overtaken returns for each row the greatest stamp that a client may have been told without it; 0 if the row
// is on time.
func (t tail) overtaken(base *checkpoint) []uint64 {
	by := make([]uint64, len(t))
	for i, r := range t {
		if r.floor() < base.view.HighestModSeq {
			by[i] = max(r.Stamp, base.view.HighestModSeq)
		}
		for j := i - 1; j >= 0 && t[j].Stamp > r.floor(); j-- {
			if by[j] = max(by[j], r.Stamp); t[j].Stamp == r.Stamp {
				by[i] = max(by[i], r.Stamp)
			}
		}
	}
	return by
}

// repetition returns the record that repeats all late rows; one without Repeats if none needs that.
func (t tail) repetition(base *checkpoint) record {
	by, repeated := t.overtaken(base), map[uint64]uint64{}
	for i, r := range t {
		if by[i] == 0 && r.record.Base == base.id {
			for _, stamp := range r.record.Repeats {
				repeated[stamp] = r.Stamp
			}
		}
	}
	rec, high := record{Base: base.id}, base.view.HighestModSeq
	floor, touched := high, []Range(nil)
	for i, r := range t {
		if by[i] != 0 && repeated[r.Stamp] <= by[i] && (r.floor() < high || len(r.uids()) > 0) {
			rec.Repeats, touched = append(rec.Repeats, r.Stamp), append(touched, r.uids()...)
			floor = min(floor, r.floor())
		}
	}
	if floor < high { // a row has overtaken a part of the checkpoint
		rec.Forgotten = floor < base.view.forgotten
		for _, m := range base.view.stored() {
			if m.ModSeq > floor {
				touched = append(touched, Range{First: m.UID, Last: m.UID})
			}
		}
	}
	rec.Touched = coarse(Union(touched))
	return rec
}

// coarse returns a set that has all UIDs of another, and few enough ranges for one row.
func coarse(set UIDSet) UIDSet {
	if len(set) <= rangesMax {
		return set
	}
	return UIDSet{{First: set[0].First, Last: set[len(set)-1].Last}}
}
