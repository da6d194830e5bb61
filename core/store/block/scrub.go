package block

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// ScrubJob is the name of the background job that verifies the blocks on a node's disks.
const ScrubJob = "scrub"

const (
	// scrubSpeed is the default rate limit of a scrub, in bytes per second.
	scrubSpeed = 16 << 20
	// scrubInterval is the interval between the starts of consecutive scrubs.
	scrubInterval = 14 * 24 * time.Hour
	// scrubPollInterval is how often the wall clock is checked to see whether a scrub is due.
	scrubPollInterval = time.Hour
	// scrubGrace is how long a file without a presence record is kept before the scrub removes it.
	scrubGrace = 24 * time.Hour
	// scrubPage is the number of blocks checked between saves of the scrub cursor.
	scrubPage = 64
	// listPageSize is the number of hashes per disk listing. It is large because a real disk reads whole
	// directories for each listing.
	listPageSize = 4096
	// reportedMax limits the queue of blocks reported as corrupt and not yet checked.
	reportedMax = 256
)

var (
	keyScrub  = []byte("\x02block/scrub")
	kindScrub = codec.Register(0x41, 1, "scrub state")
)

// ScrubResult is the result of a scrub pass for one disk.
type ScrubResult struct {
	Disk    string `cbor:"1,keyasint"` // MemberDisk.ID
	Name    string `cbor:"2,keyasint"` // MemberDisk.Name
	Checked int64  `cbor:"3,keyasint"` // blocks whose content was verified
	Bytes   int64  `cbor:"4,keyasint"` // bytes read to verify them
	Bad     int64  `cbor:"5,keyasint"` // corrupt blocks found and queued for repair
	Unknown int64  `cbor:"6,keyasint"` // files without a presence record
	Removed int64  `cbor:"7,keyasint"` // unknown files removed after a grace period of one day
	Adopted int64  `cbor:"8,keyasint"` // unknown files that were intact and referenced, and are now recorded as present
	Moved   int64  `cbor:"9,keyasint"` // blocks moved to their home disk
	// Failed is the error that prevented the disk from being checked completely, if any.
	Failed string `cbor:"10,keyasint,omitempty"`
}

// ScrubPass describes one scrub of all of a node's disks.
type ScrubPass struct {
	Began int64 `cbor:"1,keyasint"` // wall time in ms since the Unix epoch
	Ended int64 `cbor:"2,keyasint"` // 0 while the pass is running
	// Names is set for a pass that compares only file names with presence records, without verifying content.
	// Such a pass runs when the set of disks changes.
	Names bool `cbor:"3,keyasint,omitempty"`
	// Missing counts recorded blocks that have no file on any disk in use. Healed counts the corrupt and
	// missing blocks that resync has since restored.
	Missing int64         `cbor:"4,keyasint,omitempty"`
	Healed  int64         `cbor:"5,keyasint,omitempty"`
	Disks   []ScrubResult `cbor:"6,keyasint"`
}

// scrubState is the persistent state of the scrub job.
type scrubState struct {
	Current ScrubPass `cbor:"1,keyasint"`
	Last    ScrubPass `cbor:"2,keyasint"` // the last finished pass that verified content
	// Part is the index in Current.Disks of the disk being checked, or -1 during the initial search for
	// blocks that are on no disk. Cursor is the last block checked in that phase.
	Part   int  `cbor:"3,keyasint"`
	Cursor Hash `cbor:"4,keyasint"`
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
	s         *Store
	job       *job.Job
	lock      rt.Locker
	state     scrubState
	requested bool // StartScrub was called
	reported  *rt.Queue[Hash]

	// progressStarted is set once the pass has been reported to the job. listed holds the next files to check
	// on disk listedPart. Only the worker accesses these fields.
	progressStarted bool
	listed          []Hash
	listedPart      int
}

func newScrubJob(s *Store, jobs *job.Registry) *scrubJob {
	j := jobs.NewJob(ScrubJob, "blocks")
	j.SetSpeedLimit(scrubSpeed)
	return &scrubJob{s: s, job: j, lock: s.env.NewLock(),
		reported: rt.NewQueue[Hash](s.env, reportedMax)}
}

// StartScrub requests a scrub, which starts immediately unless one is already running.
func (s *Store) StartScrub() {
	s.scrub.lock.Lock()
	s.scrub.requested = true
	s.scrub.lock.Unlock()
	s.scrub.job.Wake()
}

