package block

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// ResyncJob is the name of the background job that fetches missing blocks from other replicas.
const ResyncJob = "resync"

const (
	// resyncSpeed is the default rate limit of resync, in bytes per second.
	resyncSpeed = 64 << 20
	// resyncTasks is the number of blocks that resync fetches concurrently, each from one replica.
	resyncTasks = 8
	// resyncBatch is the number of blocks fetched before the repair queue is read again. surveyPagesPerBatch
	// is the number of pages of unranked blocks surveyed before each batch.
	resyncBatch         = 64
	surveyPagesPerBatch = 4
	// resyncBatchTime is the time after which the rest of a batch is skipped, so that a slow link does not delay
	// more urgent blocks.
	resyncBatchTime = 10 * time.Second
	// surveyInterval is the pause between surveys while a batch is being fetched.
	surveyInterval = surveyGrace / 3
	// overloadedDelay is the pause of a resync task after a replica was too busy to send a block.
	overloadedDelay = time.Second
)

// resyncBackoff is the delay before blocks that could not be fetched are retried. It is reset whenever a block
// is fetched.
var resyncBackoff = rt.Backoff{Min: 10 * time.Second, Max: 2 * time.Minute}

// resyncJob fetches blocks that this node references but does not have, starting with the blocks that have
// the fewest copies.
type resyncJob struct {
	*queueBacklog
	s       *Store
	backoff time.Duration // current interval between retries
	retryAt time.Duration // 0 if no retry is scheduled
	fetched atomic.Int64  // blocks fetched since the last retry
	// recheckAt is when the blocks in transit are surveyed again.
	recheckAt time.Duration
	// silent names the members that did not respond to the latest survey of all members.
	silent atomic.Pointer[[]string]
}

func newResyncJob(s *Store, jobs *job.Registry) *resyncJob {
	j := jobs.NewJob(ResyncJob, "blocks")
	j.SetSpeedLimit(resyncSpeed)
	return &resyncJob{queueBacklog: newBacklog(s.env, j), s: s}
}

// runStep performs one batch of resync work. If no block can be fetched now, it returns the time until the
// next retry.
func (q *resyncJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	if busy, err := q.surveyAndFetch(ctx); busy || err != nil {
		return 0, err
	}
	inTransit, err := q.s.countRank(rankInTransit)
	if err != nil {
		return 0, err
	}
	rest, err = q.retryStalled(ctx, inTransit)
	if recheck := max(q.recheckAt-q.s.env.Now(), 1); inTransit > 0 && (rest == job.Idle || rest > recheck) {
		rest = recheck
	}
	return rest, err
}

// retryStalled schedules another survey of the queued blocks that could not be fetched, and returns the time
// until it is due. inTransit is the number of queued blocks that are not stalled.
func (q *resyncJob) retryStalled(ctx context.Context, inTransit int64) (rest time.Duration, err error) {
	n := q.len() - inTransit
	if n <= 0 {
		q.backoff, q.retryAt = 0, 0
		return job.Idle, nil
	}
	now := q.s.env.Now()
	if q.retryAt == 0 {
		q.backoff = resyncBackoff.Next(q.backoff)
		q.retryAt = now + q.backoff
	}
	if now < q.retryAt {
		lost, err := q.s.CountUnavailable()
		noSpace, failed := q.s.countRank(rankNoSpace)
		marked, markedErr := q.s.countRank(rankMarkedLost)
		stalled := resyncStalledError(lost, noSpace, marked)
		if silent := q.silent.Load(); lost > 0 && silent != nil && len(*silent) > 0 {
			stalled = fmt.Errorf("%w; fragments may be on %s, which did not respond", stalled,
				strings.Join(*silent, ", "))
		}
		return q.retryAt - now, cmp.Or(err, failed, markedErr, stalled)
	}
	if q.fetched.Swap(0) > 0 {
		q.backoff = 0
	}
	q.retryAt = 0
	return 0, q.resetStalledRanks(ctx)
}

