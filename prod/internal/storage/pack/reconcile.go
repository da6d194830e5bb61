package pack

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// A pack is a file to which blocks are appended as records, each with an authenticated header. The table in
// memory lists the records by key, which is a fingerprint that different blocks can share. The index is a file
// from which Open loads the table.
//
// The packs are the truth, and the index only saves scanning them. It has a stamp for each pack: a digest of
// the file's inode, size and modification time, and of its entries. A pack whose stamp does not match, as after
// a crash or a restore, is reconciled with the table. A suspect pack gets no stamp, so every Open scans it.
//
// A record is live, torn (incomplete), dead (retired, because its block was removed or replaced), or erased (a
// hole has been punched in its place). Torn and dead records are garbage, and are erased later. Only the index
// knows that a record is dead. A record that fails its checksum is quarantined: hidden, but kept in case it is
// the last copy of its block.

// scanner makes the catalog agree with the packs that the index does not describe exactly. All of its state is in
// those packs. A scan runs before the store is shared, or under Store.maintainMu.
type scanner struct {
	opts    *Options
	catalog *catalog
	index   *indexFile
}

// rescanBackoff is the delay between attempts to scan a pack with a bad inode or unread pages.
var rescanBackoff = rt.Backoff{Min: 2 * time.Second, Max: 10 * time.Minute}

// hasBadInode reports whether damage has prevented the scan of a pack. Each access to such a file may keep the drive
// in error recovery for seconds. The caller must hold catalog.mu.
func (p *pack) hasBadInode() bool { return isUnverifiable(p.scanErr) && p.unread == nil && !p.isGone }

// postponeRescan backs off after an attempt to scan a pack. The caller must hold catalog.mu.
func (p *pack) postponeRescan() {
	p.rescanDelay = rescanBackoff.Next(p.rescanDelay)
	p.rescanAt = time.Now().Add(p.rescanDelay)
}

// RetryScans reconciles the packs that could not be opened or read before, and now can. That may take as long as Open.
func (s *Store) RetryScans(dir durable.Dir) error {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	if err := s.scanner.retryScans(dir); err != nil {
		// Only a sync can fail, which must be reported as one.
		return s.syncer.runSync("sync", func() error { return err })
	}
	return nil
}

// retryScans makes the attempts that are due. It fails only if a sync does.
func (s *scanner) retryScans(dir durable.Dir) error {
	isDue := func(p *pack) bool { return p.scanErr != nil && !time.Now().Before(p.rescanAt) }
	hasNewRecords := false
	for _, p := range s.catalog.selectPacks(func(p *pack) bool { return isDue(p) && p.unread != nil }) {
		if s.rescanUnreadPages(dir, p) {
			hasNewRecords = true
		}
	}

	packs := s.catalog.selectPacks(func(p *pack) bool { return isDue(p) && p.unread == nil })
	packs = slices.DeleteFunc(packs, func(p *pack) bool {
		f, err := dir.Open(p.path)
		if err == nil {
			f.Close()
		}
		s.catalog.mu.Lock()
		defer s.catalog.mu.Unlock()
		p.isGone = errors.Is(err, fs.ErrNotExist)
		if err != nil && p.hasBadInode() {
			p.postponeRescan()
		}
		return err != nil
	})
	if len(packs) == 0 && !hasNewRecords {
		return nil
	}
	return s.reconcilePacks(dir, packs)
}

// reconcilePacks makes the table agree with some packs, and leaves one live record of each block. It fails only if a
// sync does.
func (s *scanner) reconcilePacks(dir durable.Dir, packs []*pack) error {
	// Each batch takes a pass over the table, and memory for its records.
	const batchSize = 256
	for batch := range slices.Chunk(packs, batchSize) {
		known := map[uint32][]record{}
		for _, p := range batch {
			known[p.slot] = nil
		}
		for _, r := range s.catalog.selectRecords(func(r record) bool { _, ok := known[r.slot]; return ok }) {
			known[r.slot] = append(known[r.slot], r)
		}
		for _, p := range batch {
			if err := s.reconcilePack(dir, p, known[p.slot]); err != nil {
				return err
			}
			if !s.opts.ReadOnly && s.catalog.unsavedSize() > smallWriteMax {
				_ = s.index.appendUnsaved(dir) // this only saves memory, and the progress of a long scan
			}
		}
	}
	if err := s.resolveDuplicates(dir); err != nil {
		return err
	}
	s.releaseRedundant(dir)
	return nil
}

