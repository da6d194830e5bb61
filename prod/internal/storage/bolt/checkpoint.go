package bolt

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/failpoint"
)

// A checkpoint moves logged writes into the bbolt file, concurrently with commits. This frees their log
// segment and their memory for reuse.
//
// The bbolt file is also called the tree. Committed writes are in a segment of the log, and in a layer in
// memory, which views (readers) consult before the tree. A checkpoint seals both, and applies the layer. The
// log position in the tree names the last segment that it has completely, and a start replays the later ones.

const (
	// checkpointInterval is the age of the oldest in-memory write at which a commit starts a checkpoint.
	checkpointInterval = time.Minute
	// outgrownCheckpointInterval applies instead if the store exceeds the memory. A checkpoint then sweeps the file,
	// which costs little more for many writes than for few.
	outgrownCheckpointInterval = 10 * time.Minute
	// idleCheckpointInterval applies instead if no row was written. An idle node only renews a few records, and
	// a checkpoint of those would cost two syncs and free nothing.
	idleCheckpointInterval = time.Hour
	// dirtyBytesMax is the target size of the pages modified by one checkpoint transaction. bbolt keeps them
	// in memory until the commit, and as much again for their entries.
	dirtyBytesMax = 2 << 20
	// batchInitial is the number of writes in the first checkpoint transaction, and batchMax is the limit for
	// later ones.
	batchInitial, batchMax = 64, 1 << 16
	// startupBytes is how much a start may add to a resumed log without causing or waiting for a checkpoint. If one
	// was interrupted twice, the active layer may have used up its second allowance too. The node must still commit a
	// few records before it can serve reads.
	startupBytes = 128 << 10
)

// errPostponed ends a checkpoint that would delay the stop of the node. It leaves the files as a crash would.
var errPostponed = fmt.Errorf("%w: the checkpoint is left to the next start", kv.ErrClosed)

// checkPostponed returns errPostponed if the current change of the tree should end. The caller holds treeMu.
func (e *commitEngine) checkPostponed() error {
	if e.opts.CloseTimeout > 0 && e.outgrown.Load() && e.treeCtx.Err() != nil {
		return errPostponed
	}
	return nil
}

// openLog takes over the log of the previous run, and opens the views.
func (e *commitEngine) openLog(previous previousLog, mayResume bool) (err error) {
	var recent pendingWrites
	if mayResume && previous.writes.Len() > 0 {
		recent, err = e.resumeLog(previous.start)
	}
	if err == nil && e.log == nil {
		recent, err = pendingWrites{active: overlay.NewLayer()}, e.replayLog(previous)
	}
	if err != nil {
		return err
	}
	e.log.MakeRoom, e.log.OnDeleted = e.opts.MakeRoom, (*Store)(e).onLogDeleted
	return e.views.init(e.db, recent)
}

// resumeLog continues the log of the previous run, and returns the layers that this run had in memory. Applying them
// can take minutes if the store exceeds the memory, so that is left to ordinary checkpoints. e.log stays nil if the log
// cannot be continued.
func (e *commitEngine) resumeLog(at logPosition) (recent pendingWrites, err error) {
	layers := [2]*overlay.Layer{overlay.NewLayer(), overlay.NewLayer()}
	e.log, err = wal.Resume(e.dir, e.path, at.log, at.applied, e.opts.Fsync, func(segment uint64, record []byte) error {
		return decodeRecord(record, func(w overlay.Write) { layers[segment-at.applied-1].Set(w) })
	})
	if e.log == nil {
		return recent, err
	}

	segment, size := e.log.CurrentSegment()
	recent = pendingWrites{active: layers[0]}
	if segment == at.applied+2 {
		// The active layer may be full, but the first commits must not wait for the whole checkpoint.
		recent = pendingWrites{sealed: layers[0], active: layers[1]}
		e.inheritedBytes = min(max(size, recent.active.Bytes()), e.opts.CheckpointBytes)
	}
	e.unpacedBytes = size + startupBytes
	e.position = logPosition{log: at.log, applied: segment - 1}
	e.loggedSegment = segment
	if e.opts.Fsync {
		e.loggedEnd = size
	}
	e.oldestWrite = e.env.Now()
	e.logged.Store(size)
	e.rowsLogged.Store(true)
	e.env.Info("resumed the write-ahead log of the metadata store", "writes", layers[0].Len()+layers[1].Len())

	// As in replayLog, both meta pages must name the log, and the other one may be damaged.
	return recent, e.applyWrites(nil, at)
}

