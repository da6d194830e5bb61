package local

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// The scrub compares two things that cannot be changed in one transaction: a block's file on a disk, and its
// presence record in the metadata store. A block is "present" if it has that record. A file holds either a
// whole copy of the block or one erasure-coded fragment, and belongs on the block's home disk, which its hash
// selects. To adopt a file is to write the missing record for it.
//
// A live reference is a row which says that an object or upload needs the block. The hash lock serializes all
// changes to one block's file and record, but references can change without it. Numbered invariants are in
// ../DESIGN.md.

const (
	// scrubGrace is how long a file without a presence record is kept before the scrub removes it.
	scrubGrace = 24 * time.Hour
	// confirmTasks is the number of blocks that FindMissing and FindUnreferenced queue at a time.
	confirmTasks = 32
	// scrubReadsMax is the number of files that the scrub checks at a time on each disk, so that the disk reads one
	// while the previous one is hashed.
	scrubReadsMax = 2
	// drainMovesMax replaces scrubReadsMax on a disk that the operator drains, so that many moves share each sync of
	// their target.
	drainMovesMax = 16
)

// ScrubChecksMax returns how many calls of FileScrubber.CheckFile may run at a time for the disk.
func (m MemberDisk) ScrubChecksMax() int {
	if m.Weight == 0 {
		return drainMovesMax
	}
	return scrubReadsMax
}

// ScrubResult is the result of a scrub pass for one disk.
type ScrubResult struct {
	Disk    string `cbor:"1,keyasint"` // MemberDisk.ID
	Name    string `cbor:"2,keyasint"` // MemberDisk.Name
	Checked int64  `cbor:"3,keyasint"` // blocks whose content was verified
	Bytes   int64  `cbor:"4,keyasint"` // bytes read to verify them
	Bad     int64  `cbor:"5,keyasint"` // corrupt or unreadable blocks found and queued for repair
	Unknown int64  `cbor:"6,keyasint"` // files without a presence record
	Removed int64  `cbor:"7,keyasint"` // unknown files removed after a grace period of one day
	Adopted int64  `cbor:"8,keyasint"` // unknown files that were intact and referenced, and are now recorded as present
	Moved   int64  `cbor:"9,keyasint"` // blocks moved to their home disk
	// Failed is the error that prevented the disk from being checked completely, if any.
	Failed string `cbor:"10,keyasint,omitempty"`
	// ReadErrors is the part of Bad that the disk has failed to read.
	ReadErrors int64 `cbor:"11,keyasint,omitempty"`
}

// ScrubProgress is the state of the scrub pass for which a FileScrubber works. Its methods are called under the hash
// lock.
type ScrubProgress interface {
	// NamesOnly reports whether the pass skips the content of recorded files that are on their home disk.
	NamesOnly() bool
	// UpdateDiskResult applies f to the result of the disk with the given index in Store.MemberDisks.
	UpdateDiskResult(diskIndex int, f func(*ScrubResult))
	// AddMissing counts a recorded block that has no file.
	AddMissing()
}

// FileScrubber compares individual files with the index, and resolves the differences. Its caller decides when,
// in which order and how fast.
type FileScrubber struct {
	s        *Store
	progress ScrubProgress
}

// NewFileScrubber returns a FileScrubber that reports its findings to progress.
func (s *Store) NewFileScrubber(progress ScrubProgress) *FileScrubber {
	return &FileScrubber{s, progress}
}

// FindMissing queues the repair of the recorded blocks of a shard that have no file, and returns the number of
// records in the shard.
func (fs *FileScrubber) FindMissing(ctx context.Context, shard byte) (records int64, err error) {
	recorded, err := listRecorded(ctx, fs.s.kv, shard)
	if err != nil {
		return 0, err
	}
	missing, err := OmitStored(ctx, fs.s.disk, shard, recorded)
	if err != nil {
		return 0, err
	}

	// Files and records are not one snapshot, so a difference must be confirmed under the hash lock. After the loss
	// of a disk there are millions, whose transactions have to share their syncs.
	return int64(len(recorded)), rt.Each(ctx, fs.s.env, "confirm missing blocks", confirmTasks, len(missing),
		func(ctx context.Context, i int) error {
			return fs.s.withHashLock(ctx, missing[i], func() error { return fs.confirmMissing(ctx, missing[i]) })
		})
}

