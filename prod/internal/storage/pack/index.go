package pack

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// The index is a log of entries, each of which is valid on its own:
//
//	hash(32) | be64 pack ID | be32 page | be32 pages | be32 kind | be32 CRC-32C of the preceding bytes
//
// The kind is the new state of a record, where erased means that the record is gone, or kindStamp.
const (
	indexName = "INDEX"
	entrySize = 56
	kindStamp = 4 // the hash begins with the result of computeStamp

	// smallWriteMax is how much may be added to the index at a time without regard to free space, in bytes.
	smallWriteMax = 1 << 20
	// indexExtentSize is the unit in which space is reserved for an index that is at least this large, in bytes.
	indexExtentSize = 2 << 20
	// indexReadAhead is how much of the index is requested at a time, in bytes.
	indexReadAhead = 8 << 20
	// slackMax is the number of obsolete entries that never justify a rewrite.
	slackMax = 4096
)

type indexEntry struct {
	hash              block.Hash
	packID            uint64
	page, pages, kind uint32
}

func (e indexEntry) appendTo(raw []byte) []byte {
	start := len(raw)
	raw = binary.BigEndian.AppendUint64(append(raw, e.hash[:]...), e.packID)
	raw = binary.BigEndian.AppendUint32(raw, e.page)
	raw = binary.BigEndian.AppendUint32(raw, e.pages)
	raw = binary.BigEndian.AppendUint32(raw, e.kind)
	return binary.BigEndian.AppendUint32(raw, crc32.Checksum(raw[start:], castagnoli))
}

// parseEntry decodes entrySize bytes.
func parseEntry(raw []byte) (e indexEntry, ok bool) {
	e = indexEntry{block.Hash(raw), binary.BigEndian.Uint64(raw[32:]), binary.BigEndian.Uint32(raw[40:]),
		binary.BigEndian.Uint32(raw[44:]), binary.BigEndian.Uint32(raw[48:])}
	isRecord := e.kind <= uint32(erased) && e.page < pagesMax && e.pages > 0 && e.pages < 1<<18
	isIntact := binary.BigEndian.Uint32(raw[52:]) == crc32.Checksum(raw[:52], castagnoli)
	return e, (isRecord || e.kind == kindStamp) && isIntact
}

// computeStamp summarizes a pack's file together with the digest of its records. If Open arrives at the stamp that the
// index has, then no entry of the pack is missing or damaged, and the file has not changed since.
func computeStamp(stat unix.Stat_t, digest uint64) uint64 {
	for _, field := range []uint64{uint64(stat.Ino), uint64(stat.Size), uint64(stat.Mtim.Nano())} {
		digest = mix(digest ^ field)
	}
	return digest
}

// expireStamps gives a pack a modification time that it has never had, so that no existing index has a valid stamp for
// it. The time has a random part, because a power cut can undo an earlier change.
func expireStamps(f *os.File) error {
	const resolutionMax = 2 * time.Second // of FAT
	stat, err := statFile(f)
	if err != nil {
		return err
	}
	later := stat.Mtim.Nano() + int64(resolutionMax+rand.N(time.Second))
	return unix.Futimes(int(f.Fd()), []unix.Timeval{unix.NsecToTimeval(stat.Atim.Nano()), unix.NsecToTimeval(later)})
}

func (p *pack) stampEntry() indexEntry {
	e := indexEntry{packID: p.id, kind: kindStamp}
	binary.BigEndian.PutUint64(e.hash[:], p.stamp)
	return e
}

// indexFile loads the catalog from the index, saves its changes there, and rewrites the file when necessary.
type indexFile struct {
	opts    *Options
	catalog *catalog
	syncer  *syncer

	// Store.maintainMu guards these, and all writes to the file. readEntries needs no lock.
	size    int64         // in bytes, as far as known
	saveErr error         // the result of the last attempt to write the file
	rewrite *indexRewrite // nil unless one is in progress; changes also need catalog.mu
}

func (x *indexFile) path() string { return filepath.Join(x.opts.Dir, indexName) }

func (c *catalog) recordOf(p *pack, e indexEntry) record {
	return record{key: c.keyOf(e.hash), slot: p.slot, page: e.page, pages: e.pages, state: state(e.kind)}
}

// noteEntry widens the part of the index file that has the live records of a pack.
func (p *pack) noteEntry(e indexEntry, offset int64) {
	if e.kind != uint32(live) {
		return
	}
	if p.indexTo == 0 || offset < p.indexFrom {
		p.indexFrom = offset
	}
	p.indexTo = max(p.indexTo, offset+entrySize)
}

