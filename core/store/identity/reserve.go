package identity

import (
	"context"
	"time"

	"granary/core/lib/hlc"
)

// reserveStamp makes every later change of a row choose a timestamp above stamp. Without it, a change that reaches only
// a node whose clock is ahead could surface later, and undo a revocation that was acknowledged in between.
//
// row must be as it was read, without the change. Before the first creation of an ID, it is the zero row, and is then
// stored as neither a live row nor a tombstone. Cost: one round trip.
func (t *keyTable) reserveStamp(ctx context.Context, id KeyID, row keyRow, stamp hlc.Stamp) error {
	row.Reserved = stamp.Add(time.Millisecond) // SignedOut has only the milliseconds of a timestamp
	return t.writeRow(ctx, id, row)
}

// hasReservationAfter reports whether a change has begun since the one with the given timestamp.
func (k keyRow) hasReservationAfter(stamp hlc.Stamp) bool {
	return k.Reserved > stamp.Add(time.Millisecond)
}
