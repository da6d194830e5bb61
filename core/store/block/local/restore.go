package local

import (
	"context"
	"errors"

	"granary/core/store/table/replica"
)

// Restore stores a verified copy or fragment of a queued block. It takes the hash lock and writes the file
// before the presence record. It calls onWrite just before it writes the file, and healed if the block replaces one
// that was damaged or had vanished.
func (s *Store) Restore(ctx context.Context, h Hash, stored []byte, onWrite, healed func()) error {
	return s.withHashLock(ctx, h, func() error {
		// The block was fetched without the lock. It may have arrived or lost its references in the meantime.
		need, err := s.Index.RepairNeedOf(h)
		if err != nil || !need.Needed {
			if need.Present {
				s.env.Count("block_duplicates_total", 1)
			}
			return errors.Join(err, s.Index.unqueueIfUnneeded(ctx, h))
		}

		if full, err := s.Index.Repairs.PostponeIfFull(ctx, h); full || err != nil {
			return err
		}

		var written presence
		err = s.runBackgroundWrite(ctx, func() (err error) {
			onWrite()
			written, err = s.writeFile(ctx, h, stored)
			return err
		})
		if err != nil {
			return err
		}
		s.env.Sometimes("a repair replaced a fragment with a copy", need.Present && written.IsCopy())

		// References change without the hash lock, so check them once more. If the last one was deleted while the
		// block was absent, no removal was queued, and a new record would stay until the next scrub.
		keep, why := false, reasonNew
		err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if keep, err = s.rows.hasLiveRef(&tx.Reader); err != nil {
				return err
			}
			keep = keep || need.Present
			if keep { // a recorded file is left to the removal job
				why, err = s.Index.recordPresent(tx, h, written)
			} else {
				s.Index.Repairs.unqueueRepair(tx, h)
			}
			return err
		})
		if err != nil {
			return err
		}

		if !keep {
			return s.settleUnrecorded(ctx, h, written)
		}
		if why == reasonLost {
			healed()
		}
		return nil
	})
}

// AdoptFile records a referenced block as present if a disk has an intact file for it, as after the node has lost its
// metadata. It needs no space on that disk. It returns the size of the file, or 0 if it recorded nothing, and calls
// healed as Restore does. The block stays queued if the file is not the fragment that this node needs.
//
// Errors: those of the context and the metadata store. A file that cannot be read is ignored.
func (s *Store) AdoptFile(ctx context.Context, h Hash, buf *Buffer, healed func()) (size int64, err error) {
	err = s.withHashLock(ctx, h, func() error {
		if present, err := s.Index.isPresent(h); err != nil || present {
			return err
		}
		var stored []byte
		usable := false
		err := s.runBackgroundWrite(ctx, func() error {
			stored, usable, _ = s.readVerified(ctx, s.disk, h, buf)
			usable = usable && s.ensureDurable(ctx, s.disk, h, stored) == nil
			return ctx.Err()
		})
		if err != nil || !usable {
			return err
		}

		live, why := false, reasonNew
		err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if live, err = s.rows.hasLiveRef(&tx.Reader); err != nil || !live {
				return err
			}
			tx.Records().Delete(unrecordedFileKey(h))
			why, err = s.Index.recordPresent(tx, h, s.Index.presenceOf(stored))
			return err
		})
		if err != nil || !live {
			return err
		}
		size = int64(len(stored))
		if why == reasonLost {
			healed()
		}
		return nil
	})
	return size, err
}

// RestoreReference stores a reference that this node has lost, and reports whether it did. It does nothing if the node
// has the reference, even a deleted one, or if the block's file is absent or corrupt. The repair that the new reference
// queues adopts an unrecorded file. Ref.Coded is set if an intact fragment is found.
//
// Errors: a disk is offline or cannot be searched, and so may have the file; errors of the metadata store.
func (s *Store) RestoreReference(ctx context.Context, h Hash, ref Ref) (restored bool, err error) {
	var known bool
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) (err error) {
		_, known, err = s.rows.refs.GetRow(r, ref.Owner[:])
		return err
	})
	if err != nil || known {
		return false, err
	}

	held, intact, err := s.FindIntactFile(ctx, h)
	switch {
	case errors.Is(err, ErrDisk):
		// The file may become readable again, so it gets its reference. An error could stop the search for good.
	case err != nil:
		return false, err
	case !intact:
		return false, errors.Join(OfflineDiskErrors(s.MemberDisks())...)
	}

	ref.Coded = !held.IsCopy()
	row, err := s.Index.NewRefRow(ctx, ref)
	if err != nil {
		return false, err
	}
	err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		tx.SkipSpaceChecks() // no block is freed until the references are restored
		return tx.ApplyRows([]replica.Row{row})
	})
	return err == nil, err
}

// CancelRepair removes a block from the repair queue, unless it still needs repair.
func (s *Store) CancelRepair(ctx context.Context, h Hash) error {
	return s.withHashLock(ctx, h, func() error { return s.Index.unqueueIfUnneeded(ctx, h) })
}

// RebuildFragment overwrites this node's fragment of a block, if it has one, with a new one that it cuts from the
// verified content in buf.
func (s *Store) RebuildFragment(ctx context.Context, h Hash, buf *Buffer) error {
	return s.withHashLock(ctx, h, func() error {
		held, present, err := s.Index.Holding(h)
		if err != nil || !present || held.IsCopy() {
			return err
		}
		stored, err := s.Codec.replaceWithFragment(ctx, h, buf, held)
		if err != nil {
			return err
		}
		return s.writeToDisk(ctx, s.disk, h, stored)
	})
}
