package local

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// A replica stores three things for a block: a file with a whole copy or one erasure-coded fragment, a presence
// record which promises that this file is durable, and a reference row for each object or upload that needs it.
// The hash lock serializes all changes to one block's file and record.
//
// A write's plan names the layout version by which its coordinator chose the replicas. Once a node knows a
// newer layout, it raises its fence and refuses older plans, because the new replicas may already have copied
// its references. Numbered invariants are in ../DESIGN.md.

// ErrNeedBody means that a replica received a reference without the block's content, and does not have the
// block.
var ErrNeedBody = errors.New("the replica does not have the block")

// Put durably stores an already verified copy or fragment of a block, and its reference, on this node. It
// returns what the node then holds: a copy replaces a fragment, but a fragment replaces no intact file. It checks
// the plan against the layout fence before writing the file, and again in the transaction that stores the
// reference.
//
// It calls release exactly once, as soon as stored is no longer needed. This happens before the transaction,
// which cannot be cancelled and would otherwise pin the caller's buffer until it commits.
func (s *Store) Put(ctx context.Context, h Hash, stored []byte, release func(), ref replica.Row,
	p migration.Plan) (held Holding, err error) {
	var once sync.Once
	defer once.Do(release)

	// The lock is held until the reference is committed. A concurrent removal therefore either sees the
	// reference, or has finished before this call looks for the file (invariant 9).
	err = s.withHashLock(ctx, h, func() error {
		// This check only avoids a useless file. The one in commitReference is binding.
		err := s.kv.View(func(r kv.Reader) error { _, err := migration.AdmitWrite(s.env, r, p); return err })
		if err != nil {
			return err
		}

		// Skip the write only for a file that is recorded and has just been verified. A file without a record may
		// never have been synced.
		var have bool
		if held, have, err = s.verifyHolding(ctx, h); err != nil {
			return err
		}
		if have && (held.IsCopy() || !HoldingOf(stored).IsCopy()) {
			s.env.Sometimes("second copy of a block skipped", true)
			once.Do(release)
			s.env.Count("block_duplicates_total", 1)
			return s.commitReference(ctx, h, nil, ref, p)
		}

		// The file must be durable before its record (invariant 6). A crash in between leaves a file without a
		// record, which the scrub adopts or removes.
		if err := s.checkSpace(); err != nil {
			return err
		}
		written, err := s.writeFile(ctx, h, stored, false)
		if err != nil {
			return err
		}

		// A file without a record would take up space until a scrub finds it, so finish even if the caller has
		// left.
		ctx := s.env.Background()
		once.Do(release)

		// Only a refusal proves that nothing was committed. After any other error, the file has to stay.
		held = written.Holding
		err = s.commitReference(ctx, h, &written, ref, p)
		if errors.Is(err, ErrReferenceDeleted) || errors.Is(err, migration.ErrOldLayout) ||
			errors.Is(err, ErrDiskFull) {
			err = errors.Join(err, s.settleUnrecorded(ctx, h, written))
		}
		if err != nil && have {
			s.ReportCorruption(h) // the file is now a copy, but a fragment is recorded
		}
		return err
	})

	// The write of an object's row may be waiting here for this block to become durable (a speculative commit).
	// It can fail now instead of timing out.
	if err != nil {
		s.notifyWaiters(h, err)
	}
	return held, err
}

// settleUnrecorded deals with a file that has just been written for a reference that turned out not to be live. The
// file may have replaced the block's last copy, such as one on a disk that has just returned. So it is recorded if
// another reference needs it, and stays while unreferenced blocks are kept. Otherwise it is removed, unless the block
// has a presence record. The caller must hold the hash lock.
func (s *Store) settleUnrecorded(ctx context.Context, h Hash, written presence) error {
	if s.KeepsUnreferenced() {
		return nil
	}
	need, err := s.Index.RepairNeedOf(h)
	if err != nil {
		return err
	}
	if need.Present {
		return nil // a recorded file is left to the removal job
	}

	// References change without the hash lock, and a record without one would not be queued for removal.
	isLive := false
	if need.Needed {
		err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			isLive, err = s.rows.hasLiveRef(&tx.Reader)
			if err == nil && isLive {
				_, err = s.Index.recordPresent(tx, h, written)
			}
			return err
		})
	}
	if err != nil {
		return err
	}
	if isLive {
		return nil
	}
	return s.disk.Remove(ctx, h)
}

