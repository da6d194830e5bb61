package pack

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
	"granary/prod/internal/durable"
)

// erasuresPerCall bounds the deferred erasures of one call of Maintain.
const erasuresPerCall = 4096

// batchTimeMax ends a batch of erasures, deletions or moves, so that a slow disk does not seem to hang.
const batchTimeMax = 3 * time.Second

// erasure is a record whose hole may not be durable yet.
type erasure struct {
	record
	hash *block.Hash // nil if the header could not be verified
}

// Remove makes a block invisible, and erases its records if it may. Maintain erases the others later.
func (s *Store) Remove(dir durable.Dir, h block.Hash) error {
	defer s.lockBlock(h)()
	return s.removeRecords(dir, h, s.lookUp(h))
}

// removeRecords retires those of the candidates that belong to a block, oldest first, and tries to erase them. It
// also ends the block's quarantine.
func (s *Store) removeRecords(dir durable.Dir, h block.Hash, candidates []record) error {
	for _, r := range candidates {
		if r.state != live {
			continue
		}
		f, err := s.openRecord(dir, r, os.O_RDONLY)
		if isUnverifiable(err) || errors.Is(err, fs.ErrPermission) { // one pack must not hold up all removals
			s.forget(&h, r)
			continue
		} else if err != nil {
			return err
		}
		f.Close()
		if f.head.hash == h && s.retire(h, r) {
			r.state = dead
			_ = s.erase(dir, r) // Maintain tries again, and reports the error
		}
	}
	s.releaseQuarantined(h)
	return nil
}

// isErasableLocked reports whether a record is garbage that no older garbage of its block precedes. Otherwise a crash
// could leave only the older record, which would then count as the block's content.
func (s *Store) isErasableLocked(r record) bool {
	if r.state != torn && r.state != dead {
		return false
	}
	for _, other := range s.table.lookUp(r.key) {
		if other.state != live {
			return other == r
		}
	}
	return false
}

// erase punches a hole in place of a torn or dead record, unless that has to wait. It is the only function that
// destroys data.
func (s *Store) erase(dir durable.Dir, r record) error {
	s.mu.Lock()
	p, isErasable := s.packs[r.slot], s.isErasableLocked(r)
	s.mu.Unlock()
	if !isErasable || s.opts.IsHeld() {
		return nil
	}

	// A torn record may lack its last pages, so only the first one is required.
	f, err := s.openPack(dir, record{slot: r.slot, page: r.page, pages: 1}, os.O_RDWR)
	if err == nil {
		defer f.Close()
		err = s.readHeader(&f, r)
	}
	done := erasure{record: r}
	switch {
	case isUnverifiable(err): // nothing is punched, but an earlier hole may still need its sync
	case err != nil:
		return err
	case s.noteLinks(p, f.stat):
		return nil
	default:
		err := step("punch", func() error { return eraseRange(f, offsetOf(r.page), offsetOf(r.end())) })
		if err != nil {
			return err
		}
		done.hash = &f.head.hash
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if now, ok := s.table.get(r); ok && now == r {
		done.state = erased
		s.putLocked(done.record)
		s.erasures = append(s.erasures, done)
	}
	return nil
}

// noteLinks records and reports whether a pack has other hard links.
func (s *Store) noteLinks(p *pack, stat unix.Stat_t) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.isLinked = stat.Nlink > 1
	return p.isLinked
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
func (s *Store) LinkedGarbage() (size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.packs {
		if p.isLinked {
			size += p.garbage
		}
	}
	return size
}

// Maintain does a bounded amount of deferred work, and reports whether more may be waiting: it erases garbage, syncs
// the holes, deletes empty packs and saves the index. It should be called every few seconds, and does not access an
// idle disk.
func (s *Store) Maintain(ctx context.Context, dir durable.Dir) (more bool, err error) {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	eraseErr := s.eraseDeferred(ctx, dir)
	count, err := s.commitErasures(dir)
	if err != nil {
		return false, err
	}
	removeErr := s.removeEmptyPacks(ctx, dir)
	s.saveIndex(dir)

	// The erasure of a record can allow that of a newer one.
	more = count > 0 && len(s.selectPacks(func(p *pack) bool { return p.garbage > 0 && !p.isLinked })) > 0
	return more, errors.Join(eraseErr, removeErr)
}

// NeedsMaintenance reports whether Maintain or RetryScans has work to do. It needs no I/O.
func (s *Store) NeedsMaintenance() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.packs {
		if p.garbage > 0 || p.scanErr != nil || p.needsRemoval() || p.needsStamp() {
			return true
		}
	}
	return len(s.erasures) > 0 || len(s.unsaved) > 0 || s.indexIsStale
}

