package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/table"
)

// DeletionStep checks or cleans up one kind of content in a bucket that is locked for deletion. One call does a
// bounded amount of work, starting at the cursor from, or at the beginning if from is nil. It returns the cursor
// at which any node can continue, or nil if the step is complete. It reads from a quorum at every
// consistency level, which finds all rows that were acknowledged or that a monotonic read has returned.
//
// Each replica of that quorum must be read behind the barrier lock. One that lacks the write lock could store a write
// after it has answered, and so complete that write's quorum.
//
// Errors: ErrBucketNotEmpty, *quorum.Error.
type DeletionStep func(ctx context.Context, b BucketID, lock *table.Barrier, from []byte) (next []byte, err error)

// deletionProgress is the position of a bucket deletion in its steps. It is valid only as long as the bucket stays
// locked, because a write could otherwise land behind the cursor. It is therefore stored with the lock.
type deletionProgress struct {
	Step   uint8  `cbor:"1,keyasint,omitempty"` // index into Config.DeletionSteps
	Cursor []byte `cbor:"2,keyasint,omitempty"`
}

// ErrDeletionUnfinished means that the deletion of a bucket has stored its progress, and continues when it is repeated.
var ErrDeletionUnfinished = errors.New("it has too many recently deleted keys to check in one request")

// deletionTimeMax is the time after which a request leaves an incomplete step to a retry.
const deletionTimeMax = 10 * time.Second

// runDeletionSteps continues a deletion until all steps are complete or its time is up, and returns the new
// position.
func (s *Store) runDeletionSteps(ctx context.Context, b Bucket, lock *table.Barrier,
	p deletionProgress) (_ deletionProgress, err error) {
	for start := s.env.Now(); int(p.Step) < len(s.config.DeletionSteps); {
		if p.Cursor, err = s.config.DeletionSteps[p.Step](ctx, b.ID, lock, p.Cursor); err != nil {
			return p, fmt.Errorf("bucket %q: %w", b.Name, err)
		}
		if p.Cursor == nil {
			p.Step++
		} else if s.env.Now()-start >= deletionTimeMax {
			break
		}
	}
	return p, nil
}

// suspendDeletion stores the progress of a deletion, provided that the write lock still has the version count. It
// returns the error for the client.
func (s *Store) suspendDeletion(ctx context.Context, b Bucket, count uint64, p deletionProgress) error {
	n, err := s.changeWriteRules(ctx, b.Name, b.ID, func(now *nameRecord) error {
		if !now.Locked || now.WriteLock != count {
			return fmt.Errorf("bucket %q: %w: %w", b.Name, quorum.ErrUnavailable, errLockChanged)
		}
		now.Deletion = p
		return nil
	})
	if err == nil {
		_, err = s.publishWriteRules(ctx, b.Name, n)
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("bucket %q: %w: %w; repeat the deletion within %.0f minutes to continue", b.Name,
		quorum.ErrUnavailable, ErrDeletionUnfinished, changeTimeout.Minutes())
}
