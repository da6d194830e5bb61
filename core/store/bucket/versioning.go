package bucket

import (
	"context"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// Versioning is the S3 versioning state of a bucket. It determines whether overwritten and deleted objects
// are kept.
type Versioning uint8

// The versioning states. A bucket starts as Unversioned and can never return to that state.
const (
	// Unversioned discards overwritten and deleted objects.
	Unversioned Versioning = 0
	// Versioned keeps every object as a version with its own version ID.
	Versioned Versioning = 1
	// Suspended keeps the existing versions. A new write becomes the null version and replaces any previous
	// null version.
	Suspended Versioning = 2
)

// Known implements codec.Enum.
func (v Versioning) Known() bool { return v <= Suspended }

var versionings = [...]string{"Unversioned", "Enabled", "Suspended"}

// String returns the S3 name of the state.
func (v Versioning) String() string { return versionings[min(int(v), len(versionings)-1)] }

// SetVersioning enables or suspends versioning on a bucket. No write that starts after it returns is
// acknowledged under the previous state.
//
// Errors: ErrNoSuchBucket; ErrVersioningRequired if the bucket has object lock; ErrTrashNeedsVersioning;
// quorum.ErrUnavailable while the bucket is being deleted; *quorum.Error, after which some writes may already use
// the new state.
// Cost: the same as deleting the bucket: almost all nodes must answer.
func (s *Store) SetVersioning(ctx context.Context, b Bucket, v Versioning) error {
	if v != Versioned && v != Suspended {
		return fmt.Errorf("bucket %q: %w: versioning cannot become %v", b.Name, ErrInvalidVersioning, v)
	}
	if b.Trash && v != Versioned {
		return fmt.Errorf("bucket %q: %w", b.Name, ErrTrashNeedsVersioning)
	}
	n, err := s.changeWriteRulesIfUnlocked(ctx, b, func(now *nameRecord) error {
		if now.ObjectLock && v != Versioned {
			return fmt.Errorf("bucket %q: %w: versioning cannot be suspended", b.Name, ErrVersioningRequired)
		}
		now.Versioning = v
		return nil
	})
	if err != nil {
		return err
	}
	return s.publishWriteRules(ctx, b, n)
}

// publishWriteRules writes the decided write lock, versioning state and consumers of a bucket to a write
// quorum of every partition, and to this node.
func (s *Store) publishWriteRules(ctx context.Context, b Bucket, n nameRecord) error {
	lock, err := s.rows.writeLocks.EncodeRow(b.ID[:], n.toWriteLockRow(b.Name))
	if err != nil {
		return err
	}
	row := n.toBucketRow()
	row.Versioning = crdt.LWW[Versioning]{Stamp: hlc.Stamp(n.WriteLock), Value: n.Versioning}
	setting, err := s.rows.buckets.EncodeRow([]byte(b.Name), row)
	if err != nil {
		return err
	}
	rows := []replica.Row{lock, setting}
	subject := fmt.Sprintf("settings of bucket %q", b.Name)
	if _, err = s.tables.WriteToAll(ctx, subject, rows); err == nil {
		err = s.tables.Apply(ctx, replica.GlobalPK(), rows)
	}
	return quorum.WrapPartialFailure(subject, err)
}

// SetMFADeleteDisabled sets Bucket.MFADeleteDisabled. Cost: two round trips.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetMFADeleteDisabled(ctx context.Context, b Bucket) error {
	return mfaDeleteSetting.set(ctx, s, b, true)
}
