package pack

import (
	"context"
	"errors"

	"granary/prod/internal/system/durable"
)

// Maintain does a bounded amount of deferred work, and reports whether more may be waiting: it erases garbage, syncs
// the holes, deletes empty packs and saves the index. It should be called every few seconds, and does not access an
// idle disk.
func (s *Store) Maintain(ctx context.Context, dir durable.Dir) (more bool, err error) {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	moreReplacements, replaceErr := s.finishReplacements(ctx, dir)
	eraseErr := s.eraser.eraseDeferred(ctx, dir)
	hadErasures := len(s.eraser.listUnsynced()) > 0
	moreSyncs, err := s.eraser.commitErasures(dir)
	if err != nil {
		return false, err
	}
	moreRemovals, removeErr := s.eraser.removeEmptyPacks(ctx, dir)
	s.index.save(dir)

	// The erasure of a record can allow that of a newer one. A rewrite of the index can wait for the next tick.
	hasGarbage := len(s.catalog.selectPacks(func(p *pack) bool { return p.garbage > 0 && !p.isLinked })) > 0
	moreErasures := s.eraser.hasQueuedGarbage() || (hadErasures && hasGarbage)
	return moreReplacements || moreErasures || moreSyncs || moreRemovals, errors.Join(replaceErr, eraseErr, removeErr)
}

// NeedsMaintenance reports whether Maintain or RetryScans has work to do. It needs no I/O.
func (s *Store) NeedsMaintenance() bool {
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()
	for _, p := range s.catalog.packs {
		if p.garbage > 0 || p.scanErr != nil || p.needsRemoval() || p.needsStamp() {
			return true
		}
	}
	return len(s.catalog.replacements) > 0 || s.eraser.hasUnsyncedLocked() || s.index.needsSaveLocked()
}

// Close syncs the holes and saves the index, so that the next Open scans nothing. It erases nothing, because a node
// that has failed to start may not have begun its recovery hold. Without Close, the store is left as after a crash.
//
// Cost: about 128 syncs at most. A rewrite of the index is abandoned if it has more than 128 MiB left to read.
func (s *Store) Close(dir durable.Dir) error {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	defer s.index.abandonRewrite(dir)
	for _, p := range s.eraser.listUnsynced() {
		if err := s.eraser.commitPackErasures(dir, p); err != nil {
			return err
		}
	}
	if err := s.syncer.failure.Get(); err != nil {
		return err
	}
	s.index.save(dir)

	// If the old index is stale or cannot be appended to, only the new one can remember the deferred removals.
	s.index.finishShortRewrite(dir)
	return nil
}