// replayLog applies the log of the previous run to the file, and starts a new log.
//
// The tree names the previous log until its files have been replaced. After a crash at any step, the next Open can thus
// tell that they were applied, and does not take them for a foreign log.
func (e *commitEngine) replayLog(previous previousLog) (err error) {
	if end := (logPosition{previous.start.log, previous.Last}); end != previous.start {
		if err := e.applyLayer(previous.writes, end); err != nil {
			return err
		}
		// The log is about to be replaced, so the older meta page must have its writes too.
		if err := e.applyWrites(nil, end); err != nil {
			return err
		}
		e.env.Info("replayed the write-ahead log of the metadata store", "writes", previous.writes.Len())
	}

	e.position = logPosition{log: rand.Uint64() | 1}
	if e.log, err = wal.Create(e.dir, e.path, e.position.log, e.opts.Fsync); err != nil {
		return err
	}

	// Both meta pages must name the new log, or damage to the newer one would make the next Open ignore that log.
	if err := e.applyWrites(nil, e.position); err != nil {
		return err
	}
	return e.applyWrites(nil, e.position)
}

// applyLayer stores logged writes in a value file and in the tree. The caller holds treeMu.
func (e *commitEngine) applyLayer(layer *overlay.Layer, at logPosition) error {
	if err := e.checkPostponed(); err != nil {
		return err
	}
	writes := make([]overlay.Write, 0, layer.Len())
	layer.Each(func(w overlay.Write) { writes = append(writes, w) })
	(*Store)(e).separateLargeValues(writes)
	return e.applyWrites(writes, at)
}

// applyWrites stores sorted writes in the tree, and records the log position at, even if there are no writes.
// The caller holds treeMu.
//
// bbolt keeps a transaction's pages in memory, so the writes are split among several. Only the last one records
// the position. After a crash before it, all of the writes are replayed, which is harmless for those already
// applied.
func (e *commitEngine) applyWrites(writes []overlay.Write, at logPosition) error {
	// The Bloom filter answers that a key is absent, so it must learn of a key before the tree has it. A
	// compaction that is copying the tree needs the writes too, since it does not return to the keys that it
	// has passed.
	e.filters.addWrites(writes)
	if e.copy != nil {
		e.copy.mirrorWrites(writes, (*Store)(e).noteTreeProgress)
	}

	// If the file is not in the page cache, each write would cost a seek. The pages are then read in advance,
	// in the order of the file, for as many writes at a time as the memory allows. That takes most of the time,
	// so it counts as progress for the pacer, which slows commits down to the speed of the checkpoint.
	total := len(writes)
	prefetched := total // the writes before this index need no further reading
	partSize := 0
	readShare := 0.0
	if total > 0 && ((*Store)(e).ExceedsMemory() || e.warmer.IsCold()) {
		parts := 1 + (total-1)/e.opts.prefetchPages()
		prefetched = 0
		partSize = 1 + (total-1)/parts
		readShare = 0.75
	}
	applied := 0
	reportProgress := func(read float64) {
		(*Store)(e).noteTreeProgress()
		e.pacer.setRemaining(1 - (readShare*read+(1-readShare)*float64(applied))/float64(total))
	}

	for dirty := int64(0); ; {
		if prefetched < total {
			if applied == prefetched {
				part := writes[applied:min(total, applied+partSize)]
				e.prefetch(part, func(done float64) { reportProgress(float64(applied) + done*float64(len(part))) })
				prefetched += len(part)
			}
			e.batchSize = min(e.batchSize, prefetched-applied)
		}

		// A node that is stopping may give up between two transactions, because the log still has all of the
		// writes.
		if err := e.checkPostponed(); err != nil {
			return err
		}

		n, changed, err := e.commitCheckpointBatch(writes[applied:], dirtyBytesMax, at)
		if err != nil {
			return err
		}
		dirty += changed
		applied += n
		if applied == total {
			e.applied = at
			e.appliedSegment.Store(at.applied)
			e.peakDirtyBytes = max(e.peakDirtyBytes, dirty)
			return nil
		}
		reportProgress(float64(prefetched))
		if err := e.releasePagesIfLowOnSpace(); err != nil {
			return err
		}

		// Pages with large values are bigger, by an amount known only after the commit. Adapt the batch size
		// to it.
		e.batchSize = int(max(1, min(int64(n)*dirtyBytesMax/max(changed, 1), int64(min(2*e.batchSize, batchMax)))))
	}
}

