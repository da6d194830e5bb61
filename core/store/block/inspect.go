package block

import (
	"cmp"
	"context"
	"errors"

	"granary/core/store/table/replica"
)

// Inspect reads this node's copy of a block from its disk, and compares it with its hash. It returns nil if
// the copy is whole, and a live reference keeps it. A damaged or vanished file is queued for repair.
//
// Errors: ErrNotFound; ErrCorrupt, also for a file that cannot be read; those of ctx and the store.
func (s *Store) Inspect(ctx context.Context, h Hash) error {
	return s.withHash(ctx, h, func() error {
		kept := false
		err := s.tables.Local(h[:], func(r *replica.Reader) error {
			live, err := s.rows.live(r)
			kept = live && r.Records().Get(presentKey(h)) != nil
			return err
		})
		if err != nil || !kept {
			return cmp.Or(err, ErrNotFound)
		}
		buf, err := s.checking.acquire(ctx)
		if err != nil {
			return err
		}
		_, whole, err := s.verified(ctx, s.disk, h, buf)
		buf.Release()
		if whole || err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
		return cmp.Or(s.recordMissing(ctx, h), err, ErrCorrupt)
	})
}
