package bucket

import (
	"context"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
	"granary/core/store/table"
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
// acknowledged under the previous state, or replaces an acknowledged object without keeping it if v is Versioned.
// Within EditSettings, the latter holds once EditSettings has returned.
//
// Errors: ErrNoSuchBucket; ErrVersioningRequired if the bucket has object lock; ErrTrashNeedsVersioning;
// quorum.ErrUnavailable while the bucket is being deleted; *quorum.Error, after which some writes may already use
// the new state.
// Cost: as for deleting the bucket, almost all nodes must answer. Enabling takes table.LeaseDuration unless
// all of them do.
func (s *Store) SetVersioning(ctx context.Context, b Bucket, v Versioning) error {
	barrier, err := s.publishVersioning(ctx, b, v)
	if err != nil {
		return err
	}
	if v != Versioned {
		return nil
	}
	if l, ok := ctx.Value(editLockKey(editLockPrefix + settingsSubject(b.Name))).(*editLock); ok {
		l.versioning = barrier
		return nil
	}
	return s.awaitVersioning(ctx, b.Name, barrier)
}

// awaitVersioning waits until no node admits unversioned writes to a bucket.
func (s *Store) awaitVersioning(ctx context.Context, name string, barrier *table.Barrier) error {
	// A replica that has missed the change would store its own unversioned writes. They would fail, but anti-entropy
	// would spread them later, and they would replace the null version.
	err := barrier.AwaitAll(ctx)
	return quorum.WrapPartialFailure(fmt.Sprintf("versioning of bucket %q", name), err)
}

// publishVersioning is SetVersioning without the wait for the nodes outside the write quorums.
func (s *Store) publishVersioning(ctx context.Context, b Bucket, v Versioning) (*table.Barrier, error) {
	if v != Versioned && v != Suspended {
		return nil, fmt.Errorf("bucket %q: %w: versioning cannot become %v", b.Name, ErrInvalidVersioning, v)
	}
	barrier, err := s.setWriteRules(ctx, b, func(now *nameRecord) error {
		if v == Suspended {
			if err := s.checkMaySuspend(ctx, b.Name, *now); err != nil {
				return err
			}
		}
		now.Versioning = v
		return nil
	})
	if err != nil {
		return barrier, err
	}
	if v != Versioned {
		return barrier, nil
	}

	// A pending unversioned write would otherwise be recovered later, and replace an object without keeping it. The
	// state may have been enabled by a request that failed here, so this step does not depend on the previous state.
	err = s.config.FinishConditionalWrites(ctx, b.ID, barrier)
	return barrier, quorum.WrapPartialFailure(fmt.Sprintf("versioning of bucket %q", b.Name), err)
}

// checkMaySuspend returns an error if a bucket needs versioning. The caller's copy of the bucket may predate its
// trash, so the row is read from a quorum; see SetTrash.
func (s *Store) checkMaySuspend(ctx context.Context, name string, now nameRecord) error {
	row, err := s.readReportedRow(ctx, name, now)
	switch {
	case err != nil:
		return err
	case row.hasTrash():
		return fmt.Errorf("bucket %q: %w", name, ErrTrashNeedsVersioning)
	case now.ObjectLock:
		return fmt.Errorf("bucket %q: %w: versioning cannot be suspended", name, ErrVersioningRequired)
	}
	return nil
}

// checkNoPendingSuspension returns quorum.ErrUnavailable if a record suspends the versioning of a bucket that still
// reports it as enabled. Only SetVersioning may publish such a record. Its request may have failed long ago, and the
// owner may rely on what the bucket reports.
func (s *Store) checkNoPendingSuspension(ctx context.Context, name string, now nameRecord) error {
	if now.Versioning != Suspended {
		return nil
	}
	row, err := s.readReportedRow(ctx, name, now)
	if err == nil && row.versioning() == Versioned {
		return fmt.Errorf("bucket %q: %w: a request to suspend its versioning has not finished: "+
			"set the versioning state again, or retry in a few minutes", name, quorum.ErrUnavailable)
	}
	return err
}

// readReportedRow reads the row of a record's bucket from a quorum. The row includes every change that was
// acknowledged, and none that only the register knows.
func (s *Store) readReportedRow(ctx context.Context, name string, n nameRecord) (bucketRow, error) {
	row, err := global.ReadQuorum(ctx, s.global, s.rows.buckets, "bucket", name)
	return row.Join(bucketRow{Incarnation: n.toBucketRow().Incarnation}), err
}

// versioningSetting returns the record's versioning state in the form of the bucket's row.
func (n nameRecord) versioningSetting() crdt.LWW[Versioning] {
	return crdt.LWW[Versioning]{Stamp: hlc.Stamp(n.WriteLock), Value: n.Versioning}
}

// firstWriteLock is the initial version of the record of a bucket that is created with versioning.
const firstWriteLock = 1

// enableVersioningAhead writes the write lock row of a bucket that is about to be created with the record n. The
// replicas then insist on versioning from the bucket's first write on, and an interruption leaves only an unused row.
// It writes nothing and returns false if the name is taken.
func (s *Store) enableVersioningAhead(ctx context.Context, name string, n nameRecord) (bool, error) {
	now, err := s.readNameRecord(ctx, name)
	if err != nil {
		return false, err
	}
	if now.Incarnation.Live {
		return false, nil
	}
	row, err := s.rows.writeLocks.EncodeRow(n.Incarnation.ID, n.toWriteLockRow(name))
	if err != nil {
		return false, err
	}
	_, err = s.tables.WriteToAll(ctx, fmt.Sprintf("settings of bucket %q", name), []replica.Row{row})
	return true, err
}

// SetMFADeleteDisabled sets Bucket.MFADeleteDisabled.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetMFADeleteDisabled(ctx context.Context, b Bucket) error {
	return mfaDeleteSetting.set(ctx, s, b, true)
}
