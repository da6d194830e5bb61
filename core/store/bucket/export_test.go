package bucket

import (
	"context"
	"time"

	"granary/core/store/table/replica"
)

// StampKey writes an access key as a member whose clock is ahead would.
func (s *Store) StampKey(ctx context.Context, k Key, ahead time.Duration) error {
	_, err := s.writeKey(ctx, k, keyRow{}, s.clock.Wall().Add(ahead))
	return err
}

// CopyKeyFrom applies another node's copy of one row, as if only that write had arrived.
func (s *Store) CopyKeyFrom(ctx context.Context, other *Store, id KeyID) error {
	v, err := readLocal(other, other.rows.keys, string(id))
	if err != nil {
		return err
	}
	row, err := s.rows.keys.EncodeRow([]byte(id), v)
	if err != nil {
		return err
	}
	return s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row})
}

// ClaimUserName wins a name as a first sign-in does, without writing the user's row.
func (s *Store) ClaimUserName(ctx context.Context, name, claimant string) error {
	_, err := s.claimUserName(ctx, UserID(name), claimant)
	return err
}