// prefetch is treeFile.prefetchWrites for the latest state of the tree. The caller holds treeMu.
func (e *commitEngine) prefetch(writes []overlay.Write, onProgress func(float64)) {
	_ = e.db.View(func(tx *bbolt.Tx) (err error) {
		defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
		defer recoverCheck(&err)
		t := newTreeFile(e.db.file, tx)
		t.interrupt, t.yield = e.checkPostponed, e.yieldToCommit
		t.prefetchWrites(writes, onProgress)
		return nil
	})
}

// releasePagesIfLowOnSpace lets a checkpoint reuse the pages that its transactions have replaced so far.
//
// The views' read transaction pins those pages, so the file grows by a page for every scattered write: sixty times
// the size of the log for deletions. Moving the views to the partly updated tree is safe, because the sealed layer
// hides every key that the checkpoint changes. But reusing pages at once scatters the writes over the file, which is
// slow on a hard disk, so it is done only to save the reserve.
func (e *commitEngine) releasePagesIfLowOnSpace() error {
	if !e.opts.isLowOnSpace() || !e.views.isOpen() { // a replay has no views
		return nil
	}
	(*Store)(e).updateSizes()
	return e.views.publishSnapshot(e.db, nil)
}

// checkpointIfDue starts a checkpoint if the pending writes are large or old enough. Their age alone is no
// reason to wait for the previous checkpoint. The caller holds commitMu.
func (e *commitEngine) checkpointIfDue() error {
	now := e.env.Now()
	_, size := e.log.CurrentSegment()

	// The first commits after a resumed log neither start a checkpoint nor wait for one; see startupBytes.
	if size < e.unpacedBytes && (e.grace.Err() == nil || !e.pacer.isIdle()) {
		return nil
	}
	e.endGrace()

	if size == 0 {
		e.oldestWrite = now
	}
	interval := checkpointInterval
	if !e.rowsLogged.Load() {
		interval = idleCheckpointInterval
	} else if e.outgrown.Load() {
		interval = outgrownCheckpointInterval
	}
	pending := max(size, e.views.activeLayerBytes()) - e.inheritedBytes
	if pending >= e.opts.CheckpointBytes || (now-e.oldestWrite >= interval && e.pacer.isIdle()) {
		return e.startCheckpoint()
	}
	if e.opts.SlowDisk {
		e.pacer.awaitRoom(float64(pending) / float64(e.opts.CheckpointBytes))
	}
	return nil
}

// startCheckpoint waits for the previous checkpoint, and then starts moving all committed writes into the
// file in the background. The caller holds commitMu.
func (e *commitEngine) startCheckpoint() error {
	// The previous checkpoint must be durable before the segment is sealed. The log has two files, and the next
	// segment overwrites the one that the previous checkpoint applies. Until it ends, that segment is the only
	// durable copy of its commits.
	if err := e.checkpointTask.Wait(); err != nil {
		return err
	}
	if err := cmp.Or(e.assertSealedSegmentsApplied(), e.log.CheckUnchanged()); err != nil {
		return err
	}
	e.launchCheckpoint(e.sealSegment())
	return nil
}

// assertSealedSegmentsApplied returns an error unless the tree has every segment before the current one. Sealing
// another would otherwise lose commits: the log would overwrite them, and the next checkpoint would record a position
// beyond them. The caller holds commitMu.
func (e *commitEngine) assertSealedSegmentsApplied() error {
	current, _ := e.log.CurrentSegment()
	applied := e.appliedSegment.Load()
	if !e.env.Always(applied+1 == current, "a segment of the log is applied before it is discarded") {
		return fmt.Errorf("kv: the log is at segment %d, but the tree at %d: %w", current, applied, rt.ErrAssertion)
	}
	return nil
}