// listWithoutFile returns the blocks of a shard that have a presence record but no file. Like FindMissing, it includes
// the blocks in a part of the disk that cannot be searched.
func listWithoutFile(ctx context.Context, store kv.Store, disk Disk, shard byte) ([]Hash, error) {
	files, err := disk.List(ctx, shard)
	if err != nil && !errors.Is(err, ErrUnsearched) {
		return nil, err
	}
	recorded, err := listRecorded(ctx, store, shard)
	return OmitListed(recorded, files), err
}

// listRecorded returns the blocks of a shard that have a presence record.
func listRecorded(ctx context.Context, store kv.Store, shard byte) (recorded []Hash, err error) {
	lo, hi := presenceRange(shard)
	_, err = countKeysUntil(ctx.Err, store, lo, hi, func(key, _ []byte) bool {
		if len(key) == len(keyPresent)+len(Hash{}) { // CheckRecord reports a malformed key
			recorded = append(recorded, Hash(key[len(keyPresent):]))
		}
		return true
	})
	return recorded, err
}

// confirmMissing rechecks that a recorded block has no readable file on any disk in use, and if so queues its
// repair. The caller must hold the hash lock.
func (fs *FileScrubber) confirmMissing(ctx context.Context, h Hash) error {
	_, here, err := fs.s.Index.lookUpPresence(h)
	if err != nil {
		return err
	}
	if !here {
		return nil // removed since it was listed
	}
	if fs.s.AwaitsDisk() {
		return ErrDiskUnavailable
	}
	buf, err := fs.s.scrubbing.Acquire(ctx)
	if err != nil {
		return err
	}
	_, err = fs.s.disk.Read(ctx, h, buf.Data[:0])
	buf.Release()
	if fs.s.AwaitsDisk() { // the disk went offline during the read, or the wait for a buffer
		return ErrDiskUnavailable
	}
	if !errors.Is(err, ErrNotFound) && !isUnreadable(err) {
		return err
	}
	fs.progress.AddMissing()
	return dropRecord(ctx, fs.s, h, isReadError(err))
}

// FindUnreferenced queues the removal of the recorded blocks of a shard that have no live reference, in case their
// delete queue entries were lost. It is separate from CheckFile because the references are sorted by hash, and reading
// them in the order of a disk could cost a seek for each block.
func (fs *FileScrubber) FindUnreferenced(ctx context.Context, shard byte) error {
	s := fs.s
	recorded, err := listRecorded(ctx, s.kv, shard)
	if err != nil {
		return err
	}

	var unreferenced []Hash
	for _, h := range recorded {
		if err := ctx.Err(); err != nil {
			return err
		}
		live := false
		err := s.tables.ViewLocal(h[:], func(r *replica.Reader) (err error) {
			live, err = s.rows.hasLiveRef(r)
			return err
		})

		// An unreadable reference may be live. It is left to the scrub of the rows, and must not hold up this one.
		if err == nil && !live {
			unreferenced = append(unreferenced, h)
		}
	}

	// The hash lock is not needed, because the removal checks the references again.
	return rt.Each(ctx, s.env, "queue unreferenced blocks", confirmTasks, len(unreferenced),
		func(ctx context.Context, i int) error { return s.Index.Deletions.queueDelete(ctx, unreferenced[i]) })
}

