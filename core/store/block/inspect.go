package block

import (
	"cmp"
	"context"
	"errors"

	"granary/core/store/table/replica"
)

// VerifyLocalCopy reads this node's copy or fragment of a block from disk and verifies it. It returns nil if the
// file is intact and has a live reference. A corrupt or missing file is queued for repair.
//
// Errors: ErrNotFound; ErrCorrupt, also for an unreadable file; errors of the context and the metadata store.
func (s *Store) VerifyLocalCopy(ctx context.Context, h Hash) error {
	return s.withHashLock(ctx, h, func() error {
		kept := false
		err := s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
			live, err := s.rows.hasLiveRef(r)
			kept = live && r.Records().Get(presenceKey(h)) != nil
			return err
		})
		if err != nil || !kept {
			return cmp.Or(err, ErrNotFound)
		}
		buf, err := s.checking.acquire(ctx)
		if err != nil {
			return err
		}
		defer buf.Release()
		recorded, _, failed := s.Holding(h)
		stored, intact, err := s.readVerified(ctx, s.disk, h, buf)
		if err = cmp.Or(failed, err); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
		if intact && holdingOf(stored).Covers(recorded) {
			return nil
		}
		return cmp.Or(s.reconcileFiles(ctx, h, buf), err, ErrCorrupt)
	})
}
