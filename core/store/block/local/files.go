package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/store/table/replica"
)

// A block's file can differ from its presence record after a crash between the two, and a node with several disks
// can have a different file on each. The functions of this file choose among them. Their callers must hold the hash
// lock.

// bestFile is the most useful intact file of a block on this node's disks.
type bestFile struct {
	presence
	disk   Disk   // nil if there is no intact file
	stored []byte // its content
	others []Disk // the disks that have another file, intact or corrupt

	corrupt    []MemberDisk // the disks whose file is corrupt
	readFailed []MemberDisk // the disks that have returned a read error
	// skipErr is set if a disk has just been unmounted. A write can treat that disk as offline, but no record may be
	// dropped because of it.
	skipErr error
}

// mayHideBetterFile reports whether a file with a read error may hold more than the best intact one.
func (b bestFile) mayHideBetterFile() bool {
	hasIntactCopy := b.disk != nil && b.IsCopy()
	return len(b.readFailed) > 0 && !hasIntactCopy
}

// findBestFile reads the file of a block on every disk in use. It prefers a copy, then the recorded fragment, and
// then any other.
func (s *Store) findBestFile(ctx context.Context, h Hash, buf *Buffer) (best bestFile, err error) {
	recorded, _, err := s.Index.Holding(h)
	if err != nil {
		return best, err
	}

	for _, member := range s.MemberDisks() {
		if !member.IsOnline() {
			continue
		}
		stored, state, err := s.readVerified(ctx, member.Disk, h, buf)
		if errors.Is(err, errUnverifiable) {
			best.skipErr = err
			continue
		}
		if errors.Is(err, ErrIncomplete) { // a power cut can cause this, so the disk is not blamed
			best.others = append(best.others, member.Disk)
		}
		if errors.Is(err, ErrNotFound) {
			continue
		} else if err != nil {
			return best, err
		}

		if state == fileReadFailed {
			best.readFailed = append(best.readFailed, member)
			continue
		}

		intact := state == fileIntact
		p, loser := presenceOf(stored), member.Disk
		beatsFragment := !best.IsCopy() && p.Covers(recorded)
		if intact && (best.disk == nil || beatsFragment) {
			loser = best.disk
			best.presence = p
			best.disk = member.Disk
			best.stored = bytes.Clone(stored)
		}
		if loser != nil {
			best.others = append(best.others, loser)
		}
		if !intact {
			best.corrupt = append(best.corrupt, member)
		}
	}
	return best, nil
}

// restoreFile makes a copy or a fragment from other nodes durable, and returns the record for the file that
// the node now has.
func (s *Store) restoreFile(ctx context.Context, h Hash, stored []byte) (presence, error) {
	stored, err := s.chooseContent(ctx, h, stored, true)
	if err != nil {
		return presence{}, err
	}
	if err := s.writeToDisk(ctx, s.disk, h, stored); err != nil {
		return presence{}, fmt.Errorf("store block %v: %w", h, err)
	}
	return presenceOf(stored), nil
}

// chooseContent returns what to write for an incoming copy or fragment. A fragment never replaces an intact
// file, since another write may have counted on that. Such a file is written again instead, because it may
// not have been synced.
//
// A file with a read error may be the last full copy, and an upload can end before it has stored enough fragments. A
// fragment therefore replaces such a file only if isRestored is set, which means that other nodes have supplied it.
func (s *Store) chooseContent(ctx context.Context, h Hash, stored []byte, isRestored bool) ([]byte, error) {
	if HoldingOf(stored).IsCopy() {
		return stored, nil
	}
	buf, err := s.checking.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer buf.Release()

	best, err := s.findBestFile(ctx, h, buf)
	if err != nil {
		return nil, err
	}
	if best.mayHideBetterFile() && !isRestored {
		return nil, fmt.Errorf("block %v: a fragment must not replace a file with a read error: %w", h, ErrReadFailed)
	}
	if best.disk == nil {
		return stored, nil
	}
	s.env.Sometimes("a fragment did not replace an intact file", true)
	return best.stored, nil
}