// ScrubStatus returns the running or most recent pass, and the last finished pass that verified content.
// Either is zero if there has been no such pass.
func (s *Store) ScrubStatus() (current, last ScrubPass) {
	s.scrub.lock.Lock()
	defer s.scrub.lock.Unlock()
	current, last = s.scrub.state.Current, s.scrub.state.Last
	current.Disks, last.Disks = slices.Clone(current.Disks), slices.Clone(last.Disks)
	return current, last
}

// reportUnreadable queues a check of a block if err indicates corruption or a disk error.
func (s *Store) reportUnreadable(h Hash, err error) {
	if errors.Is(err, ErrCorrupt) || errors.Is(err, ErrDisk) {
		s.reportCorruption(h)
	}
}

// reportCorruption queues a check of a block. If reportedMax checks are already queued, the block is left to
// the next pass.
func (s *Store) reportCorruption(h Hash) {
	if s.scrub.reported.TryPut(h) {
		s.scrub.job.Wake()
	}
}

// countHealed records that a corrupt or missing block was restored.
func (c *scrubJob) countHealed() {
	c.lock.Lock()
	c.state.Current.Healed++
	c.lock.Unlock()
	c.s.env.Count("block_healed_total", 1)
	c.s.env.Sometimes("a damaged or lost block was healed", true)
}

// loadState reads the scrub state saved before the last restart.
func (c *scrubJob) loadState() error {
	return c.s.kv.View(func(r kv.Reader) (err error) {
		if raw := r.Get(keyScrub); raw != nil {
			c.state, err = codec.Load[scrubState](raw, kindScrub)
		}
		return err
	})
}

// saveState persists the scrub state.
func (c *scrubJob) saveState(ctx context.Context) error {
	c.lock.Lock()
	raw, err := codec.Seal(kindScrub, 1, c.state)
	c.lock.Unlock()
	if err != nil {
		return err
	}
	return c.s.kv.Update(ctx, func(w kv.Writer) error { w.Put(keyScrub, raw); return nil })
}

// runStep checks the blocks reported as corrupt, and then starts a scrub pass that is due or checks the next
// page of the running pass. If there is no work, it returns how long to sleep.
func (c *scrubJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	for h, ok := c.reported.TryGet(); ok; h, ok = c.reported.TryGet() {
		if err := c.checkReportedCorruption(ctx, h); err != nil {
			return 0, err
		}
	}
	used, now := c.disksInUse(), c.s.wallMillis(0)
	c.lock.Lock()
	running := c.state.Current.Ended == 0 && c.state.Current.Began != 0
	changed := !slices.Equal(used, c.state.DisksInUse)
	requested, neverRun := c.requested, c.state.Current.Began == 0
	due := job.UntilDue(c.state.Last.Began, now, scrubInterval)
	c.lock.Unlock()
	switch {
	case neverRun && !requested && c.state.Last.Began == 0:
		// On the first start the store is empty, so the first scrub is due after scrubInterval.
		c.lock.Lock()
		c.state.Last = ScrubPass{Began: now, Ended: now}
		c.state.DisksInUse = used
		c.lock.Unlock()
		return 0, c.saveState(ctx)
	case changed:
		return 0, c.beginPass(ctx, true, used)
	case running && !c.progressStarted:
		return 0, c.resumePass(ctx)
	case running:
		return 0, c.checkNextPage(ctx)
	case requested || due <= 0:
		c.lock.Lock()
		c.requested = false
		c.lock.Unlock()
		return 0, c.beginPass(ctx, false, used)
	}
	return min(due, scrubPollInterval), nil
}

// disksInUse returns a sorted fingerprint of the disks in use, including whether each accepts new blocks.
func (c *scrubJob) disksInUse() (ids []string) {
	for _, p := range c.s.MemberDisks() {
		if p.Failed == nil {
			ids = append(ids, fmt.Sprintf("%s %t", p.ID, p.Weight > 0))
		}
	}
	slices.Sort(ids)
	return ids
}

// beginPass starts a scrub pass over the current set of disks.
func (c *scrubJob) beginPass(ctx context.Context, namesOnly bool, used []string) error {
	var disks []ScrubResult
	for _, p := range c.s.MemberDisks() {
		r := ScrubResult{Disk: p.ID, Name: p.Name}
		if p.Failed != nil {
			r.Failed = p.Failed.Error()
		}
		disks = append(disks, r)
	}
	c.lock.Lock()
	c.state.Current = ScrubPass{Began: c.s.wallMillis(0), Names: namesOnly, Disks: disks}
	c.state.Part, c.state.Cursor, c.state.DisksInUse, c.state.Seen = -1, Hash{}, used, 0
	if !namesOnly {
		c.state.ageCorruption()
	}
	c.lock.Unlock()
	c.listed = nil
	c.s.env.Sometimes("scrub began, for the disks have changed", namesOnly)
	return c.resumePass(ctx)
}

