package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// scrubCursor is the stored form of a scrub's position on one disk. It never passes a file that has not been checked.
// Pack and Offset are zero unless the disk has packs.
type scrubCursor struct {
	// Shard is local.Shards once the disk is finished. Version 0.2 skips the shards below it, but needs only After.
	Shard  int        `cbor:"1,keyasint"`
	After  local.Hash `cbor:"2,keyasint"`
	Pack   uint64     `cbor:"3,keyasint,omitempty"`
	Offset int64      `cbor:"4,keyasint,omitempty"`
}

// cursorAfter returns the cursor of a walk that has reached p. The zero position is the end of the walk.
func cursorAfter(p local.Position) scrubCursor {
	if p == (local.Position{}) {
		return scrubCursor{Shard: local.Shards}
	}
	return scrubCursor{After: p.Hash, Pack: p.Pack, Offset: p.Offset}
}

func (c scrubCursor) position() local.Position {
	return local.Position{Pack: c.Pack, Offset: c.Offset, Hash: c.After}
}

func (c scrubCursor) hasMore() bool { return c.Shard < local.Shards }

// scrubPage is the unchecked part of a page of local.Disk.Walk.
type scrubPage struct {
	files []local.Position
	next  local.Position
}

// continuePass works on the current pass for about scrubStepTime, and then saves its progress.
func (j *scrubJob) continuePass(ctx context.Context) (err error) {
	if !j.progressStarted {
		j.startProgress()
	}

	// An offline disk keeps its cursor, in case it returns before the others are finished.
	var unfinished []int
	j.lock.Lock()
	searched := j.state.Searched
	for disk, cursor := range j.state.Cursors {
		if cursor.hasMore() && j.state.wasInUse(j.state.Current.Disks[disk].Disk) {
			unfinished = append(unfinished, disk)
		}
	}
	j.lock.Unlock()

	deadline := j.env.Now() + scrubStepTime
	switch {
	case searched < local.Shards:
		err = j.searchRecords(ctx, searched, deadline)
	case len(unfinished) > 0:
		err = rt.Each(ctx, j.env, ScrubJob, len(unfinished), len(unfinished), func(ctx context.Context, i int) error {
			return j.checkDisk(ctx, unfinished[i], deadline)
		})
	case j.haveDisksChanged():
		return nil // the next step begins a names-only pass
	default:
		return j.endPass(ctx)
	}
	return cmp.Or(err, j.saveState(ctx))
}

// haveDisksChanged reports whether the disks in use differ from those of the current pass.
func (j *scrubJob) haveDisksChanged() bool {
	used := disksInUse(j.local.MemberDisks())
	j.lock.Lock()
	defer j.lock.Unlock()
	return !slices.Equal(used, j.state.DisksInUse)
}

// mayContinue reports whether a step has time left, its pass is not paused, and no damaged block is waiting for it.
func (j *scrubJob) mayContinue(deadline time.Duration) bool {
	return j.env.Now() < deadline && !j.files.HasReports() && (j.NamesOnly() || !j.job.State().Paused)
}

// searchRecords looks for recorded blocks without a file or without a reference, starting at the given shard. A
// names-only pass leaves out the references, because the blocks of a failed disk must be found quickly.
func (j *scrubJob) searchRecords(ctx context.Context, shard int, deadline time.Duration) error {
	for more := true; more && shard < local.Shards; more = j.mayContinue(deadline) {
		n, err := j.files.FindMissing(ctx, byte(shard))
		if err == nil && !j.NamesOnly() {
			err = j.files.FindUnreferenced(ctx, byte(shard))
		}
		if err != nil {
			return err
		}
		j.records[shard] = n
		j.job.AddToTotal(n)

		shard++
		j.lock.Lock()
		j.state.Searched = shard
		j.lock.Unlock()
	}
	return nil
}

