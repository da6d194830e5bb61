package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

const (
	// around is how often the list of changes is read from its start, since some appear late. It bounds the
	// pauses after which the settings are read again, too.
	around = time.Minute
	// takeover is how long a node waits before it goes on where another one was, or itself before a restart.
	// By then the other store has finished most requests of that time, and none is repeated.
	takeover = time.Minute
	// failuresMax is how many keys may fail before others wait for them.
	failuresMax = 10_000
)

// retryBackoff is the delay after consecutive failures of a key or of a whole bucket.
var retryBackoff = rt.Backoff{Min: 10 * time.Second, Max: 10 * time.Minute}

// copying is the work for one bucket.
type copying struct {
	w     *Worker
	id    bucket.BucketID
	name  string
	slots *rt.Semaphore

	lock   rt.Locker
	b      bucket.Bucket // with the present settings
	to     *there        // nil: not seen yet
	busy   map[object.Key]bool
	done   []object.Change // not yet taken off the list
	failed map[object.Key]*failure
	row    int   // failures since the last success
	last   error // the last failure
	err    error // of the whole bucket
	// listing says that not all that was in the bucket is on the list yet, and listed counts the keys that
	// are, or were.
	listing bool
	listed  int64
}

// failure is a key that could not be copied.
type failure struct {
	tries int
	again time.Duration // when it may be tried
	err   error
}

// run copies the bucket as long as that is this node's work.
func (c *copying) run(ctx context.Context) {
	tasks := rt.NewGroup(c.w.Env, ctx)
	defer func() {
		tasks.Cancel()
		_ = tasks.Wait()
		c.end(ctx)
	}()
	if noted, _ := c.w.noted(c.id); noted {
		_ = c.w.Env.Sleep(ctx, takeover)
	}
	var from []byte
	var turn time.Duration // when the list was read from its start
	for tries := 0; ctx.Err() == nil; {
		if now := c.w.Env.Now(); from == nil || now-turn > around {
			from, turn = nil, now
		}
		b, err := c.settings(ctx)
		if b == nil && err == nil {
			return
		}
		var idle bool
		if err == nil {
			from, idle, err = c.page(ctx, tasks, from)
		}
		if c.report(err); err != nil && ctx.Err() == nil {
			c.w.Env.Warn("bucket replication has stopped", "bucket", c.name, "err", err)
		}
		if err != nil {
			_ = c.w.Env.Sleep(ctx, min(retryBackoff.Delay(tries), around))
			tries++
		} else if tries = 0; idle && from == nil {
			_ = c.w.Env.Sleep(ctx, look)
		}
	}
}

// end leaves nothing behind that another node will not need. A node that stops goes on later.
func (c *copying) end(ctx context.Context) {
	c.gauge(0, 0)
	if ctx.Err() != nil || c.to == nil {
		return
	}
	if err := errors.Join(c.take(ctx), c.abortAll(ctx, c.to)); err != nil {
		c.w.Env.Warn("the end of a copy left something behind", "bucket", c.name, "err", err)
	}
}

// settings reads those of the bucket. They are nil if there is nothing more to do here.
func (c *copying) settings(ctx context.Context) (*bucket.Bucket, error) {
	b, err := c.w.Buckets.ByName(ctx, c.name)
	if errors.Is(err, bucket.ErrNoSuchBucket) ||
		err == nil && (b.ID != c.id || !assignment.IsLocal(c.w.Env, c.w.Topology, b.ID)) {
		return nil, nil
	}
	var noted bool
	if err == nil {
		noted, err = c.w.noted(b.ID)
	}
	switch {
	case err != nil:
		return nil, err
	case b.CopyTo != nil && !noted:
		err = c.start(ctx, b)
	case b.CopyTo == nil && noted:
		err = c.w.Buckets.SetConsumers(ctx, b, func(all bucket.Consumer) bucket.Consumer {
			return all &^ bucket.Copier
		})
	}
	if b.CopyTo == nil || err != nil {
		return nil, err
	}
	return &b, c.meet(ctx, &b)
}

// start puts all that is in the bucket on the list, and has its changes noted.
func (c *copying) start(ctx context.Context, b bucket.Bucket) error {
	if err := c.w.Objects.Relist(ctx, b.ID, bucket.Copier); err != nil {
		return err
	}
	return c.w.Buckets.SetConsumers(ctx, b, func(c bucket.Consumer) bucket.Consumer {
		return c | bucket.Copier
	})
}

// item is a key to look at, and the changes that say so.
type item struct {
	key     object.Key
	changes []object.Change
}

// page reads a page of changes, and starts to copy their keys. idle: there was nothing to start.
func (c *copying) page(ctx context.Context, tasks *rt.Group, from []byte) (next []byte, idle bool,
	err error) {
	if err := c.take(ctx); err != nil {
		return from, false, err
	}
	page, next, err := c.w.Objects.Changes(ctx, c.id, bucket.Copier, from)
	if err == nil && from == nil {
		err = c.measure(ctx, page, next != nil)
	}
	if err != nil {
		return from, false, err
	}
	if len(page) == 0 && from == nil && c.rests() {
		return nil, true, c.abortAll(ctx, c.to)
	}
	items, began := c.sort(page), c.w.Env.Now()
	for _, it := range items {
		switch {
		case c.w.Env.Now()-began > around:
			return nil, false, nil
		case it.changes[0].Kind == object.Rest:
			err = c.more(ctx, it.changes[0])
		default:
			err = c.launch(ctx, tasks, it)
		}
		if err != nil {
			return from, false, err
		}
	}
	return next, len(items) == 0, nil
}