// resumePass reports the progress of the current pass to the job and saves the state.
func (c *scrubJob) resumePass(ctx context.Context) error {
	n, err := c.s.countKeys(keyPresent, kv.PrefixEnd(keyPresent), nil)
	if err != nil {
		return err
	}
	c.progressStarted = true
	c.job.BeginPass(2 * n) // each block is counted twice: by findMissing and on its disk
	c.lock.Lock()
	seen := c.state.Seen
	c.lock.Unlock()
	c.job.AddDone(seen)
	return c.saveState(ctx)
}

// checkNextPage checks the next page of blocks, or ends the pass if none remain.
func (c *scrubJob) checkNextPage(ctx context.Context) error {
	c.lock.Lock()
	part, after, pass := c.state.Part, c.state.Cursor, c.state.Current
	c.lock.Unlock()
	var last Hash
	var n int
	var err error
	switch {
	case part < 0:
		last, n, err = c.findMissing(ctx, after)
	case part < len(pass.Disks):
		last, n, err = c.checkDiskPage(ctx, part, after)
	default:
		return c.endPass(ctx)
	}
	if err != nil {
		return err
	}
	c.lock.Lock()
	if c.state.Cursor = last; n == 0 {
		c.state.Part, c.state.Cursor = part+1, Hash{}
	}
	c.state.Seen += int64(n)
	c.lock.Unlock()
	c.job.AddDone(int64(n))
	return c.saveState(ctx)
}

// endPass records the end of the current pass.
func (c *scrubJob) endPass(ctx context.Context) error {
	c.lock.Lock()
	c.state.Current.Ended = c.s.wallMillis(0)
	if pass := c.state.Current; !pass.Names {
		c.state.Last = pass
		c.state.forgetOldCorruption()
	}
	c.lock.Unlock()
	c.job.EndPass() // the total may not have been reached: missing and removed blocks count only once
	return c.saveState(ctx)
}

// updateDiskResult applies f to the current result of the disk with index part.
func (c *scrubJob) updateDiskResult(part int, f func(*ScrubResult)) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if part >= 0 && part < len(c.state.Current.Disks) {
		f(&c.state.Current.Disks[part])
	}
}

// findMissing looks for recorded blocks that have no file. It merges one page of presence records with the
// disk listing, in hash order, starting after the given hash.
func (c *scrubJob) findMissing(ctx context.Context, after Hash) (last Hash, n int, err error) {
	known, err := c.s.listPresentAfter(after, listPageSize)
	if err != nil || len(known) == 0 {
		return after, 0, err
	}
	last = known[len(known)-1]
	files, err := c.s.disk.List(ctx, after, listPageSize)
	for err == nil && len(files)%listPageSize == 0 && len(files) > 0 && files[len(files)-1].Compare(last) < 0 {
		var more []Hash
		if more, err = c.s.disk.List(ctx, files[len(files)-1], listPageSize); len(more) == 0 {
			break
		}
		files = append(files, more...)
	}
	if err != nil {
		return after, 0, err
	}
	at := 0
	for _, h := range known {
		for at < len(files) && files[at].Compare(h) < 0 {
			at++
		}
		if at < len(files) && files[at] == h {
			continue
		}
		if err := c.s.withHashLock(ctx, h, func() error { return c.confirmMissing(ctx, h) }); err != nil {
			return after, 0, err
		}
	}
	return last, len(known), nil
}

// confirmMissing rechecks that a recorded block has no readable file on any disk in use, and if so queues its
// repair. The caller must hold the hash lock.
func (c *scrubJob) confirmMissing(ctx context.Context, h Hash) error {
	if here, err := c.s.isPresent(h); err != nil || !here {
		return err
	}
	buf, err := c.s.checking.acquire(ctx)
	if err != nil {
		return err
	}
	defer buf.Release()
	_, err = c.s.disk.Read(ctx, h, buf.Data[:0])
	if !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrDisk) {
		return err
	}
	c.lock.Lock()
	c.state.Current.Missing++
	c.lock.Unlock()
	return c.s.recordMissing(ctx, h)
}

