package repair

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// ScrubJob is the name of the job that verifies the checksums of all local rows, to find corruption in rows
// that no request reads. It also checks that rows have their dependents, and that dependents have a row.
const ScrubJob = "row-scrub"

var scrubSpec = job.Declare(job.Spec{
	Name:        ScrubJob,
	Unit:        "hash prefixes scanned",
	CanThrottle: true,
	Speed:       16 << 20, // of rows read
})

const (
	// scrubInterval is the time between the starts of consecutive scrub passes.
	scrubInterval = 14 * 24 * time.Hour
	// scrubPollInterval is how often the idle scrub checks the wall clock to see whether a pass is due.
	scrubPollInterval = time.Hour
	// scrubPageBytes is the number of bytes that the scrub reads per transaction. It may be exceeded by one
	// row.
	scrubPageBytes = 1 << 20
	// scrubCorrectionsMax is the number of rows that the scrub corrects per transaction.
	scrubCorrectionsMax = 256
	// scrubRetry is how long the scrub waits when the repair queue is full.
	scrubRetry = 10 * time.Second
	// prefixCount is the number of hash prefixes, the unit in which the scrub reports progress.
	prefixCount = 1 << 16
)

var scrubRecord = record.Declare[scrubState](keyspace.TableScrub, codec.Register(0x21, 1, "row scrub state"), nil)

// scrubState is the durable state of the scrub.
type scrubState struct {
	// Began is the start time of the current or most recent pass, in Unix milliseconds.
	Began int64 `cbor:"1,keyasint"`
	// Next is the local key at which the pass continues. It is empty once the pass is complete.
	Next []byte `cbor:"2,keyasint,omitempty"`
	// Resume is the start of the first page with an unreadable row that may still be waiting for repair, or
	// empty. The repair queue does not survive a restart, so a restarted pass continues from this key.
	Resume []byte `cbor:"3,keyasint,omitempty"`
	// Corrupt counts the unreadable rows that this pass or a request has found since the pass began. CorruptBefore is
	// the result of earlier passes, which stands until this one is complete.
	Corrupt       int64 `cbor:"4,keyasint,omitempty"`
	CorruptBefore int64 `cbor:"5,keyasint,omitempty"`
	// ReadErrors is set by saveState. These rows are not included in Corrupt.
	ReadErrors readErrorState `cbor:"6,keyasint,omitzero"`
}

// rowScrubber periodically verifies the checksums of all local rows, one page at a time.
type rowScrubber struct {
	r         *Repairer
	job       *job.Job
	lock      rt.Locker
	requested bool // a pass was requested outside the schedule

	// The remaining fields are used only by the scrub's worker task.
	started       bool // the stored state has been loaded since the process started
	progressShown bool // the job's progress has been initialized for this pass
}

func newRowScrubber(r *Repairer, jobs *job.Registry) *rowScrubber {
	return &rowScrubber{r: r, job: jobs.NewJob(scrubSpec), lock: r.Env.NewLock()}
}

// StartScrub immediately starts a scrub pass over all local rows.
func (r *Repairer) StartScrub() {
	r.scrub.lock.Lock()
	r.scrub.requested = true
	r.scrub.lock.Unlock()
	r.scrub.job.Wake()
}

// CorruptRows returns the number of corrupt rows that the latest scrub or a later request has found, even if they
// have been repaired. A row that both have found may be counted twice.
func (r *Repairer) CorruptRows() (int64, error) {
	state, _, err := r.scrub.loadState()
	return max(state.Corrupt+r.Unreadable.uncounted.Load(), state.CorruptBefore), err
}

// EnsureScrub starts a scrub pass unless a pass is already in progress, so that frequent restarts do not keep
// the scrub from reaching the last rows.
func (r *Repairer) EnsureScrub() error {
	state, _, err := r.scrub.loadState()
	if err == nil && len(state.Next) == 0 {
		r.StartScrub()
	}
	return err
}