// rests reports whether no key is in hand.
func (c *copying) rests() bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	return len(c.busy) == 0
}

// launch starts to copy a key, once there is a place for it.
func (c *copying) launch(ctx context.Context, tasks *rt.Group, it item) error {
	if err := c.wait(ctx); err != nil {
		return err
	}
	c.lock.Lock()
	c.busy[it.key] = true
	c.lock.Unlock()
	tasks.Go("copy object", func(ctx context.Context) error {
		defer c.slots.Release(1)
		defer c.w.places.Release(1)
		c.finish(it, rt.Guard(c.w.Env, "copy object", func() error { return c.bring(ctx, it) }))
		return nil
	})
	return nil
}

// wait waits until another key may be copied. Its error is that of the other side if everything fails.
func (c *copying) wait(ctx context.Context) error {
	if err := c.w.job.Wait(ctx); err != nil {
		return err
	}
	if err := c.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	err := c.stalled()
	if err == nil {
		err = c.w.places.Acquire(ctx, 1)
	}
	if err != nil {
		c.slots.Release(1)
	}
	return err
}

// stalled returns the last failure if there was no success for long. After that, one more key may be tried.
func (c *copying) stalled() error {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.row < tasksMax {
		return nil
	}
	c.row = tasksMax - 1
	return fmt.Errorf("the last %d tries have failed: %w", tasksMax, c.last)
}

// sort groups changes by key, and leaves out keys that are in hand or wait after a failure.
func (c *copying) sort(page []object.Change) (items []item) {
	c.lock.Lock()
	defer c.lock.Unlock()
	at := map[object.Key]int{} // place among the items, from 1
	for _, one := range page {
		if one.Kind == object.Rest {
			c.listing, c.listed = true, one.Size
			items = append(items, item{changes: []object.Change{one}})
			continue
		}
		i := at[one.Key]
		if i == 0 {
			if c.waits(one.Key) {
				continue
			}
			items = append(items, item{key: one.Key})
			i = len(items)
			at[one.Key] = i
		}
		items[i-1].changes = append(items[i-1].changes, one)
	}
	return items
}

// waits reports whether a key must wait: it is in hand, or it has failed, or too many others have. Call it
// under the lock.
func (c *copying) waits(k object.Key) bool {
	f := c.failed[k]
	return c.busy[k] || f != nil && c.w.Env.Now() < f.again || f == nil && len(c.failed) >= failuresMax
}

// more puts the next keys that were in the bucket on the list.
func (c *copying) more(ctx context.Context, rest object.Change) error {
	n, more, err := c.w.Objects.RelistMore(ctx, c.id, bucket.Copier, rest)
	if err != nil {
		return err
	}
	c.lock.Lock()
	c.listing, c.listed = more, n
	c.lock.Unlock()
	return c.w.Objects.Take(ctx, c.id, bucket.Copier, []object.Change{rest})
}

// finish notes what became of a key.
func (c *copying) finish(it item, err error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if err == nil {
		c.done = append(c.done, it.changes...) // the key stays busy until they are taken
		c.row = 0
		delete(c.failed, it.key)
		return
	}
	delete(c.busy, it.key)
	c.row, c.last = c.row+1, err
	f := c.failed[it.key]
	if f == nil {
		f = &failure{}
		c.failed[it.key] = f
	}
	f.again, f.err = c.w.Env.Now()+retryBackoff.Delay(f.tries), err
	f.tries++
}

// take takes off the list what is done.
func (c *copying) take(ctx context.Context) error {
	c.lock.Lock()
	done := c.done
	c.done = nil
	c.lock.Unlock()
	for page := range slices.Chunk(done, 1000) {
		if err := c.w.Objects.Take(ctx, c.id, bucket.Copier, page); err != nil {
			c.lock.Lock()
			c.done = append(c.done, done...)
			c.lock.Unlock()
			return err
		}
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	for _, one := range done {
		delete(c.busy, one.Key)
	}
	return nil
}

// report notes what blocks the whole bucket; nil: nothing.
func (c *copying) report(err error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.err = err
}

// trouble returns what keeps the copy from being complete; nil: nothing. It names no objects, because the
// status of jobs is visible to tokens with the scope read.
func (c *copying) trouble() error {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.err != nil {
		return fmt.Errorf("bucket %q: its replication has stopped: see granary bucket copy-to %[1]s", c.name)
	}
	if n := len(c.failed); n > 0 {
		return fmt.Errorf("bucket %q: %d of its keys cannot be copied: see granary bucket copy-to %[1]s",
			c.name, n)
	}
	return nil
}
