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

// ScrubJob is the name of the job that verifies the disks.
const ScrubJob = "scrub"

const (
	// scrubSpeed bounds the bytes per second that a scrub reads, unless another speed is set.
	scrubSpeed = 16 << 20
	// scrubEvery is the time from the beginning of one scrub to that of the next.
	scrubEvery = 14 * 24 * time.Hour
	// scrubLook is how often the wall clock is compared with the time of the next scrub.
	scrubLook = time.Hour
	// scrubGrace is how long a file without a record is kept.
	scrubGrace = 24 * time.Hour
	// scrubPage is how many blocks are checked between two saves of the position.
	scrubPage = 64
	// namesPage is how many names one listing asks for: a real disk reads whole folders for each listing.
	namesPage = 4096
	// reportedMax bounds the damaged blocks that were reported and not checked yet.
	reportedMax = 256
)

var (
	keyScrub  = []byte("\x02block/scrub")
	kindScrub = codec.Register(0x41, 1, "scrub state")
)

// ScrubResult is the result of a pass on one disk.
type ScrubResult struct {
	Disk    string `cbor:"1,keyasint"` // Part.ID
	Name    string `cbor:"2,keyasint"` // Part.Name
	Checked int64  `cbor:"3,keyasint"` // blocks whose content was verified
	Bytes   int64  `cbor:"4,keyasint"` // read to verify them
	Bad     int64  `cbor:"5,keyasint"` // damaged blocks, queued for repair
	Unknown int64  `cbor:"6,keyasint"` // files without a record
	Removed int64  `cbor:"7,keyasint"` // of the unknown: removed after scrubGrace
	Adopted int64  `cbor:"8,keyasint"` // of the unknown: whole and referenced, so recorded as present
	Moved   int64  `cbor:"9,keyasint"` // blocks moved to their home disk
	// Failed is why the disk could not be checked to its end.
	Failed string `cbor:"10,keyasint,omitempty"`
}

// ScrubPass is one pass over all disks.
type ScrubPass struct {
	Began int64 `cbor:"1,keyasint"` // wall time in ms since 1970
	Ended int64 `cbor:"2,keyasint"` // 0: it is running
	// Names says that only names were compared, because the set of disks has changed. No content was read.
	Names bool `cbor:"3,keyasint,omitempty"`
	// Missing counts recorded blocks without a file on any disk in use. Healed counts damaged and missing
	// blocks that were fetched since.
	Missing int64         `cbor:"4,keyasint,omitempty"`
	Healed  int64         `cbor:"5,keyasint,omitempty"`
	Disks   []ScrubResult `cbor:"6,keyasint"`
}

// scrubState is the durable state of the scrub.
type scrubState struct {
	Now  ScrubPass `cbor:"1,keyasint"`
	Last ScrubPass `cbor:"2,keyasint"` // the last finished pass that read content
	// Part is the index in Now.Disks of the disk being checked. -1: before the first disk, the pass looks for
	// blocks that are on none. After is the last block checked there.
	Part  int  `cbor:"3,keyasint"`
	After Hash `cbor:"4,keyasint"`
	// Used are the disks that were in use during the last pass. If that set changes, names are compared at
	// once.
	Used []string `cbor:"5,keyasint"`
	// Seen is the number of blocks checked in this pass.
	Seen int64 `cbor:"6,keyasint"`
}

// scrub verifies that each file on the disks is whole, recorded and on its home disk, and that no recorded
// block is missing.
type scrub struct {
	s        *Store
	job      *job.Job
	lock     rt.Locker
	state    scrubState
	asked    bool // StartScrub was called
	reported *rt.Queue[Hash]

	// shown says that the job shows the pass. listed are the next files of the disk listedPart. Only the
	// worker uses them.
	shown      bool
	listed     []Hash
	listedPart int
}

