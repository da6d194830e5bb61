package repair

import (
	"bytes"
	"context"
	"errors"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
)

// ScrubJob is the name of the job that reads all rows of a node. It finds unreadable rows that no request
// reads.
const ScrubJob = "row-scrub"

const (
	// scrubSpeed bounds the bytes per second that a scrub reads, unless another speed is set.
	scrubSpeed = 16 << 20
	// scrubEvery is the time from the beginning of one scrub to that of the next.
	scrubEvery = 14 * 24 * time.Hour
	// scrubLook is how often the scrub checks the wall clock for the next pass.
	scrubLook = time.Hour
	// scrubPage is how many bytes of rows one transaction reads, plus at most one row.
	scrubPage = 1 << 20
	// scrubRetry is the pause while the repair queue is full.
	scrubRetry = 10 * time.Second
	// prefixes is the number of hash prefixes. The job counts them.
	prefixes = 1 << 16
)

var (
	keyScrub  = []byte("\x02table/scrub")
	kindScrub = codec.Register(0x21, 1, "row scrub state")
)

// scrubState is the durable state of the scrub.
type scrubState struct {
	// Began is the beginning of the current or last pass; wall time in ms since 1970.
	Began int64 `cbor:"1,keyasint"`
	// Next is the local key at which the pass continues; empty if it is over.
	Next []byte `cbor:"2,keyasint,omitempty"`
	// Resume is the first page with a row that was found and may still wait for repair; empty if there is
	// none. The repair queue does not survive a restart, so the pass continues there.
	Resume []byte `cbor:"3,keyasint,omitempty"`
}

// scrub reads all rows, page by page, in passes.
type scrub struct {
	r     *Repairer
	job   *job.Job
	lock  rt.Locker
	asked bool // a pass was asked for, whatever the time
	// Used by the worker only.
	started bool // this process has taken over the state
	shown   bool // the job shows the pass
}

func newScrub(r *Repairer, jobs *job.Registry) *scrub {
	j := jobs.New(ScrubJob, "65,536ths of the keys whose rows were read")
	j.SetSpeed(scrubSpeed)
	return &scrub{r: r, job: j, lock: r.env.NewLock()}
}

// StartScrub begins a pass over all rows of this node now.
func (r *Repairer) StartScrub() {
	r.scrub.lock.Lock()
	r.scrub.asked = true
	r.scrub.lock.Unlock()
	r.scrub.job.Wake()
}

// EnsureScrub begins a pass unless one is under way, so that frequent restarts do not keep a pass from
// reaching the last rows.
func (r *Repairer) EnsureScrub() error {
	state, err := r.scrub.load()
	if err == nil && len(state.Next) == 0 {
		r.StartScrub()
	}
	return err
}

// step reads the next page, or says how long there is nothing to do.
func (c *scrub) step(ctx context.Context) (rest time.Duration, err error) {
	state, err := c.load()
	if err != nil {
		return 0, err
	}
	if !c.started && len(state.Resume) > 0 {
		state.Next = state.Resume
	}
	c.started = true
	now := c.r.env.Wall().UnixMilli()
	due := time.UnixMilli(state.Began).UTC().Add(scrubEvery).Sub(time.UnixMilli(now).UTC())
	switch asked := c.takeRequest(); {
	case asked || state.Began != 0 && len(state.Next) == 0 && due <= 0:
		c.shown = false
		return 0, c.save(ctx, scrubState{Began: now, Next: []byte{rowkey.First}})
	case state.Began == 0: // the first start: there is nothing yet
		return 0, c.save(ctx, scrubState{Began: now})
	case len(state.Next) == 0 && len(state.Resume) > 0 && c.r.unreadable.empty():
		state.Resume = nil
		return 0, c.save(ctx, state)
	case len(state.Next) == 0:
		return min(due, scrubLook), nil
	}
	if !c.shown {
		c.job.Begin(prefixes)
		c.job.Add(prefixesBefore(state.Next))
		c.shown = true
	}
	return c.page(ctx, state)
}

// takeRequest reports whether a pass was asked for, and clears the request.
func (c *scrub) takeRequest() bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	asked := c.asked
	c.asked = false
	return asked
}

// page reads the next rows of a pass, and queues the unreadable ones for repair.
func (c *scrub) page(ctx context.Context, state scrubState) (rest time.Duration, err error) {
	if c.r.unreadable.full() {
		return scrubRetry, nil
	}
	next, size, bad, err := c.read(state.Next)
	if err != nil {
		return 0, err
	}
	for _, key := range bad {
		c.r.env.Sometimes("scrub found an unreadable row", true)
		c.r.unreadable.Add(key)
	}
	switch {
	case c.r.unreadable.empty():
		state.Resume = nil
	case len(state.Resume) == 0 && len(bad) > 0:
		state.Resume = state.Next
	}
	if err := c.job.Pace(ctx, size); err != nil {
		return 0, err
	}
	before := prefixesBefore(state.Next)
	if state.Next = next; next == nil {
		c.job.Add(prefixes - before)
	} else {
		c.job.Add(prefixesBefore(next) - before)
	}
	return 0, c.save(ctx, state)
}

// read reads a page of rows. next is nil after the last one. bad has the keys of rows that fail their
// checksum.
func (c *scrub) read(from []byte) (next []byte, size int64, bad [][]byte, err error) {
	err = c.r.store.View(func(snap kv.Reader) error {
		snap.Ascend(from, []byte{rowkey.First + 1}, func(key, stored []byte) bool {
			if size >= scrubPage {
				next = bytes.Clone(key)
				return false
			}
			size += int64(len(key) + len(stored))
			if c.unreadable(key, stored) {
				bad = append(bad, bytes.Clone(key))
			}
			return true
		})
		return nil
	})
	return next, size, bad, err
}

// unreadable reports whether a row fails its checksum. Check reports keys of no known table, not the scrub.
func (c *scrub) unreadable(key, stored []byte) bool {
	s, _, err := c.r.rows.Registry().Locate(key)
	if err != nil {
		return false
	}
	_, err = s.Unseal(stored)
	return errors.Is(err, codec.ErrCorrupt)
}

// prefixesBefore returns the number of hash prefixes before a local key.
func prefixesBefore(key []byte) int64 {
	var at [2]byte
	copy(at[:], key[1:])
	return int64(at[0])<<8 | int64(at[1])
}

func (c *scrub) load() (state scrubState, err error) {
	err = c.r.store.View(func(snap kv.Reader) (err error) {
		if raw := snap.Get(keyScrub); raw != nil {
			state, err = codec.Load[scrubState](raw, kindScrub)
		}
		return err
	})
	return state, err
}

func (c *scrub) save(ctx context.Context, state scrubState) error {
	raw, err := codec.Seal(kindScrub, 1, state)
	if err != nil {
		return err
	}
	return c.r.store.Update(ctx, func(w kv.Writer) error { w.Put(keyScrub, raw); return nil })
}

// CheckRecord checks the record of this package. known is false for records of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.Equal(key, keyScrub) {
		return false, nil
	}
	_, err = codec.Load[scrubState](value, kindScrub)
	return true, err
}