// runStep scrubs the next page, starts a pass that is due, or returns how long the job should sleep.
func (rs *rowScrubber) runStep(ctx context.Context) (rest time.Duration, err error) {
	state, damage, err := rs.loadState()
	if err != nil {
		return 0, err
	}
	if damage != nil {
		rs.r.Env.Warn("the saved state of the row scrub is damaged, so the scrub starts over", "err", damage)
		rs.progressShown = false
		return 0, rs.saveState(ctx, state)
	}
	if !rs.started && len(state.Resume) > 0 {
		state.Next = state.Resume
	}
	readErrors := &rs.r.Unreadable.readErrors
	if !rs.started {
		readErrors.restore(state.inferReadErrors())
	}

	rs.started = true
	if err := rs.recordFindings(ctx, &state); err != nil {
		return 0, err
	}

	if current, _ := readErrors.current(); current.Recent && !state.ReadErrors.Recent {
		return 0, rs.saveState(ctx, state)
	}

	now := rs.r.Env.Wall().UnixMilli()
	due := job.UntilDue(state.Began, now, scrubInterval)
	if _, needsPass := readErrors.current(); needsPass {
		due = 0
	}
	switch asked := rs.takeRequest(); {
	case asked || (state.Began != 0 && len(state.Next) == 0 && due <= 0):
		rs.progressShown = false
		readErrors.beginPass()
		return 0, rs.saveState(ctx, scrubState{
			Began:         now,
			Next:          []byte{rowkey.First},
			CorruptBefore: max(state.Corrupt, state.CorruptBefore),
		})
	case state.Began == 0: // first start of the node: there are no rows to scrub yet
		return 0, rs.saveState(ctx, scrubState{Began: now})
	case len(state.Next) == 0 && len(state.Resume) > 0 && rs.r.Unreadable.isEmpty():
		state.Resume = nil
		return 0, rs.saveState(ctx, state)
	case len(state.Next) == 0:
		return min(due, scrubPollInterval), nil
	}

	if !rs.progressShown {
		rs.job.ResumePass(prefixesBefore(state.Next), prefixCount)
		rs.progressShown = true
	}
	return rs.scrubNextPage(ctx, state)
}

// recordFindings adds the unreadable rows that requests have found to the state, so that the warning outlasts their
// repair, and so that a restarted node finds those again that were not repaired. A failing disk must not cost one more
// commit per row, so further rows wait for the next pass.
func (rs *rowScrubber) recordFindings(ctx context.Context, state *scrubState) error {
	found := rs.r.Unreadable.uncounted.Load()
	if found == 0 || (state.Corrupt > 0 && len(state.Resume) > 0 && len(state.Next) == 0 && !rs.isRequested()) {
		return nil
	}
	state.Corrupt, state.Resume = state.Corrupt+found, []byte{rowkey.First}
	err := rs.saveState(ctx, *state)
	if err == nil {
		rs.r.Unreadable.uncounted.Add(-found)
	}
	return err
}

func (rs *rowScrubber) isRequested() bool {
	rs.lock.Lock()
	defer rs.lock.Unlock()
	return rs.requested
}

// takeRequest reports whether a scrub pass was requested, and clears the request.
func (rs *rowScrubber) takeRequest() bool {
	rs.lock.Lock()
	defer rs.lock.Unlock()
	asked := rs.requested
	rs.requested = false
	return asked
}

// scrubNextPage verifies the next page of rows, queues unreadable rows for repair, and saves the progress.
func (rs *rowScrubber) scrubNextPage(ctx context.Context, state scrubState) (rest time.Duration, err error) {
	if rs.r.Unreadable.isFull() {
		return scrubRetry, nil
	}
	next, size, bad, err := rs.findUnreadableRows(state.Next)
	if err != nil {
		return 0, err
	}
	end := next
	if end == nil {
		end = []byte{rowkey.First + 1}
	}
	if err := rs.correctDependentMismatches(ctx, state.Next, end); err != nil {
		return 0, err
	}

	if err := rs.correctDigests(ctx, state.Next, end); err != nil {
		return 0, err
	}

	for _, row := range bad {
		rs.r.Unreadable.add(row.Key, row.cause)
		if errors.Is(row.cause, codec.ErrCorrupt) {
			state.Corrupt++
		}
	}

	switch {
	case rs.r.Unreadable.isEmpty():
		state.Resume = nil
	case len(state.Resume) == 0 && len(bad) > 0:
		state.Resume = state.Next
	}

	if err := rs.job.Rest(ctx, job.Work{Bytes: size}); err != nil {
		return 0, err
	}
	before := prefixesBefore(state.Next)
	state.Next = next
	if next == nil {
		rs.job.AddDone(prefixCount - before)
		state.CorruptBefore = 0
		if rs.r.Unreadable.readErrors.endPass() && rs.r.onReadsRecovered != nil {
			rs.r.onReadsRecovered()
		}
	} else {
		rs.job.AddDone(prefixesBefore(next) - before)
	}
	return 0, rs.saveState(ctx, state)
}

// correctDigests corrects the Merkle digests of a page if there have been read errors.
func (rs *rowScrubber) correctDigests(ctx context.Context, from, end []byte) error {
	if state, _ := rs.r.Unreadable.readErrors.current(); state.Rows == 0 {
		return nil
	}
	return rs.r.Rows.CorrectDigests(ctx, from, end)
}

