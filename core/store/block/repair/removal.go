package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// BlockGCJob is the name of the background job that removes unreferenced blocks.
const BlockGCJob = "block-gc"

var blockGCSpec = job.Declare(job.Spec{
	Name:        BlockGCJob,
	Unit:        "blocks",
	CanThrottle: true,
})

const (
	// removalBatch is the number of blocks removed before their queue entries are deleted. They are removed
	// concurrently, so that their transactions share a few syncs.
	removalBatch = 256
)

// removalJob removes blocks whose last live reference has been deleted, or has moved to other nodes.
type removalJob struct {
	s     *Service
	env   rt.Env
	local *local.Store
	job   *job.Job
	queue *local.DeleteQueue

	handoverAt atomic.Int64 // see LastHandoverAt

	// These fields schedule the retries of postponed removals. Only the worker accesses them.
	probe         queueProbe
	roundBegan    time.Duration // 0 before the first round
	circumstances circumstances
}

// LastHandoverAt returns the reading of Env.Now at which this node last tried to hand over a block that has moved to
// other nodes, or 0 if it has not done so since it started. It does not block.
func (s *Service) LastHandoverAt() time.Duration { return time.Duration(s.removal.handoverAt.Load()) }

// removeDue removes one batch of blocks that are due, and retries one batch of postponed removals. If there are
// neither, it returns the time until there will be.
func (j *removalJob) removeDue(ctx context.Context) (rest time.Duration, err error) {
	limit := j.env.BatchLimit("block: removals per batch", removalBatch)
	page, next, err := j.queue.ListDue(limit)
	if err == nil && len(page) > 0 {
		next, err = 0, j.removeBatch(ctx, page)
	}
	nextRetry, retryErr := j.retryPostponed(ctx, limit)
	if err := cmp.Or(err, retryErr); err != nil {
		return 0, err
	}
	return min(next, nextRetry), nil
}

// retryPostponed retries up to limit postponed removals if that is due, and returns the time until the next retry.
func (j *removalJob) retryPostponed(ctx context.Context, limit int) (rest time.Duration, err error) {
	if !j.probe.isActive() {
		first, err := j.queue.ListPostponed(local.Hash{}, 1)
		if err != nil {
			return job.Idle, err
		}
		if len(first) == 0 {
			return job.Idle, nil
		}
		if rest := j.roundBegan + j.queue.RetryInterval() - j.env.Now(); rest > 0 && j.roundBegan != 0 {
			return rest, nil
		}

		earlier := j.circumstances
		j.roundBegan, j.circumstances = j.env.Now(), j.s.readCircumstances()
		j.probe.beginRound()
		if j.circumstances.mayUnblock(earlier) {
			j.probe.beginExhaustiveRound()
		}
	}

	page, err := j.queue.ListPostponed(j.probe.after, limit)
	if err != nil {
		return 0, err
	}
	hashes := make([]local.Hash, len(page))
	for i, entry := range page {
		hashes[i] = entry.Hash
	}
	j.probe.advance(hashes, limit)

	if err := j.removeBatch(ctx, page); err != nil {
		return 0, err
	}
	if slices.ContainsFunc(page, func(e local.DeleteQueueEntry) bool { return !e.Postponed }) {
		j.probe.recordProgress()
	}
	return 0, nil
}

// removeBatch removes the blocks of a page that no node needs, and sets Postponed in the entries of the others.
func (j *removalJob) removeBatch(ctx context.Context, page []local.DeleteQueueEntry) error {
	plans, err := j.s.checkHandover(ctx, page)
	if err != nil {
		return err
	}

	began := j.env.Now()
	var freed atomic.Int64
	err = j.s.blocks.Pacer().Each(ctx, BlockGCJob, len(page), len(page), func(ctx context.Context, i int) error {
		if page[i].Postponed {
			return nil
		}
		size, err := j.local.Remove(ctx, page[i].Hash, plans[i])
		if errors.Is(err, migration.ErrSyncing) || errors.Is(err, migration.ErrOldLayout) {
			page[i].Postponed = true
			return nil
		}
		freed.Add(size)
		return err
	})
	if err != nil {
		return err
	}
	if freed.Load() > 0 && j.s.resync.outOfSpace.Load() {
		j.s.resync.job.EndBackoff()
	}

	// Delete the queue entries last, so that the removals are repeated after a crash.
	if err := j.queue.Dequeue(ctx, page); err != nil {
		return err
	}
	return j.job.Rest(ctx, job.Work{Bytes: freed.Load(), Took: j.env.Now() - began, Yield: job.YieldToClients})
}
