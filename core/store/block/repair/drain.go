package repair

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/store/block/local"
)

// DrainState is the progress of emptying a disk whose weight is 0.
type DrainState string

// The values of DrainState.
const (
	DrainRunning    DrainState = "running"    // the blocks are being moved, or the result is being checked
	DrainIncomplete DrainState = "incomplete" // the disk has been scrubbed, but some blocks may still depend on it
	DrainFinished   DrainState = "finished"   // no block depends on the disk
)

// Drain describes a disk that the operator is draining.
type Drain struct {
	Name  string // local.MemberDisk.Name
	State DrainState
}

// drainCheck is a search of a drained disk for blocks that still depend on it. The end of a scrub pass does not rule
// them out: they may not have fitted elsewhere, or may have been written or referenced behind its cursor.
type drainCheck struct {
	usedBytes int64         // Index.UsedBytes when the search began; a change makes it run again
	repeatAt  time.Duration // the earliest time for that, on the Env.Now clock
	shard     int           // the next shard to search, or local.Shards at the end
	result    DrainState    // the result of the latest search that has ended
}

// Drains returns the disks in use that the operator is draining. A change to the node's blocks can take an hour to
// affect their state. It does not access any disk.
func (s *Service) Drains() (drains []Drain) {
	for _, m := range s.local.MemberDisks() {
		if isDrained(m) {
			drains = append(drains, Drain{m.Name, s.scrub.drainCheckOf(m).result})
		}
	}
	return drains
}

func isDrained(m local.MemberDisk) bool { return m.IsOnline() && m.Weight == 0 }

func (j *scrubJob) drainCheckOf(m local.MemberDisk) drainCheck {
	j.lock.Lock()
	defer j.lock.Unlock()
	if check, ok := j.drains[m.ID]; ok {
		return check
	}
	return drainCheck{result: DrainRunning}
}

// scrubsOnlyRemainingDisks reports whether the running pass has moved all that it can from the drained disks, and is
// still verifying the content of another disk.
func (j *scrubJob) scrubsOnlyRemainingDisks(members []local.MemberDisk) bool {
	j.lock.Lock()
	defer j.lock.Unlock()
	if j.state.Current.Names || j.hasWaited { // after a wait, the next pass may have more blocks to move
		return false
	}

	var unfinished []local.MemberDisk
	for i, m := range members {
		if m.IsOnline() && i < len(j.state.Cursors) && j.state.Cursors[i].hasMore() {
			unfinished = append(unfinished, m)
		}
	}
	return len(unfinished) > 0 && !slices.ContainsFunc(unfinished, isDrained)
}

// continueDrainChecks searches the next shard of a drained disk, and returns the pause that should follow. That is idle
// if the results for all disks are up to date.
func (j *scrubJob) continueDrainChecks(ctx context.Context, idle time.Duration) (rest time.Duration, err error) {
	for _, m := range j.local.MemberDisks() {
		if !isDrained(m) {
			continue
		}
		check, usedBytes := j.drainCheckOf(m), j.local.Index.UsedBytes()
		if check.shard == local.Shards {
			if check.usedBytes == usedBytes || j.env.Now() < check.repeatAt {
				continue
			}
			check.shard = 0
		}
		if check.shard == 0 {
			check.usedBytes = usedBytes
		}

		isNeeded, err := j.local.DependsOnDrainedDisk(ctx, m.Disk, byte(check.shard))
		check.shard, check.repeatAt = check.shard+1, j.env.Now()+scrubPollInterval
		switch {
		case isNeeded, errors.Is(err, local.ErrDisk), errors.Is(err, local.ErrUnsearched):
			// An unreadable directory or pack may hold anything.
			check.shard, check.result = local.Shards, DrainIncomplete
		case err != nil:
			return 0, err
		case check.shard == local.Shards:
			check.result = DrainFinished
		}
		j.lock.Lock()
		j.drains[m.ID] = check
		j.lock.Unlock()
		return 0, nil
	}
	return idle, nil
}
