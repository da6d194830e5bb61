package pack

import (
	"cmp"
	"errors"
	"io/fs"
	"math"
	"os"
	"slices"
	"time"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

const (
	// walkPageMax is the number of records in a page of Walk.
	walkPageMax = 32 << 10
	// listGroupShards is the number of shards for which List reads the index at a time.
	listGroupShards = 16
	// searchStatTTL is how long OmitStored relies on the size of a pack.
	searchStatTTL = time.Minute
)

// lister enumerates the stored blocks. The table has only their keys, so it finds the hashes in the index.
type lister struct {
	opts    *Options
	catalog *catalog
	index   *indexFile

	// catalog.mu guards these.
	listAhead     map[byte][]byte // index entries by shard; see readShardEntries
	search        int             // counts the searches of OmitStored
	searchBegan   time.Time
	searchedShard byte
}

// List returns the hashes that begin with the byte shard, in order.
//
// Cost: a sequential read of the index, which also serves the first calls for up to 15 following shards.
func (s *Store) List(dir durable.Dir, shard byte) (hashes []block.Hash) {
	hashes = s.lister.listRecords(dir, s.catalog.selectLive(shard), shard)
	slices.SortFunc(hashes, block.Hash.Compare)
	return slices.Compact(hashes)
}

// CheckListing returns a read error that may have kept a block out of listed, the result of List for a shard.
func (s *Store) CheckListing(dir durable.Dir, shard byte, listed []block.Hash) error {
	if err := s.ScanError(dir); durable.IsReadError(err) {
		return err
	}

	// List omits a record if it can read neither its index entry nor its header.
	isListed := make(map[key]bool, len(listed))
	for _, h := range listed {
		isListed[s.catalog.keyOf(h)] = true
	}
	for _, r := range s.catalog.selectLive(shard) {
		if isListed[r.key] {
			continue
		}
		if f, err := s.catalog.openRecord(dir, r, os.O_RDONLY); err == nil {
			f.Close()
		} else if durable.IsReadError(err) {
			return err
		}
	}
	return nil
}

// OmitStored returns those of the given blocks of a shard that have no record, and perhaps some that compaction moves
// meanwhile. Like MayHave, it compares only keys. The records of a pack that could not be opened do not count.
//
// Calls for ascending shards count as one search, which checks the size of each pack only once a minute, unless
// another operation finds the pack deleted or truncated.
func (s *Store) OmitStored(dir durable.Dir, shard byte, hashes []block.Hash) (rest []block.Hash) {
	s.lister.advanceSearch(shard)
	isStored := func(r record) bool { return r.state == live && s.lister.isWithinFile(dir, r) }
	for _, h := range hashes {
		if !slices.ContainsFunc(s.catalog.lookUp(h), isStored) {
			rest = append(rest, h)
		}
	}
	return rest
}

// advanceSearch continues the current search with a shard, or begins a new one.
func (l *lister) advanceSearch(shard byte) {
	l.catalog.mu.Lock()
	if shard <= l.searchedShard || time.Since(l.searchBegan) > searchStatTTL {
		l.search, l.searchBegan = l.search+1, time.Now()
	}
	l.searchedShard = shard
	l.catalog.mu.Unlock()
}

// isWithinFile reports whether the pack of a record has been scanned, and is long enough to contain the record.
func (l *lister) isWithinFile(dir durable.Dir, r record) bool {
	l.catalog.mu.Lock()
	p := l.catalog.packs[r.slot]
	search := l.search
	expected := p.size
	isScanned := p.scanErr == nil || p.unread != nil
	isComplete := p.lacking == 0 && p.completeIn == search
	l.catalog.mu.Unlock()
	if !isScanned || isComplete {
		return isScanned
	}

	size := measurePack(dir, p)
	if size >= expected {
		l.catalog.mu.Lock()
		p.completeIn = search
		l.catalog.mu.Unlock()
	}
	return !isCutOff(r, size)
}

// measurePack returns the size of a pack's file, which is 0 if it is missing, and unlimited after any other error.
func measurePack(dir durable.Dir, p *pack) int64 {
	stat, err := dir.Stat(p.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return math.MaxInt64 // Read reports the error
	}
	return stat.Size
}

// readShardEntries passes the index entries of a shard to search, which reports whether it has found all that it needs.
//
// Callers list the shards in order, so the entries of the next shards are kept until they are used. They can be
// incomplete by then, but not wrong, because a place in a pack never gets another hash.
func (l *lister) readShardEntries(dir durable.Dir, shard byte, search func(entries []byte) bool) {
	l.catalog.mu.Lock()
	kept := l.listAhead[shard]
	delete(l.listAhead, shard)
	l.catalog.mu.Unlock()
	if search(kept) {
		return
	}

	group := map[byte][]byte{}
	l.index.readEntries(dir, 0, math.MaxInt64, func(entries []byte, _ int64) {
		for entry := range slices.Chunk(entries, entrySize) {
			if other := entry[0]; other >= shard && int(other-shard) < listGroupShards {
				group[other] = append(group[other], entry...)
			}
		}
	})
	search(group[shard])
	delete(group, shard)

	l.catalog.mu.Lock()
	defer l.catalog.mu.Unlock()
	l.listAhead = group
}

// listRecords returns the hashes of records that were live, even if compaction has moved them since.
func (l *lister) listRecords(dir durable.Dir, records []record, shard byte) (hashes []block.Hash) {
	for len(records) > 0 {
		found := l.identify(dir, slices.Clone(records), math.MaxInt64, func(search func([]byte) bool) {
			l.readShardEntries(dir, shard, search)
		})
		for _, at := range found {
			hashes = append(hashes, at.Hash)
		}
		if len(found) == len(records) {
			break
		}
		records = l.catalog.findSuccessors(records)
	}
	return hashes
}

// findSuccessors returns the live records that may have replaced some of the given ones.
func (c *catalog) findSuccessors(records []record) (successors []record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range records {
		for _, other := range c.table.lookUp(r.key) {
			if other.state == live && other.position() > r.position() {
				successors = append(successors, other)
			}
		}
	}
	return successors
}

// Position is the place of a record in a walk. Its Pack is never zero. It stays valid when the store is
// reopened.
type Position = block.Position

// Walk returns some records that follow a position, or none at the end. It begins at the zero Position, and visits the
// packs from the newest to the oldest, so that writes cannot prolong it. It can therefore miss a record that
// compaction verifies and moves meanwhile.
func (s *Store) Walk(dir durable.Dir, after Position) []Position {
	return s.lister.walkPage(dir, after)
}

func (l *lister) walkPage(dir durable.Dir, after Position) []Position {
	packs := l.catalog.selectPacks(func(p *pack) bool {
		return p.records > 0 && (after.Pack == 0 || p.rank() <= after.Pack)
	})
	for len(packs) > 0 {
		count, from, to := l.groupForWalk(packs)
		oldest, newest := packs[len(packs)-count], packs[len(packs)-1]
		packs = packs[:len(packs)-count]

		isResumed := newest.rank() == after.Pack
		records := l.catalog.selectRecords(func(r record) bool {
			return oldest.slot <= r.slot && r.slot <= newest.slot && r.state == live &&
				!(isResumed && r.slot == newest.slot && offsetOf(r.page) <= after.Offset)
		})
		slices.SortFunc(records, func(a, b record) int {
			return cmp.Or(cmp.Compare(b.slot, a.slot), cmp.Compare(a.page, b.page))
		})
		for page := range slices.Chunk(records, l.opts.walkPageMax) {
			if found := l.identifyInRange(dir, page, from, to); len(found) > 0 {
				return found
			}
		}
	}
	return nil
}

// groupForWalk returns how many of the last packs it takes to fill a page of Walk, and the part of the index file that
// has their records. A page for each pack would cost a pass over the table for each.
func (l *lister) groupForWalk(packs []*pack) (count int, from, to int64) {
	l.catalog.mu.Lock()
	defer l.catalog.mu.Unlock()
	from = math.MaxInt64
	for records := 0; count < len(packs) && records < l.opts.walkPageMax; count++ {
		p := packs[len(packs)-1-count]
		records += p.records
		if p.indexTo > 0 {
			from, to = min(from, p.indexFrom), max(to, p.indexTo)
		}
	}
	return count, from, to
}

// identifyRecord is identify for a single record.
func (l *lister) identifyRecord(dir durable.Dir, r record) []Position {
	_, from, to := l.groupForWalk([]*pack{l.catalog.packOf(r)})
	return l.identifyInRange(dir, []record{r}, from, to)
}

// identifyInRange is identify for records whose entries lie between two offsets of the index. It takes a bounded time.
func (l *lister) identifyInRange(dir durable.Dir, records []record, from, to int64) []Position {
	return l.identify(dir, records, l.opts.phaseTimeMax, func(search func([]byte) bool) {
		l.index.readEntries(dir, from, to, func(entries []byte, _ int64) { search(entries) })
	})
}

// identify returns the positions and hashes of live records, in their order, without those that have disappeared. The
// table has no hashes, so they come from the entries that readEntries passes to search or, failing that, from the
// headers. Once it has read headers for headerTimeMax, it returns only the records so far, but at least one.
func (l *lister) identify(dir durable.Dir, records []record, headerTimeMax time.Duration,
	readEntries func(search func(entries []byte) (isComplete bool))) []Position {
	records = l.omitCutOff(dir, records)
	if len(records) == 0 {
		return nil
	}
	type place struct {
		packID uint64
		page   uint32
	}
	wanted, found := make(map[place]int, len(records)), make([]Position, len(records))
	l.catalog.mu.Lock()
	packs, unsaved := l.catalog.packs, l.catalog.unsaved // taken first, because entries move from there to the file
	l.catalog.mu.Unlock()
	for i, r := range records {
		wanted[place{packs[r.slot].id, r.page}] = i
	}

	search := func(entries []byte) bool {
		for ; len(entries) > 0; entries = entries[entrySize:] {
			e, ok := parseEntry(entries)
			i, isWanted := wanted[place{e.packID, e.page}]
			if ok && isWanted && e.kind == uint32(live) && l.catalog.keyOf(e.hash) == records[i].key {
				found[i] = Position{Pack: packs[records[i].slot].rank(), Offset: offsetOf(e.page), Hash: e.hash}
				delete(wanted, place{e.packID, e.page})
			}
		}
		return len(wanted) == 0
	}
	search(unsaved)
	readEntries(search)

	began := time.Now()
	for i, r := range records {
		if found[i].Pack != 0 {
			continue
		}
		if h, ok := l.restoreEntry(dir, r); ok {
			found[i] = Position{Pack: packs[r.slot].rank(), Offset: offsetOf(r.page), Hash: h}
			if time.Since(began) > headerTimeMax {
				found = found[:i+1]
				break
			}
		}
	}

	l.catalog.mu.Lock()
	defer l.catalog.mu.Unlock()
	for i, at := range found {
		if l.catalog.isSupersededLocked(at.Hash, records[i]) {
			found[i] = Position{}
		}
	}
	return slices.DeleteFunc(found, func(at Position) bool { return at.Pack == 0 })
}

// omitCutOff drops the records whose packs have been deleted or truncated. They stay in the table, in case the files
// are put back.
func (l *lister) omitCutOff(dir durable.Dir, records []record) []record {
	sizes := map[uint32]int64{}
	return slices.DeleteFunc(records, func(r record) bool {
		size, ok := sizes[r.slot]
		if !ok {
			size = measurePack(dir, l.catalog.packOf(r))
			sizes[r.slot] = size
		}
		return isCutOff(r, size)
	})
}

// restoreEntry reads the hash of a live record that the index has lost, and logs it again.
func (l *lister) restoreEntry(dir durable.Dir, r record) (h block.Hash, ok bool) {
	f, err := l.catalog.openRecord(dir, r, os.O_RDONLY)
	if (err == errBlank || err == errDamaged) && uint64(f.stat.Ino) == l.catalog.packOf(r).inode {
		l.catalog.forget(nil, r)
	}
	if err != nil {
		return h, false
	}
	f.Close()

	l.catalog.mu.Lock()
	defer l.catalog.mu.Unlock()
	if now, ok := l.catalog.table.get(r); !ok || now != r {
		return h, false
	}
	l.catalog.logLocked(f.head.hash, r)
	l.catalog.packs[r.slot].isChanged = true // its stamp may be lost too
	return f.head.hash, true
}
