package pack

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// A pack is a file to which blocks are appended as records, each with an authenticated header. The table in
// memory lists the records by key, which is a fingerprint that different blocks can share. The index is a file
// from which Open loads the table.
//
// A record is live until its block is removed or replaced, which retires it: its state becomes dead. Dead
// records and torn (incomplete) ones are garbage. Erasing garbage punches a hole in its place, and the record
// stays in the table, in the state erased, until that hole has been synced. A quarantined record has failed its
// checksum, and is kept outside the table in case it is the last copy of its block.
//
// During a recovery hold, which follows damage or a restore, nothing is erased, because the node may be wrong
// about which blocks it needs. A stamp in the index lets Open skip the scan of an unchanged pack. A suspect
// pack gets none.

const (
	// phaseTimeMax ends each phase of Maintain. A node watches the whole call as one operation of the disk, which
	// would seem to hang if the call grew with the backlog.
	phaseTimeMax = time.Second
	// unsyncedPacksMax is the number of packs whose holes Remove and Write leave for Maintain to sync. Deferred
	// erasures may add as many again. This bounds the syncs of Close, and the scans of Open after a crash.
	unsyncedPacksMax = 64
	// queueGarbage selects no further pack once it has examined this many packs, or selected packs with this many
	// records.
	eraseQueuePacksMax, eraseQueueRecordsMax = 256, 256 << 10
)

// eraser retires records, punches and syncs their holes, and deletes empty packs.
type eraser struct {
	opts    *Options
	catalog *catalog
	syncer  *syncer

	// catalog.mu guards unsynced, which has the packs with erasures in the order of their first ones.
	unsynced []*pack

	// Store.maintainMu guards these.
	queue    []record // the rest of the garbage that queueGarbage has selected
	nextSlot uint32   // at which queueGarbage continues
}

// runPhase calls work until it returns false, and reports whether the time ran out first. It makes at least one call.
func (e *eraser) runPhase(work func() (more bool)) (isUnfinished bool) {
	for began := time.Now(); work(); {
		if time.Since(began) > e.opts.phaseTimeMax {
			return true
		}
	}
	return false
}

// erasure is a record whose hole may not be durable yet.
type erasure struct {
	record
	hash *block.Hash // nil if the header could not be verified
}

// Remove makes a block invisible, and erases its records if it may. Maintain erases the others later.
func (s *Store) Remove(dir durable.Dir, h block.Hash) error {
	defer s.lockBlocks(h)()
	return s.eraser.removeRecords(dir, h, s.catalog.lookUp(h))
}

// removeRecords retires those of the candidates that belong to block h, and tries to erase them. It also ends
// the block's quarantine. The caller must have locked the block.
//
// The candidates must be ordered oldest first. The newest live record is the block's content, so in any other
// order a concurrent read, or an error halfway, would bring back older content.
func (e *eraser) removeRecords(dir durable.Dir, h block.Hash, candidates []record) error {
	for _, r := range candidates {
		if r.state != live {
			continue
		}

		// Only the header tells which block a record belongs to. If it is missing, damaged or inaccessible,
		// there is no evidence that the bytes may be destroyed, so the record is only dropped from the table.
		// An error would let one bad pack hold up all removals. Other errors, such as a lack of descriptors,
		// may be temporary, and are returned so that the removal is repeated.
		f, err := e.catalog.openRecord(dir, r, os.O_RDONLY)
		switch {
		case mayHaveBadSector(err):
			e.catalog.abandon(h, r)
			continue
		case isUnverifiable(err), errors.Is(err, fs.ErrPermission):
			e.catalog.forget(&h, r)
			continue
		case err != nil:
			return err
		}
		f.Close()

		// Retiring hides the record, and completes the removal for the caller. The erasure may follow later.
		if f.head.hash == h && e.catalog.retire(h, r) {
			r.state = dead
			_ = e.erase(dir, r) // Maintain tries again, and reports the error
			e.limitUnsyncedPacks(dir, e.catalog.packOf(r))
		}
	}

	// The block has been removed or has a new record, so its damaged copies are no longer worth keeping.
	e.catalog.releaseQuarantined(h)
	return nil
}

// limitUnsyncedPacks syncs the holes of a pack if too many other packs are waiting for that. Removals thus slow down
// to the rate at which the disk can make them durable.
func (e *eraser) limitUnsyncedPacks(dir durable.Dir, p *pack) {
	e.catalog.mu.Lock()
	isOverLimit := slices.Index(e.unsynced, p) >= e.opts.unsyncedPacksMax
	e.catalog.mu.Unlock()
	if isOverLimit {
		_ = e.commitPackErasures(dir, p) // Maintain tries again, and reports the error
	}
}

// isErasableLocked reports whether a record is garbage that no older garbage of its block precedes. Otherwise a crash
// could leave only the older record, which would then count as the block's content.
func (e *eraser) isErasableLocked(r record) bool {
	if r.state != torn && r.state != dead {
		return false
	}
	for _, other := range e.catalog.table.lookUp(r.key) {
		if other.state != live {
			return other == r
		}
	}
	return false
}

