package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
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

// Resync works through the repair queue, which lists the blocks that this node needs and lacks. A survey asks
// the other replicas which of them they hold, and the number of copies becomes a block's rank in the queue.
// Special ranks set aside the blocks that cannot be fetched now. The window limits the concurrent fetches. To
// adopt a block is to record an intact file that is already on a local disk. The hash lock serializes changes
// to one block's file.

// ResyncJob is the name of the background job that fetches missing blocks from other replicas.
const ResyncJob = "resync"

var resyncSpec = job.Declare(job.Spec{
	Name:        ResyncJob,
	Unit:        "blocks",
	CanThrottle: true,
	Speed:       64 << 20,
})

const (
	// urgentMax is the number of fetches that may compete with clients for the links.
	urgentMax = 8
	// resyncPage is the number of blocks started before the repair queue is read again, and surveyPages the number
	// of pages of unranked blocks that are surveyed meanwhile.
	resyncPage  = 64
	surveyPages = 4
	// resyncStepTime is the time after which a step starts no more blocks, so that on a slow link the rest of a page
	// does not delay more urgent blocks.
	resyncStepTime = 10 * time.Second
	// surveyInterval is the longest pause between surveys while blocks are being fetched.
	surveyInterval = time.Second
	// overloadedDelay is the pause of a resync task after a replica was too busy to send a block.
	overloadedDelay = time.Second
	// headStartMax is how long fetches wait for a large backlog to be found and surveyed, and headStartPoll how often
	// they check whether it has been.
	headStartMax  = time.Minute
	headStartPoll = 100 * time.Millisecond
)

// resyncJob fetches blocks that this node references but does not have, starting with the blocks that have
// the fewest copies.
type resyncJob struct {
	s      *Service
	job    *job.Job
	queue  *local.RepairQueue
	window *fetchWindow
	urgent *rt.Semaphore // see urgentMax
	turn   writeTurn     // that of the block that was started last

	fetched atomic.Int64 // blocks fetched or adopted since the node started
	// headStartEnds is when the surveys' head start ends, or 0 if they have had none since the job was last idle.
	headStartEnds time.Duration
	// cannotStore is set if the latest step ended because the disks were full, read-only or offline.
	cannotStore bool
	// outOfSpace is set if the latest step ended because the disks were full.
	outOfSpace atomic.Bool
	// recheckAt is when the blocks in transit are surveyed again.
	recheckAt time.Duration
	// silent names the members that did not respond to the latest survey of all members.
	silent   atomic.Pointer[[]string]
	sweep    adoptionSweep
	resurvey resurveyState
}

// runStep fetches blocks for some time. If no block can be fetched now, it returns the time until the
// next retry.
func (j *resyncJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	if j.s.env.Now() < j.sweep.turnEnds {
		return 0, j.continueSweep(ctx)
	}
	busy, err := j.surveyAndFetch(ctx)
	j.outOfSpace.Store(errors.Is(err, local.ErrDiskFull))
	j.cannotStore = j.outOfSpace.Load() || errors.Is(err, local.ErrNoDisk) || errors.Is(err, local.ErrDiskReadOnly)
	if busy && err == nil {
		return 0, nil
	}

	// An error can last for months. Meanwhile, a block whose holder has returned must stop counting as unavailable.
	busy, resurveyErr := j.resurveyStalled(ctx)
	err = cmp.Or(err, resurveyErr)
	if j.isSweepDue() {
		j.sweep.turnEnds = j.s.env.Now() + sweepTurn
		return 0, cmp.Or(j.continueSweep(ctx), err)
	}
	if busy || err != nil {
		return 0, err
	}
	return j.beginRest()
}

// beginRest returns the time until the next survey of the blocks that cannot be fetched now, and an error that
// describes them.
func (j *resyncJob) beginRest() (rest time.Duration, err error) {
	j.window.reset()
	j.headStartEnds = 0
	now, rest := j.s.env.Now(), job.Idle
	inTransit, err := j.queue.ListByRank(local.RankInTransit, local.RankInTransit, 1)
	if err != nil {
		return 0, err
	}
	if len(inTransit) > 0 {
		rest = max(j.recheckAt-now, 1)
	}
	if j.resurvey.roundAt == 0 {
		j.resurvey.backoff = 0
		j.s.gaps.forgetUpTo(now)
		return rest, nil
	}

	lost, err := j.s.CountUnavailable()
	stalled := resyncStalledError(lost, j.queue.CountRank(local.RankNoSpace), j.queue.CountRank(local.RankMarkedLost))
	if silent := j.silent.Load(); lost > 0 && silent != nil && len(*silent) > 0 {
		stalled = fmt.Errorf("%w; fragments may be on %s, which did not respond", stalled, strings.Join(*silent, ", "))
	}
	return min(rest, max(j.resurvey.roundAt-now, 1)), cmp.Or(err, stalled)
}