// CheckFile verifies one block file on a disk, and repairs, moves, adopts or removes it as needed. A
// names-only pass skips files that are recorded as present and on their home disk. It returns the number of bytes
// read.
//
// For a file that needs no action, it reads only the presence record from the metadata store, and writes nothing.
func (fs *FileScrubber) CheckFile(ctx context.Context, diskIndex int, d Disk, h Hash) (read int64, err error) {
	if !fs.s.MemberDisks()[diskIndex].IsDraining() {
		return fs.checkFileOnce(ctx, diskIndex, d, h)
	}

	// A drain visits each file once, and only recorded files are moved. One that the first check adopts, as on a disk
	// that was offline, therefore needs a second check.
	_, wasPresent, err := fs.s.Index.lookUpPresence(h)
	if err != nil {
		return 0, err
	}
	read, err = fs.checkFileOnce(ctx, diskIndex, d, h)
	if err != nil {
		return read, err
	}
	if wasPresent {
		return read, nil
	}
	_, isAdopted, err := fs.s.Index.lookUpPresence(h)
	if err != nil {
		return read, err
	}
	if !isAdopted {
		return read, nil
	}
	return fs.checkFileOnce(ctx, diskIndex, d, h)
}

// checkFileOnce is CheckFile, except that it does not move a file that it adopts.
//
// It reads and verifies the file of block h on disk d, and then acts on whether the file is intact and whether
// the block has a presence record. diskIndex is the index of d in Store.MemberDisks.
func (fs *FileScrubber) checkFileOnce(ctx context.Context, diskIndex int, d Disk, h Hash) (read int64, err error) {
	var mayBeMissing, isIncomplete bool

	// Without the lock, a write or removal that is between its file and its record would look like damage.
	err = fs.s.withHashLock(ctx, h, func() error {
		recorded, here, err := fs.s.Index.lookUpPresence(h)
		if err != nil {
			return err
		}
		names := fs.progress.NamesOnly()
		if here && names && fs.s.homeDisk(h) == diskIndex {
			return nil
		}

		buf, err := fs.s.scrubbing.Acquire(ctx)
		if err != nil {
			return err
		}
		defer buf.Release()

		stored, state, err := fs.s.readVerified(ctx, d, h, buf)
		read = int64(len(stored))

		// Correct a record that does not describe the file, even if both are copies: one may be compressed and the
		// other not. Before a fragment is moved, make sure that it does not overwrite a better file.
		found := presenceOf(stored)
		isFragmentToMove := func() bool { return !found.IsCopy() && fs.s.homeDisk(h) != diskIndex }
		if here && state == fileIntact && (found != recorded || isFragmentToMove()) {
			// Reconciling keeps the best of the block's files on all disks, and records that one. It reuses buf
			// and may remove this file, so both the file and the record must be read again.
			if err = fs.s.reconcileFiles(ctx, h, buf); err == nil {
				stored, state, err = fs.s.readVerified(ctx, d, h, buf)
			}
			if err == nil {
				recorded, _, err = fs.s.Index.lookUpPresence(h)
			}
			if err == nil && state == fileIntact && presenceOf(stored) != recorded {
				return nil // a worse file that could not be removed from a read-only disk
			}
		}

		// ErrIncomplete means that only a piece of the file exists. It also matches ErrNotFound, so it comes
		// first.
		switch {
		case errors.Is(err, ErrIncomplete) && !here:
			return fs.handleUnrecordedFile(ctx, diskIndex, d, h, nil, fileUnusable)
		case errors.Is(err, ErrIncomplete):
			mayBeMissing = true
			isIncomplete = true
			return nil
		case errors.Is(err, ErrNotFound):
			mayBeMissing = here // otherwise it was removed since the listing
			return nil
		case err != nil:
			return err
		case here && state == fileIntact:
			return fs.handleIntactFile(ctx, diskIndex, d, h, stored)
		case here:
			return fs.repairDamaged(ctx, diskIndex, h, buf, state)
		}
		return fs.handleUnrecordedFile(ctx, diskIndex, d, h, stored, state)
	})

	// This disk lacks the file of a recorded block, but another disk may have it, so confirmMissing tries all
	// of them before it queues a repair. FindMissing does not catch this case: a pack, which stores many blocks
	// in one file, keeps listing a block whose header has been zeroed until that block is read.
	if err == nil && mayBeMissing {
		err = fs.s.withHashLock(ctx, h, func() error { return fs.confirmMissing(ctx, h) })
	}
	if err == nil && isIncomplete {
		err = fs.s.Reconcile(ctx, h) // removes the file if another disk has an intact one
	}

	// Nothing can be removed from a read-only disk, which is no reason to stop checking its other files.
	return read, ignoreReadOnly(err)
}

