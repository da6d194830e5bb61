package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"granary/core/store/table/replica"
)

// ErrLost means that every cluster member has searched its disks for the block, and none had a copy.
var ErrLost = errors.New("the block is lost: no node has it")

// VerifyLocalCopy reads this node's copy or fragment of a block from disk and verifies it. It returns nil if the
// file is intact and has a live reference. A corrupt or missing file is queued for repair.
//
// Errors: ErrNotFound; ErrCorrupt; ErrReadFailed; errors of the context and the metadata store.
func (s *Store) VerifyLocalCopy(ctx context.Context, h Hash) error {
	return s.withHashLock(ctx, h, func() error {
		var kept, wasDropped bool
		err := s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
			live, err := s.rows.hasLiveRef(r)
			kept = live && r.Records().Get(presenceKey(h)) != nil
			wasDropped = live && readRepairRecord(r.Records(), h).cause == reasonLost
			return err
		})
		if err != nil {
			return err
		}
		if !kept && !wasDropped {
			return ErrNotFound
		}

		buf, err := s.checking.Acquire(ctx)
		if err != nil {
			return err
		}
		defer buf.Release()

		// A read error costs a block its record, so that it is repaired, but does not make it missing.
		if !kept {
			if _, state, _ := s.readVerified(ctx, s.disk, h, buf); state == fileReadFailed {
				return ErrReadFailed
			}
			return ErrNotFound
		}

		recorded, _, failed := s.Index.Holding(h)
		stored, state, err := s.readVerified(ctx, s.disk, h, buf)
		if err = cmp.Or(failed, err); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
		if state == fileIntact && HoldingOf(stored).Covers(recorded) {
			return nil
		}
		if state == fileReadFailed {
			err = ErrReadFailed
		}
		return cmp.Or(s.reconcileFiles(ctx, h, buf), err, ErrCorrupt)
	})
}

// isDamage reports whether an error from reading and verifying a recorded file means that the file is unusable.
func isDamage(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNotFound) || errors.Is(err, ErrDisk)
}

// isUnreadable reports whether a disk that is still present has failed to read a file.
func isUnreadable(err error) bool { return errors.Is(err, ErrDisk) && !errors.Is(err, ErrDiskAbsent) }

// isReadError reports whether err is the ErrReadFailed of this read. An ErrNotFound may wrap that of an earlier one,
// which has taken a disk offline.
func isReadError(err error) bool {
	return errors.Is(err, ErrReadFailed) && !errors.Is(err, ErrNotFound)
}

// searchDisks reports whether a disk in use has an intact file for the block, and asks the scrub to check a corrupt
// one. It prefers a copy, and then the recorded fragment. The caller must hold the hash lock.
//
// Errors: disk errors and ErrUnsearched, unless a copy was found, since that disk may still return one later.
func (s *Store) searchDisks(ctx context.Context, h Hash) (held Holding, intact bool, doubt error) {
	buf, err := s.checking.Acquire(ctx)
	if err != nil {
		return held, false, err
	}
	defer buf.Release()

	// A MultiDisk returns only the first file that it finds, which may be corrupt or a leftover fragment.
	for _, member := range s.MemberDisks() {
		if !member.IsOnline() {
			continue
		}
		stored, err := member.Disk.Read(ctx, h, buf.mem[:0])
		if err == nil {
			err = s.Codec.VerifyStored(ctx, stored, h)
		}
		s.ReportUnreadable(h, err)

		switch found := HoldingOf(stored); {
		case err == nil && found.IsCopy():
			return found, true, nil
		case err == nil && !intact:
			held, intact = found, true
		case err == nil:
			recorded, _, err := s.Index.Holding(h)
			if found == recorded {
				held = found
			}
			doubt = cmp.Or(doubt, err)
		case errors.Is(err, ErrUnsearched): // it matches ErrNotFound, but proves no absence
			doubt = cmp.Or(doubt, err)
		case !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrCorrupt):
			doubt = cmp.Or(doubt, err)
		}
	}
	return held, intact, doubt
}