func newScrub(s *Store, jobs *job.Registry) *scrub {
	j := jobs.New(ScrubJob, "blocks")
	j.SetSpeed(scrubSpeed)
	return &scrub{s: s, job: j, lock: s.env.NewLock(),
		reported: rt.NewQueue[Hash](s.env, reportedMax)}
}

// StartScrub starts a scrub now, unless one is running.
func (s *Store) StartScrub() {
	s.scrub.lock.Lock()
	s.scrub.asked = true
	s.scrub.lock.Unlock()
	s.scrub.job.Wake()
}

// Scrubs returns the current or latest pass, and the last finished pass that read content. Zero if there was
// none.
func (s *Store) Scrubs() (now, last ScrubPass) {
	s.scrub.lock.Lock()
	defer s.scrub.lock.Unlock()
	now, last = s.scrub.state.Now, s.scrub.state.Last
	now.Disks, last.Disks = slices.Clone(now.Disks), slices.Clone(last.Disks)
	return now, last
}

// reportUnreadable queues a check of a block if err says that the block or its disk is damaged.
func (s *Store) reportUnreadable(h Hash, err error) {
	if errors.Is(err, ErrCorrupt) || errors.Is(err, ErrDisk) {
		s.reportCorruption(h)
	}
}

// reportCorruption queues a check of a block. Beyond reportedMax, blocks are left to the next pass.
func (s *Store) reportCorruption(h Hash) {
	if s.scrub.reported.TryPut(h) {
		s.scrub.job.Wake()
	}
}

// healed counts a damaged or missing block that was restored.
func (c *scrub) healed() {
	c.lock.Lock()
	c.state.Now.Healed++
	c.lock.Unlock()
	c.s.env.Count("block_healed_total", 1)
	c.s.env.Sometimes("a damaged or lost block was healed", true)
}

// load reads the state of the previous incarnation.
func (c *scrub) load() error {
	return c.s.kv.View(func(r kv.Reader) (err error) {
		if raw := r.Get(keyScrub); raw != nil {
			c.state, err = codec.Load[scrubState](raw, kindScrub)
		}
		return err
	})
}

// save makes the state durable.
func (c *scrub) save(ctx context.Context) error {
	c.lock.Lock()
	raw, err := codec.Seal(kindScrub, 1, c.state)
	c.lock.Unlock()
	if err != nil {
		return err
	}
	return c.s.kv.Update(ctx, func(w kv.Writer) error { w.Put(keyScrub, raw); return nil })
}

// next does the next unit of work. If there is none, it returns how long to rest.
func (c *scrub) next(ctx context.Context) (rest time.Duration, err error) {
	for h, ok := c.reported.TryGet(); ok; h, ok = c.reported.TryGet() {
		if err := c.checkReported(ctx, h); err != nil {
			return 0, err
		}
	}
	used, now := c.used(), c.s.wallMillis(0)
	c.lock.Lock()
	going := c.state.Now.Ended == 0 && c.state.Now.Began != 0
	changed := !slices.Equal(used, c.state.Used)
	asked, new := c.asked, c.state.Now.Began == 0
	due := time.UnixMilli(c.state.Last.Began).UTC().Add(scrubEvery).Sub(time.UnixMilli(now).UTC())
	c.lock.Unlock()
	switch {
	case new && !asked && c.state.Last.Began == 0:
		// The first start: the store is empty, so the first scrub comes after scrubEvery.
		c.lock.Lock()
		c.state.Last = ScrubPass{Began: now, Ended: now}
		c.state.Used = used
		c.lock.Unlock()
		return 0, c.save(ctx)
	case changed:
		return 0, c.begin(ctx, true, used)
	case going && !c.shown:
		return 0, c.resume(ctx)
	case going:
		return 0, c.step(ctx)
	case asked || due <= 0:
		c.lock.Lock()
		c.asked = false
		c.lock.Unlock()
		return 0, c.begin(ctx, false, used)
	}
	return min(due, scrubLook), nil
}

