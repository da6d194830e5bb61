package block

import (
	"context"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// RemovalJob is the name of the background job that removes unreferenced blocks.
const RemovalJob = "removal"

const (
	// defaultRemoveDelay is the default for Config.RemoveDelay.
	defaultRemoveDelay = 10 * time.Minute
	// removalTasks is the number of blocks removed concurrently. removalBatch is the number of blocks removed
	// before their queue entries are deleted.
	removalTasks = 16
	removalBatch = 256
)

// removalJob removes blocks whose last live reference has been deleted.
type removalJob struct {
	*queueBacklog
	s *Store
}

func newRemovalJob(s *Store, jobs *job.Registry) *removalJob {
	return &removalJob{queueBacklog: newBacklog(s.env, jobs.NewJob(RemovalJob, "blocks")), s: s}
}

// currentRemoveDelay returns how long a block is kept after its last live reference is deleted. The delay is
// shortened while garbage collection is expedited.
func (s *Store) currentRemoveDelay() time.Duration {
	if s.tables.GCExpedited() {
		return min(s.removeDelay, replica.ExpeditedRequestMax)
	}
	return s.removeDelay
}

// wallMillis returns the wall time plus offset, in milliseconds since the Unix epoch.
func (s *Store) wallMillis(offset time.Duration) int64 { return s.env.Wall().Add(offset).UnixMilli() }

// removeDue removes one batch of blocks that are due. If none is due, it returns the time until the next
// removal.
func (q *removalJob) removeDue(ctx context.Context) (rest time.Duration, err error) {
	page, next, err := q.s.dueDeletions(removalBatch)
	if err != nil {
		return 0, err
	}
	if len(page) == 0 {
		return next, nil
	}
	err = rt.Each(ctx, q.s.env, RemovalJob, removalTasks, len(page), func(ctx context.Context, i int) error {
		freed, err := q.s.removeBlock(ctx, page[i].hash)
		if err != nil {
			return err
		}
		return q.job.Throttle(ctx, freed)
	})
	if err != nil {
		return 0, err
	}
	// Delete the queue entries last, so that the removals are repeated after a crash.
	err = q.s.kv.Update(ctx, func(w kv.Writer) error {
		for _, e := range page {
			w.Delete(e.key)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	for range page {
		q.countDequeued()
	}
	return 0, nil
}

// removeBlock removes a block unless it has a live reference, and returns the bytes freed. It takes the hash
// lock and deletes the presence record before the file.
func (s *Store) removeBlock(ctx context.Context, h Hash) (freed int64, err error) {
	locked := func() error {
		live := false
		err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if live, err = s.rows.hasLiveRef(&tx.Reader); err != nil {
				return err
			}
			if live {
				return nil
			}
			if size := tx.Records().Get(presenceKey(h)); size != nil {
				freed = decodeStoredSize(size)
				tx.Records().Delete(presenceKey(h))
			}
			return nil
		})
		if err != nil || live {
			s.env.Sometimes("a block was referred to again before its removal", live)
			return err
		}
		return s.disk.Remove(ctx, h)
	}
	if err = s.withHashLock(ctx, h, locked); err != nil {
		return 0, err
	}
	if freed > 0 {
		s.env.Count("block_removed_total", 1)
		s.env.Count("block_removed_bytes_total", float64(freed))
		s.env.Sometimes("block removed", true)
		s.used.add(h, -freed)
	}
	return freed, nil
}

// queueDelete queues the removal of an unreferenced block.
func (s *Store) queueDelete(ctx context.Context, h Hash) error {
	err := s.kv.Update(ctx, func(w kv.Writer) error {
		w.Put(deleteQueueKey(s.wallMillis(s.currentRemoveDelay()), h), []byte{})
		return nil
	})
	if err == nil {
		s.removal.countEnqueued()
	}
	return err
}

// ListPresent returns up to max blocks stored on this node, in hash order, starting after the given hash.
func (s *Store) ListPresent(after Hash, max int) ([]Hash, error) {
	return s.listPresentAfter(after, max)
}

// listPresentAfter returns up to limit present blocks in hash order, starting after the given hash.
func (s *Store) listPresentAfter(after Hash, limit int) (page []Hash, err error) {
	lo := append(presenceKey(after), 0)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, kv.PrefixEnd(keyPresent), func(k, _ []byte) bool {
			page = append(page, Hash(k[len(keyPresent):]))
			return len(page) < limit
		})
		return nil
	})
	return page, err
}
