package bolt

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
	"granary/prod/internal/point"
	"granary/prod/internal/wal"
)

// A checkpoint moves logged writes into the bbolt file, concurrently with commits. This frees their log
// segment and their memory for reuse.

const (
	// checkpointInterval is the age of the oldest in-memory write at which a commit starts a checkpoint.
	checkpointInterval = time.Minute
	// idleCheckpointInterval applies instead if no row was written. An idle node only renews a few records, and
	// a checkpoint of those would cost two syncs and free nothing.
	idleCheckpointInterval = time.Hour
	// dirtyBytesMax is the target size of the pages modified by one checkpoint transaction. bbolt keeps them
	// in memory until the commit, and as much again for their entries.
	dirtyBytesMax = 2 << 20
	// batchInitial is the number of writes in the first checkpoint transaction, and batchMax is the limit for
	// later ones.
	batchInitial, batchMax = 64, 1 << 16
)

// replayLog applies the log of the previous run to the file, and starts a new log.
func (e *commitEngine) replayLog(path string, writes *overlay.Layer) (err error) {
	at := logPosition{log: rand.Uint64() | 1}
	if err := e.applyLayer(writes, at); err != nil {
		return err
	}
	// Both meta pages must name the new log, or damage to the newer one would make the next Open ignore that log.
	if err := e.applyWrites(nil, at); err != nil {
		return err
	}
	if n := writes.Len(); n > 0 {
		e.env.Info("replayed the write-ahead log of the metadata store", "writes", n)
	}
	e.position = at
	e.log, err = wal.Create(e.dir, path, at.log, e.opts.Fsync)
	if err == nil {
		e.log.MakeRoom = e.opts.MakeRoom
	}
	return err
}

// applyLayer stores logged writes in a value file and in the tree. The caller holds treeMu.
func (e *commitEngine) applyLayer(layer *overlay.Layer, at logPosition) error {
	writes := make([]overlay.Write, 0, layer.Len())
	layer.Each(func(w overlay.Write) { writes = append(writes, w) })
	(*Store)(e).separateLargeValues(writes)
	return e.applyWrites(writes, at)
}

// applyWrites stores sorted writes in the tree, and records the log position in the last transaction. The caller
// holds treeMu.
func (e *commitEngine) applyWrites(writes []overlay.Write, at logPosition) error {
	if e.copy != nil {
		e.copy.mirrorWrites(writes)
	}
	for dirty, total := int64(0), len(writes); ; {
		n, changed, err := e.commitCheckpointBatch(writes, dirtyBytesMax, at)
		if err != nil {
			return err
		}
		dirty += changed
		writes = writes[n:]
		if len(writes) == 0 {
			e.applied, e.peakDirtyBytes = at, max(e.peakDirtyBytes, dirty)
			return nil
		}
		e.pacer.setRemaining(float64(len(writes)) / float64(total))
		if err := e.releasePagesIfLowOnSpace(); err != nil {
			return err
		}

		// Pages with large values are bigger, by an amount known only after the commit. Adapt the batch size
		// to it.
		e.batchSize = int(max(1, min(int64(n)*dirtyBytesMax/max(changed, 1), int64(min(2*e.batchSize, batchMax)))))
	}
}

// releasePagesIfLowOnSpace lets a checkpoint reuse the pages that its transactions have replaced so far.
//
// The views' read transaction pins those pages, so the file grows by a page for every scattered write: sixty times
// the size of the log for deletions. Moving the views to the partly updated tree is safe, because the sealed layer
// hides every key that the checkpoint changes. But reusing pages at once scatters the writes over the file, which is
// slow on a hard disk, so it is done only to save the reserve.
func (e *commitEngine) releasePagesIfLowOnSpace() error {
	if spare, _ := e.opts.freeSpace(); spare >= lowSpaceBytes || !e.views.isOpen() { // a replay has no views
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
	if size == 0 {
		e.oldestWrite = now
	}
	interval := idleCheckpointInterval
	if e.rowsLogged.Load() {
		interval = checkpointInterval
	}
	pending := max(size, e.views.activeLayerBytes())
	if pending >= e.opts.CheckpointBytes || now-e.oldestWrite >= interval && e.pacer.isIdle() {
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
	writes, at := e.sealSegment()
	e.checkpointTask = rt.NewGroup(e.env, e.env.Background())
	e.pacer.begin()
	e.checkpointTask.Go("kv checkpoint", func(context.Context) error {
		defer e.pacer.end()
		err := e.runCheckpoint(writes, at)
		if err != nil {
			e.commits.Fail(err)
		}
		return err
	})
	return nil
}

// sealSegment ends the current log segment, and returns its writes and the log position after them. The
// caller holds commitMu.
func (e *commitEngine) sealSegment() (*overlay.Layer, logPosition) {
	e.position.applied, _ = e.log.CurrentSegment()
	e.log.Rotate()
	e.logged.Store(0)
	e.rowsLogged.Store(false)
	e.oldestWrite = e.env.Now()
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
	s.treeErr = rt.Guard(s.env, "kv tree", f)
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
	return point.Pass("bolt/checkpoint-after")
}

// checkpointAndWait blocks until all previously committed writes are in the bbolt file.
func (e *commitEngine) checkpointAndWait() error {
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