// used identifies the disks in use, and whether each accepts blocks.
func (c *scrub) used() (ids []string) {
	for _, p := range c.s.Parts() {
		if p.Failed == nil {
			ids = append(ids, fmt.Sprintf("%s %t", p.ID, p.Weight > 0))
		}
	}
	slices.Sort(ids)
	return ids
}

// begin starts a pass over the disks as they are now.
func (c *scrub) begin(ctx context.Context, names bool, used []string) error {
	var disks []ScrubResult
	for _, p := range c.s.Parts() {
		r := ScrubResult{Disk: p.ID, Name: p.Name}
		if p.Failed != nil {
			r.Failed = p.Failed.Error()
		}
		disks = append(disks, r)
	}
	c.lock.Lock()
	c.state.Now = ScrubPass{Began: c.s.wallMillis(0), Names: names, Disks: disks}
	c.state.Part, c.state.After, c.state.Used, c.state.Seen = -1, Hash{}, used, 0
	c.lock.Unlock()
	c.listed = nil
	c.s.env.Sometimes("scrub began, for the disks have changed", names)
	return c.resume(ctx)
}

// resume reports the progress of the pass to its job, and saves it.
func (c *scrub) resume(ctx context.Context) error {
	n, err := c.s.countKeys(keyPresent, kv.PrefixEnd(keyPresent), nil)
	if err != nil {
		return err
	}
	c.shown = true
	c.job.Begin(2 * n) // each block counts twice: in findMissing and on its disk
	c.lock.Lock()
	seen := c.state.Seen
	c.lock.Unlock()
	c.job.Add(seen)
	return c.save(ctx)
}

// step checks the next page of blocks, or ends the pass.
func (c *scrub) step(ctx context.Context) error {
	c.lock.Lock()
	part, after, pass := c.state.Part, c.state.After, c.state.Now
	c.lock.Unlock()
	var last Hash
	var n int
	var err error
	switch {
	case part < 0:
		last, n, err = c.findMissing(ctx, after)
	case part < len(pass.Disks):
		last, n, err = c.walk(ctx, part, after)
	default:
		return c.end(ctx)
	}
	if err != nil {
		return err
	}
	c.lock.Lock()
	if c.state.After = last; n == 0 {
		c.state.Part, c.state.After = part+1, Hash{}
	}
	c.state.Seen += int64(n)
	c.lock.Unlock()
	c.job.Add(int64(n))
	return c.save(ctx)
}

// end closes the pass.
func (c *scrub) end(ctx context.Context) error {
	c.lock.Lock()
	c.state.Now.Ended = c.s.wallMillis(0)
	if pass := c.state.Now; !pass.Names {
		c.state.Last = pass
	}
	c.lock.Unlock()
	c.job.End() // missing and removed blocks were counted once
	return c.save(ctx)
}

// count updates the result of a disk.
func (c *scrub) count(part int, f func(*ScrubResult)) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if part >= 0 && part < len(c.state.Now.Disks) {
		f(&c.state.Now.Disks[part])
	}
}

