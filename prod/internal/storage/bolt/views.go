package bolt

import (
	"runtime/debug"
	"slices"
	"sync"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
)

// viewManager provides views of the state after the last durable commit, each consisting of a snapshot of the
// file and the writes not yet checkpointed.
//
// All views between two calls of publishSnapshot share one reference-counted bbolt read transaction. Besides being
// cheap, this is necessary: bbolt exposes a transaction to new readers before its fsync.
type viewManager struct {
	mu      sync.Mutex
	changed sync.Cond // signaled when a snapshot is released
	current *sharedReadTx
	recent  pendingWrites
	closed  bool

	generation uint64    // of the snapshot published last
	open       []uint64  // generations of the snapshots with an open transaction, in ascending order
	cleanups   []cleanup // in ascending order of generation
}

// cleanup releases a file that snapshots up to a generation may read.
type cleanup struct {
	generation uint64
	run        func() error
}

// deferCleanup registers a function to run once a newer snapshot has been published, and the current one and all
// before it have been released. If the change in progress fails and is not published, the function never runs.
func (v *viewManager) deferCleanup(run func() error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.cleanups = append(v.cleanups, cleanup{v.generation, run})
}

// takeDueCleanups removes and returns the cleanups that may run now.
func (v *viewManager) takeDueCleanups() (due []cleanup) {
	v.mu.Lock()
	defer v.mu.Unlock()
	oldest := v.generation
	if len(v.open) > 0 {
		oldest = v.open[0]
	}
	for len(due) < len(v.cleanups) && v.cleanups[len(due)].generation < oldest {
		due = append(due, v.cleanups[len(due)])
	}
	v.cleanups = slices.Delete(v.cleanups, 0, len(due))
	return due
}

// sharedReadTx is a shared bbolt read transaction. Concurrent reads are safe because, once the bucket is open,
// they modify only statistics counters.
type sharedReadTx struct {
	treeFile
	bucket     *bbolt.Bucket
	generation uint64
	refs       int // guarded by viewManager.mu; being the current snapshot counts as a reference
}

// pendingWrites holds the committed writes that are not yet in the file. Both layers are immutable, and are
// replaced rather than modified.
type pendingWrites struct {
	sealed *overlay.Layer // being checkpointed; nil if no checkpoint is running
	active *overlay.Layer
}

// overlayOn returns a reader that sees the pending writes on top of base.
func (w pendingWrites) overlayOn(base kv.Reader) kv.Reader {
	if w.sealed != nil {
		base = w.sealed.ReaderOver(base)
	}
	if w.active.Len() > 0 {
		base = w.active.ReaderOver(base)
	}
	return base
}

// forEach calls f for the writes of both layers, the older layer first.
func (w pendingWrites) forEach(f func(overlay.Write)) {
	if w.sealed != nil {
		w.sealed.Each(f)
	}
	w.active.Each(f)
}

// addWrites makes a commit's writes visible to new views. It must not run concurrently with itself or
// sealLayer.
func (v *viewManager) addWrites(writes []overlay.Write) {
	next := v.recent.active.Copy()
	for _, w := range writes {
		next.Set(w)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.recent.active = next
}

// sealLayer freezes the in-memory writes committed since the last checkpoint and returns them. Views keep
// reading them until publishSnapshot ends the checkpoint.
func (v *viewManager) sealLayer() *overlay.Layer {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.recent = pendingWrites{sealed: v.recent.active, active: overlay.NewLayer()}
	return v.recent.sealed
}

// activeLayerBytes returns the size of the writes since the last sealLayer.
func (v *viewManager) activeLayerBytes() int64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.recent.active.Bytes()
}

// init publishes the first snapshot. recent holds the writes that db lacks.
func (v *viewManager) init(db boltFile, recent pendingWrites) error {
	v.changed.L = &v.mu
	v.recent = recent
	return v.publishSnapshot(db, nil)
}

// isOpen reports whether init has been called, and close has not.
func (v *viewManager) isOpen() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.current != nil
}

// publishSnapshot switches new views to the current state of db. applied is the sealed layer if db now
// contains all of its writes, and otherwise nil.
func (v *viewManager) publishSnapshot(db boltFile, applied *overlay.Layer) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCheck(&err)

	tx, err := db.Begin(false)
	if err != nil {
		return err
	}

	next := &sharedReadTx{treeFile: newTreeFile(db.file, tx), bucket: tx.Bucket(bucketName), refs: 1}
	if next.bucket == nil {
		tx.Rollback()
		return newDamageError("the bucket is missing")
	}

	v.mu.Lock()
	v.generation++
	next.generation, v.open = v.generation, append(v.open, v.generation)
	old := v.current
	v.current = next
	if v.recent.sealed == applied {
		v.recent.sealed = nil
	}
	v.mu.Unlock()
	v.release(old)
	return nil
}

// acquire returns the current snapshot and pending writes. The caller must release the snapshot.
func (v *viewManager) acquire() (*sharedReadTx, pendingWrites, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		return nil, pendingWrites{}, kv.ErrClosed
	}
	v.current.refs++
	return v.current, v.recent, nil
}

func (v *viewManager) release(s *sharedReadTx) {
	if s == nil {
		return
	}
	v.mu.Lock()
	s.refs--
	last := s.refs == 0
	v.mu.Unlock()
	if !last {
		return
	}
	s.tx.Rollback()
	v.mu.Lock()
	v.open = slices.DeleteFunc(v.open, func(g uint64) bool { return g == s.generation })
	v.changed.Broadcast()
	v.mu.Unlock()
}

// close rejects new views and waits for the open ones to finish.
func (v *viewManager) close() {
	v.mu.Lock()
	v.closed = true
	old := v.current
	v.current = nil
	v.changed.Broadcast()
	v.mu.Unlock()
	v.release(old)
	v.mu.Lock()
	defer v.mu.Unlock()
	for len(v.open) > 0 {
		v.changed.Wait()
	}
}
