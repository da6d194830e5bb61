package bolt

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// After a batch of reads, a background reader pauses up to pauseFactor times as long, but at most pauseMax.
	pauseFactor, pauseMax = 2, time.Second
	pauseStep             = 5 * time.Millisecond
	// demandTime is how long after a lookup a request is assumed to need the disk.
	demandTime = 250 * time.Millisecond
	// A commit that has been reading for lateCommitTime gets the disk to itself, until lateCommitTimeMax. By then its
	// writes have timed out, and the disk may hang.
	lateCommitTime, lateCommitTimeMax = 750 * time.Millisecond, 10 * time.Second
	// crowdedViews is the number of concurrent views from which they give way to a late commit too.
	crowdedViews = 8
)

// diskShare divides a hard disk between requests and the background readers. A request reads one page after another,
// and would otherwise wait behind a whole batch of every reader for each. The readers pause together, because one would
// fill the pauses of another. They share no lock during a read, since one of them may use another disk, which can hang.
type diskShare struct {
	now         func() time.Duration
	sleep       func(time.Duration)
	demandUntil atomic.Int64
	commitBegan atomic.Int64 // when the latest commit began to read
	views       atomic.Int64 // running, or waiting in beginView

	mu         sync.Mutex
	pauseUntil time.Duration
}

func (d *diskShare) noteLookup() { d.demandUntil.Store(int64(d.now() + demandTime)) }

// extendPause lengthens the common pause, and returns how much of it is left.
func (d *diskShare) extendPause(by time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	d.pauseUntil = min(max(d.pauseUntil, now)+by, now+pauseMax)
	return d.pauseUntil - now
}

// yield waits until the common pause is over, or neither a lookup nor a commit needs the disk.
func (d *diskShare) yield(busy time.Duration, isCommitting func() bool) {
	for by := pauseFactor * busy; isCommitting() || int64(d.now()) < d.demandUntil.Load(); by = 0 {
		if d.extendPause(by) < pauseStep {
			return
		}
		d.sleep(pauseStep)
	}
}

// awaitLateCommit waits while a late commit reads. The updates of one commit can need hundreds of pages, so with only
// a share of the disk they would time out with an unknown outcome.
func (d *diskShare) awaitLateCommit(isReading *atomic.Bool) {
	for d.isCommitLate(isReading) {
		d.sleep(pauseStep)
	}
}

func (d *diskShare) isCommitLate(isReading *atomic.Bool) bool {
	if !isReading.Load() {
		return false
	}
	age := d.now() - time.Duration(d.commitBegan.Load())
	return age >= lateCommitTime && age < lateCommitTimeMax
}

// beginView delays a view for a late commit, if it is one of many. It must be followed by endView.
//
// The committer reads one page at a time, so beside a hundred concurrent lookups it would get a hundredth of the disk.
// The delay is at most pauseMax, because the view has a timeout too, and may hold a lock that the commit needs.
func (d *diskShare) beginView(isReading *atomic.Bool) {
	if d.views.Add(1) < crowdedViews {
		return
	}
	for deadline := d.now() + pauseMax; d.isCommitLate(isReading) && d.now() < deadline; {
		d.sleep(pauseStep)
	}
}

func (d *diskShare) endView() { d.views.Add(-1) }

// YieldToRequests pauses a background reader that has kept the disk busy for the given time, if the store exceeds the
// memory and is in use.
func (s *Store) YieldToRequests(busy time.Duration) {
	if s.outgrown.Load() {
		s.share.yield(busy, func() bool { return s.commitReads.Load() || s.commitWrites.Load() })
		s.share.awaitLateCommit(&s.commitReads)
	}
}

// yieldToCommit is the counterpart for a checkpoint. Writes depend on its progress, so it gives way only to their own
// reads. A long view uses it too, because it must not pause for its own lookups.
func (e *commitEngine) yieldToCommit(busy time.Duration) {
	if !e.outgrown.Load() {
		return
	}
	for left := min(pauseFactor*busy, pauseMax); left >= pauseStep && e.commitReads.Load(); {
		time.Sleep(pauseStep)
		left -= pauseStep
	}
	e.share.awaitLateCommit(&e.commitReads)
}