// erase punches a hole in place of a torn or dead record. It returns nil if that has to wait for older garbage,
// for the end of a hold, or for the removal of a hard link; Maintain then tries again. No other function
// destroys a record.
func (e *eraser) erase(dir durable.Dir, r record) error {
	e.catalog.mu.Lock()
	p := e.catalog.packs[r.slot]
	isErasable := e.isErasableLocked(r)
	e.catalog.mu.Unlock()
	if !isErasable || e.opts.IsHeld() {
		return nil
	}

	// The pack holds other blocks too, and another program may have changed it. The header is therefore
	// verified again, through the descriptor that will punch the hole. A torn record may lack its last pages,
	// so only the first one is required.
	f, err := e.catalog.openPack(dir, record{slot: r.slot, page: r.page, pages: 1}, os.O_RDWR)
	if err == nil {
		defer f.Close()
		err = e.catalog.readHeader(&f, r)
	}

	done := erasure{record: r}
	switch {
	case isUnverifiable(err): // nothing is punched, but an earlier hole may still need its sync
	case err != nil:
		return err
	case e.catalog.noteLinks(p, f.stat):
		// The other link may be somebody's backup, which would get the hole too.
		return nil
	default:
		if err := e.punchRecord(f, r); err != nil {
			return err
		}
		done.hash = &f.head.hash
	}

	// The record stays in the table until its hole is durable, and so keeps newer garbage of its block from
	// being erased first. The lock was released for the I/O, so a concurrent call may have recorded the erasure
	// already.
	e.catalog.mu.Lock()
	defer e.catalog.mu.Unlock()
	if now, ok := e.catalog.table.get(r); ok && now == r {
		done.state = erased
		e.catalog.putLocked(done.record)
		e.addErasuresLocked(p, done)
		if mayHaveBadSector(err) {
			p.addUnerased(r)
		}
	}
	return nil
}

// punchRecord destroys the bytes of a record, whose header has been read through f.
func (e *eraser) punchRecord(f recordFile, r record) error {
	isGarbage := r.state == torn || r.state == dead
	matchesHeader := f.page == r.page && f.head.pages() == r.pages && e.catalog.keyOf(f.head.hash) == r.key
	err := cmp.Or(
		e.opts.assert(isGarbage, "only a torn or dead record is erased"),
		e.opts.assert(matchesHeader, "a hole covers exactly the record whose header was verified"),
		e.opts.assert(f.stat.Nlink <= 1, "no hole is punched in a pack with other hard links"),
	)
	if err != nil {
		return err
	}
	return step("punch", func() error { return eraseRange(f, offsetOf(r.page), offsetOf(r.end())) })
}

func (e *eraser) addErasuresLocked(p *pack, erasures ...erasure) {
	if len(p.erasures) == 0 {
		e.unsynced = append(e.unsynced, p)
	}
	p.erasures = append(p.erasures, erasures...)
}

func (e *eraser) hasUnsyncedLocked() bool { return len(e.unsynced) > 0 }

func (e *eraser) listUnsynced() []*pack {
	e.catalog.mu.Lock()
	defer e.catalog.mu.Unlock()
	return slices.Clone(e.unsynced)
}

// eraseRange punches a hole. It writes zeros instead on a file system that has no holes, or no space to split an
// extent.
func eraseRange(f recordFile, from, to int64) error {
	err := punchHole(f.File, from, to-from)
	if !errors.Is(err, errors.ErrUnsupported) && !durable.IsOutOfSpace(err) {
		return err
	}

	// The header goes last, so that an interrupted erasure can be repeated.
	for at := to - PageSize; at >= from; at -= PageSize {
		if _, err := f.WriteAt(zeroPage[:max(0, min(PageSize, f.stat.Size-at))], at); err != nil {
			return err
		}
	}
	return nil
}

// LinkedGarbage returns the size of the records that cannot be erased because their packs have other hard links.
func (s *Store) LinkedGarbage() (size int64) { return s.catalog.measureLinkedGarbage() }

// eraseDeferred erases some garbage in the order of the disk, and returns the first error.
func (e *eraser) eraseDeferred(ctx context.Context, dir durable.Dir) (first error) {
	if e.opts.IsHeld() {
		e.queue = nil
		return nil
	}
	if len(e.queue) == 0 {
		e.queueGarbage(dir)
	}

	e.runPhase(func() bool {
		if len(e.queue) == 0 || ctx.Err() != nil || len(e.listUnsynced()) >= 2*e.opts.unsyncedPacksMax {
			return false
		}
		r := e.queue[0]
		e.queue = e.queue[1:]
		if err := e.erase(dir, r); err != nil { // one bad pack must not hold up the others
			e.queue = slices.DeleteFunc(e.queue, func(other record) bool { return other.slot == r.slot })
			first = cmp.Or(first, err)
		}
		return true
	})
	return first
}

