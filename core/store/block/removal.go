package block

import (
	"context"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// RemovalJob is the name of the job that removes unreferenced blocks.
const RemovalJob = "removal"

const (
	// removeDelay is Config.RemoveDelay unless another is given.
	removeDelay = 10 * time.Minute
	// removalTasks is how many blocks are removed at once. removalBatch is how many are removed before their
	// queue entries are deleted.
	removalTasks = 16
	removalBatch = 256
)

// removal removes blocks whose last live reference has gone.
type removal struct {
	*backlog
	s *Store
}

func newRemoval(s *Store, jobs *job.Registry) *removal {
	return &removal{backlog: newBacklog(s.env, jobs.New(RemovalJob, "blocks")), s: s}
}

// delay is how long a block stays after its last live reference.
func (s *Store) delay() time.Duration {
	if s.tables.Hurrying() {
		return min(s.removeDelay, replica.HurryMax)
	}
	return s.removeDelay
}

// wallMillis is the wall time after a delay, in milliseconds since 1970.
func (s *Store) wallMillis(from time.Duration) int64 { return s.env.Wall().Add(from).UnixMilli() }

// step removes some of the blocks that are due. If none is, it returns the time to the next removal.
func (q *removal) step(ctx context.Context) (rest time.Duration, err error) {
	page, next, err := q.s.deleteQueue(removalBatch)
	if err != nil {
		return 0, err
	}
	if len(page) == 0 {
		return next, nil
	}
	err = rt.Each(ctx, q.s.env, RemovalJob, removalTasks, len(page), func(ctx context.Context, i int) error {
		freed, err := q.s.remove(ctx, page[i].hash)
		if err != nil {
			return err
		}
		return q.job.Pace(ctx, freed)
	})
	if err != nil {
		return 0, err
	}
	// The entries go last, so that a crash repeats the removals.
	err = q.s.kv.Update(ctx, func(w kv.Writer) error {
		for _, e := range page {
			w.Delete(e.key)
		}
		return nil
	})
	for range page {
		q.dequeued()
	}
	return 0, err
}

// remove removes a block without live references, under the mutex of its hash: first its record, then its
// file. It returns the bytes freed.
func (s *Store) remove(ctx context.Context, h Hash) (freed int64, err error) {
	inside := func() error {
		live := false
		err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if live, err = s.rows.live(&tx.Reader); err != nil {
				return err
			}
			if live {
				return nil
			}
			if size := tx.Records().Get(presentKey(h)); size != nil {
				freed = sizeOf(size)
				tx.Records().Delete(presentKey(h))
			}
			return nil
		})
		if err != nil || live {
			s.env.Sometimes("a block was referred to again before its removal", live)
			return err
		}
		return s.disk.Remove(ctx, h)
	}
	if err = s.withHash(ctx, h, inside); err != nil {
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
		w.Put(deleteKey(s.wallMillis(s.delay()), h), []byte{})
		return nil
	})
	if err == nil {
		s.removal.enqueued()
	}
	return err
}

// Here lists up to max blocks that this node holds, in the order of their hashes, after a hash.
func (s *Store) Here(after Hash, max int) ([]Hash, error) { return s.presentAfter(after, max) }

// presentAfter lists up to limit present blocks, in the order of their hashes.
func (s *Store) presentAfter(after Hash, limit int) (page []Hash, err error) {
	lo := append(presentKey(after), 0)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(lo, kv.PrefixEnd(keyPresent), func(k, _ []byte) bool {
			page = append(page, Hash(k[len(keyPresent):]))
			return len(page) < limit
		})
		return nil
	})
	return page, err
}