// recordMissing deletes the presence record of a corrupt or missing block, and queues its repair if it has a
// live reference. The caller must hold the hash lock.
func (s *Store) recordMissing(ctx context.Context, h Hash) error {
	s.env.Warn("a block is corrupt or missing and will be fetched again", "block", h)
	s.env.Count("block_damaged_total", 1)
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		live, err := s.rows.hasLiveRef(&tx.Reader)
		if err != nil {
			return err
		}
		if size := tx.Records().Get(presenceKey(h)); size != nil {
			s.used.add(h, -decodeStoredSize(size))
		}
		tx.Records().Delete(presenceKey(h))
		s.unqueueTrim(tx, h)
		if live && queueRepair(tx.Records(), h, reasonLost) {
			tx.AfterCommit(s.resync.countEnqueued)
		}
		return nil
	})
}

// checkDiskPage checks the next page of files on one disk, starting after the given hash.
func (c *scrubJob) checkDiskPage(ctx context.Context, part int, after Hash) (last Hash, n int, err error) {
	parts := c.s.MemberDisks()
	if part >= len(parts) || parts[part].Failed != nil {
		return after, 0, nil
	}
	if c.listedPart != part || len(c.listed) == 0 || c.listed[0].Compare(after) <= 0 {
		c.listedPart = part
		if c.listed, err = parts[part].Disk.List(ctx, after, listPageSize); err != nil {
			c.updateDiskResult(part, func(r *ScrubResult) { r.Failed = err.Error() })
			return after, 0, nil // continue with the other disks
		}
	}
	for last = after; n < scrubPage && len(c.listed) > 0; n++ {
		if err := c.checkFile(ctx, part, parts[part].Disk, c.listed[0]); err != nil {
			return after, 0, err
		}
		last, c.listed = c.listed[0], c.listed[1:]
	}
	return last, n, nil
}

// checkFile verifies one block file on a disk, and repairs, moves, adopts or removes it as needed. A
// names-only pass skips files that are recorded as present and on their home disk.
func (c *scrubJob) checkFile(ctx context.Context, part int, d Disk, h Hash) error {
	var read int64
	err := c.s.withHashLock(ctx, h, func() error {
		recorded, here, err := c.s.Holding(h)
		if err != nil {
			return err
		}
		c.lock.Lock()
		names := c.state.Current.Names
		c.lock.Unlock()
		if here && names && c.s.homeDisk(h) == part {
			return nil
		}
		buf, err := c.s.checking.acquire(ctx)
		if err != nil {
			return err
		}
		defer buf.Release()
		stored, intact, err := c.s.readVerified(ctx, d, h, buf)
		read = int64(len(stored))
		// Before a fragment is moved, make sure that it does not overwrite a better file.
		found := holdingOf(stored)
		if here && intact && (found != recorded || !found.IsCopy() && c.s.homeDisk(h) != part) {
			if err = c.s.reconcileFiles(ctx, h, buf); err == nil {
				stored, intact, err = c.s.readVerified(ctx, d, h, buf)
			}
		}
		switch {
		case errors.Is(err, ErrNotFound):
			return nil // removed since the listing
		case err != nil:
			return err
		case here && intact:
			return c.handleIntactFile(ctx, part, d, h, stored)
		case here:
			return c.repairDamaged(ctx, part, h, buf)
		}
		return c.handleUnrecordedFile(ctx, part, d, h, stored, intact)
	})
	if err != nil {
		return err
	}
	return c.job.Throttle(ctx, read)
}

// readVerified reads a block from disk d and reports whether it is intact. An unreadable block is reported as
// not intact.
//
// Errors: ErrNotFound; errors of the context and the memory limits.
func (s *Store) readVerified(ctx context.Context, d Disk, h Hash, buf *Buffer) (stored []byte, intact bool, err error) {
	stored, err = d.Read(ctx, h, buf.mem[:0])
	if err == nil {
		err = s.codecs.verifyStored(ctx, stored, h)
	}
	switch {
	case err == nil:
		return stored, true, nil
	case errors.Is(err, ErrCorrupt), errors.Is(err, ErrDisk):
		return stored, false, nil
	}
	return stored, false, err
}

