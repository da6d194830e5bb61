package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/store/identity"
)

// ErrNotTransferable means that a bucket cannot be given to the requested owner.
var ErrNotTransferable = errors.New("the owner cannot be changed")

// Transfer gives a bucket to another owner, toward whose quota it then counts, and returns the updated bucket. In the
// same write, the new owner gets all permissions, and the former one loses its grant. The policy and the other grants
// are kept.
//
// Errors: ErrNotTransferable; ErrNoSuchBucket; *quorum.Error.
func (s *Store) Transfer(ctx context.Context, name string, to identity.KeyID) (Bucket, error) {
	if err := CheckName(name); err != nil {
		return Bucket{}, err
	}
	row, err := s.editRow(ctx, name, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) error {
		b, _ := s.toBucket(row, name)
		isReserving := func(r Reservation) bool { return r.Owner == b.Owner || r.Owner == to }
		if i := slices.IndexFunc(s.config.Reservations, isReserving); i >= 0 {
			return fmt.Errorf("bucket %q: %w: the buckets of %s are reserved for %s", name, ErrNotTransferable,
				s.config.Reservations[i].Owner, s.config.Reservations[i].Application)
		}
		if b.Place {
			return fmt.Errorf("bucket %q: %w: it is the place of %s", name, ErrNotTransferable, b.Owner)
		}

		granted, err := s.newGrantEntry(ctx, row, to)
		if err != nil {
			return err
		}
		granted.Stamp, granted.Value = stamp, grantRead|grantWrite|grantOwner
		delta.Grants = delta.Grants.JoinKey(to, granted)
		if former, _ := row.Grants.Get(b.Owner); b.Owner != to && former.Value != 0 {
			delta.Grants = delta.Grants.JoinKey(b.Owner, grantEntry{Stamp: stamp, KeyBorn: former.KeyBorn})
		}
		ownerSetting.assign(delta, stamp, to)
		return nil
	})
	if err != nil {
		return Bucket{}, err
	}
	b, _ := s.toBucket(row, name)
	return b, nil
}
