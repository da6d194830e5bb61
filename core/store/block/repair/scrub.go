package repair

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// ScrubJob is the name of the background job that verifies the blocks on a node's disks.
const ScrubJob = "scrub"

var scrubSpec = job.Declare(job.Spec{
	Name:        ScrubJob,
	Unit:        "blocks",
	CanThrottle: true,
	Speed:       16 << 20, // for each disk
})

const (
	// scrubInterval is the interval between the starts of consecutive scrubs.
	scrubInterval = 14 * 24 * time.Hour
	// scrubPollInterval is how often the wall clock is checked to see whether a scrub is due.
	scrubPollInterval = time.Hour
	// scrubStepTime is the interval between saves of the scrub's cursors.
	scrubStepTime = 5 * time.Second
	// scrubOverdueAfter is how long a scrub may take, or wait after it is due, before it is overdue. It lets a machine
	// that runs for six hours a day check a disk of 10 TB at the default speed.
	scrubOverdueAfter = 30 * 24 * time.Hour
	// scrubOverdueDelay is how long a node runs before it reports that, so that it can first catch up on a small store.
	scrubOverdueDelay = 15 * time.Minute
)

var scrubRecord = record.Declare[scrubState](keyspace.BlockScrub, codec.Register(0x41, 1, "block scrub state"), nil)

// ScrubPass describes one scrub of all of a node's disks.
type ScrubPass struct {
	Began int64 `cbor:"1,keyasint"` // wall time in ms since the Unix epoch
	Ended int64 `cbor:"2,keyasint"` // 0 while the pass is running
	// Names is set for a pass that compares only file names with presence records, without verifying content.
	// Such a pass runs when the set of disks changes.
	Names bool `cbor:"3,keyasint,omitempty"`
	// Missing counts recorded blocks that have no file on any disk in use. Healed counts the corrupt and
	// missing blocks that resync has since restored.
	Missing int64               `cbor:"4,keyasint,omitempty"`
	Healed  int64               `cbor:"5,keyasint,omitempty"`
	Disks   []local.ScrubResult `cbor:"6,keyasint"`
}

func (p ScrubPass) isRunning() bool { return p.Began != 0 && p.Ended == 0 }

// scrubState is the persistent state of the scrub job.
type scrubState struct {
	Current ScrubPass `cbor:"1,keyasint"`
	Last    ScrubPass `cbor:"2,keyasint"` // the last finished pass that verified content
	// Searched is the number of shards that the initial search for blocks without a file has covered. Cursors has
	// the position of the subsequent check on each of Current.Disks.
	Searched int           `cbor:"3,keyasint"`
	Cursors  []scrubCursor `cbor:"4,keyasint"`
	// DisksInUse identifies the disks that were in use during the last pass. A change of this set immediately
	// starts a names-only pass.
	DisksInUse []string `cbor:"5,keyasint"`
	// Seen is the number of files checked in this pass. Version 0.4 also counts the records that it has searched.
	Seen int64 `cbor:"6,keyasint"`
	// Corrupt lists the disks with corruption since their last clean pass.
	Corrupt []CorruptDisk `cbor:"7,keyasint,omitempty"`
	// Interrupted is the pass that continues after the current names-only pass, if any.
	Interrupted *interruptedPass `cbor:"8,keyasint,omitempty"`
}

// scrubJob verifies that every block file is intact, recorded as present and on its home disk, and that every
// recorded block has a file.
type scrubJob struct {
	env   rt.Env
	kv    kv.Store
	local *local.Store
	files *local.FileScrubber
	job   *job.Job

	startedAt time.Duration // on the Env.Now clock

	lock      rt.Locker
	state     scrubState
	requested bool                  // a pass that verifies content is wanted before it is due
	drains    map[string]drainCheck // by disk ID; cleared by each pass

	foundMissing atomic.Bool // a recorded block without a file has been found since the node started

	// progressStarted is set once the pass has been reported to the job. Only the worker accesses it.
	progressStarted bool
	// hasWaited is set if a disk has hung or disappeared since the last pass began. Only the worker accesses it.
	hasWaited bool
	// records has the number of presence records in each shard at its latest search. Only the worker accesses it.
	records [local.Shards]int64
	// pages has the current page of each disk's walk. Only the task of that disk accesses it.
	pages []scrubPage
	// startup is the progress of the search for blocks that vanished while the node was stopped. Only the worker
	// accesses it.
	startup startupSearch
}

