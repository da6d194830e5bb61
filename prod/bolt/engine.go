package bolt

import (
	"context"
	"fmt"
	"runtime/debug"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/prod/point"
)

// engine is the Store as its committer sees it.
type engine Store

// View implements group.Engine.
func (e *engine) View(f func(kv.Reader) error) (err error) {
	snap, recent, err := e.views.acquire()
	if err != nil {
		return err
	}
	r := reader{bucket: snap.bucket}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r.inside { // bbolt panicked, or the mapped file could not be read
			cause := recover() // nil if the committer has recovered already
			if r.damage != nil {
				cause = r.damage
			}
			err = damaged(cause)
			e.commits.Fail(err)
		}
		r.bucket = nil
		e.views.release(snap)
	}()
	return f(&values{encrypter{key: e.key}, recent.over(&r)})
}

// Commit implements group.Engine.
func (e *engine) Commit(_ context.Context, writes *overlay.Overlay) error {
	began := e.env.Now()
	e.turn.Lock()
	defer e.turn.Unlock()
	if err := e.checkpointIfDue(); err != nil {
		return err
	}
	stored := e.stored(writes)
	err := e.log.Append(func(b []byte) []byte {
		for _, w := range stored {
			b = appendWrite(b, w)
		}
		return b
	})
	if err != nil {
		return fmt.Errorf("kv: commit: %w", err)
	}
	e.views.add(stored)
	if err := point.Pass("bolt/published"); err != nil {
		return err
	}
	_, used := e.log.Segment()
	e.logged.Store(used)
	e.env.Observe("kv_commit_seconds", (e.env.Now() - began).Seconds())
	return nil
}

// stored returns the writes of a commit as the log and the file have them.
func (e *engine) stored(writes *overlay.Overlay) []overlay.Write {
	list := make([]overlay.Write, 0, writes.Len())
	encrypt := encrypter{key: e.key}
	writes.Each(func(w overlay.Write) {
		list = append(list, overlay.Write{Key: w.Key, Value: encrypt.stored(w.Key, w.Value)})
	})
	return list
}

// write applies the first n of writes in one bbolt transaction, and at if they are all. They are durable when
// it returns nil. changed is the size of the pages that it wrote, which should be about budget.
func (e *engine) write(writes []overlay.Write, budget int64, at position) (n int, changed int64, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	tx, err := e.db.Begin(true)
	if err != nil {
		return 0, 0, err
	}
	defer func() {
		if v := recover(); v != nil {
			err = damaged(v)
			abandon(tx)
		}
	}()
	n, err = e.putSome(tx, writes[:min(len(writes), e.batch)], budget)
	if err == nil && n == len(writes) {
		err = at.put(tx)
	}
	if err == nil {
		err = point.Pass("bolt/commit-before")
	}
	if err != nil {
		tx.Rollback()
		return 0, 0, err
	}
	if err := tx.Commit(); err != nil {
		return 0, 0, err
	}
	stats := tx.Stats()
	changed = stats.GetPageAlloc() - int64(e.db.Stats().FreelistInuse)
	return n, changed, point.Pass("bolt/commit-after")
}

// putSome applies writes until they and the pages that they touch have budget bytes. It returns how many.
func (e *engine) putSome(tx *bbolt.Tx, writes []overlay.Write, budget int64) (n int, err error) {
	bucket, page := tx.Bucket(bucketName), int64(e.db.Info().PageSize)
	bucket.FillPercent = float64(e.opts.FillPercent) / 100
	cursor := bucket.Cursor()
	for i, w := range writes {
		// A damaged key would misdirect the write, and the misplaced record would hide the damage from reads.
		if _, err := keysum.Get(cursor, w.Key); err != nil {
			return i, damaged(err)
		}
		if w.Value == nil {
			err = bucket.Delete(w.Key)
		} else {
			err = bucket.Put(w.Key, keysum.Seal(w.Key, w.Value))
		}
		budget -= int64(len(w.Key) + len(w.Value))
		if stats := tx.Stats(); err != nil || stats.GetNodeCount()*page >= budget {
			return i + 1, err
		}
	}
	return len(writes), nil
}

// abandon releases the write lock of a transaction in which bbolt panicked. Close would wait for it.
func abandon(tx *bbolt.Tx) {
	defer func() { recover() }() // the damage is reported already
	tx.Rollback()
}

// reader reads the stored values of a snapshot of the file, and verifies their keys. inside is true while
// bbolt runs: a panic then is bbolt's. A damaged key ends the transaction's function in the same way.
type reader struct {
	bucket *bbolt.Bucket
	inside bool
	damage error // of a key
}

// Get implements kv.Reader.
func (r *reader) Get(key []byte) []byte {
	r.enter()
	v, err := keysum.Get(r.bucket.Cursor(), key)
	r.leave(err)
	return v
}

// Ascend implements kv.Reader.
func (r *reader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.enter()
	r.leave(keysum.Ascend(r.bucket.Cursor(), start, end, func(k, v []byte) bool { return r.yield(f, k, v) }))
}

// Descend implements kv.Reader.
func (r *reader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.enter()
	r.leave(keysum.Descend(r.bucket.Cursor(), start, end, func(k, v []byte) bool { return r.yield(f, k, v) }))
}

// yield calls the caller's function in the middle of a scan.
func (r *reader) yield(f func(key, value []byte) bool, key, value []byte) bool {
	r.inside = false
	more := f(key, value)
	r.enter()
	return more
}

func (r *reader) leave(damage error) {
	if damage != nil {
		r.damage = damage
		panic(damage)
	}
	r.inside = false
}

func (r *reader) enter() {
	if r.bucket == nil {
		panic("kv reader used after its transaction")
	}
	if r.inside {
		panic("the transaction met damaged data before")
	}
	r.inside = true
}