// reconcilePack makes the table agree with the file of a pack. known has the pack's records according to the
// index. It fails only if a sync does.
func (s *scanner) reconcilePack(dir durable.Dir, p *pack, known []record) error {
	var stat unix.Stat_t
	f, err := dir.Open(p.path)
	if err == nil {
		defer f.Close()
		stat, err = statFile(f)
	}

	// Garbage may keep its entries in the index, but not the stamp with which a later Open would trust them.
	s.catalog.mu.Lock()
	s.catalog.indexIsStale = s.catalog.indexIsStale || (p.garbage > 0 && p.stamp != 0)
	p.stamp = 0
	p.isChanged = true
	s.catalog.mu.Unlock()

	// An earlier error holds until the records are in the table.
	scan := scanResult{readErr: hideSecret(err)}
	defer func() { s.setScanError(p, scan.readErr, scan.unread) }()

	// One unreadable pack must not keep the disk from serving the others. Its live records stay in the table,
	// since nothing shows that they are gone, and RetryScans tries again.
	if err != nil {
		s.opts.Warn("cannot scan a pack, so some of its blocks may be missing, and older packs are not compacted",
			"err", hideSecret(err))
		s.dropUnconfirmed(known, []span{{0, pagesMax}}, offsetOf(pagesMax))
		return nil
	}

	// The scan makes dead records live again, and their blocks may come back into use. An index that lists them
	// as dead must not erase them if it is put back, so all stamps are expired by changing the file's time. A
	// failure is ignored, because a pack that cannot be changed must still be served.
	if !s.opts.ReadOnly {
		_ = expireStamps(f)
	}

	// Every record that the scan finds must be durable. A killed process leaves some that are not, so the sync
	// comes first. A failed sync leaves some that exist only in the page cache, so the cache is dropped too.
	if !s.opts.ReadOnly {
		sync := func() error { return durable.SyncFile(f) }
		err := step("sync", sync)
		if durable.IsOutOfSpace(err) {
			err = step("sync", sync) // the scan finds out which records the refusal has cost
		}
		if err != nil && !errors.Is(err, unix.EROFS) && !errors.Is(err, unix.EINVAL) {
			return err
		}
		warmup.Evict(f, 0, 0)
	}

	// Only the data that the confirmed records do not cover is scanned, so the cost depends on what has
	// changed.
	s.opts.OnProgress()
	spans := listDataSpans(f, stat.Size)
	known = s.dropUnconfirmed(known, spans, stat.Size)
	scan = scanPack(s.opts.newScanReader(f), p.name, spans, known, s.opts.OnProgress)
	s.addFound(p, f, stat.Size, scan.found)

	// A copy of a pack may have zeros in place of its holes, and punching them frees that space again. A file
	// without any authentic record may be a renamed pack, whose headers depend on its old name. It is left
	// alone.
	if !s.opts.ReadOnly && len(known)+len(scan.found) > 0 {
		punchZeros(dir, p.path, stat, scan.zeros, s.opts.OnProgress)
	}

	// Pages outside all records may be the content of a block whose header is damaged or unreadable.
	if scan.debris > 0 || scan.readErr != nil || stat.Size > offsetOf(pagesMax) {
		s.opts.Warn("a pack has pages that belong to no record, and will be kept", "pack", maskSecret(p.path),
			"pages", scan.debris, "read_error", scan.readErr)
		s.catalog.mu.Lock()
		p.isSuspect = true
		s.catalog.mu.Unlock()
	}

	// Garbage with a bad sector can never be erased, and must not leave its pack unscanned for good. A
	// salvage is looking for removed blocks too.
	if !s.opts.IncludeRemoved {
		scan.unread = s.omitUnerased(p, scan.unread)
	}
	if len(scan.unread) == 0 {
		scan.readErr = nil
	}
	return nil
}

// omitUnerased returns the unread pages that lie outside the known garbage of a pack. Only those can begin an
// unknown record, because an offset is never written twice. It reduces p.unerased to the records that have
// unread pages. The entries of the others make the index stale.
func (s *scanner) omitUnerased(p *pack, unread []span) (rest []span) {
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()
	garbage := slices.SortedFunc(maps.Values(p.unerased), comparePositions)
	count := len(garbage)
	p.unerased = nil
	for _, run := range unread {
		for page := run.from; page < run.to; page++ {
			for len(garbage) > 0 && garbage[0].end() <= page {
				garbage = garbage[1:]
			}
			if len(garbage) > 0 && garbage[0].page <= page {
				p.addUnerased(garbage[0])
			} else {
				rest = appendPage(rest, page)
			}
		}
	}
	s.catalog.indexIsStale = s.catalog.indexIsStale || len(p.unerased) < count
	return rest
}

func (s *scanner) setScanError(p *pack, err error, unread []span) {
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()
	p.scanErr = err
	p.unread = unread
}

// ScanError returns an error while a pack that still exists has not been scanned. A block that Read does not find may
// then be in that pack.
func (s *Store) ScanError(dir durable.Dir) error { return s.scanner.findScanError(dir) }

func (s *scanner) findScanError(dir durable.Dir) error {
	for _, p := range s.catalog.selectPacks(func(p *pack) bool { return p.scanErr != nil }) {
		s.catalog.mu.Lock()
		cause, hasBadInode := p.scanErr, p.hasBadInode()
		s.catalog.mu.Unlock()
		if hasBadInode {
			return cause // RetryScans notices its deletion
		}
		if _, err := dir.Stat(p.path); cause != nil && !errors.Is(err, fs.ErrNotExist) {
			return cause
		}
	}
	return nil
}

