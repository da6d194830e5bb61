package bolt

import (
	"context"
	"fmt"
	"runtime/debug"

	"go.etcd.io/bbolt"

	"granary/core/kv"
	"granary/core/kv/overlay"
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
			err = damaged(recover())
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
	for i, w := range writes {
		if w.Value == nil {
			err = bucket.Delete(w.Key)
		} else {
			err = bucket.Put(w.Key, w.Value)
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

// reader reads the stored values of a snapshot of the file. inside is true while bbolt runs: a panic then is
// bbolt's.
type reader struct {
	bucket *bbolt.Bucket
	inside bool
}

// Get implements kv.Reader.
func (r *reader) Get(key []byte) []byte {
	r.enter()
	v := r.bucket.Get(key)
	r.inside = false
	return v
}

// Ascend implements kv.Reader.
func (r *reader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.enter()
	c := r.bucket.Cursor()
	k, v := c.Seek(start)
	for k != nil && (end == nil || less(k, end)) {
		r.inside = false
		if !f(k, v) {
			return
		}
		r.enter()
		k, v = c.Next()
	}
	r.inside = false
}

// Descend implements kv.Reader.
func (r *reader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.enter()
	c := r.bucket.Cursor()
	k, v := last(c, end)
	for k != nil && !less(k, start) {
		r.inside = false
		if !f(k, v) {
			return
		}
		r.enter()
		k, v = c.Prev()
	}
	r.inside = false
}

// last moves c to the greatest key below end.
func last(c *bbolt.Cursor, end []byte) (k, v []byte) {
	if end != nil {
		if k, _ := c.Seek(end); k != nil {
			return c.Prev()
		}
	}
	return c.Last()
}

func less(a, b []byte) bool { return string(a) < string(b) }

func (r *reader) enter() {
	if r.bucket == nil {
		panic("kv reader used after its transaction")
	}
	if r.inside {
		panic("the transaction met damaged data before")
	}
	r.inside = true
}
