package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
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
	surveyInterval = local.SurveyGrace / 3
	// overloadedDelay is the pause of a resync task after a replica was too busy to send a block.
	overloadedDelay = time.Second
)

// resyncBackoff is the delay before blocks that could not be fetched are retried. It is reset whenever a block
// is fetched.
var resyncBackoff = rt.Backoff{Min: 10 * time.Second, Max: 2 * time.Minute}

// resyncJob fetches blocks that this node references but does not have, starting with the blocks that have
// the fewest copies.
type resyncJob struct {
	s     *Service
	job   *job.Job
	queue *local.RepairQueue

	backoff time.Duration // current interval between retries
	retryAt time.Duration // 0 if no retry is scheduled
	fetched atomic.Int64  // blocks fetched since the last retry
	// recheckAt is when the blocks in transit are surveyed again.
	recheckAt time.Duration
	// silent names the members that did not respond to the latest survey of all members.
	silent atomic.Pointer[[]string]
}

// runStep performs one batch of resync work. If no block can be fetched now, it returns the time until the
// next retry.
func (q *resyncJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	if busy, err := q.surveyAndFetch(ctx); busy || err != nil {
		return 0, err
	}
	inTransit, err := q.queue.CountRank(local.RankInTransit)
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
// until it is due. InTransit is the number of queued blocks that are not stalled.
func (q *resyncJob) retryStalled(ctx context.Context, inTransit int64) (rest time.Duration, err error) {
	n := q.queue.Len() - inTransit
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
		noSpace, failed := q.queue.CountRank(local.RankNoSpace)
		marked, markedErr := q.queue.CountRank(local.RankMarkedLost)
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
	batch, err := q.queue.ListByFewestCopies(resyncBatch)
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
		page, err := q.queue.ListByRank(local.RankUnknown, local.RankUnknown, transfer.PresenceQueryMax)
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
// SurveyGrace, after which blocks in transit would count as missing. stop waits for a running survey, and returns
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

// resetStalledRanks resets blocks that no replica held, or that did not fit, to RankUnknown so that they are
// surveyed again.
func (q *resyncJob) resetStalledRanks(ctx context.Context) error {
	for {
		page, err := q.queue.ListByRank(local.RankNoSpace, local.RankUnavailable, transfer.PresenceQueryMax)
		if err != nil || len(page) == 0 {
			return err
		}
		if err := q.queue.SetRanks(ctx, page, local.RankUnknown); err != nil {
			return err
		}
	}
}

// surveyCopies asks the replicas which of the blocks they hold, and ranks each block by its number of copies.
// A block that is in transit to this node is not fetched.
func (q *resyncJob) surveyCopies(ctx context.Context, page []local.Hash) error {
	results, err := q.s.surveyBlocks(ctx, page)
	if err != nil {
		return err
	}
	return q.s.index.RankBlocks(ctx, page, results)
}

// resyncBlock fetches one block from other nodes and stores it. It returns only local errors; if the block cannot
// be fetched, a later retry asks again.
func (q *resyncJob) resyncBlock(ctx context.Context, h local.Hash) error {
	s := q.s
	need, err := s.index.RepairNeedOf(h)
	if err != nil || !need.Needed {
		return errors.Join(err, s.local.CancelRepair(ctx, h))
	}
	if full, err := q.queue.PostponeIfFull(ctx, h); full || err != nil {
		return err
	}

	// Fetch without the hash lock, which would block uploads of the same content for the whole transfer.
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return err
	}
	buf, err := s.resyncing.Acquire(ctx)
	if err != nil {
		return err
	}
	defer buf.Release()
	ctx = rpc.WithPriority(ctx, s.repairPriority(h))
	stored, err := s.fetcher.FetchForRepair(ctx, view, h, need, buf)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, rpc.ErrOverloaded): // a busy replica is not a lost copy, so retry after the other blocks
		return cmp.Or(s.env.Sleep(ctx, overloadedDelay), q.queue.SetRanks(ctx, []local.Hash{h}, local.RankMany))
	case err != nil:
		// A failed fetch does not prove that the block is gone. Only a survey can confirm that.
		s.env.Debug("failed to fetch a missing block", "block", h, "err", err)
		s.env.Sometimes("resync found a block nowhere", true)
		return q.queue.SetRanks(ctx, []local.Hash{h}, local.RankUnavailable)
	}

	if err = s.local.Restore(ctx, h, stored, s.scrub.countHealed); err != nil {
		return err
	}
	q.fetched.Add(1)
	s.env.Count("block_resync_total", 1)
	s.env.Count("block_resync_bytes_total", float64(len(stored)))
	s.env.Sometimes("resync brought a block", true)
	return q.job.Throttle(ctx, int64(len(stored)))
}

// repairPriority returns the traffic priority for fetching a queued block. A block with one copy left keeps a
// fair share of the links, and all others yield to clients.
func (s *Service) repairPriority(h local.Hash) rpc.Priority {
	lastCopy, err := s.index.Repairs.HasRank(h, 1)
	if err != nil || lastCopy {
		return rpc.Foreground
	}
	return rpc.Background
}

// recheckTransit surveys the blocks in transit again if that is due, so that resync fetches those whose sender
// has given up or failed.
func (q *resyncJob) recheckTransit(ctx context.Context) error {
	if q.s.env.Now() < q.recheckAt {
		return nil
	}
	q.recheckAt = q.s.env.Now() + local.TransitCheckInterval
	for after := (local.Hash{}); ; {
		page, err := q.queue.ListRankAfter(local.RankInTransit, after, transfer.PresenceQueryMax)
		if err != nil || len(page) == 0 {
			return err
		}
		if err := q.surveyCopies(ctx, page); err != nil {
			return err
		}
		after = page[len(page)-1]
	}
}

// handleRecut restores a block from the other nodes, and overwrites this node's fragment with the right one.
// Nothing is deleted on the word of the reader, which may itself be the faulty node.
func (s *Service) handleRecut(ctx context.Context, _ rt.NodeID,
	req *transfer.RecutRequest) (*transfer.RecutResponse, error) {
	h := req.Hash
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return nil, err
	}
	buf, err := s.resyncing.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer buf.Release()
	return nil, s.fetcher.WithContent(ctx, view, h, buf, func() error { return s.local.RecutFragment(ctx, h, buf) })
}
