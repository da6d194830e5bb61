package pack

import (
	"maps"
	"os"
	"slices"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// A record that fails its checksum may be the remainder of an interrupted write or erasure, which must not be visible.
// It may also be the damaged last copy of a block, which must not be erased. Such a record is quarantined: it is in
// neither the table nor the index, and its pack gets no stamp, so that each Open finds it again.

// quarantineLocked quarantines a record of block h that is not in the table.
func (s *Store) quarantineLocked(h block.Hash, r record) {
	if slices.Contains(s.quarantined[h], r) { // the pack is being scanned again
		return
	}
	s.quarantined[h] = append(s.quarantined[h], r)
	s.packs[r.slot].quarantined++
	s.packs[r.slot].isSuspect = true
}

// quarantineLive quarantines a record of block h if it is still live.
func (s *Store) quarantineLive(h block.Hash, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.state == live && s.forgetLocked(&h, r) {
		s.quarantineLocked(h, r)
	}
}

// releaseQuarantined leaves the quarantined records of a block to Maintain, which erases them.
func (s *Store) releaseQuarantined(h block.Hash) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.quarantined[h] {
		r.state = torn
		s.putLocked(r)
		s.logLocked(h, r)
		s.packs[r.slot].quarantined--
	}
	delete(s.quarantined, h)
}

// releaseRedundant releases the quarantined records of the blocks that also have an intact one.
func (s *Store) releaseRedundant(dir durable.Dir) {
	for _, h := range s.ListQuarantined() {
		isIntact := func(r record) bool {
			f, err := s.openRecord(dir, r, os.O_RDONLY)
			if err != nil {
				return false
			}
			defer f.Close()
			intact, _ := f.matchesChecksum()
			return intact && r.state == live && f.head.hash == h
		}
		if slices.ContainsFunc(s.lookUp(h), isIntact) {
			s.releaseQuarantined(h)
		}
	}
}

// IsQuarantined reports whether a block has an incomplete or damaged record that Read, List and Walk ignore. It is
// kept until the block is written or removed.
func (s *Store) IsQuarantined(h block.Hash) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.quarantined[h]) > 0
}

// ListQuarantined returns the blocks for which IsQuarantined is true, in no particular order.
func (s *Store) ListQuarantined() []block.Hash {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.quarantined))
}