// StartScrub requests a scrub, which starts immediately unless one is already running.
func (s *Service) StartScrub() { s.scrub.requestPass() }

func (j *scrubJob) requestPass() {
	j.lock.Lock()
	j.requested = true
	j.lock.Unlock()
	j.job.Wake()
}

// ScrubStatus returns the running or most recent pass, and the last finished pass that verified content.
// Either is zero if there has been no such pass.
func (s *Service) ScrubStatus() (current, last ScrubPass) {
	s.scrub.lock.Lock()
	defer s.scrub.lock.Unlock()
	current, last = s.scrub.state.Current, s.scrub.state.Last
	current.Disks, last.Disks = slices.Clone(current.Disks), slices.Clone(last.Disks)
	return current, last
}

// OverdueScrub reports whether a scrub is still unfinished 30 days after it began, or has been held up for that long
// since it was due, and returns that date. A scrub that was due while the node was off counts from its actual start.
func (s *Service) OverdueScrub() (since time.Time, isOverdue bool) {
	j := s.scrub
	isPaused := j.job.State().Paused
	j.lock.Lock()
	defer j.lock.Unlock()

	current := j.state.Current
	switch {
	case j.env.Now()-j.startedAt < scrubOverdueDelay:
		return since, false
	case j.state.Interrupted != nil:
		since = time.UnixMilli(j.state.Interrupted.Pass.Began).UTC()
	case current.isRunning() && !current.Names:
		since = time.UnixMilli(current.Began).UTC()
	case j.state.Last.Began != 0 && (isPaused || current.isRunning()):
		since = time.UnixMilli(j.state.Last.Began).UTC().Add(scrubInterval)
	default:
		return since, false
	}
	return since, j.env.Wall().Sub(since) > scrubOverdueAfter
}

// countHealed records that a corrupt or missing block was restored.
func (j *scrubJob) countHealed() {
	j.lock.Lock()
	j.state.Current.Healed++
	j.lock.Unlock()
	j.env.Count("block_repaired_total", 1)
}

// loadState reads the scrub state saved before the last restart. If that is damaged, the scrub starts over.
func (j *scrubJob) loadState() error {
	state, exists, err := scrubRecord.Load(j.kv)
	j.state = state
	if exists && err != nil {
		// The findings are lost, so a full pass is due. The list of the disks in use is lost too, so there is no
		// evidence that any disk was given up, and one that is mounted late gets its grace period.
		j.env.Warn("the saved state of the block scrub is damaged, so the scrub starts over", "err", err)
		j.requested = true
		return nil
	}

	var abandoned []string
	for _, m := range j.local.MemberDisks() {
		if !j.state.wasInUse(m.ID) {
			abandoned = append(abandoned, m.ID)
		}
	}
	j.files.SetAbandonedDisks(abandoned)
	return err
}

// saveState persists the scrub state.
func (j *scrubJob) saveState(ctx context.Context) error {
	return j.kv.Update(ctx, func(w kv.Writer) error {
		j.lock.Lock()
		defer j.lock.Unlock()
		return scrubRecord.Put(w, j.state)
	})
}

