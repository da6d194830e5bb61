package k2v

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// ResendCounts makes this node send all of its item counts to the index again. A count is otherwise sent only when it
// changes, so an index that has lost rows would omit their partition keys for good.
//
// It returns once the counts are durably marked as dirty, and continues in the background if ctx ends first. It then
// compares the counts with the items in the background, and corrects them. A restart ends that comparison, and another
// call starts it over. It also calls WithdrawLostCounts.
//
// Errors: store and context errors. Cost: a transaction for every 1,000 partition keys, and a read of all local items.
func (s *Store) ResendCounts(ctx context.Context) error {
	s.WithdrawLostCounts()
	marked := rt.NewFuture[struct{}](s.Env)
	s.Group.Go("k2v counts", func(ctx context.Context) error {
		err := s.eachCountPage(ctx, s.markCounts)
		marked.Set(struct{}{}, err)
		if err == nil {
			err = s.compareCounts(ctx)
		}
		if err != nil && ctx.Err() == nil {
			s.Env.Warn("failed to rebuild the K2V index; repeat granary scrub start", "err", err)
		}
		return nil
	})
	_, err := marked.Get(ctx)
	return err
}

// withdrawalBackoff spaces the attempts to read the index for WithdrawLostCounts.
var withdrawalBackoff = rt.Backoff{Min: time.Second, Max: time.Minute}

// WithdrawLostCounts corrects, in the background, the counts that an earlier store of this node has sent to the index.
// That store may have counted a write which reached no other replica. Nothing arrives for such a partition key, so
// this store would never send a count of its own.
//
// It retries until it has read the index of every bucket. A restart ends it, and another call starts it over.
//
// Cost: a quorum read of each bucket's whole index.
func (s *Store) WithdrawLostCounts() {
	s.Group.Go("k2v lost counts", func(ctx context.Context) error {
		ctx, cancel := s.supersede(ctx, &s.cancelWithdrawal)
		defer cancel()

		done := map[bucket.BucketID]bool{}
		for retry := 0; ; retry++ {
			buckets, err := s.ListBuckets(ctx)
			for _, b := range buckets {
				if !done[b] {
					failure := s.markMisreportedCounts(ctx, b)
					done[b], err = failure == nil, cmp.Or(err, failure)
				}
			}
			if err == nil || s.Env.Sleep(ctx, withdrawalBackoff.Delay(retry)) != nil {
				return nil
			}
		}
	})
}

// markMisreportedCounts marks the counts of a bucket as dirty for which the index has other numbers from this node.
func (s *Store) markMisreportedCounts(ctx context.Context, b bucket.BucketID) error {
	_, err := s.walkIndex(ctx, b, KeyRange{}, true, nil, func(sort []byte, row indexRow) (bool, error) {
		reported, ok := row.Replicas.Get(s.Env.Self())
		if !ok {
			return true, nil
		}

		pk := itemPK(b, string(sort))
		local, intact, err := s.readCount(pk)
		if err != nil || !intact || local.Count.Counts == reported.Counts { // a scrub rebuilds an unreadable count
			return true, err
		}
		return true, s.repairCount(ctx, pk, string(sort))
	})
	return err
}

// supersede cancels the task whose cancel function is in latest, and returns the context of its successor.
func (s *Store) supersede(
	ctx context.Context, latest *atomic.Pointer[context.CancelFunc],
) (context.Context, context.CancelFunc) {
	ctx, cancel := s.Env.WithCancel(ctx)
	if previous := latest.Swap(&cancel); previous != nil {
		(*previous)()
	}
	return ctx, cancel
}

// StartCountComparison compares the local counts with the items in the background, and corrects them, as the second
// part of ResendCounts does.
func (s *Store) StartCountComparison() {
	s.Group.Go("k2v counts", func(ctx context.Context) error {
		if err := s.compareCounts(ctx); err != nil {
			s.Env.Warn("failed to check the K2V counts; run granary scrub start", "err", err)
		}
		return nil
	})
}

// compareCounts corrects all local counts. It cancels the previous comparison, which may have passed items that have
// been copied back since, and returns nil if it is cancelled itself.
func (s *Store) compareCounts(ctx context.Context) error {
	ctx, cancel := s.supersede(ctx, &s.cancelComparison)
	defer cancel()

	err := s.eachCountPage(ctx, s.correctCounts)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// eachCountPage calls f with the partition keys of all local counts, one page at a time.
func (s *Store) eachCountPage(ctx context.Context, f func(context.Context, [][]byte) error) error {
	for from, pageSize := prefixCount, s.countPageSize(); ; {
		var pks [][]byte
		err := s.KV.View(func(r kv.Reader) error {
			r.Ascend(from, kv.PrefixEnd(prefixCount), func(k, _ []byte) bool {
				pks = append(pks, slices.Clone(k[len(prefixCount):]))
				return len(pks) < pageSize
			})
			return ctx.Err()
		})
		if err != nil || len(pks) == 0 {
			return err
		}
		if err := f(ctx, pks); err != nil || len(pks) < pageSize {
			return err
		}
		from = append(prefixedKey(prefixCount, pks[pageSize-1]), 0)
	}
}

// markCounts marks counts as dirty. It skips those that have been deleted, and leaves unreadable ones to correctCounts.
func (s *Store) markCounts(ctx context.Context, pks [][]byte) error {
	return s.KV.Update(ctx, func(w kv.Writer) error {
		for _, pk := range pks {
			local, _ := loadCount(w, pk)
			if local == (localCount{}) {
				continue
			}
			if err := local.putDirty(w, pk, s.nowMillis()); err != nil {
				return err
			}
		}
		return nil
	})
}

// correctCounts rebuilds the counts that are unreadable or differ from their items. Only those delay writes, because
// the comparison needs no write transaction.
func (s *Store) correctCounts(ctx context.Context, pks [][]byte) error {
	for _, pk := range pks {
		if err := s.throttleComparison(ctx, pk); err != nil {
			return err
		}

		wrong := false
		err := s.Tables.Store.ViewLocal(pk, func(r *replica.Reader) error {
			wrong = s.isMiscounted(r, pk)
			return ctx.Err()
		})
		if err == nil && wrong {
			err = s.repairCount(ctx, pk, "")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// throttleComparison charges the row scrub for the items of a partition key, whose size it estimates from their count.
func (s *Store) throttleComparison(ctx context.Context, pk []byte) error {
	local, _, err := s.readCount(pk)
	if err != nil {
		return err
	}
	c := local.Count
	size := valueCharge + max(0, c.Counts.Bytes+c.SortKeyBytes+c.Counts.Values*valueCharge)
	return s.ThrottleScrub(ctx, job.Work{Bytes: size})
}

// isMiscounted reports whether the local count of a partition key is known to be wrong.
func (s *Store) isMiscounted(r *replica.Reader, pk []byte) bool {
	stored, intact := loadCount(r.Records(), pk)
	if !intact {
		return true
	}
	actual, err := s.Rows.recountItems(r, pk)
	if err != nil || actual == stored {
		return false
	}

	// An unreadable item explains the difference. The stored count may still include its values, unlike a recount.
	return s.Rows.items.ScanRows(r, nil, nil, func(replica.Row) bool { return true }) == nil
}
