package identity

import (
	"context"
	"time"

	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// The generations of an access key or share link. A row with a generated ID begins at 0.
const (
	// generationDeleted is that of the tombstone of a row with a generated ID.
	generationDeleted = 1
	// generationImported is the first of a row whose ID the caller chose. The ID may be that of a collected row.
	// The new row must then win against the tombstone on nodes that still have it, and must inherit no share links.
	generationImported = 2
)

// ExpiredLinkRetention is how long an expired share link stays in the list before it is deleted.
const ExpiredLinkRetention = 30 * 24 * time.Hour

func (k keyRow) births() []replica.Birth { return replica.OwnBirth(k.Born, k.State.Value.Live) }

func (t tokenRow) births() []replica.Birth { return replica.OwnBirth(t.Born, t.State.Value.Live) }

// reference returns a reference to the current incarnation of the row.
func (k keyRow) reference() reference { return reference{k.Generation, k.Born} }

// Lifetime binds a grant to one incarnation of a row.
type Lifetime struct {
	// Born is the birth timestamp with which the grant can be collected together with the row. It is zero if the row
	// does not exist or is never collected.
	Born hlc.Stamp
	// End is the generation that the row has once this incarnation is deleted. It is zero, and is never reached, if the
	// row has never existed.
	End uint64
}

// LifetimeOf returns the Lifetime of the latest incarnation of a row, as read from a quorum.
//
// Errors: *quorum.Error.
func (s *Store) LifetimeOf(ctx context.Context, id KeyID) (Lifetime, error) {
	row, err := s.keys.readQuorumRow(ctx, id)
	return Lifetime{Born: row.Born, End: row.end()}, err
}

// end returns the Lifetime.End of the row's latest incarnation.
func (k keyRow) end() uint64 {
	if k.State.Value.Live {
		return k.Generation + 1
	}
	return k.Generation
}

// hasReached reports whether the incarnation with the given Lifetime.End has been deleted.
func (k keyRow) hasReached(end uint64) bool { return end != 0 && k.Generation >= end }

// HasEnded reports whether this node's copy shows that the incarnation with the given Lifetime.End has been deleted.
func (s *Store) HasEnded(id KeyID, end uint64) bool {
	row, err := s.keys.readCachedRow(id)
	return err == nil && row.hasReached(end)
}

// DeleteExpiredLinks deletes the share links that expired more than ExpiredLinkRetention before the confirmed date.
//
// Errors: *quorum.Error.
func (s *Store) DeleteExpiredLinks(ctx context.Context) error {
	isDue := func(row keyRow) bool {
		k, _ := row.toKey("")
		return k.Share != nil && hasExpired(k.Expires, s.clock.Confirmed().Add(-ExpiredLinkRetention))
	}
	rows, err := s.keys.scanKeys(KindAccessKey, "")
	for i := 0; i < len(rows) && err == nil; i++ {
		if isDue(rows[i].keyRow) {
			err = s.deleteKeyIf(ctx, rows[i].id, isDue) // this node's copy may be out of date
		}
	}
	return err
}
