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

// compactor selects sparse packs, and moves their live records to the active one.
type compactor struct {
	opts     *Options
	catalog  *catalog
	lister   *lister // identifies damaged records
	appender *appender
	keyLocks *keyLocks

	// Store.maintainMu guards these.
	queue   []record        // the rest of the pack that is being compacted
	damaged map[record]bool // the records that are not read again
}

// NeedsCompaction reports whether Compact may have work to do. It needs no I/O.
func (s *Store) NeedsCompaction() bool {
	return s.compactor.pickSparsestPack() != nil && !s.opts.IsHeld()
}

// CompactionBacklog returns the number of bytes that Compact has yet to move, which is 0 during a hold. It needs no
// I/O.
func (s *Store) CompactionBacklog() (bytes int64) {
	if s.opts.IsHeld() {
		return 0
	}
	return s.compactor.measureBacklog()
}

func (c *compactor) measureBacklog() (bytes int64) {
	c.catalog.mu.Lock()
	defer c.catalog.mu.Unlock()
	for _, p := range c.listCompactableLocked(false) {
		bytes += max(0, p.liveBytes-p.unmovableBytes)
	}
	return bytes
}

// pickSparsestPack returns the pack with the smallest share of live records among those that are worth compacting.
func (c *compactor) pickSparsestPack() (best *pack) {
	isForced := failpoint.Pass("pack/force-compaction") != nil // the stores of the crash tests are small and young
	c.catalog.mu.Lock()
	defer c.catalog.mu.Unlock()
	for _, p := range c.listCompactableLocked(isForced) {
		isBusy := p.appends > 0
		if !isBusy && (best == nil || p.liveShare() < best.liveShare()) {
			best = p
		}
	}
	return best
}

// listCompactableLocked returns the packs that are worth compacting. With isForced, they need not be sparse.
func (c *compactor) listCompactableLocked(isForced bool) (found []*pack) {
	for _, p := range c.catalog.packs {
		hasMovableRecords := p.liveBytes > 0 && p.liveBytes != p.unmovableBytes
		hasWork := p.isActive || hasMovableRecords
		switch {
		case p.scanErr != nil && !p.isGone: // it may supersede any record of the older packs
			found = nil
		case !hasWork:
		case p.isLinked && p.garbage > 0: // other hard links prevent erasures, so moving records would free nothing
		case !isForced && !c.isSparseLocked(p):
		default:
			found = append(found, p)
		}
	}
	return found
}

func (p *pack) liveShare() float64 { return float64(p.liveBytes) / float64(max(1, p.size)) }

// isSparseLocked reports whether enough of a pack is dead to justify copying the rest.
func (c *compactor) isSparseLocked(p *pack) bool {
	tolerated, negligible := p.size/2, c.opts.SizeMax/256
	if c.opts.HolesKeepSpace {
		tolerated = p.size / 8
	}
	if p.isActive {
		negligible = c.opts.SizeMax / 16
	}
	return p.size-p.liveBytes > max(tolerated, negligible)
}

// Compact moves a few live records from a sparse pack to the active one, so that Maintain can eventually delete the
// former. The caller limits the rate by pausing between calls. It does nothing during a hold, or unless hasRoom grants
// the size of the next record, in bytes. A record that cannot be read stays in its place, and is not an error.
func (s *Store) Compact(ctx context.Context, dir durable.Dir, hasRoom func(size int64) bool) error {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	return s.compactor.moveBatch(ctx, dir, hasRoom)
}

// moveBatch moves the next records of the queue, which it fills first if it is empty.
func (c *compactor) moveBatch(ctx context.Context, dir durable.Dir, hasRoom func(int64) bool) error {
	if c.opts.IsHeld() {
		return nil
	}
	if len(c.queue) == 0 {
		c.queueSparsestPack()
	}

	// All copies are appended first, so that they share a sync. That ignores Options.NoSync, which puts recent writes
	// at risk, but not old ones.
	copies, err := c.appendCopies(ctx, dir, hasRoom)
	for _, w := range copies {
		_ = failpoint.Pass("pack/move-appended")
		w.err = c.appender.awaitDurable(w)
		_ = failpoint.Pass("pack/move-synced")
		err = cmp.Or(err, c.appender.finishWrite(dir, w))
		_ = failpoint.Pass("pack/move-finished")
		c.keyLocks.unlock(w.key)
	}
	return err
}