// surveyAndFetch surveys some unranked blocks and then fetches a batch of the blocks with the fewest copies.
// It reports whether there was any work.
func (q *resyncJob) surveyAndFetch(ctx context.Context) (busy bool, err error) {
	if busy, err = q.surveyDue(ctx); err != nil {
		return busy, err
	}
	batch, err := q.s.listQueuedByFewestCopies(resyncBatch)
	if err != nil || len(batch) == 0 {
		return busy, err
	}
	stopSurveys := q.startSurveys(ctx)
	defer func() { err = cmp.Or(err, stopSurveys()) }()
	// Set by a local error such as a full disk, after which the rest of the batch is skipped.
	failed, began := rt.NewFuture[struct{}](q.s.env), q.s.env.Now()
	err = rt.Each(ctx, q.s.env, ResyncJob, resyncTasks, len(batch), func(ctx context.Context, i int) error {
		if failed.Done() || q.s.env.Now()-began > resyncBatchTime {
			return nil
		}
		err := q.resyncBlock(ctx, batch[i])
		if err != nil {
			failed.Set(struct{}{}, err)
		}
		return err
	})
	return true, err
}

// surveyDue surveys the blocks in transit if that is due, and some unranked blocks. It reports whether there
// were unranked blocks.
func (q *resyncJob) surveyDue(ctx context.Context) (busy bool, err error) {
	if err := q.recheckTransit(ctx); err != nil {
		return false, err
	}
	for range surveyPagesPerBatch {
		page, err := q.s.listByRank(rankUnknown, rankUnknown, presenceQueryMax)
		if err != nil {
			return false, err
		}
		if len(page) == 0 {
			break
		}
		busy = true
		if err := q.surveyCopies(ctx, page); err != nil {
			return true, err
		}
	}
	return busy, nil
}

