package repair

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// ScrubJob is the name of the background job that verifies the blocks on a node's disks.
const ScrubJob = "scrub"

const (
	// scrubSpeed is the default rate limit of a scrub, in bytes per second and disk.
	scrubSpeed = 16 << 20
	// scrubInterval is the interval between the starts of consecutive scrubs.
	scrubInterval = 14 * 24 * time.Hour
	// scrubPollInterval is how often the wall clock is checked to see whether a scrub is due.
	scrubPollInterval = time.Hour
	// scrubStepTime is the interval between saves of the scrub's cursors.
	scrubStepTime = 5 * time.Second
	// hungDiskPollInterval is how often the scrub checks whether it should still wait for a hung disk.
	hungDiskPollInterval = time.Minute
)

var (
	keyScrub  = []byte(keyspace.BlockScrub)
	kindScrub = codec.Register(0x41, 1, "block scrub state")
)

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
	// Seen is the number of blocks checked in this pass.
	Seen int64 `cbor:"6,keyasint"`
	// Corrupt lists the disks with corruption since their last clean pass.
	Corrupt []CorruptDisk `cbor:"7,keyasint,omitempty"`
}

// scrubJob verifies that every block file is intact, recorded as present and on its home disk, and that every
// recorded block has a file.
type scrubJob struct {
	env   rt.Env
	kv    kv.Store
	local *local.Store
	files *local.FileScrubber
	job   *job.Job

	lock      rt.Locker
	state     scrubState
	requested bool                  // a pass that verifies content is wanted before it is due
	drains    map[string]drainCheck // by disk ID; cleared by each pass

	foundMissing atomic.Bool // a recorded block without a file has been found since the node started

	// progressStarted is set once the pass has been reported to the job. Only the worker accesses it.
	progressStarted bool
	// hasWaited is set if a disk has hung since the last pass began. Only the worker accesses it.
	hasWaited bool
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

// countHealed records that a corrupt or missing block was restored.
func (j *scrubJob) countHealed() {
	j.lock.Lock()
	j.state.Current.Healed++
	j.lock.Unlock()
	j.env.Count("block_repaired_total", 1)
	j.env.Sometimes("a damaged or lost block was healed", true)
}

// loadState reads the scrub state saved before the last restart.
func (j *scrubJob) loadState() error {
	return j.kv.View(func(r kv.Reader) (err error) {
		if raw := r.Get(keyScrub); raw != nil {
			j.state, err = codec.Load[scrubState](raw, kindScrub)
		}
		return err
	})
}

// saveState persists the scrub state.
func (j *scrubJob) saveState(ctx context.Context) error {
	j.lock.Lock()
	raw, err := codec.Seal(kindScrub, 1, j.state)
	j.lock.Unlock()
	if err != nil {
		return err
	}
	return j.kv.Update(ctx, func(w kv.Writer) error { w.Put(keyScrub, raw); return nil })
}

// runStep checks the blocks reported as corrupt, and then starts a scrub pass that is due or continues
// the running pass. If there is no work, it returns how long to sleep. A pause holds only the passes that verify
// content, because repairs depend on everything else.
func (j *scrubJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	if j.local.AwaitsHungDisk() {
		j.hasWaited = true
		j.local.SetAdopting(false)
		return hungDiskPollInterval, nil
	}
	complete, err := j.files.CheckReported(ctx)
	if !complete && ctx.Err() == nil {
		j.env.Warn("some reports of damaged blocks could not be checked, so all blocks will be scrubbed")
		j.requestPass()
	}
	if err != nil {
		return 0, err
	}

	// A search in progress ends first, so that a series of failures cannot keep it from the last shards.
	isSearching := !j.startup.done && j.startup.after != local.Hash{}
	if epoch := j.local.DiskEpoch(); !isSearching && epoch != j.startup.epoch {
		j.startup = startupSearch{epoch: epoch}
	}

	used, now := j.disksInUse(), j.env.Wall().UnixMilli()
	paused := j.job.State().Paused
	j.lock.Lock()
	running := j.state.Current.Ended == 0 && j.state.Current.Began != 0
	changed := !slices.Equal(used, j.state.DisksInUse)
	requested := j.requested
	isFirstStart := !requested && j.state.Current.Began == 0 && j.state.Last.Began == 0
	due := job.UntilDue(j.state.Last.Began, now, scrubInterval)
	j.lock.Unlock()
	j.local.SetAdopting(len(used) > 0 && (changed || j.hasWaited || (running && j.NamesOnly())))

	switch {
	case changed && j.local.AwaitsHungDisk():
		return 0, nil // the hang has begun during this step
	case isFirstStart:
		// On the first start the store is empty, so the first scrub is due after scrubInterval.
		j.lock.Lock()
		if j.state.Last.Began == 0 { // FindKeptBlocks may have run since
			j.state.Last = ScrubPass{Began: now, Ended: now}
			j.state.DisksInUse = used
		}
		j.lock.Unlock()
		return 0, j.saveState(ctx)
	case changed:
		// This replaces a running pass, because the blocks of a failed disk must be queued for repair at once.
		return 0, j.beginPass(ctx, true, used)
	case len(used) == 0:
		// Unlike the backoff after an error, this rest ends as soon as a disk returns.
		return scrubPollInterval, local.ErrNoDisk
	case !j.startup.done && (running || !requested || paused):
		return j.continueStartupSearch(ctx, running)
	case paused && (!running || !j.NamesOnly()):
		if j.hasWaited {
			return 0, j.beginPass(ctx, true, used)
		}
		return j.continueDrainChecks(ctx, scrubPollInterval)
	case running && !j.progressStarted:
		// The node has restarted during a pass.
		return 0, j.resumePass(ctx)
	case running:
		return 0, j.continuePass(ctx)
	case requested || due <= 0:
		j.lock.Lock()
		j.requested = false
		j.lock.Unlock()
		return 0, j.beginPass(ctx, false, used)
	case j.hasWaited:
		// The disk has missed writes and removals.
		return 0, j.beginPass(ctx, true, used)
	}
	return j.continueDrainChecks(ctx, min(due, scrubPollInterval))
}

// disksInUse returns a fingerprint of the disks in use, including whether each accepts new blocks. It also covers
// their positions, because the cursors of a pass would otherwise apply to the wrong disks after a reordering.
func (j *scrubJob) disksInUse() (ids []string) {
	for i, p := range j.local.MemberDisks() {
		if p.Failed == nil {
			ids = append(ids, fmt.Sprintf("%d %s %t", i, p.ID, !p.IsDraining() && p.ReadOnly == nil))
		}
	}
	return ids
}

// beginPass starts a scrub pass over the current set of disks.
func (j *scrubJob) beginPass(ctx context.Context, namesOnly bool, used []string) error {
	var disks []local.ScrubResult
	for _, p := range j.local.MemberDisks() {
		r := local.ScrubResult{Disk: p.ID, Name: p.Name}
		if p.Failed != nil {
			r.Failed = p.Failed.Error()
		}
		disks = append(disks, r)
	}

	j.lock.Lock()
	if old := j.state.Current; old.Began != 0 && old.Ended == 0 && !old.Names {
		j.requested = true // the interrupted pass starts again after this one
	}

	clear(j.drains)
	j.state.Current = ScrubPass{Began: j.env.Wall().UnixMilli(), Names: namesOnly, Disks: disks}
	j.state.Searched, j.state.Cursors, j.state.DisksInUse, j.state.Seen = 0, make([]scrubCursor, len(disks)), used, 0
	if !namesOnly {
		j.state.ageCorruption()
	}
	j.lock.Unlock()

	j.progressStarted, j.hasWaited = false, false
	j.env.Sometimes("scrub began, for the disks have changed", namesOnly)
	return j.resumePass(ctx)
}

// resumePass reports the progress of the current pass to the job and saves the state.
func (j *scrubJob) resumePass(ctx context.Context) error {
	n, err := j.local.Index.CountPresent()
	if err != nil {
		return err
	}
	j.progressStarted = true
	j.job.BeginPass(2 * n) // each block is counted twice: by FindMissing and on its disk
	j.lock.Lock()
	seen := j.state.Seen
	j.pages = make([]scrubPage, len(j.state.Cursors))
	j.lock.Unlock()
	j.job.AddDone(seen)
	return j.saveState(ctx)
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
	j.job.EndPass() // the total may not have been reached: missing and removed blocks count only once
	return j.saveState(ctx)
}

// UpdateDiskResult applies f to the current result of the disk with index part.
func (j *scrubJob) UpdateDiskResult(part int, f func(*local.ScrubResult)) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if part >= 0 && part < len(j.state.Current.Disks) {
		f(&j.state.Current.Disks[part])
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

// CheckRecord is like [local.CheckRecord], but also recognizes the state of the scrub.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.Equal(key, keyScrub) {
		return local.CheckRecord(key, value)
	}
	_, err = codec.Load[scrubState](value, kindScrub)
	return true, err
}