// removeLog deletes the log after the last checkpoint. The caller holds commitMu.
func (e *commitEngine) removeLog() error {
	if err := e.assertSealedSegmentsApplied(); err != nil {
		return err
	}
	if _, size := e.log.CurrentSegment(); !e.env.Always(size == 0, "no commit follows the last checkpoint") {
		return fmt.Errorf("kv: the log has %d bytes that the tree lacks: %w", size, rt.ErrAssertion)
	}
	return e.log.RemoveFiles()
}

// launchCheckpoint applies the sealed layer in the background. The caller holds commitMu.
func (e *commitEngine) launchCheckpoint(writes *overlay.Layer, at logPosition) {
	e.checkpointTask = rt.NewGroup(e.env, e.env.Background())
	e.pacer.begin()
	e.checkpointTask.Go("kv checkpoint", func(ctx context.Context) error {
		defer e.pacer.end()
		select {
		case <-e.grace.Done():
		case <-ctx.Done(): // the environment waits for its tasks when it stops
		}

		err := e.runCheckpoint(writes, at)
		if err != nil {
			e.commits.Fail(err)
		}
		return err
	})
}

// sealSegment ends the current log segment, and returns its writes and the log position after them. The
// caller holds commitMu.
func (e *commitEngine) sealSegment() (*overlay.Layer, logPosition) {
	e.position.applied, _ = e.log.CurrentSegment()
	e.log.Rotate()
	e.logged.Store(0)
	e.rowsLogged.Store(false)
	e.oldestWrite = e.env.Now()
	e.inheritedBytes = 0
	e.unpacedBytes = 0
	return e.views.sealLayer(), e.position
}

// changeTree runs f as the only writer of the tree. f must publish its changes, so that the next writer finds the
// current view equal to the file. An error or a panic in f fails the store, and no further change is attempted.
func (s *Store) changeTree(f func() error) error {
	s.treeMu.Lock()
	defer s.treeMu.Unlock()
	if s.treeErr != nil {
		return s.treeErr
	}
	s.treeErr = s.checkTreeUnchanged()
	if s.treeErr == nil {
		s.treeErr = rt.Guard(s.env, "kv tree", f)
	}
	if s.treeErr != nil {
		s.commits.Fail(s.treeErr)
		return s.treeErr
	}
	s.updateSizes()
	return nil
}

// PauseWrites runs f while the store makes no write whose failure would be fatal. Views continue. f must not call the
// store.
func (s *Store) PauseWrites(f func()) {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	s.treeMu.Lock()
	defer s.treeMu.Unlock()
	f()
}

// runCheckpoint applies sealed writes to the file and publishes the result to new views.
func (e *commitEngine) runCheckpoint(writes *overlay.Layer, at logPosition) error {
	began := e.env.Now()
	err := (*Store)(e).changeTree(func() error {
		if err := e.applyLayer(writes, at); err != nil {
			return fmt.Errorf("kv: checkpoint: %w", err)
		}
		return e.views.publishSnapshot(e.db, writes)
	})
	if err != nil {
		return err
	}
	(*Store)(e).runCleanups()
	e.env.Observe("metadata_checkpoint_seconds", (e.env.Now() - began).Seconds())
	return failpoint.Pass("bolt/checkpoint-after")
}

// checkpointAndWait blocks until all previously committed writes are in the bbolt file.
func (e *commitEngine) checkpointAndWait() error {
	e.endGrace()
	e.commitMu.Lock()
	running := e.checkpointTask
	e.commitMu.Unlock()
	if err := running.Wait(); err != nil { // wait without the lock, so that commits continue
		return err
	}

	e.commitMu.Lock()
	var err error
	if e.closed {
		err = kv.ErrClosed
	} else if e.checkpointTask == running { // a newer one has the writes too, and starting another would wait for it
		err = e.startCheckpoint()
	}

	running = e.checkpointTask
	e.commitMu.Unlock()
	if err != nil {
		return err
	}
	return running.Wait()
}
