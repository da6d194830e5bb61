package mail

import "slices"

// A log row is late if it becomes visible only after clients may have seen a higher UID or MODSEQ, so that
// they would miss it. The functions in this file compute the repair rows that a server must write before it
// exposes a mailbox state. They are pure functions of the log, so any server can complete a repair, even
// after the server that caused it has crashed. Source: DESIGN.md, "Late rows".

// skippedUIDs returns the UIDs that servers have recorded in the log as passed over, because they saw no
// message for them when they exposed a higher UID.
func (t logTail) skippedUIDs() UIDSet {
	var ranges []UIDRange
	for _, r := range t {
		ranges = append(ranges, r.record.Skipped...)
	}
	return UnionRanges(ranges)
}

// unrecordedUIDGaps returns the UIDs below the highest committed claim that are neither committed nor recorded
// as skipped.
func (t logTail) unrecordedUIDGaps(base *checkpoint) UIDSet {
	known, top := []UIDRange(t.skippedUIDs()), UID(0)
	for _, r := range t {
		if r.isClaim() {
			known, top = append(known, UIDRange{First: r.First, Last: r.last}), max(top, r.last)
		}
	}
	if top < base.view.UIDNext {
		return nil
	}
	return subtractUIDs(UIDSet{{First: base.view.UIDNext, Last: top}}, UnionRanges(known))
}

// lowestMissingStamp returns the lowest timestamp that a row depends on but that is absent from the log and not
// recorded as missing by a later row. It returns 0 if there is none.
func (t logTail) lowestMissingStamp(base *checkpoint) (least uint64) {
	known := map[uint64]bool{0: true, base.view.HighestModSeq: true}
	for _, f := range base.Folded {
		known[f.Stamp] = true
	}

	for _, r := range t {
		known[r.Stamp] = true
	}
	declared := ^uint64(0) // later rows declare that timestamps from here up may be missing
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

// lateMessages returns the messages in v that a client may have missed, because their UIDs were recorded as
// skipped or lie below the checkpoint's UIDNext.
func (t logTail) lateMessages(base *checkpoint, v *View) []Message {
	ranges := []UIDRange(t.skippedUIDs())
	for _, r := range t {
		if r.isClaim() && r.First < base.view.UIDNext {
			ranges = append(ranges, UIDRange{First: r.First, Last: r.last})
		}
	}
	return v.Messages.copyMessages(UnionRanges(ranges))
}

// seenUpTo returns the timestamp up to which the row's writer had seen the log. The writer may have missed
// rows above it.
func (r *logRow) seenUpTo() uint64 {
	if r.record.Missing != 0 {
		return min(r.Prev, r.record.Missing-1)
	}
	return max(r.Prev, firstModSeq)
}

// overtakingStamps returns, for each row of the tail, the highest timestamp that a client may have received
// without seeing that row. It is 0 for a row that is not late.
func (t logTail) overtakingStamps(base *checkpoint) []uint64 {
	by := make([]uint64, len(t))
	for i, r := range t {
		if r.seenUpTo() < base.view.HighestModSeq {
			by[i] = max(r.Stamp, base.view.HighestModSeq)
		}
		for j := i - 1; j >= 0 && t[j].Stamp > r.seenUpTo(); j-- {
			by[j] = max(by[j], r.Stamp)
			if t[j].Stamp == r.Stamp {
				by[i] = max(by[i], r.Stamp)
			}
		}
	}
	return by
}

// buildModSeqRepair returns a log record that assigns a new MODSEQ to the messages changed by late rows,
// which appeared after clients may have seen a higher MODSEQ. Its Repeats field is empty if no row needs
// repair. v is the view after replaying t.
func (t logTail) buildModSeqRepair(base *checkpoint, v *View) logRecord {
	by, repeated := t.overtakingStamps(base), map[uint64]uint64{}
	for i, r := range t {
		if by[i] == 0 && r.record.Base == base.id {
			for _, stamp := range r.record.Repeats {
				repeated[stamp] = r.Stamp
			}
		}
	}

	rec, high := logRecord{Base: base.id}, base.view.HighestModSeq
	floor := high
	var changed, expunged []UIDRange
	for i, r := range t {
		if by[i] != 0 && repeated[r.Stamp] <= by[i] && (r.seenUpTo() < high || len(r.affectedRanges()) > 0) {
			rec.Repeats = append(rec.Repeats, r.Stamp)
			changed, expunged = append(changed, r.affectedRanges()...), append(expunged, r.record.Expunged...)
			floor = min(floor, r.seenUpTo())
		}
	}

	if floor < high { // a late row predates part of the checkpoint
		rec.Forgotten = floor < base.view.expungeHorizon || len(base.view.Vanished(floor)) > 0
		for _, m := range base.view.Messages.All() {
			if m.ModSeq > floor {
				changed = append(changed, UIDRange{First: m.UID, Last: m.UID})
			}
		}
	}

	// The MODSEQ of an expunged message is also the time of its deletion, which decides how long it is retained
	// and whether a restore selects it. Only a late expunge raises it, because that takes effect only now.
	touched := UnionRanges(changed)
	touched = subtractUIDs(touched, uidsOf(v.expunged.copyMessages(touched)))
	rec.Touched = widenToFitRow(UnionRanges(append(expunged, touched...)))
	return rec
}

// widenToFitRow returns set or, if set has too many ranges for one log row, the single UID range that spans
// it.
func widenToFitRow(set UIDSet) UIDSet {
	if len(set) <= rangesMax {
		return set
	}
	return UIDSet{{First: set[0].First, Last: set[len(set)-1].Last}}
}