// ReadStored reads a block's stored form from the local disk. A fragment is verified here, since that is cheap, and
// a block has few fragments to spare. A missing file, or a fragment that the record does not name, is
// reported to the scrub.
//
// Errors: as Disk.Read, and ErrCorrupt, but ErrLost for a block that is marked lost.
func (s *Store) ReadStored(ctx context.Context, h Hash, dst []byte) ([]byte, error) {
	stored, err := s.disk.Read(ctx, h, dst)
	found := HoldingOf(stored)
	if err == nil && !found.IsCopy() {
		_, err = ParseFragment(h, stored)
	}
	if isDamage(err) || !found.IsCopy() {
		recorded, present, _ := s.Index.Holding(h)
		if present && (recorded != found || errors.Is(err, ErrNotFound)) && !s.AwaitsDisk() {
			s.ReportCorruption(h)
		}
	}
	if isDamage(err) && s.Index.Repairs.isMarkedLost(h) {
		err = fmt.Errorf("block %v: %w", h, ErrLost)
	}
	return stored, err
}

// ReportUnreadable queues a check of a block if err indicates corruption or a disk error.
func (s *Store) ReportUnreadable(h Hash, err error) {
	if errors.Is(err, ErrCorrupt) || isUnreadable(err) {
		s.ReportCorruption(h)
	}
}

// isFromAbsentDisk reports whether a read has reached a disk that is unmounted, but not yet offline. An ErrNotFound
// does not count: it wraps the failure of any offline disk, however long ago that happened.
func isFromAbsentDisk(err error) bool {
	return errors.Is(err, ErrDiskAbsent) && !errors.Is(err, ErrNotFound)
}

// errUnverifiable means that a block must be checked again later, because it may be on a disk that has just been
// unmounted or is still awaited. Unlike an ErrDisk, it is not taken for damage.
var errUnverifiable = fmt.Errorf("cannot verify a block: %w", ErrDiskUnavailable)

// fileState is the result of reading and verifying a block's file.
type fileState uint8

const (
	fileUnusable   fileState = iota // corrupt, unless it comes with an error
	fileReadFailed                  // the disk has returned ErrReadFailed, so the file may be intact
	fileIntact
)

// readVerified reads a block from disk d and verifies it.
//
// Errors: ErrNotFound; errUnverifiable; ErrDiskUnavailable; errors of the context and the memory limits.
func (s *Store) readVerified(ctx context.Context, d Disk, h Hash, buf *Buffer) ([]byte, fileState, error) {
	stored, err := d.Read(ctx, h, buf.mem[:0])
	if err == nil {
		err = s.Codec.VerifyStored(ctx, stored, h)
	}
	switch {
	case err == nil:
		return stored, fileIntact, nil
	case isFromAbsentDisk(err):
		return stored, fileUnusable, fmt.Errorf("%w: %v", errUnverifiable, err)
	case isReadError(err):
		return stored, fileReadFailed, nil
	case errors.Is(err, ErrCorrupt), errors.Is(err, ErrDisk):
		return stored, fileUnusable, nil
	}
	return stored, fileUnusable, err
}

// ReadFile appends a block's file to dst without verifying it, with the contract of Disk.Read.
func (s *Store) ReadFile(ctx context.Context, h Hash, dst []byte) ([]byte, error) {
	return s.disk.Read(ctx, h, dst)
}

// FindIntactFile reports whether any disk has an intact file for a block, regardless of its presence record.
//
// Errors: disk errors and ErrUnsearched, since the disk may still return the block later.
func (s *Store) FindIntactFile(ctx context.Context, h Hash) (held Holding, intact bool, err error) {
	err = s.withHashLock(ctx, h, func() error { held, intact, err = s.searchDisks(ctx, h); return err })
	return held, intact, err
}