// dropUnconfirmed drops the records that a file cannot have, given its data spans and size. It also drops the garbage,
// because the pack may have been restored since. It returns the rest, sorted.
func (s *scanner) dropUnconfirmed(known []record, spans []span, size int64) (kept []record) {
	slices.SortFunc(known, comparePositions)
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()
	for _, r := range known {
		for len(spans) > 0 && spans[0].to <= r.page {
			spans = spans[1:]
		}
		if r.state == live && len(spans) > 0 && spans[0].from <= r.page && offsetOf(r.end()) <= size {
			kept = append(kept, r)
			continue
		}
		if r.state == torn || r.state == dead {
			s.catalog.packs[r.slot].addUnerased(r) // until omitUnerased has the result of the scan
		} else {
			s.catalog.indexIsStale = true
		}
		s.catalog.deleteLocked(r)
	}
	return kept
}

// addFound enters the results of a scan into the table. It verifies the records that a crash may have torn.
func (s *scanner) addFound(p *pack, f *os.File, size int64, found []foundRecord) {
	durablePages := uint32(0)
	for _, r := range found {
		durablePages = max(durablePages, r.durable)
	}
	for _, at := range found {
		r := record{key: s.catalog.keyOf(at.hash), slot: p.slot, page: at.page, pages: at.pages()}
		if r.page >= durablePages || offsetOf(r.end()) > size {
			// A record that cannot be read is not known to be torn.
			intact, err := recordFile{File: f, head: at.header, page: r.page}.matchesChecksum()
			if err == nil {
				s.opts.OnProgress()
			}
			if !intact && err == nil {
				s.catalog.mu.Lock()
				s.catalog.quarantineLocked(at.hash, r)
				s.catalog.mu.Unlock()
				continue
			}
		}
		s.catalog.add(at.hash, r)
	}
}

// resolveDuplicates retires the live records that a newer record of the same block supersedes. It fails only if a
// sync does.
func (s *scanner) resolveDuplicates(dir durable.Dir) error {
	var previous record
	repeated := s.catalog.selectRecords(func(r record) bool {
		isRepeated := r.key == previous.key && previous.pages > 0 && previous.state == live
		previous = r
		return isRepeated
	})
	for _, r := range slices.CompactFunc(repeated, func(a, b record) bool { return a.key == b.key }) {
		s.catalog.mu.Lock()
		candidates := s.catalog.table.lookUp(r.key)
		s.catalog.mu.Unlock()

		groups := map[block.Hash][]record{}
		for _, c := range candidates {
			if f, err := s.catalog.openRecord(dir, c, os.O_RDONLY); err == nil {
				f.Close()
				s.opts.OnProgress()
				groups[f.head.hash] = append(groups[f.head.hash], c)
			}
		}
		for h, group := range groups {
			if err := s.retireSuperseded(dir, h, group); err != nil {
				return err
			}
		}
	}
	return nil
}

// retireSuperseded finds the newest intact record of block h, and retires all before it. records is ordered
// oldest first. A block has several live records if a crash has interrupted its replacement, or if an old pack
// was restored. It fails only if a sync does.
func (s *scanner) retireSuperseded(dir durable.Dir, h block.Hash, records []record) error {
	// Only a record that follows a live one has anything to supersede.
	oldestLive := slices.IndexFunc(records, func(r record) bool { return r.state == live })
	for i := len(records) - 1; oldestLive >= 0 && i > oldestLive; i-- {
		newest := records[i]
		if newest.state == torn || newest.state == erased {
			continue
		}

		// Retired records are erased, so their successor must first prove to be intact. If it cannot be read,
		// nothing is known, and all are kept. If it is damaged, the one before it gets its turn.
		f, err := s.catalog.openRecord(dir, newest, os.O_RDONLY)
		if err != nil {
			return nil
		}
		defer f.Close()
		intact, err := f.matchesChecksum()
		if err != nil {
			return nil
		} else if !intact {
			s.catalog.quarantineLive(h, newest)
			continue
		}

		// The block was removed, but that did not cover the older record, which a scan has found since. The
		// block therefore reappears, and must do so with its newest content. The saved index still calls that
		// record dead, so its stamp is durably expired first. After a crash, it could otherwise have the record
		// erased when the older ones are already gone.
		if newest.state == dead {
			if !s.opts.ReadOnly && expireStamps(f.File) == nil && !s.opts.NoSync {
				if err := step("sync", func() error { return durable.SyncFile(f.File) }); err != nil {
					return err
				}
			}
			s.catalog.changeState(h, newest, dead, live)
		}

		for _, older := range records[:i] {
			s.catalog.retire(h, older)
		}
		break
	}
	return nil
}
