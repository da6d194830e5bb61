package local

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// A block is present if the metadata store has a presence record for its file. It is needed while it has a live
// reference, which is a row that names an object or upload. The hash lock serializes all changes to one block's
// file and record. A migration.Plan names the layout version under which the caller found this node to be a
// replica of the block. Numbered invariants are in ../DESIGN.md.

const (
	// defaultRemoveDelay is the default for Config.RemoveDelay.
	defaultRemoveDelay = 10 * time.Minute
	// postponedDue takes the place of the due time in the key of a postponed removal. A block thus has only one such
	// entry, although every scrub queues it again, and retries need not rewrite it.
	postponedDue = 0
)

// DeleteQueue is the durable queue of the present blocks without a live reference, ordered by the time at which
// they may be removed. It is safe for concurrent use.
type DeleteQueue struct {
	*QueueBacklog
	tables      *replica.Store
	removeDelay time.Duration
	isSuspended func() bool // Config.KeepUnreferenced
}

// Dequeue deletes entries whose blocks have been removed, and moves the postponed ones to ListPostponed. It commits
// nothing if all of them are there already.
func (q *DeleteQueue) Dequeue(ctx context.Context, page []DeleteQueueEntry) error {
	page = slices.DeleteFunc(slices.Clone(page), func(e DeleteQueueEntry) bool {
		return e.Postponed && bytes.Equal(e.key, deleteQueueKey(postponedDue, e.Hash))
	})
	if len(page) == 0 {
		return nil
	}

	return q.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, e := range page {
			tx, postponedKey := rows(e.Hash[:]), deleteQueueKey(postponedDue, e.Hash)
			tx.Records().Delete(e.key)
			if e.Postponed && tx.Records().Get(postponedKey) == nil {
				tx.Records().Put(postponedKey, []byte{})
				q.trackMove(tx, e.key, postponedKey)
			} else {
				q.trackChange(tx, e.key, []byte{}, nil)
			}
		}
		return nil
	})
}

// trackMove accounts for an entry that gets another key, which is no progress of the job.
func (q *DeleteQueue) trackMove(tx *replica.Tx, from, to []byte) {
	if q.isKeyCounted(from) != q.isKeyCounted(to) {
		q.trackChange(tx, to, nil, []byte{})
		q.trackChange(tx, from, []byte{}, nil)
	}
}

// ListPostponed returns up to limit entries whose removal has been postponed, in hash order, starting after the given
// hash. It returns none while removals are suspended.
func (q *DeleteQueue) ListPostponed(after Hash, limit int) (page []DeleteQueueEntry, err error) {
	if q.isSuspended() {
		return nil, nil
	}
	lo, hi := append(deleteQueueKey(postponedDue, after), 0), deleteQueueKey(postponedDue+1, Hash{})
	hashes, err := listHashes(q.kv, lo, hi, limit)
	for _, h := range hashes {
		page = append(page, DeleteQueueEntry{key: deleteQueueKey(postponedDue, h), Hash: h})
	}
	return page, err
}

// RetryInterval returns how often postponed removals should be retried.
func (q *DeleteQueue) RetryInterval() time.Duration { return q.removeDelay - q.timeSaved() }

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
// entry is due. It omits the postponed ones.
func (q *DeleteQueue) ListDue(limit int) (page []DeleteQueueEntry, next time.Duration, err error) {
	if q.isSuspended() {
		return nil, q.RetryInterval(), nil
	}
	now := wallMillis(q.env, q.timeSaved())
	next = q.removeDelay // cap the wait, so that a wall clock set backward cannot delay removals indefinitely
	add := func(k, _ []byte) bool {
		page = append(page, DeleteQueueEntry{key: bytes.Clone(k), Hash: Hash(k[len(keyDelete)+8:])})
		return len(page) < limit
	}

	err = q.kv.View(func(r kv.Reader) error {
		r.Ascend(deleteQueueKey(postponedDue+1, Hash{}), kv.PrefixEnd(keyDelete), func(k, _ []byte) bool {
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
// In that order, a crash leaves at worst a file without a record, and never a record that promises a missing
// file. The caller deletes the queue entry last, so an interrupted removal is repeated.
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

			// This check shares the transaction, so that a migration cannot drop the references in between.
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
		mayRemoveFile := err == nil && !live
		if !mayRemoveFile {
			s.env.Sometimes("a block was referred to again before its removal", live)
			return err
		}

		// Remove the file even if there was no record, in order to finish a removal that a crash interrupted.
		return s.runBackgroundWrite(ctx, func() error { return s.disk.Remove(ctx, h) })
	}

	// The lock spans both steps. Otherwise an upload of the same content could store and acknowledge the block
	// between them, and then lose its file.
	if err = s.withHashLock(ctx, h, locked); err != nil {
		return 0, err
	}

	freed = removed.size
	if freed > 0 {
		s.env.Count("block_removed_total", 1)
		s.env.Count("block_removed_bytes_total", float64(freed))
		s.Index.countChange(h, removed, presence{})
	}
	return freed, nil
}

// scheduleRemoval queues the removal of an unreferenced block.
func (q *DeleteQueue) scheduleRemoval(tx *replica.Tx, h Hash) {
	if key := deleteQueueKey(wallMillis(q.env, q.removeDelay), h); tx.Records().Get(key) == nil {
		tx.Records().Put(key, []byte{})
		q.trackChange(tx, key, nil, []byte{})
	}
}

// queueDelete runs scheduleRemoval in a transaction of its own.
func (q *DeleteQueue) queueDelete(ctx context.Context, h Hash) error {
	return q.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		q.scheduleRemoval(rows(h[:]), h)
		return nil
	})
}
