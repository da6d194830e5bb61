package local

import (
	"context"
	"errors"

	"granary/core/store/table/replica"
)

// This file brings back the blocks in the repair queue: those that have a live reference, which is a row saying
// that an object or upload needs the block, but no suitable file on this node. A file holds a whole copy or one
// erasure-coded fragment. It counts only once the metadata store has a presence record for it, which promises
// that the file is durable. The hash lock serializes all changes to one block's file and record.

// Restore stores a verified copy or fragment of a queued block. It takes the hash lock and writes the file
// before the presence record. It calls onWrite just before it writes the file, and healed if the block replaces one
// that was damaged or had vanished.
func (s *Store) Restore(ctx context.Context, h Hash, stored []byte, onWrite, healed func()) error {
	return s.withHashLock(ctx, h, func() error {
		// The block was fetched without the lock. It may have arrived or lost its references in the meantime.
		need, err := s.Index.RepairNeedOf(h)
		shouldWrite := err == nil && need.Needed
		if !shouldWrite {
			if need.Present {
				s.env.Count("block_duplicates_total", 1)
			}
			return errors.Join(err, s.Index.unqueueIfUnneeded(ctx, h))
		}

		full, err := s.Index.Repairs.PostponeIfFull(ctx, h)
		if err != nil {
			return err
		}
		if full {
			return nil // the block stays queued for a later retry
		}

		// The file comes first. A crash before the record leaves the block queued, and AdoptFile then finds the
		// file. In the other order, this node would claim a copy that it does not have.
		var written presence
		err = s.runBackgroundWrite(ctx, func() (err error) {
			onWrite()
			written, err = s.restoreFile(ctx, h, stored)
			return err
		})
		if err != nil {
			return err
		}
		s.env.Sometimes("a repair replaced a fragment with a copy", need.Present && written.IsCopy())

		// References change without the hash lock, so check them once more. If the last one was deleted while the
		// block was absent, no removal was queued, and a new record would stay until the next scrub.
		keep := false
		why := reasonNew // the reason for which the block was queued
		err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if keep, err = s.rows.hasLiveRef(&tx.Reader); err != nil {
				return err
			}

			// If the block was already present, as a fragment, its record must describe the new file even
			// without a reference. Its removal was queued when that reference was deleted.
			keep = keep || need.Present
			if keep {
				why, err = s.Index.recordPresent(tx, h, written)
			} else {
				s.Index.Repairs.unqueueRepair(tx, h)
			}
			return err
		})
		if err != nil {
			return err
		}

		// The new file has no record, so the removal job will never see it. settleUnrecorded deletes it, unless
		// it is needed after all or removals are suspended.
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
		_, present, err := s.Index.lookUpPresence(h)
		if err != nil {
			return err
		}
		if present {
			return nil
		}

		// Nothing is known about a file without a record. Its content must be verified, and if it may stem from
		// a failed write, it must be made durable before a record says that it is.
		var stored []byte
		usable := false
		err = s.runBackgroundWrite(ctx, func() error {
			var state fileState
			stored, state, _ = s.readVerified(ctx, s.disk, h, buf)
			usable = state == fileIntact && s.ensureDurable(ctx, s.disk, h, stored) == nil
			return ctx.Err()
		})
		if err != nil {
			return err
		}
		if !usable {
			return nil // the caller has to get the block from another node
		}

		live, why, err := s.Index.recordIfLive(ctx, h, presenceOf(stored))
		if err != nil {
			return err
		}
		if !live {
			return nil // the file is left to the scrub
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
// A block also gets its reference if its file is unreadable, or may be in a part of a disk that cannot be
// searched.
//
// Errors: a disk is offline or hangs, and so may have the file; errors of the metadata store.
func (s *Store) RestoreReference(ctx context.Context, h Hash, ref Ref) (restored bool, err error) {
	var known bool
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) (err error) {
		_, known, err = s.rows.refs.GetRow(r, ref.Owner[:])
		return err
	})
	if err != nil {
		return false, err
	}
	if known {
		return false, nil
	}

	held, intact, err := s.FindIntactFile(ctx, h)
	switch {
	case errors.Is(err, ErrDisk), errors.Is(err, ErrUnsearched):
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
		if err != nil {
			return err
		}
		if !present || held.IsCopy() {
			return nil
		}
		stored, err := s.Codec.replaceWithFragment(ctx, h, buf, held)
		if err != nil {
			return err
		}
		return s.writeToDisk(ctx, s.disk, h, stored)
	})
}