// awaitsSurveys reports whether fetches should wait because many blocks have yet to be found missing or surveyed. Both
// happen in the order of hashes, so the first fetches would take a few blocks of every object. Last copies never wait.
func (j *resyncJob) awaitsSurveys() bool {
	isSearching := j.s.scrub.foundMissing.Load() && j.s.local.PresenceTrust() == local.PresenceUnconfirmed
	isIncomplete := isSearching || j.queue.CountRank(local.RankUnknown) >= int64(j.surveyPageSize())
	if !isIncomplete || j.queue.CountRank(1) > 0 || !j.queue.IsCounted() {
		return false
	}
	j.headStartEnds = cmp.Or(j.headStartEnds, j.s.env.Now()+headStartMax)
	return j.s.env.Now() < j.headStartEnds
}

// surveyAndFetch surveys some unranked blocks, and then fetches the blocks with the fewest copies for up to
// resyncStepTime. It reports whether there was any work.
func (j *resyncJob) surveyAndFetch(ctx context.Context) (busy bool, err error) {
	// Surveys come first. They cost little, and any unranked block may turn out to have a single copy left.
	if busy, err = j.surveyDue(ctx); err != nil {
		return busy, err
	}
	pageSize := j.s.env.BatchLimit("resync: blocks per page", resyncPage)
	page, err := j.queue.ListByFewestCopies(pageSize)
	if err != nil {
		return busy, err
	}
	if len(page) == 0 {
		return busy, nil
	}
	if j.awaitsSurveys() {
		if !busy {
			err = j.s.env.Sleep(ctx, headStartPoll)
		}
		return true, err
	}

	// The step stops starting blocks at its deadline, or after a local error such as a full disk. Either way, those
	// in progress are completed.
	starting, stopStarting := j.s.env.WithTimeout(ctx, resyncStepTime)
	defer stopStarting()
	surveyNow, stopSurveys := j.startSurveys(ctx)
	fetches := rt.NewGroup(j.s.env, ctx)
	defer func() { err = cmp.Or(err, fetches.Wait(), stopSurveys()) }()

	// A block stays in the queue while it is fetched, so the following pages must skip it.
	started := map[local.Hash]bool{}
	if j.cannotStore {
		// Find out with one block whether that has changed, instead of downloading a whole window in vain.
		trial := rt.NewGroup(j.s.env, ctx)
		if err := cmp.Or(j.startFetch(ctx, trial, page[0], stopStarting), trial.Wait()); err != nil {
			return true, err
		}
		started[page[0]] = true
		page = page[1:]
	}

	for len(page) > 0 && err == nil {
		for _, h := range page {
			started[h] = true
			err := j.startFetch(starting, fetches, h, stopStarting)

			// The deadline is no failure, and the error of a fetch is returned by the deferred Wait.
			if starting.Err() != nil {
				return true, nil
			} else if err != nil {
				return true, err
			}
		}

		// Read the queue from its head again, since the surveys may have found more urgent blocks. The blocks
		// in progress are still listed, so the page is enlarged by their number.
		surveyNow()
		page, err = j.queue.ListByFewestCopies(pageSize + fetches.Live())
		page = slices.DeleteFunc(page, func(h local.Hash) bool { return started[h] })
	}
	return true, err
}

// startFetch waits until a block fits into the window, and then resyncs it in a task of fetches. The task calls
// onError if it fails.
func (j *resyncJob) startFetch(ctx context.Context, fetches *rt.Group, h local.Hash, onError func()) error {
	entry, err := j.queue.Entry(h)
	if err != nil {
		return err
	}
	buf, err := j.s.resyncing.Acquire(ctx, entry.CopySize)
	if err != nil {
		return err
	}
	if err := j.window.acquire(ctx); err != nil {
		buf.Release()
		return err
	}

	turn := j.turn.nextTurn(j.s.env)
	j.turn = turn
	fetches.Go(ResyncJob, func(ctx context.Context) error {
		began := j.s.env.Now()
		defer func() { buf.Release(); j.window.release(j.s.env.Now() - began) }()
		defer turn.endTurn()
		err := j.resyncBlock(ctx, h, entry.Rank == 1, buf, turn)
		if err != nil {
			onError()
		}
		return err
	})
	return nil
}

