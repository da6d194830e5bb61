package k2v

import (
	"time"

	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// stampOf is the last timestamp in the millisecond of a dot's time, so that `stampOf(t) <= s` holds only if
// the whole millisecond is covered.
func stampOf(t uint64) hlc.Stamp {
	return hlc.At(time.UnixMilli(int64(min(t, 1<<62))+1).UTC()) - 1
}

// timeOf is the last time of a dot with stampOf(time) <= s; 0 if there is none.
func timeOf(s hlc.Stamp) uint64 { return uint64(max((s+1).Time().UnixMilli()-1, 0)) }

// millis is the wall clock in the unit of dots.
func (s *Store) millis() uint64 { return uint64(max(s.clock.Wall().Time().UnixMilli(), 0)) }

// newest is the newest timestamp in an item: of its context, or of a decision about it.
func (r itemRow) newest() hlc.Stamp {
	if t := r.State.Newest(); t > 0 {
		return max(r.Decided.Stamp, stampOf(t))
	}
	return r.Decided.Stamp
}

// oldest is the timestamp of the oldest value; without values, that of the newest decision.
func (r itemRow) oldest() hlc.Stamp {
	at := hlc.StampMax
	for _, v := range r.State.Dots {
		at = min(at, stampOf(v.Time))
	}
	if at == hlc.StampMax {
		return r.Decided.Stamp
	}
	return at
}

// above is the item without its values up to a timestamp, which were collected. left is whether it has
// others, or a newer decision.
func (r itemRow) above(floor hlc.Stamp) (above itemRow, left bool) {
	t := timeOf(floor)
	r.State = r.State.Above(t).Raise(t)
	return r, r.oldest() > floor
}

// newest is the newest timestamp of the replicas' counts.
func (r indexRow) newest() (at hlc.Stamp) {
	for _, c := range r.Replicas.All() {
		at = max(at, hlc.Stamp(c.At))
	}
	return at
}

// empty reports whether no replica has an item.
func (r indexRow) empty() bool {
	for _, c := range r.Replicas.All() {
		if c.Counts.Entries > 0 {
			return false
		}
	}
	return true
}

// watermarkOf is the GC watermark of a partition key: this replica, which is in sync, has seen all writes of
// its items up to it.
func watermarkOf(tx *replica.Tx) (uint64, error) {
	gc, err := tx.GCState()
	return timeOf(gc.Watermark), err
}
