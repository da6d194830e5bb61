package bucket

import (
	"context"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// Versioning says what becomes of the objects of a bucket when others replace them, or when they are deleted.
type Versioning uint8

// The states of versioning. A bucket begins with the first, and never returns to it.
const (
	// Unversioned: they are gone.
	Unversioned Versioning = 0
	// Versioned: each stays, as a version with an id of its own.
	Versioned Versioning = 1
	// Suspended: versions from before stay. What is written now becomes the null version, and replaces the
	// one that was there.
	Suspended Versioning = 2
)

var versionings = [...]string{"Unversioned", "Enabled", "Suspended"}

// String returns the state as S3 names it.
func (v Versioning) String() string { return versionings[min(int(v), len(versionings)-1)] }

// SetVersioning enables or suspends the versions of a bucket. When it returns, no write that begins is
// acknowledged under the former state.
//
// Errors: ErrNoSuchBucket; ErrVersionsNeeded if the bucket has object lock; quorum.ErrUnavailable while it is
// being deleted; *quorum.Error, after which some writes may be made under the new state.
// Cost: as that of a deletion of the bucket: almost all nodes must answer.
func (s *Store) SetVersioning(ctx context.Context, b Bucket, v Versioning) error {
	if v != Versioned && v != Suspended {
		return fmt.Errorf("bucket %q: %w: versioning cannot become %v", b.Name, ErrInvalidVersioning, v)
	}
	n, err := s.changeOpen(ctx, b, func(now *nameRecord) error {
		if now.ObjectLock && v != Versioned {
			return fmt.Errorf("bucket %q: %w: they cannot be suspended", b.Name, ErrVersionsNeeded)
		}
		now.Versioning = v
		return nil
	})
	if err != nil {
		return err
	}
	return s.publishWriteRules(ctx, b, n)
}

// publishWriteRules tells a write quorum of every partition, and this node, what was decided about the writes
// into a bucket.
func (s *Store) publishWriteRules(ctx context.Context, b Bucket, n nameRecord) error {
	lock, err := s.rows.writeLocks.Row(b.ID[:], n.writeLock(b.Name))
	if err != nil {
		return err
	}
	row := n.row()
	row.Versioning = crdt.LWW[Versioning]{Stamp: hlc.Stamp(n.WriteLock), Value: n.Versioning}
	setting, err := s.rows.buckets.Row([]byte(b.Name), row)
	if err != nil {
		return err
	}
	rows := []replica.Row{lock, setting}
	subject := fmt.Sprintf("settings of bucket %q", b.Name)
	if err = s.tables.WriteToAll(ctx, subject, rows); err == nil {
		err = s.tables.Apply(ctx, replica.GlobalPK(), rows)
	}
	return quorum.Incomplete(subject, err)
}