// handleIntactFile handles an intact file of a present block: it counts the file, and moves it to its home disk. The
// caller must hold the hash lock.
func (fs *FileScrubber) handleIntactFile(ctx context.Context, diskIndex int, d Disk, h Hash, stored []byte) error {
	fs.progress.UpdateDiskResult(diskIndex, func(r *ScrubResult) {
		r.Checked++
		r.Bytes += int64(len(stored))
	})
	return fs.moveToHomeDisk(ctx, diskIndex, d, h, stored)
}

// repairDamaged handles a corrupt file of a present block. If another disk has an intact file, the corrupt
// one is removed; otherwise the block is queued for repair. The caller must hold the hash lock.
func (fs *FileScrubber) repairDamaged(ctx context.Context, diskIndex int, h Hash, buf *Buffer, state fileState) error {
	fs.countBadFile(diskIndex, state)
	return fs.s.reconcileFiles(ctx, h, buf)
}

func (fs *FileScrubber) countBadFile(diskIndex int, state fileState) {
	fs.progress.UpdateDiskResult(diskIndex, func(r *ScrubResult) {
		r.Bad++
		if state == fileReadFailed {
			r.ReadErrors++
		}
	})
}

// listMoveTargets returns the disks to which a block on the given disk should move, best first. That is its home disk,
// but any other will do to empty a draining disk.
func (s *Store) listMoveTargets(diskIndex int, h Hash) (targets []MemberDisk) {
	home := s.homeDisk(h)
	if home == diskIndex || home < 0 {
		return nil
	}
	members := s.MemberDisks()
	if !members[diskIndex].IsDraining() {
		if members[home].Pressure != NoPressure {
			return nil
		}
		return members[home : home+1]
	}
	for i := range members {
		if m := members[(home+i)%len(members)]; m.IsWritable() && !m.IsDraining() {
			targets = append(targets, m)
		}
	}
	slices.SortStableFunc(targets, func(a, b MemberDisk) int { return cmp.Compare(a.Pressure, b.Pressure) })
	return targets
}

// moveToHomeDisk moves an intact block to the first of listMoveTargets that is not full. The caller must hold the hash
// lock.
func (fs *FileScrubber) moveToHomeDisk(ctx context.Context, diskIndex int, d Disk, h Hash, stored []byte) error {
	err := ErrDiskFull
	for _, target := range fs.s.listMoveTargets(diskIndex, h) {
		if err = fs.s.writeToDisk(ctx, target.Disk, h, stored); !errors.Is(err, ErrDiskFull) {
			break
		}
	}
	if errors.Is(err, ErrDiskFull) {
		return nil // the block stays in place
	}
	if err == nil {
		err = d.Remove(ctx, h)
	}
	if err == nil {
		fs.progress.UpdateDiskResult(diskIndex, func(r *ScrubResult) { r.Moved++ })
	}
	return err
}