// queueSparsestPack fills c.queue, and ends the appends to that pack.
func (c *compactor) queueSparsestPack() {
	p := c.pickSparsestPack()
	if p == nil {
		return
	}
	c.appender.yieldToCompaction(p)
	c.queue = c.catalog.selectRecords(func(r record) bool { return r.slot == p.slot && r.state == live })
	slices.SortFunc(c.queue, comparePositions)
}

// appendCopies appends the next records of c.queue to the active pack. Even after an error, the caller must finish
// the returned writes and unlock their keys.
func (c *compactor) appendCopies(ctx context.Context, dir durable.Dir,
	hasRoom func(int64) bool) (copies []pendingWrite, err error) {
	// The batch is small, because writes and removals of its blocks wait until all of it has been synced. A
	// record leaves the queue only when its turn has come, so the next call continues where this one ends.
	began := time.Now()
	for count, size := 0, int64(0); len(c.queue) > 0 && count < compactRecordsMax && size < compactBytesMax; {
		r := c.queue[0]
		if ctx.Err() != nil || time.Since(began) > compactTimeMax || !hasRoom(offsetOf(r.pages)) {
			break
		}

		// The key stays locked until the copy is visible. The copy could otherwise undo a removal or a write
		// that came in between. Waiting for the lock could deadlock, since an earlier copy of this batch may
		// have the same key.
		if !c.keyLocks.tryLock(r.key) {
			break
		}
		c.queue = c.queue[1:]

		var w pendingWrite
		if c.catalog.isCurrent(r) { // or else the block has been removed or replaced since it was queued
			w = c.appendCopy(dir, r)
			count++
			size += offsetOf(r.pages)
		}

		// A copy that has got a place in a pack is returned even if it has failed, so that finishWrite erases
		// it.
		if w.pack == nil {
			c.keyLocks.unlock(r.key)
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
func (c *compactor) appendCopy(dir durable.Dir, r record) pendingWrite {
	h, content, err := c.readMovable(dir, r)
	if err == nil {
		w := c.appender.beginWrite(dir, h, content)
		w.original = &r
		return w
	}
	if errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) || errors.Is(err, unix.ENOMEM) {
		return pendingWrite{err: err} // the record is not at fault
	}
	if isUnverifiable(err) && err != errAbsent && !c.damaged[r] {
		c.reportDamage(dir, r)
	}

	c.catalog.mu.Lock()
	p := c.catalog.packs[r.slot]
	isFirst := p.unmovableBytes == 0
	p.unmovableBytes += offsetOf(r.pages)
	c.catalog.mu.Unlock()
	if isFirst {
		c.opts.Warn("compaction cannot move a record, so its pack is kept", "pack", maskSecret(p.path), "err", err)
	}
	return pendingWrite{}
}

// reportDamage asks for the repair of a record's block. The index has its hash even if the header is damaged.
func (c *compactor) reportDamage(dir durable.Dir, r record) {
	c.damaged[r] = true
	for _, at := range c.lister.identifyRecord(dir, r) {
		c.opts.OnDamage(at.Hash)
	}
}

// readMovable returns the verified content of a record, provided that it is its block's newest, and can be erased.
func (c *compactor) readMovable(dir durable.Dir, r record) (h block.Hash, content []byte, err error) {
	if c.damaged[r] { // a drive can take half a minute for each attempt
		return h, nil, errDamaged
	}
	f, err := c.catalog.openRecord(dir, r, os.O_RDWR)
	if err != nil {
		return h, nil, err
	}
	defer f.Close()
	if c.catalog.noteLinks(c.catalog.packOf(r), f.stat) {
		return h, nil, errLinked
	}
	if c.mayBeSuperseded(dir, f.head.hash, r) {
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
func (c *compactor) mayBeSuperseded(dir durable.Dir, h block.Hash, r record) bool {
	return slices.ContainsFunc(c.catalog.lookUp(h), func(other record) bool {
		if other.state != live || other.position() <= r.position() {
			return false
		}
		f, err := c.catalog.openRecord(dir, other, os.O_RDONLY)
		if err != nil {
			return true
		}
		defer f.Close()
		return f.head.hash == h
	})
}
