package pack

import (
	"cmp"
	"context"
	"slices"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// removeSuperseded removes the records that a durable write has replaced. The caller must have locked the block.
//
// If they have the length of the new one, a client has probably uploaded content that the disk already had. Reading and
// erasing them would make that upload slower than others, and so reveal it. They are therefore left to Maintain or,
// after a restart, to Open.
func (e *eraser) removeSuperseded(dir durable.Dir, w pendingWrite, older []record) {
	hasOtherLength := func(r record) bool { return r.state == live && r.pages != w.pages }
	if len(older) == 0 || w.original != nil || slices.ContainsFunc(older, hasOtherLength) {
		_ = e.removeRecords(dir, w.hash, older) // the newest live record wins, so a failure only costs space
		return
	}
	e.catalog.releaseQuarantined(w.hash)
	e.catalog.mu.Lock()
	defer e.catalog.mu.Unlock()
	e.catalog.replacements[w.hash] = w.record
}

// isSupersededLocked reports whether r is a record of block h that removeSuperseded has left. It is not if a read has
// found the new record damaged meanwhile.
func (c *catalog) isSupersededLocked(h block.Hash, r record) bool {
	newer, ok := c.replacements[h]
	if !ok || r.position() >= newer.position() {
		return false
	}
	now, ok := c.table.get(newer)
	return ok && now == newer
}

// finishReplacements removes some of the records that removeSuperseded has left, and reports whether more are waiting.
func (s *Store) finishReplacements(ctx context.Context, dir durable.Dir) (more bool, first error) {
	c := s.catalog
	more = s.eraser.runPhase(func() bool {
		h, ok := c.pickReplacement()
		if !ok || ctx.Err() != nil {
			return false
		}
		defer s.lockBlocks(h)()
		if older := c.takeSuperseded(h); len(older) > 0 {
			first = cmp.Or(first, s.eraser.removeRecords(dir, h, older))
		}
		return true
	})
	return more, first
}

func (c *catalog) pickReplacement() (h block.Hash, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for h := range c.replacements {
		return h, true
	}
	return h, false
}

// takeSuperseded forgets the replacement of a block, and returns the records that may belong to it, oldest first.
func (c *catalog) takeSuperseded(h block.Hash) []record {
	older := c.lookUp(h)
	c.mu.Lock()
	defer c.mu.Unlock()
	defer delete(c.replacements, h)
	return slices.DeleteFunc(older, func(r record) bool { return !c.isSupersededLocked(h, r) })
}
