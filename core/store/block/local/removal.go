package local

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// defaultRemoveDelay is the default for Config.RemoveDelay.
	defaultRemoveDelay = 10 * time.Minute
	// Postponed removals are retried after one removal delay for every retriesPerPeriod queued blocks, up to
	// retryPeriodsMax delays.
	retriesPerPeriod = 100_000
	retryPeriodsMax  = 5
)

// DeleteQueue is the durable queue of the present blocks without a live reference, ordered by the time at which
// they may be removed. It is safe for concurrent use.
type DeleteQueue struct {
	*QueueBacklog
	env         rt.Env
	kv          kv.Store
	tables      *replica.Store
	removeDelay time.Duration
	isSuspended func() bool // Config.KeepUnreferenced
}

// Dequeue deletes entries whose blocks have been removed, and schedules the postponed ones again.
func (q *DeleteQueue) Dequeue(ctx context.Context, page []DeleteQueueEntry) error {
	// Every scrub queues a postponed block once more. Rounding the time merges those entries. A long queue is
	// retried less often, so that the retries do not keep the node busy.
	saved := q.timeSaved()
	period := max(1, (q.removeDelay-saved).Milliseconds()) * min(1+q.Len()/retriesPerPeriod, retryPeriodsMax)
	due := (wallMillis(q.env, saved)/period + 1) * period

	var remaining int
	err := q.kv.Update(ctx, func(w kv.Writer) error {
		remaining = 0
		for _, e := range page {
			w.Delete(e.key)
			if later := deleteQueueKey(due, e.Hash); e.Postponed && w.Get(later) == nil {
				w.Put(later, []byte{})
				remaining++
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for range len(page) - remaining {
		q.countDequeued()
	}
	return nil
}

func deleteQueueKey(due int64, h Hash) []byte {
	k := binary.BigEndian.AppendUint64(append([]byte(nil), keyDelete...), uint64(due))
	return append(k, h[:]...)
}

// DeleteQueueEntry is an unreferenced block that is scheduled for removal, with its key in the delete queue.
type DeleteQueueEntry struct {
	key  []byte
	Hash Hash
	// Postponed is set by the caller of Dequeue if the block cannot be removed yet.
	Postponed bool
}

// ListDue returns up to limit entries of the delete queue that are due, and the time until the next
// entry is due.
func (q *DeleteQueue) ListDue(limit int) (page []DeleteQueueEntry, next time.Duration, err error) {
	if q.isSuspended() {
		return nil, q.removeDelay - q.timeSaved(), nil
	}
	now := wallMillis(q.env, q.timeSaved())
	next = q.removeDelay // cap the wait, so that a wall clock set backward cannot delay removals indefinitely
	add := func(k, _ []byte) bool {
		page = append(page, DeleteQueueEntry{key: bytes.Clone(k), Hash: Hash(k[len(keyDelete)+8:])})
		return len(page) < limit
	}

	err = q.kv.View(func(r kv.Reader) error {
		r.Ascend(keyDelete, kv.PrefixEnd(keyDelete), func(k, _ []byte) bool {
			due := int64(binary.BigEndian.Uint64(k[len(keyDelete):]))
			if due > now {
				next = min(next, time.UnixMilli(due).UTC().Sub(time.UnixMilli(now).UTC()))
				return false
			}
			return add(k, nil)
		})
		if len(page) == 0 {
			// Entries this far ahead were queued before the clock was set back, and might otherwise wait for years.
			r.Ascend(deleteQueueKey(now+(q.removeDelay+time.Hour).Milliseconds(), Hash{}), kv.PrefixEnd(keyDelete), add)
		}
		return nil
	})
	return page, next, err
}

// WakeOnExpedite makes the removal job look at the queue whenever garbage collection is expedited. Call it before the
// node starts.
func (q *DeleteQueue) WakeOnExpedite() { q.tables.OnExpediteGC(q.job.Wake) }

// timeSaved returns how much earlier than scheduled blocks are removed, because garbage collection is expedited. It
// applies to the blocks that were already waiting too, such as those of an upload that has just failed.
func (q *DeleteQueue) timeSaved() time.Duration {
	if q.tables.GCExpedited() {
		return max(0, q.removeDelay-replica.ExpeditedRequestMax)
	}
	return 0
}

// KeepsUnreferenced reports whether the removal of unreferenced blocks is suspended; see Config.KeepUnreferenced.
func (s *Store) KeepsUnreferenced() bool { return s.Index.Deletions.isSuspended() }

// Remove removes a block unless it has a live reference, and returns the bytes freed. It takes the hash
// lock and deletes the presence record before the file.
//
// If plan is not nil, the lack of a reference counts only if this node may serve a read with that plan. Otherwise a
// migration may have dropped the reference, or may not have brought it yet.
//
// Errors: migration.ErrOldLayout or migration.ErrSyncing if it may not; errors of the disk and the metadata store.
func (s *Store) Remove(ctx context.Context, h Hash, plan *migration.Plan) (freed int64, err error) {
	var removed presence
	locked := func() error {
		// The queue entry is only a hint, since the block may have gained a reference after it was queued. Check that
		// in the transaction that deletes the record (invariant 9).
		live := false
		err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if live, err = s.rows.hasLiveRef(&tx.Reader); err != nil {
				return err
			}
			if live {
				return nil
			}
			if plan != nil {
				if err := migration.AdmitRead(s.env, tx.Records(), *plan); err != nil {
					return err
				}
			}
			if p, present := readPresence(tx.Records(), h); present {
				removed = p
				tx.Records().Delete(presenceKey(h))
			}
			return nil
		})
		if err != nil || live {
			s.env.Sometimes("a block was referred to again before its removal", live)
			return err
		}

		// Remove the file even if there was no record, in order to finish a removal that a crash interrupted.
		return s.runBackgroundWrite(ctx, func() error { return s.disk.Remove(ctx, h) })
	}

	if err = s.withHashLock(ctx, h, locked); err != nil {
		return 0, err
	}

	freed = removed.size
	if freed > 0 {
		s.env.Count("block_removed_total", 1)
		s.env.Count("block_removed_bytes_total", float64(freed))
		s.env.Sometimes("block removed", true)
		s.Index.countChange(h, removed, presence{})
	}
	return freed, nil
}

// queueDelete queues the removal of an unreferenced block.
func (q *DeleteQueue) queueDelete(ctx context.Context, h Hash) error {
	err := q.kv.Update(ctx, func(w kv.Writer) error {
		w.Put(deleteQueueKey(wallMillis(q.env, q.removeDelay), h), []byte{})
		return nil
	})
	if err == nil {
		q.countEnqueued()
	}
	return err
}
