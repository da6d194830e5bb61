package repair

import (
	"cmp"
	"context"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/block/local"
)

// scrubCursor is the position of a scrub on one disk. It never passes a file that has not been checked.
type scrubCursor struct {
	Shard int        `cbor:"1,keyasint"` // local.Shards once the disk is finished
	After local.Hash `cbor:"2,keyasint"` // the last file checked
}

func (c scrubCursor) hasMore() bool { return c.Shard < local.Shards }

// continuePass works on the current pass for about scrubStepTime, and then saves its progress.
func (j *scrubJob) continuePass(ctx context.Context) (err error) {
	j.lock.Lock()
	searched, cursors := j.state.Searched, slices.Clone(j.state.Cursors)
	j.lock.Unlock()

	deadline := j.env.Now() + scrubStepTime
	switch {
	case searched < local.Shards:
		err = j.searchMissing(ctx, searched, deadline)
	case slices.ContainsFunc(cursors, scrubCursor.hasMore):
		err = rt.Each(ctx, j.env, ScrubJob, len(cursors), len(cursors), func(ctx context.Context, disk int) error {
			return j.checkDisk(ctx, disk, cursors[disk], deadline)
		})
	default:
		return j.endPass(ctx)
	}
	return cmp.Or(err, j.saveState(ctx))
}

// mayContinue reports whether a step has time left, and no damaged block is waiting for it to end.
func (j *scrubJob) mayContinue(deadline time.Duration) bool {
	return j.env.Now() < deadline && !j.files.HasReports()
}

// searchMissing looks for recorded blocks without a file, starting at the given shard.
func (j *scrubJob) searchMissing(ctx context.Context, shard int, deadline time.Duration) error {
	for more := true; more && shard < local.Shards; more = j.mayContinue(deadline) {
		n, err := j.files.FindMissing(ctx, byte(shard))
		if err != nil {
			return err
		}
		shard++
		j.recordProgress(n, func(s *scrubState) { s.Searched = shard })
	}
	return nil
}

// checkDisk checks the files of one disk, starting at its cursor. Each disk has the job's speed limit to itself.
func (j *scrubJob) checkDisk(ctx context.Context, disk int, at scrubCursor, deadline time.Duration) error {
	for more := true; more && at.hasMore(); more = j.mayContinue(deadline) {
		members := j.local.MemberDisks()
		var checked, read int64
		var err error
		switch files := j.listed[disk]; {
		case disk >= len(members) || members[disk].Failed != nil:
			at.Shard = local.Shards
		case len(files) == 0:
			at = j.listShard(ctx, disk, members[disk].Disk, at)
		default:
			if read, err = j.files.CheckFile(ctx, disk, members[disk].Disk, files[0]); err != nil {
				return err
			}
			checked, at.After, j.listed[disk] = 1, files[0], files[1:]
			if len(files) == 1 {
				at.Shard, j.listed[disk] = at.Shard+1, nil
			}
		}

		j.recordProgress(checked, func(s *scrubState) { s.Cursors[disk] = at })
		if err := cmp.Or(ctx.Err(), j.job.ThrottleLane(ctx, disk, read)); err != nil {
			return err
		}
	}
	return nil
}

// listShard fills j.listed with the unchecked files of the cursor's shard. It returns the new cursor, which skips the
// shard if there are none. A shard that cannot be listed is skipped too, and the disk is reported as incomplete.
func (j *scrubJob) listShard(ctx context.Context, disk int, d local.Disk, at scrubCursor) scrubCursor {
	files, err := d.List(ctx, byte(at.Shard))
	if ctx.Err() != nil {
		return at // the node is stopping, which is no fault of the disk
	}
	if err != nil {
		j.UpdateDiskResult(disk, func(r *local.ScrubResult) { r.Failed = err.Error() })
	}
	j.listed[disk] = slices.DeleteFunc(files, func(h local.Hash) bool { return h.Compare(at.After) <= 0 })
	if len(j.listed[disk]) == 0 {
		at.Shard++
	}
	return at
}

// recordProgress counts blocks as checked, and advances a cursor in the same critical section.
func (j *scrubJob) recordProgress(blocks int64, advance func(*scrubState)) {
	j.lock.Lock()
	j.state.Seen += blocks
	advance(&j.state)
	j.lock.Unlock()
	if blocks > 0 {
		j.job.AddDone(blocks)
	}
}
