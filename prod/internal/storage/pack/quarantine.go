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
func (c *catalog) quarantineLocked(h block.Hash, r record) {
	if slices.Contains(c.quarantined[h], r) { // the pack is being scanned again
		return
	}
	c.quarantined[h] = append(c.quarantined[h], r)
	c.packs[r.slot].quarantined++
	c.packs[r.slot].isSuspect = true
}

// quarantineLive quarantines a record of block h if it is still live.
func (c *catalog) quarantineLive(h block.Hash, r record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.state == live && c.forgetLocked(&h, r) {
		c.quarantineLocked(h, r)
	}
}

// releaseQuarantined leaves the quarantined records of a block to Maintain, which erases them.
func (c *catalog) releaseQuarantined(h block.Hash) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.quarantined[h] {
		r.state = torn
		c.putLocked(r)
		c.logLocked(h, r)
		c.packs[r.slot].quarantined--
	}
	delete(c.quarantined, h)
}

// releaseRedundant releases the quarantined records of the blocks that also have an intact one.
func (s *scanner) releaseRedundant(dir durable.Dir) {
	for _, h := range s.catalog.listQuarantined() {
		isIntact := func(r record) bool {
			f, err := s.catalog.openRecord(dir, r, os.O_RDONLY)
			if err != nil {
				return false
			}
			defer f.Close()
			intact, _ := f.matchesChecksum()
			return intact && r.state == live && f.head.hash == h
		}
		if slices.ContainsFunc(s.catalog.lookUp(h), isIntact) {
			s.catalog.releaseQuarantined(h)
		}
	}
}

// IsQuarantined reports whether a block has an incomplete or damaged record that Read, List and Walk ignore. It is
// kept until the block is written or removed.
func (s *Store) IsQuarantined(h block.Hash) bool { return s.catalog.isQuarantined(h) }

func (c *catalog) isQuarantined(h block.Hash) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.quarantined[h]) > 0
}

// ListQuarantined returns the blocks for which IsQuarantined is true, in no particular order.
func (s *Store) ListQuarantined() []block.Hash { return s.catalog.listQuarantined() }

func (c *catalog) listQuarantined() []block.Hash {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.quarantined))
}