// startSurveys keeps surveying while a batch is fetched. On a slow link a batch outlasts transitTTL and
// surveyGrace, after which blocks in transit would count as missing. stop waits for a running survey, and returns
// the error that ended the surveys, if any.
func (q *resyncJob) startSurveys(ctx context.Context) (stop func() error) {
	running, cancel := q.s.env.WithCancel(ctx)
	group := rt.NewGroup(q.s.env, ctx)
	group.Go("survey", func(ctx context.Context) error {
		for q.s.env.Sleep(running, surveyInterval) == nil {
			if _, err := q.surveyDue(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return func() error { cancel(); return group.Wait() }
}

// resyncStalledError returns the error that the resync job reports while the remaining blocks cannot be fetched.
func resyncStalledError(lost, noSpace, markedLost int64) error {
	if lost > 0 {
		return fmt.Errorf("%d blocks are on no reachable replica; granary block lost lists them", lost)
	}
	if noSpace > 0 {
		return fmt.Errorf("%d blocks do not fit within the capacity of the node: see granary usage", noSpace)
	}
	if markedLost == 0 {
		return nil // no object needs the remaining blocks
	}
	return fmt.Errorf("%d blocks are marked lost; they will be fetched if a copy reappears", markedLost)
}

// resetStalledRanks resets blocks that no replica held, or that did not fit, to rankUnknown so that they are
// surveyed again.
func (q *resyncJob) resetStalledRanks(ctx context.Context) error {
	for {
		page, err := q.s.listByRank(rankNoSpace, rankUnavailable, presenceQueryMax)
		if err != nil || len(page) == 0 {
			return err
		}
		if err := q.s.storeRepairRanks(ctx, page, rankUnknown); err != nil {
			return err
		}
	}
}

// surveyCopies asks the replicas which of the blocks they hold, and ranks each block by its number of copies.
// A block that is in transit to this node is not fetched.
func (q *resyncJob) surveyCopies(ctx context.Context, page []Hash) error {
	results, err := q.s.surveyBlocks(ctx, page)
	if err != nil {
		return err
	}
	return q.s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for i, h := range page {
			if err := q.rankBlock(rows(h[:]), h, results[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

// rankBlock stores the rank that follows from the survey of a queued block.
func (q *resyncJob) rankBlock(tx *replica.Tx, h Hash, result surveyResult) error {
	w := tx.Records()
	setUnused(w, h, result.unused)
	q.s.env.Sometimes("no object needed a block that cannot be restored", result.unused)
	if result.inTransit {
		q.s.env.Sometimes("resync left a block to its sender", true)
		q.s.transit.expect(h, transitTTL)
		setRepairRank(w, h, rankInTransit)
		return nil
	}
	need, err := q.s.assessRepair(&tx.Reader, h)
	copies := result.rank(need)
	guard, _ := migration.ReadGuard(w)
	switch {
	case copies > 0 && q.s.hasSpaceFor(w, h):
		setRepairRank(w, h, min(repairRank(copies), rankMany))
	case err != nil:
		return err
	case !need.needed:
		if was, _ := unqueueRepair(w, h); was {
			tx.AfterCommit(q.countDequeued)
		}
	case copies > 0:
		setRepairRank(w, h, rankNoSpace)
	case result.unanswered:
		setRepairRank(w, h, rankUnavailable)
	case need.coded && (!result.allMembers || result.layout != guard.Newest):
		setRepairRank(w, h, rankUnknown) // the references or the layout changed during the survey
	default:
		q.s.env.Sometimes("every replica lacks a block", true)
		setRepairRank(w, h, rankConfirmedMissing)
	}
	return nil
}

// resyncBlock fetches one block from other nodes and stores it. It returns only local errors; if the block cannot
// be fetched, a later retry asks again.
func (q *resyncJob) resyncBlock(ctx context.Context, h Hash) error {
	s := q.s
	need, err := s.repairNeedOf(h)
	if err != nil || !need.needed {
		return errors.Join(err, s.withHashLock(ctx, h, func() error { return s.unqueueIfUnneeded(ctx, h) }))
	}
	if full, err := s.postponeIfFull(ctx, h); full || err != nil {
		return err
	}
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return err
	}
	buf, err := s.resyncing.acquire(ctx)
	if err != nil {
		return err
	}
	defer buf.Release()
	ctx = rpc.WithPriority(ctx, s.repairPriority(h))
	stored, err := s.fetchForRepair(ctx, view, h, need, buf)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, rpc.ErrOverloaded): // a busy replica is not a lost copy, so retry after the other blocks
		return cmp.Or(s.env.Sleep(ctx, overloadedDelay), s.storeRepairRanks(ctx, []Hash{h}, rankMany))
	case err != nil:
		s.env.Debug("failed to fetch a missing block", "block", h, "err", err)
		s.env.Sometimes("resync found a block nowhere", true)
		return s.storeRepairRanks(ctx, []Hash{h}, rankUnavailable)
	}
	if err = s.restoreBlock(ctx, h, stored); err != nil {
		return err
	}
	q.fetched.Add(1)
	s.env.Count("block_resync_total", 1)
	s.env.Count("block_resync_bytes_total", float64(len(stored)))
	s.env.Sometimes("resync brought a block", true)
	return q.job.Throttle(ctx, int64(len(stored)))
}

// fetchForRepair returns the stored form that a repair needs, in buf. A block that is not erasure coded is fetched
// from the nearest replica that has it, without being decompressed.
func (s *Store) fetchForRepair(ctx context.Context, view migration.View, h Hash, need repairNeed,
	buf *Buffer) ([]byte, error) {
	if need.coded || need.present {
		return s.rebuild(ctx, view, h, need.want, buf)
	}
	failures := []error{ErrNotFound}
	for _, from := range s.orderForRead(view.Targets()) {
		if from == s.env.Self() {
			continue
		}
		stored, err := s.fetchStored(ctx, h, from, buf)
		if err == nil {
			err = s.codecs.verifyStored(ctx, stored, h)
		}
		switch {
		case err == nil && !holdingOf(stored).IsCopy():
			return s.rebuild(ctx, view, h, need.want, buf)
		case err == nil || ctx.Err() != nil:
			return stored, err
		case !errors.Is(err, ErrNotFound):
			failures = append(failures, fmt.Errorf("%s: %w", s.topology.Describe(from), err))
		}
	}
	return nil, errors.Join(failures...)
}

func (s *Store) storeRepairRanks(ctx context.Context, hashes []Hash, rank repairRank) error {
	return s.kv.Update(ctx, func(w kv.Writer) error {
		for _, h := range hashes {
			setRepairRank(w, h, rank)
		}
		return nil
	})
}

// repairPriority returns the traffic priority for fetching a queued block. A block with one copy left keeps a
// fair share of the links, and all others yield to clients.
func (s *Store) repairPriority(h Hash) rpc.Priority {
	lastCopy := false
	err := s.kv.View(func(r kv.Reader) error { lastCopy = r.Get(repairRankKey(1, h)) != nil; return nil })
	if err != nil || lastCopy {
		return rpc.Foreground
	}
	return rpc.Background
}

// fetchStored fetches the stored form of a block from a node, without verifying it. It has no deadline, since
// background traffic may be very slow, but fails if no byte arrives during one getTimeout.
func (s *Store) fetchStored(ctx context.Context, h Hash, from rt.NodeID, buf *Buffer) ([]byte, error) {
	ctx, cancel := s.env.WithCancel(ctx)
	defer cancel()
	var received atomic.Int64
	s.group.Go("watch a fetch", func(context.Context) error {
		for seen := int64(0); s.env.Sleep(ctx, getTimeout) == nil && received.Load() > seen; {
			seen = received.Load()
		}
		cancel()
		return nil
	})
	_, body, err := methodGet.CallBody(ctx, s.endpoint, from, &getRequest{Hash: h, Resync: true}, rpc.Body{})
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return readAllBounded(buf.mem[:0], byteCountingReader{body, &received})
}

// unqueueIfUnneeded removes a block from the repair queue if it no longer needs repair. The caller must hold
// the hash lock.
func (s *Store) unqueueIfUnneeded(ctx context.Context, h Hash) error {
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		need, err := s.assessRepair(&tx.Reader, h)
		if err != nil || need.needed {
			return err
		}
		if was, _ := unqueueRepair(tx.Records(), h); was {
			tx.AfterCommit(s.resync.countDequeued)
		}
		return nil
	})
}

// restoreBlock stores a verified copy or fragment of a queued block. It takes the hash lock and writes the file
// before the presence record.
func (s *Store) restoreBlock(ctx context.Context, h Hash, stored []byte) error {
	return s.withHashLock(ctx, h, func() error {
		need, err := s.repairNeedOf(h)
		if err != nil || !need.needed {
			if need.present {
				s.env.Count("block_duplicates_total", 1)
			}
			return errors.Join(err, s.unqueueIfUnneeded(ctx, h))
		}
		if full, err := s.postponeIfFull(ctx, h); full || err != nil {
			return err
		}
		written, err := s.writeFile(ctx, h, stored)
		if err != nil {
			return err
		}
		s.env.Sometimes("a repair replaced a fragment with a copy", need.present && written.IsCopy())
		keep, why := false, reasonNew
		err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if keep, err = s.rows.hasLiveRef(&tx.Reader); err != nil {
				return err
			}
			if keep = keep || need.present; keep { // a recorded file is left to the removal job
				why, err = s.recordPresent(tx, h, written)
			} else if was, _ := unqueueRepair(tx.Records(), h); was {
				tx.AfterCommit(s.resync.countDequeued)
			}
			return err
		})
		if err != nil {
			return err
		}
		if !keep {
			return s.disk.Remove(ctx, h)
		}
		if why == reasonLost {
			s.scrub.countHealed()
		}
		return nil
	})
}