// findUnreadableRows reads a page of rows and returns the unreadable ones in bad. next is nil after the last page.
func (rs *rowScrubber) findUnreadableRows(from []byte) (next []byte, size int64, bad []UnreadableRow, err error) {
	pageBytes := int64(rs.r.Env.BatchLimit("row scrub: bytes per page", scrubPageBytes))
	err = kv.Ascend(rs.r.store, from, []byte{rowkey.First + 1}, func(key, stored []byte) bool {
		if size >= pageBytes {
			next = bytes.Clone(key)
			return false
		}
		size += int64(len(key) + len(stored))
		if cause := rs.checkReadable(key, stored); cause != nil {
			bad = append(bad, UnreadableRow{Key: bytes.Clone(key), cause: cause})
		}
		return true
	})
	return next, size, bad, err
}

// correctDependentMismatches finds and corrects the rows of a page that disagree with their dependents.
func (rs *rowScrubber) correctDependentMismatches(ctx context.Context, from, end []byte) error {
	var keys [][]byte
	err := rs.r.store.View(func(snap kv.Reader) error {
		snap.Ascend(from, end, func(key, stored []byte) bool {
			if rs.hasDependentMismatch(snap, key, stored) {
				keys = append(keys, bytes.Clone(key))
			}
			return true
		})
		return nil
	})
	if err != nil {
		return err
	}

	missing := 0
	limit := rs.r.Env.BatchLimit("row scrub: corrections per batch", scrubCorrectionsMax)
	for batch := range slices.Chunk(keys, limit) {
		incomplete, abandoned, err := rs.r.Rows.CorrectDependentMismatches(ctx, batch)
		if err != nil {
			return err
		}
		missing += incomplete
		rs.r.Env.Count("table_part_mismatches_total", float64(incomplete+abandoned))
	}
	for _, key := range keys {
		if s, _, err := rs.r.Rows.Registry().ParseKey(key); err == nil && !s.Derived() && rs.r.observer != nil {
			rs.r.observer.ReportIncompleteRow(key)
		}
	}
	rs.r.Env.Sometimes("scrub found a row without its content", missing > 0)
	if missing > 0 {
		rs.r.Env.Warn("rows lack their content, which is fetched if another replica has it: "+
			"run granary verify --full after the row scrub", "rows", missing)
	}
	return nil
}

// hasDependentMismatch reports whether a row needs a correction. It returns false if that depends on an unreadable row,
// which the scrub finds by itself.
func (rs *rowScrubber) hasDependentMismatch(snap kv.Reader, key, stored []byte) bool {
	s, at, err := rs.r.Rows.Registry().ParseKey(key)
	if err != nil {
		return false
	}
	found, err := s.HasDependentMismatch(rs.r.Rows, replica.NewReader(snap, at.PK), at, stored)
	if !found || err != nil {
		return false
	}
	// While a partition is copied or dropped, many of its dependents lack their row for a while.
	return !s.Derived() || rs.r.inSync(snap, rowkey.Prefix(key))
}

// checkReadable returns codec.ErrCorrupt, codec.ErrReadFailed or nil. It reports an unsupported row to the operator.
func (rs *rowScrubber) checkReadable(key, stored []byte) error {
	_, _, err := rs.r.Rows.Registry().Unseal(key, stored)
	if errors.Is(err, replica.ErrUnsupportedRow) {
		rs.r.Rows.ReportRowError(replica.WrapUnreadable(key, err))
	}
	if codec.IsUnreadable(err) {
		return err
	}
	return nil
}

// prefixesBefore returns the number of hash prefixes before a local key.
func prefixesBefore(key []byte) int64 {
	var at [2]byte
	copy(at[:], key[1:])
	return int64(at[0])<<8 | int64(at[1])
}

// loadState returns the stored state. A damaged record yields the beginning of a new pass, because its findings are
// lost, and the error in damage.
func (rs *rowScrubber) loadState() (state scrubState, damage, err error) {
	state, exists, err := scrubRecord.Load(rs.r.store)
	if exists && err != nil {
		return scrubState{Began: rs.r.Env.Wall().UnixMilli(), Next: []byte{rowkey.First}}, err, nil
	}
	return state, nil, err
}

func (rs *rowScrubber) saveState(ctx context.Context, state scrubState) error {
	state.ReadErrors, _ = rs.r.Unreadable.readErrors.current()
	return scrubRecord.Save(ctx, rs.r.store, state)
}
