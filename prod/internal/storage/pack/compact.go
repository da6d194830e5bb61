package pack

import (
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// A pack is a file to which blocks are appended as records, each with an authenticated header. The table in
// memory lists the records by key, which is a fingerprint that different blocks can share. The index is a file
// from which Open loads the table.
//
// A record is live until its block is removed or replaced. It is then garbage, until a hole is punched in its
// place. One live record keeps a whole pack, so compaction writes the live records of a sparse pack again, to
// the active pack, which receives all new records. Each copy replaces its original just as a Write would:
// finishWrite makes it visible once it is durable, and only then erases the original. A recovery hold forbids
// erasures, so copying would then only use up space.

// One call of Compact ends after this many bytes or records. Either takes a hard disk about a third of a second.
const (
	compactBytesMax   = 8 << 20
	compactRecordsMax = 64
)

// compactTimeMax ends a call of Compact earlier on a slow disk, so that the disk does not seem to hang.
const compactTimeMax = 3 * time.Second

// Reasons why an intact record is not moved.
var (
	errLinked     = errors.New("the pack has other hard links")
	errSuperseded = errors.New("the block may have a newer record")
)

// NeedsCompaction reports whether Compact may have work to do. It needs no I/O.
func (s *Store) NeedsCompaction() bool { return s.pickSparsestPack() != nil && !s.opts.IsHeld() }

// CompactionBacklog returns the number of bytes that Compact has yet to move, which is 0 during a hold. It needs no
// I/O.
func (s *Store) CompactionBacklog() (bytes int64) {
	if s.opts.IsHeld() {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.listCompactableLocked(false) {
		bytes += max(0, p.liveBytes-p.unmovableBytes)
	}
	return bytes
}

// pickSparsestPack returns the pack with the smallest share of live records among those that are worth compacting.
func (s *Store) pickSparsestPack() (best *pack) {
	isForced := failpoint.Pass("pack/force-compaction") != nil // the stores of the crash tests are small and young
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.listCompactableLocked(isForced) {
		isBusy := p.appends > 0
		if !isBusy && (best == nil || p.liveShare() < best.liveShare()) {
			best = p
		}
	}
	return best
}

// listCompactableLocked returns the packs that are worth compacting. With isForced, they need not be sparse.
func (s *Store) listCompactableLocked(isForced bool) (found []*pack) {
	for _, p := range s.packs {
		hasMovableRecords := p.liveBytes > 0 && p.liveBytes != p.unmovableBytes
		hasWork := p.isActive || hasMovableRecords
		switch {
		case p.scanErr != nil && !p.isGone: // it may supersede any record of the older packs
			found = nil
		case !hasWork:
		case p.isLinked && p.garbage > 0: // other hard links prevent erasures, so moving records would free nothing
		case !isForced && !s.isSparseLocked(p):
		default:
			found = append(found, p)
		}
	}
	return found
}

func (p *pack) liveShare() float64 { return float64(p.liveBytes) / float64(max(1, p.size)) }

// isSparseLocked reports whether enough of a pack is dead to justify copying the rest.
func (s *Store) isSparseLocked(p *pack) bool {
	tolerated, negligible := p.size/2, s.opts.SizeMax/256
	if s.opts.HolesKeepSpace {
		tolerated = p.size / 8
	}
	if p.isActive {
		negligible = s.opts.SizeMax / 16
	}
	return p.size-p.liveBytes > max(tolerated, negligible)
}

// Compact moves a few live records from a sparse pack to the active one, so that Maintain can eventually delete the
// former. The caller limits the rate by pausing between calls. It does nothing during a hold, or unless hasRoom grants
// the size of the next record, in bytes. A record that cannot be read stays in its place, and is not an error.
func (s *Store) Compact(ctx context.Context, dir durable.Dir, hasRoom func(size int64) bool) error {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	if s.opts.IsHeld() {
		return nil
	}
	if len(s.moveQueue) == 0 {
		s.queueSparsestPack()
	}

	// All copies are appended first, so that they share a sync. That ignores Options.NoSync, which puts recent writes
	// at risk, but not old ones.
	copies, err := s.appendCopies(ctx, dir, hasRoom)
	for _, w := range copies {
		_ = failpoint.Pass("pack/move-appended")
		w.err = s.awaitDurable(w)
		_ = failpoint.Pass("pack/move-synced")
		err = cmp.Or(err, s.finishWrite(dir, w))
		_ = failpoint.Pass("pack/move-finished")
		s.keyLocks.unlock(w.key)
	}
	return err
}

// queueSparsestPack fills s.moveQueue, and ends the appends to that pack.
func (s *Store) queueSparsestPack() {
	p := s.pickSparsestPack()
	if p == nil {
		return
	}
	s.appendTurn <- struct{}{}
	s.mu.Lock()
	if s.active == p {
		s.active, p.isActive = nil, false
	}
	p.unmovableBytes = 0
	s.mu.Unlock()
	<-s.appendTurn

	s.moveQueue = s.selectRecords(func(r record) bool { return r.slot == p.slot && r.state == live })
	slices.SortFunc(s.moveQueue, comparePositions)
}

// appendCopies appends the next records of s.moveQueue to the active pack. Even after an error, the caller must finish
// the returned writes and unlock their keys.
func (s *Store) appendCopies(ctx context.Context, dir durable.Dir,
	hasRoom func(int64) bool) (copies []pendingWrite, err error) {
	// The batch is small, because writes and removals of its blocks wait until all of it has been synced. A
	// record leaves the queue only when its turn has come, so the next call continues where this one ends.
	began := time.Now()
	for count, size := 0, int64(0); len(s.moveQueue) > 0 && count < compactRecordsMax && size < compactBytesMax; {
		r := s.moveQueue[0]
		if ctx.Err() != nil || time.Since(began) > compactTimeMax || !hasRoom(offsetOf(r.pages)) {
			break
		}

		// The key stays locked until the copy is visible. The copy could otherwise undo a removal or a write
		// that came in between. Waiting for the lock could deadlock, since an earlier copy of this batch may
		// have the same key.
		if !s.keyLocks.tryLock(r.key) {
			break
		}
		s.moveQueue = s.moveQueue[1:]

		var w pendingWrite
		if s.isCurrent(r) { // or else the block has been removed or replaced since it was queued
			w = s.appendCopy(dir, r)
			count++
			size += offsetOf(r.pages)
		}

		// A copy that has got a place in a pack is returned even if it has failed, so that finishWrite erases
		// it.
		if w.pack == nil {
			s.keyLocks.unlock(r.key)
		} else {
			copies = append(copies, w)
		}
		if w.err != nil {
			return copies, w.err
		}
	}
	return copies, nil
}

// appendCopy begins to write a record again, or counts it as unmovable. The caller must have locked its key.
func (s *Store) appendCopy(dir durable.Dir, r record) pendingWrite {
	h, content, err := s.readMovable(dir, r)
	if err == nil {
		w := s.beginWrite(dir, h, content)
		w.original = &r
		return w
	}
	if errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) || errors.Is(err, unix.ENOMEM) {
		return pendingWrite{err: err} // the record is not at fault
	}
	if isUnverifiable(err) && err != errAbsent && !s.damaged[r] {
		s.reportDamage(dir, r)
	}

	s.mu.Lock()
	p := s.packs[r.slot]
	isFirst := p.unmovableBytes == 0
	p.unmovableBytes += offsetOf(r.pages)
	s.mu.Unlock()
	if isFirst {
		s.opts.Warn("compaction cannot move a record, so its pack is kept", "pack", maskSecret(p.path), "err", err)
	}
	return pendingWrite{}
}

// reportDamage asks for the repair of a record's block. The index has its hash even if the header is damaged.
func (s *Store) reportDamage(dir durable.Dir, r record) {
	s.damaged[r] = true
	_, from, to := s.groupForWalk([]*pack{s.packOf(r)})
	for _, at := range s.identifyInRange(dir, []record{r}, from, to) {
		s.opts.OnDamage(at.Hash)
	}
}

// readMovable returns the verified content of a record, provided that it is its block's newest, and can be erased.
func (s *Store) readMovable(dir durable.Dir, r record) (h block.Hash, content []byte, err error) {
	if s.damaged[r] { // a drive can take half a minute for each attempt
		return h, nil, errDamaged
	}
	f, err := s.openRecord(dir, r, os.O_RDWR)
	if err != nil {
		return h, nil, err
	}
	defer f.Close()
	if s.noteLinks(s.packOf(r), f.stat) {
		return h, nil, errLinked
	}
	if s.mayBeSuperseded(dir, f.head.hash, r) {
		return h, nil, errSuperseded
	}

	content = make([]byte, f.head.size)
	if _, err := io.ReadFull(f.content(), content); err != nil {
		return h, nil, hideSecret(err)
	}
	if crc32.Checksum(content, castagnoli) != f.head.checksum {
		return h, nil, errDamaged
	}
	return f.head.hash, content, nil
}

// mayBeSuperseded reports whether a live record after r belongs to block h, or cannot be identified. A replaced record
// stays live if it could not be opened at the time, and its copy would undo the replacement.
func (s *Store) mayBeSuperseded(dir durable.Dir, h block.Hash, r record) bool {
	return slices.ContainsFunc(s.lookUp(h), func(other record) bool {
		if other.state != live || other.position() <= r.position() {
			return false
		}
		f, err := s.openRecord(dir, other, os.O_RDONLY)
		if err != nil {
			return true
		}
		defer f.Close()
		return f.head.hash == h
	})
}
