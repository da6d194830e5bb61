package repair

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// BlockGCJob is the name of the background job that removes unreferenced blocks.
const BlockGCJob = "block-gc"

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
}

// LastHandoverAt returns the reading of Env.Now at which this node last tried to hand over a block that has moved to
// other nodes, or 0 if it has not done so since it started. It does not block.
func (s *Service) LastHandoverAt() time.Duration { return time.Duration(s.removal.handoverAt.Load()) }

// removeDue removes one batch of blocks that are due. If none is due, it returns the time until the next
// removal.
func (j *removalJob) removeDue(ctx context.Context) (rest time.Duration, err error) {
	page, next, err := j.queue.ListDue(j.env.BatchLimit("block: removals per batch", removalBatch))
	if err != nil {
		return 0, err
	}
	if len(page) == 0 {
		return next, nil
	}

	plans, err := j.s.checkHandover(ctx, page)
	if err != nil {
		return 0, err
	}

	began := j.env.Now()
	var freed atomic.Int64
	err = rt.Each(ctx, j.env, BlockGCJob, len(page), len(page), func(ctx context.Context, i int) error {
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
		return 0, err
	}

	// Delete the queue entries last, so that the removals are repeated after a crash.
	if err := j.queue.Dequeue(ctx, page); err != nil {
		return 0, err
	}
	return 0, cmp.Or(j.job.Yield(ctx, j.env.Now()-began), j.job.Throttle(ctx, freed.Load()))
}