// handleIntactFile handles an intact file of a present block: it queues the block's removal if it is unreferenced,
// and moves it to its home disk. The caller must hold the hash lock.
func (c *scrubJob) handleIntactFile(ctx context.Context, part int, d Disk, h Hash, stored []byte) error {
	c.updateDiskResult(part, func(r *ScrubResult) { r.Checked, r.Bytes = r.Checked+1, r.Bytes+int64(len(stored)) })
	if err := c.queueUnreferenced(ctx, h); err != nil {
		return err
	}
	return c.moveToHomeDisk(ctx, part, d, h, stored)
}

// repairDamaged handles a corrupt file of a present block. If another disk has an intact file, the corrupt
// one is removed; otherwise the block is queued for repair. The caller must hold the hash lock.
func (c *scrubJob) repairDamaged(ctx context.Context, part int, h Hash, buf *Buffer) error {
	c.updateDiskResult(part, func(r *ScrubResult) { r.Bad++ })
	return c.s.reconcileFiles(ctx, h, buf)
}

// moveToHomeDisk moves an intact block to the disk that its hash assigns it to, unless that disk is full. The
// caller must hold the hash lock.
func (c *scrubJob) moveToHomeDisk(ctx context.Context, part int, d Disk, h Hash, stored []byte) error {
	home := c.s.homeDisk(h)
	if home == part || home < 0 {
		return nil
	}
	err := c.s.MemberDisks()[home].Disk.Write(ctx, h, stored)
	if errors.Is(err, ErrDiskFull) {
		return nil // the home disk is full, so leave the block in place
	}
	if err == nil {
		err = d.Remove(ctx, h)
	}
	if err == nil {
		c.updateDiskResult(part, func(r *ScrubResult) { r.Moved++ })
		c.s.env.Sometimes("a block moved to another disk", true)
	}
	return err
}

// queueUnreferenced queues the removal of a block that has no live reference, in case its delete queue entry
// was lost.
func (c *scrubJob) queueUnreferenced(ctx context.Context, h Hash) error {
	live := false
	err := c.s.tables.ViewLocal(h[:], func(r *replica.Reader) (err error) {
		live, err = c.s.rows.hasLiveRef(r)
		return err
	})
	if err != nil || live {
		return err
	}
	return c.s.queueDelete(ctx, h)
}

// handleUnrecordedFile handles a file without a presence record, left by an interrupted write or removal or unknown
// to a restored metadata store. An intact, referenced file is recorded as present; an unreferenced file is
// removed after scrubGrace. The caller must hold the hash lock.
func (c *scrubJob) handleUnrecordedFile(ctx context.Context, part int, d Disk, h Hash, stored []byte,
	intact bool) error {
	s, now := c.s, c.s.wallMillis(0)
	old, adopted, awaitsRepair := false, false, false
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		w := tx.Records()
		live, err := s.rows.hasLiveRef(&tx.Reader)
		if err != nil {
			return err
		}
		awaitsRepair = live && !intact // a read has found the damage, and has deleted the record
		if adopted = live && intact; adopted {
			w.Delete(unrecordedFileKey(h))
			_, err := s.recordPresent(tx, h, presenceOf(stored))
			return err
		}
		// The grace period starts again if the clock was set back.
		if seen := w.Get(unrecordedFileKey(h)); seen == nil || decodeStoredSize(seen) > now {
			w.Put(unrecordedFileKey(h), binary.BigEndian.AppendUint64(nil, uint64(now)))
		} else if old = !live && now-decodeStoredSize(seen) > scrubGrace.Milliseconds(); old {
			w.Delete(unrecordedFileKey(h))
		}
		return nil
	})
	if err != nil {
		return err
	}
	c.updateDiskResult(part, func(r *ScrubResult) {
		if awaitsRepair {
			r.Bad++
		} else {
			r.Unknown++
		}
		if adopted {
			r.Adopted++
		}
	})
	if old {
		if err := d.Remove(ctx, h); err != nil {
			return err
		}
		c.updateDiskResult(part, func(r *ScrubResult) { r.Removed++ })
		s.env.Sometimes("unknown file removed", true)
	}
	return nil
}

func unrecordedFileKey(h Hash) []byte { return append(append([]byte(nil), keyUnknown...), h[:]...) }

// checkReportedCorruption verifies a block that a reader reported as corrupt or as different from its record, and
// queues its repair if the report is confirmed.
func (c *scrubJob) checkReportedCorruption(ctx context.Context, h Hash) error {
	return c.s.withHashLock(ctx, h, func() error { return c.s.reconcile(ctx, h) })
}