// runStep checks the blocks reported as corrupt, and then starts a scrub pass that is due or continues
// the running pass. If there is no work, it returns how long to sleep. A pause holds only the passes that verify
// content, because repairs depend on everything else.
func (j *scrubJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	if grace := j.files.RemainingDiskGrace(); grace > 0 {
		return grace, j.noteAwaitedDisk()
	}
	if err := j.checkReported(ctx); err != nil {
		return 0, err
	}
	j.startup.restartIfOutdated(j.local.DiskEpoch())

	members := j.local.MemberDisks()
	used, isPaused := disksInUse(members), j.job.State().Paused
	j.lock.Lock()
	state := j.state
	isRequested := j.requested
	hasDrainResults := len(j.drains) > 0
	j.lock.Unlock()
	isRunning, disksChanged := state.Current.isRunning(), !slices.Equal(used, state.DisksInUse)
	isInNamesPass := isRunning && state.Current.Names

	// The names-only pass after a wait follows a running scrub, which must not hide lost blocks for days. A wait
	// deletes no records, so they are still complete.
	isNamesPassNext := disksChanged || (j.hasWaited && !isRunning)
	j.local.SetAdopting(len(used) > 0 && (isNamesPassNext || isInNamesPass))

	switch {
	case disksChanged && j.local.AwaitsDisk():
		return 0, nil // the disk has gone offline during this step
	case !isRequested && state.Current.Began == 0 && state.Last.Began == 0:
		return 0, j.recordFirstStart(ctx, used)
	case disksChanged:
		// This interrupts a running pass, because the blocks of a failed disk must be queued for repair at once.
		return 0, j.beginPass(ctx, true, members)
	case len(used) == 0:
		// Unlike the backoff after an error, this rest ends as soon as a disk returns.
		return scrubPollInterval, local.ErrNoDisk
	case !j.startup.done && (isRunning || !isRequested || isPaused):
		return j.continueStartupSearch(ctx, isRunning)
	case isInNamesPass || (isRunning && !isPaused):
		// The result of a drain must not wait for the end of a long pass, and must stay up to date during it.
		if hasDrainResults || j.scrubsOnlyRemainingDisks(members) {
			if rest, err := j.continueDrainChecks(ctx, job.Idle); rest != job.Idle {
				return 0, err
			}
		}
		return 0, j.continuePass(ctx)
	}
	return j.beginNextPass(ctx, members, isPaused)
}

// noteAwaitedDisk records that the job waits for a disk, and returns the error that it should report meanwhile.
func (j *scrubJob) noteAwaitedDisk() error {
	j.local.SetAdopting(false)

	// A disk that is only mounted late has had no operation interrupted, so the next regular pass suffices for it.
	members := j.local.MemberDisks()
	if slices.ContainsFunc(members, func(m local.MemberDisk) bool { return !m.IsOnline() && !m.IsLate() }) {
		j.hasWaited = true
	}

	// A drained disk receives new blocks if no other disk can take them, so it has to be emptied and checked again.
	if slices.ContainsFunc(members, isDrained) {
		j.hasWaited = true
		j.lock.Lock()
		clear(j.drains)
		j.lock.Unlock()
	}

	if len(disksInUse(members)) == 0 && !slices.ContainsFunc(members, local.MemberDisk.IsHung) {
		return local.ErrNoDisk
	}
	return nil
}

// checkReported checks the blocks that readers have found damaged.
func (j *scrubJob) checkReported(ctx context.Context) error {
	complete, err := j.files.CheckReported(ctx)
	if !complete && ctx.Err() == nil {
		j.env.Warn("some reports of damaged blocks could not be checked, so all blocks will be scrubbed")
		j.requestPass()
	}
	return err
}

// recordFirstStart makes the first scrub due after scrubInterval, since a new store is empty.
func (j *scrubJob) recordFirstStart(ctx context.Context, used []string) error {
	now := j.env.Wall().UnixMilli()
	j.lock.Lock()
	if j.state.Last.Began == 0 { // FindKeptBlocks may have run since the caller's check
		j.state.Last = ScrubPass{Began: now, Ended: now}
		j.state.DisksInUse = used
	}
	j.lock.Unlock()
	return j.saveState(ctx)
}

// beginNextPass starts or resumes a pass if one is needed, and otherwise checks the drains.
func (j *scrubJob) beginNextPass(ctx context.Context, members []local.MemberDisk,
	isPaused bool) (rest time.Duration, err error) {
	j.lock.Lock()
	isInterrupted, isRequested := j.state.Interrupted != nil, j.requested
	due := job.UntilDue(j.state.Last.Began, j.env.Wall().UnixMilli(), scrubInterval)
	j.lock.Unlock()

	switch {
	case !isPaused && !isInterrupted && (isRequested || due <= 0):
		return 0, j.beginPass(ctx, false, members)
	case j.hasWaited:
		return 0, j.beginPass(ctx, true, members) // the disk has missed writes and removals
	case isPaused:
		return j.continueDrainChecks(ctx, scrubPollInterval)
	case !isInterrupted:
		return j.continueDrainChecks(ctx, min(due, scrubPollInterval))
	}

	// The rest of the pass may take days, for which the result of a drain must not wait.
	if rest, err := j.continueDrainChecks(ctx, job.Idle); rest != job.Idle {
		return 0, err
	}
	j.lock.Lock()
	j.state.resumeInterrupted(members)
	j.lock.Unlock()
	j.progressStarted = false
	return 0, j.saveState(ctx)
}