func (e *eraser) hasQueuedGarbage() bool { return len(e.queue) > 0 }

// queueGarbage fills e.queue from the next packs that have garbage. That takes a pass over the table, so the queue
// is long enough for many calls of Maintain. The packs take turns, because some may never lose their garbage.
func (e *eraser) queueGarbage(dir durable.Dir) {
	packs := e.catalog.selectPacks(func(p *pack) bool { return p.garbage > 0 })
	next := max(0, slices.IndexFunc(packs, func(p *pack) bool { return p.slot >= e.nextSlot }))
	packs = slices.Concat(packs[next:], packs[:next])

	isSelected, records := map[uint32]bool{}, 0
	for i, p := range packs {
		if i == eraseQueuePacksMax || records >= eraseQueueRecordsMax {
			break
		}
		e.nextSlot = p.slot + 1
		if stat, _ := dir.Stat(p.path); !e.catalog.noteLinks(p, stat) { // erase deals with a missing file
			isSelected[p.slot] = true
			e.catalog.mu.Lock()
			records += p.records
			e.catalog.mu.Unlock()
		}
	}

	e.queue = nil
	if len(isSelected) > 0 {
		e.queue = e.catalog.selectRecords(func(r record) bool {
			return r.state != live && isSelected[r.slot] && e.isErasableLocked(r)
		})
		slices.SortFunc(e.queue, comparePositions)
	}
}

// commitErasures calls commitPackErasures for the packs that have waited longest, and reports whether any are left.
func (e *eraser) commitErasures(dir durable.Dir) (more bool, err error) {
	if packs := e.listUnsynced(); len(packs) > 0 {
		more = e.runPhase(func() bool {
			err = e.commitPackErasures(dir, packs[0])
			packs = packs[1:]
			return err == nil && len(packs) > 0
		})
	}
	return more, cmp.Or(err, e.syncer.failure.Get())
}

// commitPackErasures makes the holes of a pack durable, and drops their records from the table.
func (e *eraser) commitPackErasures(dir durable.Dir, p *pack) (err error) {
	e.catalog.mu.Lock()
	batch := p.erasures
	p.erasures = nil
	e.unsynced = slices.DeleteFunc(e.unsynced, func(other *pack) bool { return other == p })
	e.catalog.mu.Unlock()

	if len(batch) > 0 && !e.opts.NoSync {
		err = e.syncHoles(dir, p)
	}

	e.catalog.mu.Lock()
	defer e.catalog.mu.Unlock()
	if err != nil {
		e.addErasuresLocked(p, batch...)
		return err
	}
	for _, done := range batch {
		e.catalog.deleteLocked(done.record)
		if done.hash != nil {
			e.catalog.logLocked(*done.hash, done.record)
		} else {
			p.isSuspect = true // so that the next Open drops the entry
		}
	}
	return nil
}

func (e *eraser) syncHoles(dir durable.Dir, p *pack) error {
	f, err := dir.Open(p.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if isUnverifiable(err) { // one pack must not hold up all erasures
		e.catalog.mu.Lock()
		defer e.catalog.mu.Unlock()
		p.isSuspect = true
		return nil
	} else if err != nil {
		return hideSecret(err)
	}
	defer f.Close()
	return e.syncer.runPackSync(p, func() error { return durable.SyncData(f) })
}

// removeEmptyPacks deletes the packs that have no records in the table, and nothing but zeros in their files.
func (e *eraser) removeEmptyPacks(ctx context.Context, dir durable.Dir) (more bool, first error) {
	packs := e.catalog.selectPacks((*pack).needsRemoval)
	more = e.runPhase(func() bool {
		if len(packs) == 0 || ctx.Err() != nil {
			return false
		}
		p := packs[0]
		packs = packs[1:]

		hasData, err := holdsData(dir, p.path)
		if err == nil && !hasData {
			err = e.removePack(dir, p)
		}
		first = cmp.Or(first, err)

		// Without a stamp, the next Open scans whatever remains.
		e.catalog.mu.Lock()
		e.catalog.indexIsStale = e.catalog.indexIsStale || (hasData && p.stamp != 0)
		p.isSettled = true
		p.isSuspect = true
		p.stamp = 0
		e.catalog.mu.Unlock()
		return true
	})
	return more, first
}

// removePack deletes the file of an empty pack.
func (e *eraser) removePack(dir durable.Dir, p *pack) error {
	// Zeros alone are not enough: a record that is about to be appended would be acknowledged in a deleted file.
	e.catalog.mu.Lock()
	hasRecords := p.records != 0 || p.quarantined != 0 || p.liveBytes != 0 || p.garbage != 0
	mayGetRecords := p.isActive || p.appends != 0 || p.file != nil
	e.catalog.mu.Unlock()
	if err := e.opts.assert(!hasRecords && !mayGetRecords, "only a pack that is out of use is deleted"); err != nil {
		return err
	}
	return step("remove", func() error { return dir.Remove(p.path) })
}
