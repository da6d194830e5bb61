package pack

import (
	"cmp"
	"errors"
	"io/fs"
	"math"
	"os"
	"slices"

	"granary/core/store/block"
	"granary/prod/internal/durable"
)

// walkPageMax is the number of records in a page of Walk.
const walkPageMax = 32 << 10

// List returns the hashes that begin with the byte shard, in no particular order, and perhaps repeatedly.
//
// Cost: a sequential read of the index.
func (s *Store) List(dir durable.Dir, shard byte) (hashes []block.Hash) {
	return s.listRecords(dir, s.selectLive(shard), shard)
}

func (s *Store) selectLive(shard byte) []record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table.appendShard(nil, int(shard), func(r record) bool { return r.state == live })
}

// OmitStored returns those of the given blocks of a shard that have no record, and perhaps some that compaction moves
// meanwhile. Like MayHave, it compares only keys. The records of a pack that could not be opened do not count.
//
// Cost: a stat of each pack.
func (s *Store) OmitStored(dir durable.Dir, shard byte, hashes []block.Hash) []block.Hash {
	records := s.selectLive(shard)
	s.mu.Lock()
	records = slices.DeleteFunc(records, func(r record) bool { return s.packs[r.slot].scanErr != nil })
	s.mu.Unlock()

	isStored := map[key]bool{}
	for _, r := range s.omitCutOff(dir, records) {
		isStored[r.key] = true
	}
	return slices.DeleteFunc(slices.Clone(hashes), func(h block.Hash) bool { return isStored[s.table.keyOf(h)] })
}

// listRecords returns the hashes of records that were live, even if compaction has moved them since.
func (s *Store) listRecords(dir durable.Dir, records []record, shard byte) (hashes []block.Hash) {
	for len(records) > 0 {
		found := s.identify(dir, slices.Clone(records), 0, math.MaxInt64, int(shard))
		for _, at := range found {
			hashes = append(hashes, at.Hash)
		}
		if len(found) == len(records) {
			break
		}
		records = s.findSuccessors(records)
	}
	return hashes
}

// findSuccessors returns the live records that may have replaced some of the given ones.
func (s *Store) findSuccessors(records []record) (successors []record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		if now, ok := s.table.get(r); ok && now == r {
			continue
		}
		for _, other := range s.table.lookUp(r.key) {
			if other.state == live && other.position() > r.position() {
				successors = append(successors, other)
			}
		}
	}
	return successors
}

// Position is the place of a record in a walk. It stays valid when the store is reopened.
type Position struct {
	Pack   uint64 // never zero
	Offset int64
	Hash   block.Hash
}

// Walk returns some records that follow a position, or none at the end. It begins at the zero Position, and visits the
// packs from the newest to the oldest, so that writes cannot prolong it. It can therefore miss a record that
// compaction verifies and moves meanwhile.
func (s *Store) Walk(dir durable.Dir, after Position) []Position {
	packs := s.selectPacks(func(p *pack) bool { return p.records > 0 && (after.Pack == 0 || p.rank() <= after.Pack) })
	for len(packs) > 0 {
		count, from, to := s.groupForWalk(packs)
		oldest, newest := packs[len(packs)-count], packs[len(packs)-1]
		packs = packs[:len(packs)-count]

		isResumed := newest.rank() == after.Pack
		records := s.selectRecords(func(r record) bool {
			return oldest.slot <= r.slot && r.slot <= newest.slot && r.state == live &&
				!(isResumed && r.slot == newest.slot && offsetOf(r.page) <= after.Offset)
		})
		slices.SortFunc(records, func(a, b record) int {
			return cmp.Or(cmp.Compare(b.slot, a.slot), cmp.Compare(a.page, b.page))
		})
		for page := range slices.Chunk(records, s.opts.walkPageMax) {
			if found := s.identify(dir, page, from, to, anyShard); len(found) > 0 {
				return found
			}
		}
	}
	return nil
}

// groupForWalk returns how many of the last packs it takes to fill a page of Walk, and the part of the index file that
// has their records. A page for each pack would cost a pass over the table for each.
func (s *Store) groupForWalk(packs []*pack) (count int, from, to int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from = math.MaxInt64
	for records := 0; count < len(packs) && records < s.opts.walkPageMax; count++ {
		p := packs[len(packs)-1-count]
		records += p.records
		if p.indexTo > 0 {
			from, to = min(from, p.indexFrom), max(to, p.indexTo)
		}
	}
	return count, from, to
}

const anyShard = -1

// identify returns the positions and hashes of live records, in their order, without those that have disappeared. The
// table has no hashes, so they come from the index between two offsets or, failing that, from the headers.
func (s *Store) identify(dir durable.Dir, records []record, from, to int64, shard int) []Position {
	records = s.omitCutOff(dir, records)
	if len(records) == 0 {
		return nil
	}
	type place struct {
		packID uint64
		page   uint32
	}
	wanted, found := make(map[place]int, len(records)), make([]Position, len(records))
	s.mu.Lock()
	packs, unsaved := s.packs, s.unsaved // taken first, because entries move from there to the file
	s.mu.Unlock()
	for i, r := range records {
		wanted[place{packs[r.slot].id, r.page}] = i
	}

	search := func(entries []byte, _ int64) {
		for ; len(entries) > 0; entries = entries[entrySize:] {
			if shard != anyShard && int(entries[0]) != shard {
				continue
			}
			e, ok := parseEntry(entries)
			i, isWanted := wanted[place{e.packID, e.page}]
			if ok && isWanted && e.kind == uint32(live) && s.table.keyOf(e.hash) == records[i].key {
				found[i] = Position{packs[records[i].slot].rank(), offsetOf(e.page), e.hash}
			}
		}
	}
	search(unsaved, 0)
	s.readIndex(dir, from, to, search)

	for i, r := range records {
		if found[i].Pack != 0 {
			continue
		}
		if h, ok := s.restoreEntry(dir, r); ok {
			found[i] = Position{packs[r.slot].rank(), offsetOf(r.page), h}
		}
	}
	return slices.DeleteFunc(found, func(at Position) bool { return at.Pack == 0 })
}

// omitCutOff drops the records whose packs have been deleted or truncated. They stay in the table, in case the files
// are put back.
func (s *Store) omitCutOff(dir durable.Dir, records []record) []record {
	sizes := map[uint32]int64{}
	return slices.DeleteFunc(records, func(r record) bool {
		size, ok := sizes[r.slot]
		if !ok {
			stat, err := dir.Stat(s.packOf(r).path)
			size = stat.Size
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				size = math.MaxInt64 // Read reports the error
			}
			sizes[r.slot] = size
		}
		return isCutOff(r, size)
	})
}

// restoreEntry reads the hash of a live record that the index has lost, and logs it again.
func (s *Store) restoreEntry(dir durable.Dir, r record) (h block.Hash, ok bool) {
	f, err := s.openRecord(dir, r, os.O_RDONLY)
	if (err == errBlank || err == errDamaged) && uint64(f.stat.Ino) == s.packOf(r).inode {
		s.forget(nil, r)
	}
	if err != nil {
		return h, false
	}
	f.Close()

	s.mu.Lock()
	defer s.mu.Unlock()
	if now, ok := s.table.get(r); !ok || now != r {
		return h, false
	}
	s.logLocked(f.head.hash, r)
	s.packs[r.slot].isChanged = true // its stamp may be lost too
	return f.head.hash, true
}
