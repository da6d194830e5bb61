package k2v

import (
	"time"

	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// dotTimeToStamp converts a write's time in Unix milliseconds to the last HLC timestamp in that millisecond,
// so that dotTimeToStamp(t) <= s holds only if s covers the whole millisecond.
func dotTimeToStamp(t uint64) hlc.Stamp {
	return hlc.At(time.UnixMilli(int64(min(t, 1<<62))+1).UTC()) - 1
}

// stampToDotTime converts an HLC timestamp to a write time: the last Unix millisecond that s covers
// completely, or 0 if there is none.
func stampToDotTime(s hlc.Stamp) uint64 { return uint64(max((s+1).Time().UnixMilli()-1, 0)) }

// nowMillis returns the wall clock in Unix milliseconds, the unit of dot times.
func (s *Store) nowMillis() uint64 { return uint64(max(s.Clock.Wall().Time().UnixMilli(), 0)) }

// newestStamp returns the newest timestamp in the item's causal context and its decided ballot.
func (r itemRow) newestStamp() hlc.Stamp {
	if t := r.State.MaxTime(); t > 0 {
		return max(r.Decided.Stamp, dotTimeToStamp(t))
	}
	return r.Decided.Stamp
}

// oldestStamp returns the timestamp of the item's oldest value or, if it has no values, of its decided
// ballot.
func (r itemRow) oldestStamp() hlc.Stamp {
	at := hlc.StampMax
	for _, v := range r.State.AllValues {
		at = min(at, dotTimeToStamp(v.Time))
	}
	if at == hlc.StampMax {
		return r.Decided.Stamp
	}
	return at
}

// aboveWatermark returns the item without the values at or below the GC watermark floor. left reports whether
// a value or a newer decided ballot remains.
func (r itemRow) aboveWatermark(floor hlc.Stamp) (above itemRow, left bool) {
	t := stampToDotTime(floor)
	r.State = r.State.ValuesAfter(t).RaiseFloor(t)
	return r, r.oldestStamp() > floor
}

// newestStamp returns the newest timestamp among the replicas' counts.
func (r indexRow) newestStamp() (at hlc.Stamp) {
	for _, c := range r.Replicas.All() {
		at = max(at, hlc.Stamp(c.At))
	}
	return at
}

// oldestStamp returns the oldest timestamp among the replicas' counts. A restored store can add a new count to a row
// that the others have collected, which must not make the row's old counts look new.
func (r indexRow) oldestStamp() hlc.Stamp {
	at := r.newestStamp()
	for _, c := range r.Replicas.All() {
		at = min(at, hlc.Stamp(c.At))
	}
	return at
}

// isEmpty reports whether every replica has counted zero live items.
func (r indexRow) isEmpty() bool {
	for _, c := range r.Replicas.All() {
		if c.Counts.Entries > 0 {
			return false
		}
	}
	return true
}

// watermarkOf returns the GC watermark of the transaction's partition key as a dot time. An in-sync replica
// has seen all writes up to that time.
func watermarkOf(tx *replica.Tx) (uint64, error) {
	gc, err := tx.GCState()
	return stampToDotTime(gc.Watermark), err
}