// findMissing compares the records of present blocks with the names of files, after a hash. Both are in the
// order of hashes.
func (c *scrub) findMissing(ctx context.Context, after Hash) (last Hash, n int, err error) {
	known, err := c.s.presentAfter(after, namesPage)
	if err != nil || len(known) == 0 {
		return after, 0, err
	}
	last = known[len(known)-1]
	files, err := c.s.disk.List(ctx, after, namesPage)
	for err == nil && len(files)%namesPage == 0 && len(files) > 0 && files[len(files)-1].Compare(last) < 0 {
		var more []Hash
		if more, err = c.s.disk.List(ctx, files[len(files)-1], namesPage); len(more) == 0 {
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
		if err := c.s.withHash(ctx, h, func() error { return c.confirmMissing(ctx, h) }); err != nil {
			return after, 0, err
		}
	}
	return last, len(known), nil
}

// confirmMissing queues the repair of a recorded block that has no file on any disk in use. Under the hash's
// mutex.
func (c *scrub) confirmMissing(ctx context.Context, h Hash) error {
	if here, err := c.s.present(h); err != nil || !here {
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
	c.state.Now.Missing++
	c.lock.Unlock()
	return c.s.recordMissing(ctx, h)
}

// recordMissing records that a block is damaged or missing, and queues its repair if it has a live reference.
// Under the hash's mutex.
func (s *Store) recordMissing(ctx context.Context, h Hash) error {
	s.env.Warn("a block is damaged or missing and will be fetched again", "block", h)
	s.env.Count("block_damaged_total", 1)
	return s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		live, err := s.rows.live(&tx.Reader)
		if err != nil {
			return err
		}
		if size := tx.Records().Get(presentKey(h)); size != nil {
			s.used.add(h, -sizeOf(size))
		}
		tx.Records().Delete(presentKey(h))
		if live && queueRepair(tx.Records(), h, reasonLost) {
			tx.After(s.resync.enqueued)
		}
		return nil
	})
}

