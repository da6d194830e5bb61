package local

import (
	"context"
	"errors"

	"granary/core/store/table/replica"
)

// Restore stores a verified copy or fragment of a queued block. It takes the hash lock and writes the file
// before the presence record. It calls healed if the block replaces one that was damaged or had vanished.
func (s *Store) Restore(ctx context.Context, h Hash, stored []byte, healed func()) error {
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
		err = s.runBackgroundWrite(ctx, func() (err error) { written, err = s.writeFile(ctx, h, stored); return err })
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
			} else if was, _ := unqueueRepair(tx.Records(), h); was {
				tx.AfterCommit(s.Index.Repairs.countDequeued)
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

// AdoptFile restores a queued block from an intact local file that has no presence record, as a node has after it
// lost its metadata but not its disks. It does nothing if there is no such file.
func (s *Store) AdoptFile(ctx context.Context, h Hash, buf *Buffer, healed func()) error {
	if present, err := s.Index.isPresent(h); err != nil || present {
		return err
	}
	switch stored, intact, err := s.readVerified(ctx, s.disk, h, buf); {
	case intact:
		return s.Restore(ctx, h, stored, healed) // writes the file again, because it may not have been synced
	case errors.Is(err, ErrNotFound):
		return nil
	default:
		return err
	}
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
		return s.disk.Write(ctx, h, stored)
	})
}
