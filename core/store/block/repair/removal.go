package repair

import (
	"context"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// RemovalJob is the name of the background job that removes unreferenced blocks.
const RemovalJob = "removal"

const (
	// removalTasks is the number of blocks removed concurrently. removalBatch is the number of blocks removed
	// before their queue entries are deleted.
	removalTasks = 16
	removalBatch = 256
)

// removalJob removes blocks whose last live reference has been deleted.
type removalJob struct {
	env   rt.Env
	local *local.Store
	job   *job.Job
	queue *local.DeleteQueue
}

// removeDue removes one batch of blocks that are due. If none is due, it returns the time until the next
// removal.
func (q *removalJob) removeDue(ctx context.Context) (rest time.Duration, err error) {
	page, next, err := q.queue.ListDue(removalBatch)
	if err != nil {
		return 0, err
	}
	if len(page) == 0 {
		return next, nil
	}
	err = rt.Each(ctx, q.env, RemovalJob, removalTasks, len(page), func(ctx context.Context, i int) error {
		freed, err := q.local.Remove(ctx, page[i].Hash)
		if err != nil {
			return err
		}
		return q.job.Throttle(ctx, freed)
	})
	if err != nil {
		return 0, err
	}
	// Delete the queue entries last, so that the removals are repeated after a crash.
	return 0, q.queue.Dequeue(ctx, page)
}
