package local

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/store/table/replica"
)

// DependsOnDrainedDisk reports whether a disk of weight 0 has a block in a shard that may be needed, and that is on
// none of the disks that stay. The mere existence of a file would not tell, because a read-only disk keeps all of them.
//
// Errors: errors of the disks, the metadata store and the context.
func (s *Store) DependsOnDrainedDisk(ctx context.Context, d Disk, shard byte) (bool, error) {
	left, err := d.List(ctx, shard)
	if err != nil {
		return false, err
	}
	for _, other := range s.MemberDisks() {
		if len(left) == 0 || !other.IsOnline() || other.Weight == 0 {
			continue
		}
		if left, err = OmitStored(ctx, other.Disk, shard, left); err != nil {
			return false, err
		}
	}

	for _, h := range left {
		mayBeNeeded := s.KeepsUnreferenced() || s.mustHandOver(h)
		err := s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
			isLive, err := s.rows.hasLiveRef(r)
			mayBeNeeded = mayBeNeeded || isLive || !migration.InSync(s.env, r.Records())
			return err
		})
		if err != nil {
			return mayBeNeeded, err
		}
		if mayBeNeeded {
			return true, nil
		}
	}
	return false, nil
}
