package bolt

import (
	"runtime/debug"
	"sync"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
)

// viewManager provides views of the state after the last durable commit, each consisting of a snapshot of the
// file and the writes not yet checkpointed.
//
// All views between two checkpoints share one reference-counted bbolt read transaction. Besides being cheap,
// this is necessary: bbolt exposes a transaction to new readers before its fsync, and a checkpoint consists
// of several transactions.
type viewManager struct {
	db *bbolt.DB

	mu      sync.Mutex
	changed sync.Cond // signaled when a snapshot is released
	current *sharedReadTx
	recent  pendingWrites
	open    int // number of snapshots with an open transaction
	closed  bool
}

// sharedReadTx is a shared bbolt read transaction. Concurrent reads are safe because, once the bucket is open,
// they modify only statistics counters.
type sharedReadTx struct {
	tx     *bbolt.Tx
	bucket *bbolt.Bucket
	refs   int // guarded by viewManager.mu; being the current snapshot counts as a reference
}

// pendingWrites holds the committed writes that are not yet in the file. Both layers are immutable, and are
// replaced rather than modified.
type pendingWrites struct {
	sealed *overlay.Layer // being checkpointed; nil if no checkpoint is running
	active *overlay.Layer
}

// overlayOn returns a reader that sees the pending writes on top of base.
func (r pendingWrites) overlayOn(base kv.Reader) kv.Reader {
	if r.sealed != nil {
		base = r.sealed.ReaderOver(base)
	}
	if r.active.Len() > 0 {
		base = r.active.ReaderOver(base)
	}
	return base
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

func (v *viewManager) init(db *bbolt.DB) error {
	v.db = db
	v.changed.L = &v.mu
	v.recent.active = overlay.NewLayer()
	return v.publishSnapshot()
}

// publishSnapshot switches new views to the current state of the file and drops the sealed layer, whose
// writes the file must now contain.
func (v *viewManager) publishSnapshot() (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = newDamageError(p)
		}
	}()
	tx, err := v.db.Begin(false)
	if err != nil {
		return err
	}
	next := &sharedReadTx{tx: tx, bucket: tx.Bucket(bucketName), refs: 1}
	if next.bucket == nil {
		tx.Rollback()
		return newDamageError("the bucket is missing")
	}
	v.mu.Lock()
	v.open++
	old := v.current
	v.current, v.recent.sealed = next, nil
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
	v.open--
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
	for v.open > 0 {
		v.changed.Wait()
	}
}
