package pack

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
	"granary/prod/internal/durable"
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

func (s *Store) indexPath() string { return filepath.Join(s.opts.Dir, indexName) }

func (s *Store) logLocked(h block.Hash, r record) {
	s.unsaved = indexEntry{h, s.packs[r.slot].id, r.page, r.pages, uint32(r.state)}.appendTo(s.unsaved)
}

func (s *Store) unsavedSize() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.unsaved)
}

func (s *Store) recordOf(p *pack, e indexEntry) record {
	return record{key: s.table.keyOf(e.hash), slot: p.slot, page: e.page, pages: e.pages, state: state(e.kind)}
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

// readIndex passes the entries between two offsets of the index file to visit, many at a time, and returns the size of
// the file. It skips whatever it cannot read.
func (s *Store) readIndex(dir durable.Dir, from, to int64, visit func(entries []byte, offset int64)) int64 {
	f, err := dir.Open(s.indexPath())
	if err != nil {
		return 0
	}
	defer f.Close()
	stat, _ := statFile(f)
	to = min(to, stat.Size)
	chunk := make([]byte, max(0, min(to-from, 4096*entrySize)))
	for ; from < to; from += int64(len(chunk)) {
		n, _ := f.ReadAt(chunk[:min(int64(len(chunk)), to-from)], from)
		visit(chunk[:n-n%entrySize], from)
	}
	return stat.Size
}

// forEachEntryLocked calls visit for the valid entries that concern an existing pack.
func (s *Store) forEachEntryLocked(entries []byte, offset int64, visit func(p *pack, e indexEntry, offset int64)) {
	for at := 0; at < len(entries); at += entrySize {
		if e, ok := parseEntry(entries[at:]); ok && s.byID[e.packID] != nil {
			visit(s.byID[e.packID], e, offset+int64(at))
		}
	}
}

// loadIndex replays the index. It runs before the store is shared.
func (s *Store) loadIndex(dir durable.Dir) {
	s.indexSize = s.readIndex(dir, 0, math.MaxInt64, func(entries []byte, offset int64) {
		s.opts.OnProgress()
		s.forEachEntryLocked(entries, offset, func(p *pack, e indexEntry, offset int64) {
			switch e.kind {
			case kindStamp:
				p.stamp = binary.BigEndian.Uint64(e.hash[:])
			case uint32(erased):
				s.deleteLocked(s.recordOf(p, e))
			default:
				s.putLocked(s.recordOf(p, e))
				p.noteEntry(e, offset)
			}
		})
	})
}

// saveIndex stamps the packs that have changed, and writes the unsaved entries. A failure only makes the next Open
// slower.
func (s *Store) saveIndex(dir durable.Dir) {
	for _, p := range s.selectPacks((*pack).needsStamp) {
		s.stampPack(dir, p)
	}
	s.mu.Lock()
	needed, isStale, isSaved := int64(s.table.len+len(s.packs))*entrySize, s.indexIsStale, len(s.unsaved) == 0
	s.mu.Unlock()
	if isSaved && !isStale {
		return
	}

	// Another link belongs to a backup, whose index must not learn of later removals.
	stat, _ := dir.Stat(s.indexPath())
	isBloated := s.indexSize > 2*needed+slackMax*entrySize
	err := step("index", func() error {
		if (isStale || isBloated || stat.Nlink > 1 || s.indexErr != nil) && s.opts.HasRoom(needed) {
			return s.rewriteIndex(dir)
		}
		return s.appendIndex(dir)
	})
	if err != nil && s.indexErr == nil {
		s.opts.Warn("cannot save the index of the packs, so the next start may be slow", "err", err)
	}
	s.indexErr = err
}

// stampPack logs a stamp, provided that the file's size and time go with the records in the table.
func (s *Store) stampPack(dir durable.Dir, p *pack) {
	s.mu.Lock()
	digest, next, isIdle, hasGarbage := p.digest, p.next, p.appends == 0, p.garbage > 0
	s.mu.Unlock()

	// A deferred removal leaves no trace in the pack, so an index from before it would stay valid beside this one.
	// No sync is needed: if the new time is lost, so is the stamp.
	if hasGarbage {
		f, err := dir.Open(p.path)
		if err != nil || errors.Join(expireStamps(f), f.Close()) != nil {
			return
		}
	}
	stat, err := dir.Stat(p.path)

	s.mu.Lock()
	defer s.mu.Unlock()
	isQuiet := isIdle && p.appends == 0 && p.next == next && p.digest == digest && !p.isSuspect
	isQuiet = isQuiet && s.failureErr() == nil // or else the file has a record that the table lacks
	if err == nil && isQuiet && uint64(stat.Ino) == p.inode && stat.Size == p.size {
		p.stamp, p.isChanged = computeStamp(stat, digest), false
		s.unsaved = p.stampEntry().appendTo(s.unsaved)
	}
}

// appendIndex adds the unsaved entries to the index file.
func (s *Store) appendIndex(dir durable.Dir) error {
	s.mu.Lock()
	entries := s.unsaved
	s.mu.Unlock()
	if len(entries) == 0 {
		return nil
	}
	if len(entries) > smallWriteMax && !s.opts.HasRoom(int64(len(entries))) {
		return unix.ENOSPC
	}

	f, err := dir.OpenFile(s.indexPath(), os.O_WRONLY|os.O_CREATE, 0o600)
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
	if _, err := f.WriteAt(entries, offset); err != nil {
		return err
	}
	s.indexSize = offset + int64(len(entries))

	s.mu.Lock()
	s.forEachEntryLocked(entries, offset, (*pack).noteEntry)
	s.unsaved = append([]byte(nil), s.unsaved[len(entries):]...)
	s.mu.Unlock()
	return s.syncIndex(f)
}

// syncIndex bounds the scan after a power failure. Its own failure does not endanger any record.
func (s *Store) syncIndex(f *os.File) error {
	if s.opts.NoSync {
		return nil
	}
	return durable.SyncData(f)
}

// rewriteIndex replaces the index file with one that has only the entries that agree with the table.
func (s *Store) rewriteIndex(dir durable.Dir) (err error) {
	temp := s.indexPath() + ".tmp"
	_ = dir.Remove(temp) // it may have other links too
	f, err := dir.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()

	s.mu.Lock()
	unsaved, wasStale := s.unsaved, s.indexIsStale
	s.indexIsStale = false
	s.mu.Unlock()

	// Records that change during the copy get new entries, which stay unsaved.
	w, size := bufio.NewWriter(f), int64(0)
	ranges := map[*pack]*pack{} // only indexFrom and indexTo of the values are used
	var kept []byte
	copyCurrent := func(entries []byte, _ int64) {
		s.mu.Lock()
		s.forEachEntryLocked(entries, 0, func(p *pack, e indexEntry, _ int64) {
			if !s.isEntryCurrentLocked(p, e) {
				return
			}
			if ranges[p] == nil {
				ranges[p] = &pack{}
			}
			ranges[p].noteEntry(e, size+int64(len(kept)))
			kept = e.appendTo(kept)
		})
		s.mu.Unlock()
		w.Write(kept) // Flush returns the error
		size, kept = size+int64(len(kept)), kept[:0]
	}
	s.readIndex(dir, 0, math.MaxInt64, copyCurrent)
	copyCurrent(unsaved, 0)

	err = errors.Join(w.Flush(), s.syncIndex(f))
	if err == nil {
		err = dir.Rename(temp, s.indexPath())
	}
	if err != nil {
		_ = dir.Remove(temp)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.indexIsStale = s.indexIsStale || wasStale
		return err
	}
	s.indexSize, s.unsaved = size, append([]byte(nil), s.unsaved[len(unsaved):]...)
	for p, r := range ranges {
		p.indexFrom, p.indexTo = r.indexFrom, r.indexTo
	}
	return nil
}

func (s *Store) isEntryCurrentLocked(p *pack, e indexEntry) bool {
	if e.kind == kindStamp {
		return e == p.stampEntry()
	}
	r := s.recordOf(p, e)
	now, ok := s.table.get(r)
	return ok && now == r
}
