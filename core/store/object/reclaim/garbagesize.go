package reclaim

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

const (
	// garbageCountWait is how long after the start of a count its callers wait for the result.
	garbageCountWait = 200 * time.Millisecond
	// garbageCountReuse is how many times its own duration a count is reused for. A small count is thus always
	// current, and a large one takes 2 % of the time, however often the status is polled.
	garbageCountReuse = 50
	// A count pauses for garbageCountPause after every garbageCountPage records.
	garbageCountPage  = 1024
	garbageCountPause = 10 * time.Millisecond
)

// garbageCounter adds up the sizes in the garbage rows, on demand and in the background.
type garbageCounter struct {
	config Config

	lock      rt.Locker
	bytes     int64                // result of the latest count
	running   *rt.Future[struct{}] // nil between counts
	waitUntil time.Duration        // when callers stop waiting for the running count, on the Env.Now clock
	expires   time.Duration        // when the next count may start, on the same clock
}

// GarbageBytes returns the size of the overwritten and deleted versions recorded on this node whose space has
// not been freed yet. Every replica of a bucket counts them, omitting unreadable rows.
//
// It waits at most 200 ms. If counting takes longer, it returns the previous result, which is 0 after a start.
func (r *Reclaimer) GarbageBytes() int64 {
	c, env := r.garbage, r.config.Env
	if running, wait := c.startCountIfDue(); running != nil && wait > 0 {
		ctx, cancel := env.WithTimeout(env.Background(), wait)
		defer cancel()
		_, _ = running.Get(ctx)
	}

	c.lock.Lock()
	defer c.lock.Unlock()
	return c.bytes
}

// startCountIfDue returns the running count, if there is one, and how long the caller may wait for it.
func (c *garbageCounter) startCountIfDue() (running *rt.Future[struct{}], wait time.Duration) {
	env := c.config.Env
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.running == nil && env.Now() >= c.expires {
		c.running, c.waitUntil = rt.NewFuture[struct{}](env), env.Now()+garbageCountWait
		c.config.Group.Go("count garbage", c.runCount)
	}
	return c.running, c.waitUntil - env.Now()
}

func (c *garbageCounter) runCount(ctx context.Context) error {
	env := c.config.Env
	began := env.Now()
	var total int64
	err := rt.Guard(env, "count garbage", func() (err error) {
		total, err = c.sumAllBuckets(ctx)
		return err
	})
	if err != nil { // the status has its own warnings about the store
		env.Debug("the count of the garbage is incomplete", "err", err)
	}

	c.lock.Lock()
	defer c.lock.Unlock()
	c.bytes, c.expires = total, env.Now()+garbageCountReuse*(env.Now()-began)
	c.running.Set(struct{}{}, nil)
	c.running = nil
	return nil
}

// sumAllBuckets finds the buckets with garbage in the tombstone index. The list of buckets would lack the deleted
// ones, and a walk of the table would seek among the block references under each of the 65,536 hash prefixes.
func (c *garbageCounter) sumAllBuckets(ctx context.Context) (total int64, err error) {
	buckets := map[string]bool{}
	err = c.readPages(ctx, func(from []byte) ([]byte, error) {
		return c.config.Tables.Store.WalkTombstones(replica.Garbage, from, garbageCountPage,
			func(at replica.Address) { buckets[string(at.PK)] = true })
	})
	if err != nil {
		return 0, err
	}

	for _, pk := range slices.Sorted(maps.Keys(buckets)) {
		err := c.readPages(ctx, func(from []byte) ([]byte, error) {
			size, next, err := c.sumPage([]byte(pk), from)
			total += size
			return next, err
		})
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// sumPage adds up a page of one bucket's garbage rows. next is nil after the last page.
func (c *garbageCounter) sumPage(pk, from []byte) (size int64, next []byte, err error) {
	rows := 0
	err = c.config.Tables.Store.ViewLocal(pk, func(r *replica.Reader) error {
		return c.config.Rows.Garbage.ScanReadable(r, from, nil, func(sort []byte, g model.GarbageRow) bool {
			if rows == garbageCountPage {
				next = bytes.Clone(sort)
				return false
			}
			rows++
			size += g.Size
			return true
		})
	})
	return size, next, err
}

// readPages calls read with each position that it returns, until that is nil.
func (c *garbageCounter) readPages(ctx context.Context, read func(from []byte) (next []byte, err error)) error {
	for from := []byte(nil); ; {
		next, err := read(from)
		if err != nil || next == nil {
			return err
		}
		if err := c.config.Env.Sleep(ctx, garbageCountPause); err != nil {
			return err
		}
		from = next
	}
}