func (p *pack) needsRemoval() bool {
	return p.records+p.quarantined == 0 && !p.isActive && p.appends == 0 && !p.isSettled && p.scanErr == nil
}

func (p *pack) needsStamp() bool { return p.isChanged && !p.isSuspect && p.scanErr == nil }

// Close syncs the holes and saves the index, so that the next Open scans nothing. It erases nothing, because a node
// that has failed to start may not have begun its recovery hold. Without Close, the store is left as after a crash.
func (s *Store) Close(dir durable.Dir) error {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	if _, err := s.commitErasures(dir); err != nil {
		return err
	}
	s.saveIndex(dir)
	return nil
}

// eraseDeferred erases garbage in the order of the disk, and returns the first error.
func (s *Store) eraseDeferred(ctx context.Context, dir durable.Dir) (first error) {
	if s.opts.IsHeld() {
		return nil
	}
	unlinked := map[uint32]bool{}
	for _, p := range s.selectPacks(func(p *pack) bool { return p.garbage > 0 }) {
		if stat, _ := dir.Stat(p.path); !s.noteLinks(p, stat) { // erase deals with a missing file
			unlinked[p.slot] = true
		}
	}
	if len(unlinked) == 0 {
		return nil
	}

	garbage := s.selectRecords(func(r record) bool {
		return r.state != live && unlinked[r.slot] && s.isErasableLocked(r)
	})
	slices.SortFunc(garbage, comparePositions)
	count, began := 0, time.Now()
	for _, r := range garbage {
		if ctx.Err() != nil || count == erasuresPerCall || time.Since(began) > batchTimeMax {
			break
		}
		if !unlinked[r.slot] {
			continue
		}
		count++
		if err := s.erase(dir, r); err != nil {
			delete(unlinked, r.slot) // one bad pack must not hold up the others
			first = cmp.Or(first, err)
		}
	}
	return first
}

// commitErasures makes the holes durable, drops their records from the table, and returns their number.
func (s *Store) commitErasures(dir durable.Dir) (int, error) {
	s.mu.Lock()
	batch := s.erasures
	s.mu.Unlock()
	synced := map[uint32]bool{}
	for _, e := range batch {
		if synced[e.slot] || s.opts.NoSync {
			continue
		}
		if err := s.syncHoles(dir, s.packOf(e.record)); err != nil {
			return 0, err
		}
		synced[e.slot] = true
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.erasures = slices.Clone(s.erasures[len(batch):])
	for _, e := range batch {
		s.deleteLocked(e.record)
		if e.hash != nil {
			s.logLocked(*e.hash, e.record)
		} else {
			s.packs[e.slot].isSuspect = true // so that the next Open drops the entry
		}
	}
	return len(batch), s.failureErr()
}

func (s *Store) syncHoles(dir durable.Dir, p *pack) error {
	f, err := dir.Open(p.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if isUnverifiable(err) { // one pack must not hold up all erasures
		s.mu.Lock()
		defer s.mu.Unlock()
		p.isSuspect = true
		return nil
	} else if err != nil {
		return hideSecret(err)
	}
	defer f.Close()
	return s.runPackSync(p, func() error { return durable.SyncData(f) })
}

// removeEmptyPacks deletes the packs that have no records in the table, and nothing but zeros in their files.
func (s *Store) removeEmptyPacks(ctx context.Context, dir durable.Dir) (first error) {
	began := time.Now()
	for _, p := range s.selectPacks((*pack).needsRemoval) {
		if ctx.Err() != nil || time.Since(began) > batchTimeMax {
			break
		}
		hasData, err := holdsData(dir, p.path)
		if err == nil && !hasData {
			err = step("remove", func() error { return dir.Remove(p.path) })
		}
		first = cmp.Or(first, err)

		// Without a stamp, the next Open scans whatever remains.
		s.mu.Lock()
		s.indexIsStale = s.indexIsStale || hasData && p.stamp != 0
		p.isSettled, p.isSuspect, p.stamp = true, true, 0
		s.mu.Unlock()
	}
	return first
}