// readEntries passes the entries between two offsets of the index file to visit, many at a time, and returns the size
// of the file. It skips whatever it cannot read.
func (x *indexFile) readEntries(dir durable.Dir, from, to int64, visit func(entries []byte, offset int64)) int64 {
	f, err := dir.Open(x.path())
	if err != nil {
		return 0
	}
	defer f.Close()
	stat, _ := statFile(f)
	to = min(to, stat.Size)
	chunk := make([]byte, max(0, min(to-from, 4096*entrySize)))
	for requested := from; from < to; from += int64(len(chunk)) {
		// On a busy hard disk, each of the kernel's own small requests would wait for several seeks.
		if requested < min(to, from+indexReadAhead) {
			prefetch(f, requested, min(indexReadAhead, to-requested))
			requested += indexReadAhead
		}
		n, _ := f.ReadAt(chunk[:min(int64(len(chunk)), to-from)], from)
		visit(chunk[:n-n%entrySize], from)
	}
	if x.opts.Cache.isActive() {
		warmup.Evict(f, 0, 0)
	}
	return stat.Size
}

// forEachEntryLocked calls visit for the valid entries that concern an existing pack.
func (c *catalog) forEachEntryLocked(entries []byte, offset int64, visit func(p *pack, e indexEntry, offset int64)) {
	for at := 0; at < len(entries); at += entrySize {
		e, ok := parseEntry(entries[at:])
		if p := c.byID[e.packID]; ok && p != nil {
			visit(p, e, offset+int64(at))
		}
	}
}

// loadTable replays the index. It runs before the store is shared.
//
// Inserting each entry at its place in a large table would miss the CPU's cache many times. The entries are therefore
// only appended to their buckets at first, and then replayed one bucket at a time.
func (x *indexFile) loadTable(dir durable.Dir) {
	x.size = x.readEntries(dir, 0, math.MaxInt64, func(entries []byte, offset int64) {
		x.opts.OnProgress()
		x.catalog.forEachEntryLocked(entries, offset, func(p *pack, e indexEntry, offset int64) {
			if e.kind == kindStamp {
				p.stamp = binary.BigEndian.Uint64(e.hash[:])
				return
			}
			r := x.catalog.recordOf(p, e)
			x.catalog.table.buckets[r.key>>32] = append(x.catalog.table.buckets[r.key>>32], r.compress())
			p.noteEntry(e, offset)
		})
	})

	var order []uint64
	var scratch []packedRecord
	for bucket := range x.catalog.table.buckets {
		log := x.catalog.table.buckets[bucket]
		if len(log) == 0 {
			continue
		}

		// Sort by key, but keep the entries of each key in the order of the index.
		order = order[:0]
		for i, entry := range log {
			order = append(order, uint64(entry.tag)<<32|uint64(i))
		}
		slices.Sort(order)

		scratch = slices.Grow(scratch, len(log))
		x.catalog.table.buckets[bucket] = scratch
		for _, item := range order {
			x.catalog.replayEntry(log[uint32(item)].expand(bucket))
		}
		x.catalog.table.buckets[bucket] = append([]packedRecord(nil), x.catalog.table.buckets[bucket]...)
		x.opts.OnProgress()
	}
}

func (c *catalog) replayEntry(r record) {
	switch {
	case r.state == erased:
		c.deleteLocked(r)
	case c.table.appendIfLast(r):
		c.packs[r.slot].account(r, 1)
	default:
		c.putLocked(r)
	}
}

// needsSaveLocked reports whether the file lags behind the table, or is being rewritten.
func (x *indexFile) needsSaveLocked() bool {
	return len(x.catalog.unsaved) > 0 || x.catalog.indexIsStale || x.rewrite != nil
}

// save stamps the packs that have changed, writes the unsaved entries, and performs one step of a rewrite if that
// is needed. A failure only makes the next Open slower.
func (x *indexFile) save(dir durable.Dir) {
	for _, p := range x.catalog.selectPacks((*pack).needsStamp) {
		x.stampPack(dir, p)
	}
	x.catalog.mu.Lock()
	needed := x.catalog.countNeededEntriesLocked() * entrySize
	isStale := x.catalog.indexIsStale
	isSaved := len(x.catalog.unsaved) == 0
	x.catalog.mu.Unlock()
	if isSaved && !isStale && x.rewrite == nil {
		return
	}

	// Another link belongs to a backup, whose index must not learn of later removals.
	stat, _ := dir.Stat(x.path())
	isBloated := x.size > 2*needed+slackMax*entrySize
	canAppend := stat.Nlink <= 1 && x.saveErr == nil
	needsRewrite := isStale || isBloated || !canAppend
	err := step("index", func() error {
		if x.rewrite == nil && needsRewrite && x.opts.HasRoom(needed) {
			x.beginRewrite(stat.Size)
		}
		if x.rewrite == nil {
			return x.appendUnsaved(dir)
		}

		isDone, err := x.continueRewrite(dir)
		switch {
		case err != nil:
			x.abandonRewrite(dir)
			return err
		case isDone:
			return nil
		case canAppend:
			return x.appendUnsaved(dir) // a crash or a stop may come before the end of the rewrite
		}
		return x.saveErr
	})
	if err != nil && x.saveErr == nil {
		x.opts.Warn("cannot save the index of the packs, so the next start may be slow", "err", err)
	}
	x.saveErr = err
}