// handleUnrecordedFile handles a file without a presence record, left by an interrupted write or removal or unknown
// to a restored metadata store. An intact, referenced file is recorded as present; an unreferenced file is
// removed after scrubGrace. The caller must hold the hash lock.
//
// An intact file of another node's block is recorded too, and left to the removal job. It may be on a disk that was
// offline during a migration, and the new replicas may still need it.
func (fs *FileScrubber) handleUnrecordedFile(ctx context.Context, diskIndex int, d Disk, h Hash,
	stored []byte, state fileState) error {
	s := fs.s
	intact := state == fileIntact
	mayBeIntact := intact || state == fileReadFailed
	now := wallMillis(s.env, 0)
	keep := s.Index.Deletions.isSuspended() // as after a restore, when references may be missing

	// A record promises that the file survives a power cut, but a failed write may have left it unsynced. It is
	// therefore made durable before the transaction. handsOver means that the block belongs to other nodes.
	handsOver := mayBeIntact && s.mustHandOver(h)
	adoptable := intact && s.prepareAdoption(ctx, d, h, stored, handsOver)

	// The references are read in the transaction that acts on them, because the hash lock does not protect
	// them.
	var old, adopted, awaitsRepair bool
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		w := tx.Records()
		live, err := s.rows.hasLiveRef(&tx.Reader)
		if err != nil {
			return err
		}

		// A corrupt file has lost its record when the damage was first found. Once nobody waits for its repair, it must
		// not keep the disk from passing a scrub.
		why := readRepairRecord(w, h).cause
		awaitsRepair = live && !intact && why != reasonUnused && why != reasonMarkedLost

		// Normally the deletion of the last reference queues a removal. A block of other nodes has no reference
		// here, so it is queued now. The removal job then keeps it for as long as its replicas lack it.
		adopted = adoptable && (live || handsOver)
		if adopted && !live {
			s.Index.Deletions.scheduleRemoval(tx, h)
		}
		if adopted {
			w.Delete(unrecordedFileKey(h))
			_, err := s.Index.recordPresent(tx, h, presenceOf(stored))
			return err
		}

		// A missing reference does not prove that the file is garbage. After the restore of a backup, anti-entropy
		// needs time to bring the references back (invariant 10). The grace period starts again if the clock was set
		// back.
		if seen := w.Get(unrecordedFileKey(h)); seen == nil || decodeStoredSize(seen) > now {
			w.Put(unrecordedFileKey(h), binary.BigEndian.AppendUint64(nil, uint64(now)))
		} else {
			mayBeNeeded := handsOver
			if !mayBeNeeded && mayBeIntact {
				// A node that is still copying its rows may not have received the reference yet.
				mayBeNeeded = !migration.InSync(s.env, w)
			}
			old = !live && !keep && !mayBeNeeded && now-decodeStoredSize(seen) > scrubGrace.Milliseconds()
			if old {
				w.Delete(unrecordedFileKey(h))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	if awaitsRepair {
		fs.countBadFile(diskIndex, state)
		return nil
	}
	fs.progress.UpdateDiskResult(diskIndex, func(r *ScrubResult) {
		r.Unknown++
		if adopted {
			r.Adopted++
		}
	})

	// The file has outlasted its grace period, and the hash lock still keeps an upload from rewriting it. After
	// a crash at this point, the next scrub finds the file again and starts a new period.
	if old {
		if err := d.Remove(ctx, h); err != nil {
			return err
		}
		fs.progress.UpdateDiskResult(diskIndex, func(r *ScrubResult) { r.Removed++ })
	}
	return nil
}

// prepareAdoption reports whether an intact file is durable. It does not rewrite a file that nobody needs.
func (s *Store) prepareAdoption(ctx context.Context, d Disk, h Hash, stored []byte, handsOver bool) bool {
	if !s.mayBeUnsynced(h) {
		return true
	}
	refs, _ := s.Index.LiveRefs(h) // the caller's transaction reports an error
	return (handsOver || len(refs) > 0) && s.ensureDurable(ctx, d, h, stored) == nil
}

func unrecordedFileKey(h Hash) []byte { return append(append([]byte(nil), keyUnknown...), h[:]...) }

// Reconcile makes the record of a present block describe its best file, and removes its other files. If no file is
// intact, the block is queued for repair.
func (s *Store) Reconcile(ctx context.Context, h Hash) error {
	return s.withHashLock(ctx, h, func() error {
		buf, err := s.checking.Acquire(ctx)
		if err != nil {
			return err
		}
		defer buf.Release()
		return s.reconcileFiles(ctx, h, buf)
	})
}