// surveyPageSize returns the number of blocks that are surveyed at a time.
func (j *resyncJob) surveyPageSize() int {
	return j.s.env.BatchLimit("resync: blocks per survey", transfer.PresenceQueryMax)
}

// surveyDue surveys the blocks in transit if that is due, and some unranked blocks. It reports whether there
// were unranked blocks.
func (j *resyncJob) surveyDue(ctx context.Context) (busy bool, err error) {
	if err := j.recheckTransit(ctx); err != nil {
		return false, err
	}
	for range surveyPages {
		page, err := j.queue.ListByRank(local.RankUnknown, local.RankUnknown, j.surveyPageSize())
		if err != nil {
			return false, err
		}
		if len(page) == 0 {
			break
		}
		busy = true
		if _, err := j.surveyCopies(ctx, page); err != nil {
			return true, err
		}
	}
	return busy, nil
}

// startSurveys keeps surveying while blocks are fetched: after each call of wake, so that the surveys stay far ahead
// of the fetches, and at least every surveyInterval. On a slow link a page outlasts transitTTL, after
// which blocks in transit would count as missing. stop waits for a running survey, and returns the error that ended
// the surveys, if any.
func (j *resyncJob) startSurveys(ctx context.Context) (wake func(), stop func() error) {
	running, cancel := j.s.env.WithCancel(ctx)
	group, wakeup := rt.NewGroup(j.s.env, ctx), j.s.env.NewWaiter()
	group.Go("survey", func(ctx context.Context) error {
		for {
			_ = wakeup.ParkFor(running, surveyInterval)
			if running.Err() != nil {
				return nil
			}
			if _, err := j.surveyDue(ctx); err != nil {
				return err
			}
			if err := j.resurveyBesideFetches(ctx); err != nil {
				return err
			}
		}
	})
	return wakeup.Unpark, func() error { cancel(); return group.Wait() }
}

// resyncStalledError returns the error that the resync job reports while the remaining blocks cannot be fetched.
func resyncStalledError(lost, noSpace, markedLost int64) error {
	if lost > 0 {
		return fmt.Errorf("%d blocks are on no reachable replica; granary lost blocks lists them", lost)
	}
	if noSpace > 0 {
		return fmt.Errorf("%d blocks exceed the node's capacity or free space: see granary usage", noSpace)
	}
	if markedLost == 0 {
		return nil // no object needs the remaining blocks
	}
	return fmt.Errorf("%d blocks are marked lost; they will be fetched if a copy reappears", markedLost)
}

// surveyCopies asks the replicas which of the blocks they hold, and ranks each block by its number of copies.
// A block that is in transit to this node is not fetched.
func (j *resyncJob) surveyCopies(ctx context.Context, page []local.Hash) (local.RankChanges, error) {
	// A node may return or leave while the survey runs.
	j.s.recordAbsences()
	results, err := j.s.surveyBlocks(ctx, page)
	j.s.recordAbsences()
	if err != nil {
		return local.RankChanges{}, err
	}

	// Surveys see only recorded files. If the others cannot restore a block, an unrecorded file on this node may be
	// its last copy or a missing fragment, and must not wait for the next scrub.
	for i, r := range results {
		if r.InTransit || r.Unused || local.Redundancy(r.Holdings) > 0 {
			continue
		}
		if _, err := j.adoptFile(ctx, page[i]); errors.Is(err, rpc.ErrOverloaded) {
			break // fetches hold the buffers, so leave the rest to the next survey
		} else if err != nil { // must not hold up the other blocks
			j.s.env.Debug("failed to adopt the file of a missing block", "block", page[i], "err", err)
		}
	}
	return j.s.index.RankBlocks(ctx, page, results)
}