// failedWritesMax limits Store.failedWrites to about a megabyte.
const failedWritesMax = 1 << 14

// writeToDisk is Disk.Write, but remembers a failure that may have left a file which is not durable.
func (s *Store) writeToDisk(ctx context.Context, d Disk, h Hash, stored []byte) error {
	err := d.Write(ctx, h, stored)
	recordWriteResult(ctx, s, h, err)
	return err
}

// recordWriteResult updates Store.failedWrites after a write with the given context.
func recordWriteResult(ctx context.Context, s *Store, h Hash, err error) {
	s.lock.Lock()
	defer s.lock.Unlock()
	switch {
	case len(s.failedWrites) == failedWritesMax:
	case err == nil:
		delete(s.failedWrites, h)
	case errors.Is(err, ErrDiskFull), errors.Is(err, ErrDiskReadOnly), errors.Is(err, ErrNoDisk):
	case !errors.Is(err, ctx.Err()): // a cancelled write has no effect either
		s.failedWrites[h] = true
	}
}

func (s *Store) mayBeUnsynced(h Hash) bool {
	s.lock.Lock()
	defer s.lock.Unlock()
	return s.failedWrites[h] || len(s.failedWrites) == failedWritesMax
}

// ensureDurable prepares the adoption of a file that was read from d. Opening a disk makes its files durable, so the
// file is written again only if it may stem from a failed write of this process.
func (s *Store) ensureDurable(ctx context.Context, d Disk, h Hash, stored []byte) error {
	if !s.mayBeUnsynced(h) {
		return nil
	}
	return s.writeToDisk(ctx, d, h, stored)
}

// reconcileFiles makes the record of a present block describe its best file, and removes its other files unless
// they are on a read-only disk. If no file is intact, the block is queued for repair.
func (s *Store) reconcileFiles(ctx context.Context, h Hash, buf *Buffer) error {
	recorded, present, err := s.Index.lookUpPresence(h)
	if err != nil {
		return err
	}
	if !present {
		return nil
	}
	if s.AwaitsDisk() {
		return errUnverifiable
	}
	best, err := s.findBestFile(ctx, h, buf)
	if s.AwaitsDisk() { // the disk went offline during the reads
		return errUnverifiable
	}
	if err := errors.Join(err, best.skipErr); err != nil {
		return err
	}
	for _, member := range best.corrupt {
		if err := s.onBadFile(ctx, member, false); err != nil {
			return err
		}
	}
	for _, member := range best.readFailed {
		if err := s.onBadFile(ctx, member, true); err != nil {
			return err
		}
		if !best.mayHideBetterFile() {
			best.others = append(best.others, member.Disk)
		}
	}
	if best.disk == nil {
		return dropRecord(ctx, s, h, len(best.readFailed) > 0)
	}

	// Correct the record first, so that a crash cannot leave it describing a file that was removed.
	if best.presence != recorded {
		s.env.Sometimes("a block's file was not what its record said", true)
		err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			_, err := s.Index.recordPresent(rows(h[:]), h, best.presence)
			return err
		})
	}
	for _, d := range best.others {
		if err == nil {
			err = ignoreReadOnly(d.Remove(ctx, h))
		}
	}
	return err
}

// dropRecord is Index.recordMissing, except that a former replica keeps the record of a file with a read error. It has
// no reference, so no repair would record the file again, and the new replicas could not find it once the disk works.
func dropRecord(ctx context.Context, s *Store, h Hash, isReadError bool) error {
	if isReadError && s.mustHandOver(h) {
		refs, err := s.Index.LiveRefs(h)
		if err != nil {
			return err
		}
		if len(refs) == 0 {
			return nil
		}
	}
	return s.Index.recordMissing(ctx, h, isReadError)
}

// ignoreReadOnly returns nil for ErrDiskReadOnly, and otherwise err. It suits cleanups that a later scrub repeats, so
// that one read-only disk does not hold up the work on all others.
func ignoreReadOnly(err error) error {
	if errors.Is(err, ErrDiskReadOnly) {
		return nil
	}
	return err
}