// checkDisk checks the files of one disk in the order of its walk, starting at its cursor.
func (j *scrubJob) checkDisk(ctx context.Context, disk int, deadline time.Duration) error {
	page := &j.pages[disk]
	for more := true; more && j.cursorOf(disk).hasMore(); more = j.mayContinue(deadline) {
		member := j.local.MemberDisks()[disk]
		if !member.IsOnline() || j.local.AwaitsDisk() {
			return nil
		}

		if len(page.files) == 0 {
			files, next, err := member.Disk.Walk(ctx, j.cursorOf(disk).position())
			if ctx.Err() != nil {
				return ctx.Err() // the node is stopping, which is no fault of the disk
			}
			if errors.Is(err, local.ErrDiskUnavailable) {
				return err
			}
			if err != nil {
				// A disk that has just been unplugged must keep its cursor. Otherwise the rest of the disk is still
				// checked, but it is reported as incomplete.
				if _, usageErr := member.Disk.Usage(ctx); usageErr != nil {
					return err
				}
				j.UpdateDiskResult(disk, func(r *local.ScrubResult) { r.Failed = err.Error() })
			}
			*page = scrubPage{files, next}
		}

		err := j.checkPage(ctx, disk, member, deadline)
		if len(page.files) == 0 {
			j.advanceCursor(disk, 0, page.next)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkPage checks the files of a disk's page until none is left, the step ends, or the disk goes offline. The checks
// overlap, but the cursor passes the files in order. Each disk has the job's speed limit to itself.
func (j *scrubJob) checkPage(ctx context.Context, disk int, member local.MemberDisk, deadline time.Duration) error {
	group := rt.NewGroup(j.env, ctx)
	defer group.Wait()

	// A disk is often drained because it is failing. The default limit is only meant to protect clients, whereas one
	// that the operator has chosen always applies.
	charge := job.ChargeBytes
	if isDrained(member) && j.job.State().Speed == scrubSpec.Speed {
		charge = job.ChargeIfBusy
	}

	page := &j.pages[disk]
	var running []*rt.Future[int64] // the checks of the first files of the page
	for more := true; ; more = j.mayContinue(deadline) && j.local.MemberDisks()[disk].IsOnline() {
		for more && len(running) < min(member.ScrubChecksMax(), len(page.files)) {
			running = append(running, j.startCheck(group, disk, member.Disk, page.files[len(running)].Hash))
		}
		if len(running) == 0 {
			return nil
		}

		read, err := running[0].Get(ctx)
		if err != nil {
			return err
		}
		j.advanceCursor(disk, 1, page.files[0])
		running, page.files = running[1:], page.files[1:]
		if err := cmp.Or(ctx.Err(), j.job.Rest(ctx, job.Work{Bytes: read, Charge: charge, Disk: disk})); err != nil {
			return err
		}
	}
}

// startCheck checks one file in a task of the group. The result is the number of bytes read.
func (j *scrubJob) startCheck(group *rt.Group, disk int, d local.Disk, h local.Hash) *rt.Future[int64] {
	result := rt.NewFuture[int64](j.env)
	group.Go(ScrubJob, func(ctx context.Context) error {
		var read int64
		err := rt.Guard(j.env, ScrubJob, func() (err error) {
			read, err = j.files.CheckFile(ctx, disk, d, h)
			return err
		})
		result.Set(read, err)
		return nil
	})
	return result
}

func (j *scrubJob) cursorOf(disk int) scrubCursor {
	j.lock.Lock()
	defer j.lock.Unlock()
	return j.state.Cursors[disk]
}

// advanceCursor counts blocks as checked, and moves the cursor of a disk as described at cursorAfter.
func (j *scrubJob) advanceCursor(disk int, blocks int64, to local.Position) {
	j.lock.Lock()
	j.state.Seen += blocks
	j.state.Cursors[disk] = cursorAfter(to)
	j.lock.Unlock()
	if blocks > 0 {
		j.job.AddDone(blocks)
	}
}