// AddReference durably stores a reference on this node, and returns what the node holds. It returns
// ErrNeedBody unless the node has an intact copy or, for a coded reference, an intact fragment.
func (s *Store) AddReference(ctx context.Context, h Hash, ref replica.Row, coded bool,
	p migration.Plan) (held Holding, err error) {
	err = s.withHashLock(ctx, h, func() (err error) {
		// The hash lock is held from the verification to the commit. A concurrent removal therefore either sees the
		// reference, or has finished and makes this call fail (invariant 9).
		var have bool
		if held, have, err = s.verifyHolding(ctx, h); err != nil {
			return err
		}
		satisfiesReference := held.IsCopy() || coded
		if !have || !satisfiesReference {
			return fmt.Errorf("block %v: %w", h, ErrNeedBody)
		}
		return s.commitReference(ctx, h, nil, ref, p)
	})
	return held, err
}

// commitReference commits the block's presence record, unless written is nil, and the reference in one
// transaction. Presence is written first so that merging the reference does not queue a repair.
func (s *Store) commitReference(ctx context.Context, h Hash, written *presence, ref replica.Row,
	p migration.Plan) error {
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])

		// The fence may have been raised while the file was written. The migration would then miss this reference.
		if _, err := migration.AdmitWrite(s.env, tx.Records(), p); err != nil {
			return err
		}
		if written != nil {
			if _, err := s.Index.recordPresent(tx, h, *written); err != nil {
				return err
			}
		}
		return s.tables.MergeUnvoted(tx, []replica.Row{ref})
	})
	if err == nil {
		s.notifyWaiters(h, nil)
	}

	// A reference that is too old may have had a tombstone that has been collected, so it counts as deleted.
	refusal := (*replica.Refusal)(nil)
	isDeleted := errors.As(err, &refusal) && refusal.Code == RefDeleted
	if isDeleted || replica.IsTooOld(err) {
		return fmt.Errorf("block %v: %w: %w", h, ErrReferenceDeleted, err)
	}
	return err
}

// verifyHolding returns what this node has recorded for a block. ok is false unless the block is present and its
// file is intact and covers the record.
func (s *Store) verifyHolding(ctx context.Context, h Hash) (held Holding, ok bool, err error) {
	held, here, err := s.Index.Holding(h)
	if err != nil {
		return held, false, err
	}
	if !here {
		return held, false, nil
	}

	buf, err := s.checking.Acquire(ctx)
	if err != nil {
		return held, false, err
	}
	defer buf.Release()
	stored, err := s.disk.Read(ctx, h, buf.Data[:0])
	if err == nil {
		err = s.Codec.VerifyStored(ctx, stored, h)
	}

	// A file may hold more than its record after an interrupted trim, but never less.
	if found := HoldingOf(stored); err == nil && !found.Covers(held) {
		err = fmt.Errorf("the file is %v, but %v is recorded: %w", found, held, ErrCorrupt)
	}
	if !isDamage(err) {
		return held, err == nil, err
	}

	// Damage is not an error for the caller, which may have the content to replace the file.
	mayBeOnAbsentDisk := isFromAbsentDisk(err) || (errors.Is(err, ErrNotFound) && s.AwaitsDisk())
	if isReadError(err) {
		s.ReportCorruption(h) // the check counts the read error
	} else if !mayBeOnAbsentDisk {
		s.env.Warn("a stored block is corrupt and will be rewritten", "block", h, "err", err)
		s.env.Count("block_corrupt_total", 1)
		s.ReportCorruption(h) // in case the write carries only a reference
	}
	s.env.Sometimes("stored block found damaged before a write", true)
	return held, false, nil
}