// countNeededEntriesLocked estimates the number of entries that a rewrite keeps.
func (c *catalog) countNeededEntriesLocked() int64 {
	count := c.table.len + len(c.packs)
	for _, p := range c.packs {
		count += 2 * len(p.unerased) // a live and a dead entry
	}
	return int64(count)
}

// stampPack logs a stamp, provided that the file's size and time go with the records in the table.
func (x *indexFile) stampPack(dir durable.Dir, p *pack) {
	x.catalog.mu.Lock()
	digest := p.digest
	next := p.next
	isIdle := p.appends == 0
	hasGarbage := p.garbage > 0
	x.catalog.mu.Unlock()

	// A deferred removal leaves no trace in the pack, so an index from before it would stay valid beside this one.
	// No sync is needed: if the new time is lost, so is the stamp.
	if hasGarbage {
		f, err := dir.Open(p.path)
		if err != nil {
			return
		}
		if errors.Join(expireStamps(f), f.Close()) != nil {
			return
		}
	}
	stat, err := dir.Stat(p.path)

	x.catalog.mu.Lock()
	defer x.catalog.mu.Unlock()
	isQuiet := isIdle && p.appends == 0 && p.next == next && p.digest == digest && !p.isSuspect
	isQuiet = isQuiet && x.syncer.failure.Get() == nil // or else the file has a record that the table lacks
	if err == nil && isQuiet && uint64(stat.Ino) == p.inode && stat.Size == p.size {
		p.stamp, p.isChanged = computeStamp(stat, digest), false
		x.catalog.unsaved = p.stampEntry().appendTo(x.catalog.unsaved)
	}
}

// appendUnsaved adds the unsaved entries to the index file.
func (x *indexFile) appendUnsaved(dir durable.Dir) error {
	x.catalog.mu.Lock()
	entries := x.catalog.unsaved
	x.catalog.mu.Unlock()
	if len(entries) == 0 {
		return nil
	}
	if len(entries) > smallWriteMax && !x.opts.HasRoom(int64(len(entries))) {
		return unix.ENOSPC
	}

	f, err := dir.OpenFile(x.path(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	stat, err := statFile(f)
	if err != nil {
		return err
	} else if stat.Nlink > 1 {
		return errors.New("the index has other hard links, and there is no room for a copy")
	}
	offset := stat.Size - stat.Size%entrySize

	// Small appends between those to the packs would scatter the index, and a start would need a seek for every few
	// pages of it.
	end := offset + int64(len(entries))
	if end/indexExtentSize > offset/indexExtentSize && x.opts.HasRoom(indexExtentSize) {
		preallocate(f, end-end%indexExtentSize, indexExtentSize)
	}
	if _, err := f.WriteAt(entries, offset); err != nil {
		return err
	}
	x.size = end
	if x.rewrite != nil {
		x.rewrite.appended = append(x.rewrite.appended, entries...)
	}

	x.catalog.mu.Lock()
	x.catalog.forEachEntryLocked(entries, offset, (*pack).noteEntry)
	x.catalog.unsaved = append([]byte(nil), x.catalog.unsaved[len(entries):]...)
	x.catalog.mu.Unlock()
	return x.syncIndex(f)
}

// syncIndex bounds the scan after a power failure. Its own failure does not endanger any record.
func (x *indexFile) syncIndex(f *os.File) error {
	if x.opts.NoSync {
		return nil
	}
	return durable.SyncData(f)
}

func (c *catalog) isEntryCurrentLocked(p *pack, e indexEntry) bool {
	if e.kind == kindStamp {
		return e == p.stampEntry()
	}
	if _, ok := p.unerased[e.page]; ok {
		return true // all entries of the page, because the last one may name another block with the same key
	}
	r := c.recordOf(p, e)
	now, ok := c.table.get(r)
	return ok && now == r
}
