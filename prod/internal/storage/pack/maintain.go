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
	eraseErr := s.eraseDeferred(ctx, dir)
	hadErasures := len(s.listUnsynced()) > 0
	moreSyncs, err := s.commitErasures(dir)
	if err != nil {
		return false, err
	}
	moreRemovals, removeErr := s.removeEmptyPacks(ctx, dir)
	s.saveIndex(dir)

	// The erasure of a record can allow that of a newer one. A rewrite of the index can wait for the next tick.
	hasGarbage := len(s.selectPacks(func(p *pack) bool { return p.garbage > 0 && !p.isLinked })) > 0
	moreErasures := len(s.eraseQueue) > 0 || (hadErasures && hasGarbage)
	return moreErasures || moreSyncs || moreRemovals, errors.Join(eraseErr, removeErr)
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
	return len(s.unsynced) > 0 || len(s.unsaved) > 0 || s.indexIsStale || s.rewrite != nil
}

func (p *pack) needsRemoval() bool {
	return p.records+p.quarantined == 0 && !p.isActive && p.appends == 0 && !p.isSettled && p.scanErr == nil
}

func (p *pack) needsStamp() bool { return p.isChanged && !p.isSuspect && p.scanErr == nil }

// Close syncs the holes and saves the index, so that the next Open scans nothing. It erases nothing, because a node
// that has failed to start may not have begun its recovery hold. Without Close, the store is left as after a crash.
//
// Cost: about 128 syncs at most. A rewrite of the index is abandoned if it has more than 128 MiB left to read.
func (s *Store) Close(dir durable.Dir) error {
	s.maintainMu.Lock()
	defer s.maintainMu.Unlock()
	defer s.abandonRewrite(dir)
	for _, p := range s.listUnsynced() {
		if err := s.commitPackErasures(dir, p); err != nil {
			return err
		}
	}
	if err := s.failureErr(); err != nil {
		return err
	}
	s.saveIndex(dir)

	// If the old index is stale or cannot be appended to, only the new one can remember the deferred removals.
	for s.rewrite != nil && s.rewrite.remainingBytes() <= s.opts.rewriteAtCloseMax {
		s.saveIndex(dir)
	}
	return nil
}