// disksInUse returns a fingerprint of the disks in use, including whether each accepts new blocks. It also covers
// their positions, because the cursors of a pass would otherwise apply to the wrong disks after a reordering.
func disksInUse(members []local.MemberDisk) (ids []string) {
	for i, p := range members {
		if p.IsOnline() {
			ids = append(ids, fmt.Sprintf("%d %s %t", i, p.ID, !p.IsDraining() && p.IsWritable()))
		}
	}
	return ids
}

// wasInUse reports whether DisksInUse includes the disk with the given ID.
func (s *scrubState) wasInUse(id string) bool {
	return slices.ContainsFunc(s.DisksInUse, func(entry string) bool { return strings.Contains(entry, " "+id+" ") })
}

// newDiskResults returns the results with which a pass begins.
func newDiskResults(members []local.MemberDisk) (results []local.ScrubResult) {
	for _, m := range members {
		r := local.ScrubResult{Disk: m.ID, Name: m.Name}
		if !m.IsOnline() {
			r.Failed = m.Cause().Error()
		}
		results = append(results, r)
	}
	return results
}

// beginPass starts a scrub pass over the given disks.
func (j *scrubJob) beginPass(ctx context.Context, namesOnly bool, members []local.MemberDisk) error {
	j.lock.Lock()
	if namesOnly {
		j.state.interruptContentPass()
	} else {
		j.requested = false
		j.state.ageCorruption()
	}
	clear(j.drains)
	j.state.Current = ScrubPass{Began: j.env.Wall().UnixMilli(), Names: namesOnly, Disks: newDiskResults(members)}
	j.state.Cursors, j.state.DisksInUse = make([]scrubCursor, len(members)), disksInUse(members)
	j.state.Searched, j.state.Seen = 0, 0
	j.lock.Unlock()

	j.progressStarted, j.hasWaited = false, false
	j.env.Sometimes("scrub began, for the disks have changed", namesOnly)
	return j.saveState(ctx)
}

// startProgress reports a new or resumed pass to the job. The search for missing files only determines the total. It is
// much faster than the check of the files, so counting it as progress would distort the estimate of the end.
func (j *scrubJob) startProgress() {
	var done, total int64
	j.lock.Lock()
	for _, n := range j.records[:min(j.state.Searched, local.Shards)] {
		total += n
	}
	if j.state.Current.Names {
		done = j.state.Seen
	} else { // unlike Seen, the results mean the same if version 0.4 has begun the pass
		for _, r := range j.state.Current.Disks {
			done += r.Checked + r.Bad + r.Unknown
		}
	}
	j.pages = make([]scrubPage, len(j.state.Cursors))
	j.lock.Unlock()

	j.progressStarted = true
	j.job.ResumePass(min(done, total), total)
}

// endPass records the end of the current pass.
func (j *scrubJob) endPass(ctx context.Context) error {
	j.lock.Lock()
	clear(j.drains) // they may have been checked while the pass was paused
	j.state.Current.Ended = j.env.Wall().UnixMilli()
	if pass := j.state.Current; !pass.Names {
		j.state.Last = pass
		j.state.forgetOldCorruption()
	}
	j.lock.Unlock()
	j.job.EndPass() // the total may not have been reached, because of missing and removed blocks
	return j.saveState(ctx)
}

// UpdateDiskResult applies f to the current result of the disk with the given index.
func (j *scrubJob) UpdateDiskResult(disk int, f func(*local.ScrubResult)) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if disk >= 0 && disk < len(j.state.Current.Disks) {
		f(&j.state.Current.Disks[disk])
	}
}

// NamesOnly implements local.ScrubProgress.
func (j *scrubJob) NamesOnly() bool {
	j.lock.Lock()
	defer j.lock.Unlock()
	return j.state.Current.Names
}

// AddMissing implements local.ScrubProgress.
func (j *scrubJob) AddMissing() {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.state.Current.Missing++
	j.foundMissing.Store(true)
}
