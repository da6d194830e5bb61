package bolt

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
	"granary/prod/point"
	"granary/prod/wal"
)

// A checkpoint moves the writes of the log into the file, beside commits. Then their part of the log, and of
// the memory, is free for the next.

const (
	// checkpointEvery is how long a write stays in memory while others come.
	checkpointEvery = time.Minute
	// changedMax is about how many bytes of pages a transaction changes: bbolt keeps them in memory until the
	// end, and as much again for their entries.
	changedMax = 2 << 20
	// batchFirst is how many writes the first transaction has, and batchMax bounds those of the others.
	batchFirst, batchMax = 64, 1 << 16
)

// recover moves the log of an earlier life into the file, and starts a new one.
func (e *engine) recover(path string) error {
	writes, err := readLog(e.db, path)
	if err != nil {
		return err
	}
	at := position{log: rand.Uint64() | 1}
	if err := e.apply(writes, at); err != nil {
		return err
	}
	if n := writes.Len(); n > 0 {
		e.env.Info("the log of the metadata store was applied", "writes", n)
	}
	e.position = at
	e.log, err = wal.Create(path, at.log, e.opts.Fsync)
	return err
}

// apply makes writes part of the file, in the order of their keys, and then the position.
func (e *engine) apply(writes *overlay.Layer, at position) error {
	left := make([]overlay.Write, 0, writes.Len())
	writes.Each(func(w overlay.Write) { left = append(left, w) })
	for {
		// Each transaction writes the list of free pages, so a long list needs large transactions.
		budget := max(changedMax, int64(e.db.Stats().FreelistInuse))
		n, changed, err := e.write(left, budget, at)
		if left = left[n:]; err != nil || len(left) == 0 {
			return err
		}
		// Pages with large values are longer than others. Only the commit tells by how much.
		e.batch = int(max(1, min(int64(n)*budget/max(changed, 1), int64(min(2*e.batch, batchMax)))))
	}
}

// checkpointIfDue begins a checkpoint if there is reason. Under turn.
func (e *engine) checkpointIfDue() error {
	now := e.env.Now()
	_, size := e.log.Segment()
	if size == 0 {
		e.oldest = now
	}
	if max(size, e.views.recentBytes()) < e.opts.CheckpointBytes && now-e.oldest < checkpointEvery {
		return nil
	}
	return e.checkpoint()
}

// checkpoint begins to move all that is committed into the file. It waits for the checkpoint before. Under
// turn.
func (e *engine) checkpoint() error {
	if err := e.running.Wait(); err != nil {
		return err
	}
	writes, at := e.seal()
	e.running = rt.NewGroup(e.env, e.env.Background())
	e.running.Go("kv checkpoint", func(context.Context) error {
		err := e.finish(writes, at)
		if err != nil {
			e.commits.Fail(err)
		}
		return err
	})
	return nil
}

// seal ends the segment of the log. It returns its writes, and the position after them. Under turn.
func (e *engine) seal() (*overlay.Layer, position) {
	e.position.applied, _ = e.log.Segment()
	e.log.Next()
	e.logged.Store(0)
	e.oldest = e.env.Now()
	return e.views.seal(), e.position
}

// finish does the work of a checkpoint.
func (e *engine) finish(writes *overlay.Layer, at position) error {
	began := e.env.Now()
	if err := e.apply(writes, at); err != nil {
		return fmt.Errorf("kv: checkpoint: %w", err)
	}
	if err := e.views.publish(); err != nil {
		return err
	}
	(*Store)(e).measure()
	e.env.Observe("kv_checkpoint_seconds", (e.env.Now() - began).Seconds())
	return point.Pass("bolt/checkpoint-after")
}

// flush returns when all that was committed before is in the file.
func (e *engine) flush() error {
	e.turn.Lock()
	running := e.running
	e.turn.Unlock()
	if err := running.Wait(); err != nil { // commits go on meanwhile
		return err
	}
	e.turn.Lock()
	err := kv.ErrClosed
	if !e.closed {
		err = e.checkpoint()
	}
	running = e.running
	e.turn.Unlock()
	if err != nil {
		return err
	}
	return running.Wait()
}
