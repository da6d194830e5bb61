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

// commitEngine is a Store with the methods of group.Engine, which the group committer calls. It appends each
// batch of updates to the write-ahead log, and runs the checkpoints that move them into the bbolt file.
type commitEngine Store

// View implements group.Engine. It calls f with a snapshot of the file, overlaid with the writes that are not
// yet checkpointed. Corruption detected during a read fails the whole store.
func (e *commitEngine) View(f func(kv.Reader) error) (err error) {
	snap, recent, err := e.views.acquire()
	if err != nil {
		return err
	}
	r := verifyingReader{bucket: snap.bucket}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r.inBolt { // bbolt panicked, or reading the mapped file faulted
			cause := recover() // nil if the committer has already recovered the panic
			if r.damage != nil {
				cause = r.damage
			}
			err = newDamageError(cause)
			e.commits.Fail(err)
		}
		r.bucket = nil
		e.views.release(snap)
	}()
	return f(&decryptingReader{valueCipher{key: e.key}, recent.overlayOn(&r)})
}

// Commit implements group.Engine. It appends the writes to the write-ahead log as one record and then makes
// them visible to new views. It first starts a checkpoint if one is due.
func (e *commitEngine) Commit(_ context.Context, writes *overlay.Overlay) error {
	began := e.env.Now()
	e.commitMu.Lock()
	defer e.commitMu.Unlock()
	if err := e.checkpointIfDue(); err != nil {
		return err
	}
	stored := e.encryptWrites(writes)
	err := e.log.Append(func(b []byte) []byte {
		for _, w := range stored {
			b = appendEncodedWrite(b, w)
		}
		return b
	})
	if err != nil {
		return fmt.Errorf("kv: commit: %w", err)
	}
	e.views.addWrites(stored)
	if err := point.Pass("bolt/published"); err != nil {
		return err
	}
	_, used := e.log.CurrentSegment()
	e.logged.Store(used)
	e.env.Observe("kv_commit_seconds", (e.env.Now() - began).Seconds())
	return nil
}

// encryptWrites returns a commit's writes in the form in which the log and the file store them.
func (e *commitEngine) encryptWrites(writes *overlay.Overlay) []overlay.Write {
	list := make([]overlay.Write, 0, writes.Len())
	encrypt := valueCipher{key: e.key}
	writes.Each(func(w overlay.Write) {
		list = append(list, overlay.Write{Key: w.Key, Value: encrypt.encryptValue(w.Key, w.Value)})
	})
	return list
}

// commitCheckpointBatch applies a prefix of writes in one durable bbolt transaction, and returns its length n. If the
// prefix is all of writes, it also records the log position at. changed is the size of the pages written,
// which should be close to budget.
func (e *commitEngine) commitCheckpointBatch(writes []overlay.Write, budget int64, at logPosition) (n int,
	changed int64, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	tx, err := e.db.Begin(true)
	if err != nil {
		return 0, 0, err
	}
	defer func() {
		if v := recover(); v != nil {
			err = newDamageError(v)
			abandonTx(tx)
		}
	}()
	n, err = e.putWithinBudget(tx, writes[:min(len(writes), e.batchSize)], budget)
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

// putWithinBudget applies writes until their size plus that of the pages they touch reaches budget bytes. It
// returns the number of writes applied.
func (e *commitEngine) putWithinBudget(tx *bbolt.Tx, writes []overlay.Write, budget int64) (n int, err error) {
	bucket, page := tx.Bucket(bucketName), int64(e.db.Info().PageSize)
	bucket.FillPercent = float64(e.opts.FillPercent) / 100
	cursor := bucket.Cursor()
	for i, w := range writes {
		// Verify the neighboring keys first. A corrupt key would misdirect the write, and the misplaced
		// record would hide the corruption from reads.
		if _, err := keysum.Get(cursor, w.Key); err != nil {
			return i, newDamageError(err)
		}
		if w.Value == nil {
			err = bucket.Delete(w.Key)
		} else {
			err = bucket.Put(w.Key, keysum.PrependChecksum(w.Key, w.Value))
		}
		budget -= int64(len(w.Key) + len(w.Value))
		if stats := tx.Stats(); err != nil || stats.GetNodeCount()*page >= budget {
			return i + 1, err
		}
	}
	return len(writes), nil
}

// abandonTx releases the write lock of a transaction in which bbolt panicked. Otherwise Close would block on
// it.
func abandonTx(tx *bbolt.Tx) {
	defer func() { recover() }() // the corruption has already been reported
	tx.Rollback()
}

// verifyingReader reads stored values from a snapshot of the file and verifies their keys. inBolt is true while bbolt
// code runs, so that its panics can be distinguished from the caller's. A corrupt key also aborts the
// transaction's function with a panic.
type verifyingReader struct {
	bucket *bbolt.Bucket
	inBolt bool
	damage error // set if a key failed its checksum
}

// Get implements kv.Reader.
func (r *verifyingReader) Get(key []byte) []byte {
	r.enterBolt()
	v, err := keysum.Get(r.bucket.Cursor(), key)
	r.leaveBolt(err)
	return v
}

// Ascend implements kv.Reader.
func (r *verifyingReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	r.enterBolt()
	r.leaveBolt(keysum.Ascend(r.bucket.Cursor(), start, end, func(k, v []byte) bool { return r.callVisitor(f, k, v) }))
}

// Descend implements kv.Reader.
func (r *verifyingReader) Descend(start, end []byte, f func(key, value []byte) bool) {
	r.enterBolt()
	r.leaveBolt(keysum.Descend(r.bucket.Cursor(), start, end, func(k, v []byte) bool { return r.callVisitor(f, k, v) }))
}

// callVisitor calls the scan's callback with inBolt cleared, so that a panic in it is not mistaken for
// corruption.
func (r *verifyingReader) callVisitor(f func(key, value []byte) bool, key, value []byte) bool {
	r.inBolt = false
	more := f(key, value)
	r.enterBolt()
	return more
}

func (r *verifyingReader) leaveBolt(damage error) {
	if damage != nil {
		r.damage = damage
		panic(damage)
	}
	r.inBolt = false
}

func (r *verifyingReader) enterBolt() {
	if r.bucket == nil {
		panic("kv reader used after its transaction")
	}
	if r.inBolt {
		panic("the transaction already encountered damaged data")
	}
	r.inBolt = true
}