// walk checks the next files of one disk, after a hash.
func (c *scrub) walk(ctx context.Context, part int, after Hash) (last Hash, n int, err error) {
	parts := c.s.Parts()
	if part >= len(parts) || parts[part].Failed != nil {
		return after, 0, nil
	}
	if c.listedPart != part || len(c.listed) == 0 || c.listed[0].Compare(after) <= 0 {
		c.listedPart = part
		if c.listed, err = parts[part].Disk.List(ctx, after, namesPage); err != nil {
			c.count(part, func(r *ScrubResult) { r.Failed = err.Error() })
			return after, 0, nil // the other disks are still checked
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

// checkFile checks one file of a disk.
func (c *scrub) checkFile(ctx context.Context, part int, d Disk, h Hash) error {
	var read int64
	err := c.s.withHash(ctx, h, func() error {
		here, err := c.s.present(h)
		if err != nil {
			return err
		}
		c.lock.Lock()
		names := c.state.Now.Names
		c.lock.Unlock()
		if here && names && c.s.home(h) == part {
			return nil
		}
		buf, err := c.s.checking.acquire(ctx)
		if err != nil {
			return err
		}
		defer buf.Release()
		stored, whole, err := c.s.verified(ctx, d, h, buf)
		read = int64(len(stored))
		switch {
		case errors.Is(err, ErrNotFound):
			return nil // removed since the listing
		case err != nil:
			return err
		case here && whole:
			return c.checkKnown(ctx, part, d, h, stored)
		case here:
			return c.repairDamaged(ctx, part, d, h, buf)
		}
		return c.checkUnknown(ctx, part, d, h, stored, whole)
	})
	if err != nil {
		return err
	}
	return c.job.Pace(ctx, read)
}

// verified reads a block from a disk and reports whether it is whole. An unreadable one is not.
//
// Errors: ErrNotFound, those of ctx and of the memory limits.
func (s *Store) verified(ctx context.Context, d Disk, h Hash, buf *Buffer) (stored []byte, whole bool,
	err error) {
	stored, err = d.Read(ctx, h, buf.mem[:0])
	if err == nil {
		err = s.codecs.verify(ctx, stored, h)
	}
	switch {
	case err == nil:
		return stored, true, nil
	case errors.Is(err, ErrCorrupt), errors.Is(err, ErrDisk):
		return stored, false, nil
	}
	return stored, false, err
}

// checkKnown handles the whole file of a present block. Under the hash's mutex.
func (c *scrub) checkKnown(ctx context.Context, part int, d Disk, h Hash, stored []byte) error {
	c.count(part, func(r *ScrubResult) { r.Checked, r.Bytes = r.Checked+1, r.Bytes+int64(len(stored)) })
	if err := c.queueUnreferenced(ctx, h); err != nil {
		return err
	}
	return c.moveHome(ctx, part, d, h, stored)
}

// repairDamaged handles a damaged file of a present block. If another disk has the block whole, the damaged
// file is removed; else the block is queued for repair. Under the hash's mutex.
func (c *scrub) repairDamaged(ctx context.Context, part int, d Disk, h Hash, buf *Buffer) error {
	c.count(part, func(r *ScrubResult) { r.Bad++ })
	_, whole, err := c.s.verified(ctx, c.s.disk, h, buf)
	switch {
	case err != nil && !errors.Is(err, ErrNotFound):
		return err
	case !whole:
		return c.s.recordMissing(ctx, h)
	case c.s.home(h) != part:
		return d.Remove(ctx, h)
	}
	return nil
}

// moveHome moves a whole block to its home disk. Under the hash's mutex.
func (c *scrub) moveHome(ctx context.Context, part int, d Disk, h Hash, stored []byte) error {
	home := c.s.home(h)
	if home == part || home < 0 {
		return nil
	}
	err := c.s.Parts()[home].Disk.Write(ctx, h, stored)
	if errors.Is(err, ErrDiskFull) {
		return nil // it stays where there was room
	}
	if err == nil {
		err = d.Remove(ctx, h)
	}
	if err == nil {
		c.count(part, func(r *ScrubResult) { r.Moved++ })
		c.s.env.Sometimes("a block moved to another disk", true)
	}
	return err
}

// queueUnreferenced queues the removal of a block without live references, in case its entry in the delete
// queue is missing.
func (c *scrub) queueUnreferenced(ctx context.Context, h Hash) error {
	live := false
	err := c.s.tables.Local(h[:], func(r *replica.Reader) (err error) {
		live, err = c.s.rows.live(r)
		return err
	})
	if err != nil || live {
		return err
	}
	return c.s.queueDelete(ctx, h)
}

// checkUnknown handles a file without a record: the rest of an interrupted write or removal, or a block that
// a restored store does not know. A whole and referenced file is recorded as present. An unreferenced one is
// removed after scrubGrace. Under the hash's mutex.
func (c *scrub) checkUnknown(ctx context.Context, part int, d Disk, h Hash, stored []byte, whole bool) error {
	s, now := c.s, c.s.wallMillis(0)
	old, adopted, was := false, false, false
	err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		w := tx.Records()
		live, err := s.rows.live(&tx.Reader)
		if err != nil {
			return err
		}
		if adopted = live && whole; adopted {
			w.Delete(unknownKey(h))
			var why reason
			was, why = unqueueRepair(w, h)
			return s.recordPresent(tx, h, len(stored), why)
		}
		if seen := w.Get(unknownKey(h)); seen == nil {
			w.Put(unknownKey(h), binary.BigEndian.AppendUint64(nil, uint64(now)))
		} else if old = !live && now-sizeOf(seen) > scrubGrace.Milliseconds(); old {
			w.Delete(unknownKey(h))
		}
		return nil
	})
	if err != nil {
		return err
	}
	if was {
		s.resync.dequeued()
	}
	c.count(part, func(r *ScrubResult) {
		r.Unknown++
		if adopted {
			r.Adopted++
		}
	})
	if old {
		if err := d.Remove(ctx, h); err != nil {
			return err
		}
		c.count(part, func(r *ScrubResult) { r.Removed++ })
		s.env.Sometimes("unknown file removed", true)
	}
	return nil
}

func unknownKey(h Hash) []byte { return append(append([]byte(nil), keyUnknown...), h[:]...) }

// checkReported checks a block that a reader found damaged.
func (c *scrub) checkReported(ctx context.Context, h Hash) error {
	return c.s.withHash(ctx, h, func() error {
		if here, err := c.s.present(h); err != nil || !here {
			return err
		}
		whole, err := c.s.intact(ctx, h)
		if err != nil || whole {
			return err
		}
		return c.s.recordMissing(ctx, h)
	})
}
