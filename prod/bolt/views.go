package bolt

import (
	"runtime/debug"
	"sync"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
)

// views hands out the state after the last durable commit: a snapshot of the file, and the writes that it
// lacks.
//
// All Views between two checkpoints share one bbolt read transaction. This is cheap (a counter), and it is
// needed: bbolt shows a transaction to new ones before the fsync, and a checkpoint makes several.
type views struct {
	db *bbolt.DB

	mu      sync.Mutex
	changed sync.Cond // a snapshot was released
	current *snapshot
	recent  recent
	open    int // snapshots whose transaction is open
	closed  bool
}

// snapshot is a shared read transaction. Several goroutines may read one: once its bucket is open, only
// counters in it change.
type snapshot struct {
	tx     *bbolt.Tx
	bucket *bbolt.Bucket
	refs   int // under views.mu; views.current counts as one
}

// recent has the writes that the file lacks. Neither layer is ever changed, only replaced.
type recent struct {
	sealed *overlay.Layer // of the running checkpoint, nil if there is none
	newer  *overlay.Layer
}

// over returns a reader of base with the writes.
func (r recent) over(base kv.Reader) kv.Reader {
	if r.sealed != nil {
		base = r.sealed.Over(base)
	}
	if r.newer.Len() > 0 {
		base = r.newer.Over(base)
	}
	return base
}

// add makes the writes of a commit visible. Only one task calls it and seal.
func (v *views) add(writes []overlay.Write) {
	next := v.recent.newer.Copy()
	for _, w := range writes {
		next.Set(w)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.recent.newer = next
}

// seal returns the writes for a checkpoint, whose end is publish.
func (v *views) seal() *overlay.Layer {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.recent = recent{sealed: v.recent.newer, newer: overlay.NewLayer()}
	return v.recent.sealed
}

// recentBytes is the size of the writes since the last seal.
func (v *views) recentBytes() int64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.recent.newer.Bytes()
}

func (v *views) init(db *bbolt.DB) error {
	v.db = db
	v.changed.L = &v.mu
	v.recent.newer = overlay.NewLayer()
	return v.publish()
}

// publish makes the file as of now the one that views see. It has the sealed writes.
func (v *views) publish() (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = damaged(p)
		}
	}()
	tx, err := v.db.Begin(false)
	if err != nil {
		return err
	}
	next := &snapshot{tx: tx, bucket: tx.Bucket(bucketName), refs: 1}
	if next.bucket == nil {
		tx.Rollback()
		return damaged("the bucket is missing")
	}
	v.mu.Lock()
	v.open++
	old := v.current
	v.current, v.recent.sealed = next, nil
	v.mu.Unlock()
	v.release(old)
	return nil
}

// acquire returns the current state. The caller must release the snapshot.
func (v *views) acquire() (*snapshot, recent, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		return nil, recent{}, kv.ErrClosed
	}
	v.current.refs++
	return v.current, v.recent, nil
}

func (v *views) release(s *snapshot) {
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

// close refuses new views and waits for the running ones.
func (v *views) close() {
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