// resyncBlock takes one block from the local disks, or else fetches it from other nodes and stores it. It returns only
// local errors; if the block cannot be fetched, a later retry asks again.
//
// lastCopy is set if the survey found only one copy. The block stays in the durable queue until the transaction
// that records it, so a crash at any point only repeats the work.
func (j *resyncJob) resyncBlock(ctx context.Context, h local.Hash, lastCopy bool, buf *local.Buffer,
	turn writeTurn) error {
	s := j.s

	// The file may still be here, as after the loss of the metadata. That needs neither a transfer nor free
	// space, so it is tried before the check for space.
	if size, err := j.adoptFileUsing(ctx, h, buf); err != nil {
		return err
	} else if size > 0 {
		return j.throttle(ctx, size, lastCopy)
	}

	// The block may have arrived or lost its references since it was listed. CancelRepair checks that again in
	// its transaction, so it is safe after an error too.
	need, err := s.index.RepairNeedOf(h)
	shouldFetch := err == nil && need.Needed
	if !shouldFetch {
		return errors.Join(err, s.local.CancelRepair(ctx, h))
	}

	full, err := j.queue.PostponeIfFull(ctx, h)
	if err != nil {
		return err
	}
	if full {
		return nil // the block stays queued for a later retry
	}

	// Fetch without the hash lock, which would block uploads of the same content for the whole transfer.
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return err
	}

	// Blocks with one copy left keep a fair share of the links, and all others yield to clients. The share grows with
	// the number of streams, so it must not be granted to the whole window. On a limited link the others wait
	// for their turn, because a fetch that starts in the background stays there.
	urgent := lastCopy && j.urgent.TryAcquire(1)
	isLimited := func(id rt.NodeID) bool { return s.endpoint.Estimate(id).ReceiveLimit != 0 }
	if lastCopy && !urgent && slices.ContainsFunc(view.Targets(), isLimited) {
		if err := j.urgent.Acquire(ctx, 1); err != nil {
			return err
		}
		urgent = true
	}

	priority := rpc.Background
	if urgent {
		defer j.urgent.Release(1)
		priority = rpc.Foreground
	}

	began := s.env.Now()
	stored, err := s.fetcher.FetchForRepair(rpc.WithPriority(ctx, priority), view, h, need, buf)
	j.window.recordFetch(err)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, rpc.ErrOverloaded): // a busy replica is not a lost copy, so retry after the other blocks
		return cmp.Or(s.env.Sleep(ctx, overloadedDelay), j.queue.SetRanks(ctx, []local.Hash{h}, local.RankMany))
	case err != nil:
		// A failed fetch does not prove that the block is gone. Only a survey can confirm that.
		s.env.Debug("failed to fetch a missing block", "block", h, "err", err)
		s.env.Sometimes("resync found a block nowhere", true)
		s.recordAbsences()
		return j.queue.SetRanks(ctx, []local.Hash{h}, local.RankUnavailable)
	}

	// A disk keeps blocks in the order of their arrival. Waiting briefly for the fetch that started before this
	// one keeps the blocks of an object together. Restore then checks under the hash lock that the block is
	// still needed.
	turn.awaitTurn(ctx, len(stored), s.env.Now()-began)
	if err = s.local.Restore(ctx, h, stored, turn.endTurn, s.scrub.countHealed); err != nil {
		return err
	}

	j.fetched.Add(1)
	s.env.Count("block_resync_total", 1)
	s.env.Count("block_resync_bytes_total", float64(len(stored)))
	return j.throttle(ctx, int64(len(stored)), lastCopy)
}

// throttle applies the speed limit after the repair of a block. Only a last copy does not yield to clients.
func (j *resyncJob) throttle(ctx context.Context, size int64, lastCopy bool) error {
	if lastCopy {
		return j.job.Rest(ctx, job.Work{Bytes: size})
	}
	return j.job.Rest(ctx, job.Work{Bytes: size, Charge: job.ChargeItem})
}

// recheckTransit surveys the blocks in transit again if that is due, so that resync fetches those whose sender
// has given up or failed.
func (j *resyncJob) recheckTransit(ctx context.Context) error {
	if j.s.env.Now() < j.recheckAt {
		return nil
	}
	j.recheckAt = j.s.env.Now() + local.TransitCheckInterval
	for after := (local.Hash{}); ; {
		page, err := j.queue.ListRankAfter(local.RankInTransit, after, j.surveyPageSize())
		if err != nil {
			return err
		}
		if len(page) == 0 {
			return nil
		}
		if _, err := j.surveyCopies(ctx, page); err != nil {
			return err
		}
		after = page[len(page)-1]
	}
}

// handleRebuildFragment restores a block from the other nodes, and overwrites this node's fragment with the right one.
// Nothing is deleted on the word of the reader, which may itself be the faulty node.
func (s *Service) handleRebuildFragment(ctx context.Context, _ rt.NodeID,
	req *transfer.RebuildRequest) (*transfer.RebuildResponse, error) {
	h := req.Hash
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return nil, err
	}
	buf, err := s.resyncing.Acquire(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer buf.Release()
	return nil, s.fetcher.WithContent(ctx, view, h, buf, func() error { return s.local.RebuildFragment(ctx, h, buf) })
}
