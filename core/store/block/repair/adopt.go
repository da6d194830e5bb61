package repair

import (
	"context"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// sweepTurn is how long a sweep runs before resync tries to fetch again.
const sweepTurn = time.Minute

// unchangedSweepDelay is added to the pause after a sweep if no block has entered the queue since that sweep began.
const unchangedSweepDelay = 7 * 24 * time.Hour

// sweepBackoff is the pause between two sweeps. It is reset whenever a sweep adopts a file.
var sweepBackoff = rt.Backoff{Min: 10 * time.Minute, Max: 6 * time.Hour}

// adoptionSweep is a search of the local disks for all queued blocks. Resync normally looks there just before it
// fetches a block. A full node fetches nothing, although it may be full of the very files that it needs.
type adoptionSweep struct {
	after    *local.Hash   // the last block that was examined; nil unless a sweep is running
	dueAt    time.Duration // the earliest start of the next sweep
	pause    time.Duration // the latest value of sweepBackoff
	turnEnds time.Duration // see sweepTurn
	// additions is RepairQueue.Additions at the start of the latest sweep.
	additions int64
}

// isSweepDue reports whether queued blocks are waiting for space, and no sweep has ended recently.
func (j *resyncJob) isSweepDue() bool {
	postponed, _ := j.queue.ListByRank(local.RankNoSpace, local.RankNoSpace, 1) // the job's other reads report errors
	dueAt := j.sweep.dueAt
	if hasEnded := dueAt != 0 && j.sweep.after == nil; hasEnded && j.sweep.additions == j.queue.Additions() {
		dueAt += unchangedSweepDelay // the files of a disk that returns are adopted by the scrub
	}
	return (j.outOfSpace.Load() || len(postponed) > 0) && j.s.env.Now() >= dueAt
}

// continueSweep adopts the files of the next page of queued blocks.
func (j *resyncJob) continueSweep(ctx context.Context) error {
	if j.sweep.after == nil {
		j.sweep.additions = j.queue.Additions()
	}
	page, err := j.queue.ListAfter(j.sweep.after, j.s.env.BatchLimit("resync: blocks per page", resyncPage))
	if err != nil || len(page) == 0 {
		pause := sweepBackoff.Next(j.sweep.pause)
		j.sweep = adoptionSweep{dueAt: j.s.env.Now() + pause, pause: pause, additions: j.sweep.additions}
		return err
	}
	for _, h := range page {
		j.sweep.after = &h
		size, err := j.adoptFile(ctx, h)
		if size > 0 {
			j.sweep.pause = 0
		}
		if err == nil {
			err = j.job.Rest(ctx, job.Work{Bytes: size, Charge: job.ChargeItem}) // a miss costs a seek too
		}
		if err != nil {
			j.sweep.additions = -1 // the next sweep must try this block again
			return err
		}
	}
	_, err = j.surveyDue(ctx)
	return err
}

// adoptFile is adoptFileUsing with a buffer of its own.
func (j *resyncJob) adoptFile(ctx context.Context, h local.Hash) (size int64, err error) {
	buf, err := j.s.resyncing.Acquire(ctx, 0)
	if err != nil {
		return 0, err
	}
	defer buf.Release()
	return j.adoptFileUsing(ctx, h, buf)
}

// adoptFileUsing repairs a block from an intact local file, and returns the size of that file, or 0 if there is none.
func (j *resyncJob) adoptFileUsing(ctx context.Context, h local.Hash, buf *local.Buffer) (size int64, err error) {
	size, err = j.s.local.AdoptFile(ctx, h, buf, j.s.scrub.countHealed)
	if size > 0 {
		j.fetched.Add(1)
		j.s.env.Count("block_reused_total", 1)
		j.s.env.Count("block_reused_bytes_total", float64(size))
	}
	return size, err
}
