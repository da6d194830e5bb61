package s3test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"granary/sim/world"
)

const (
	// idleMax is the longest period without calls that is simulated in full.
	idleMax = 10 * time.Minute
	// awakeTime is how long the nodes run before and after each pause. It suffices for a random fault to end, and for
	// the nodes to reconnect and to start the jobs that are due.
	awakeTime = 20 * time.Second
	// pausesMax limits the cost of an idle period, however long it is.
	pausesMax = 6
)

var errClosed = errors.New("s3test: the cluster is closed")

// driver keeps a simulation in step with time.Now, and runs the calls of other goroutines in it. Its goroutine is the
// only one that touches the world. It never calls synctest.Wait, which the application may need.
type driver struct {
	epoch    time.Time // the time at which the simulation's clock read zero
	wake     chan struct{}
	stopping chan struct{}
	stopped  chan struct{}
	failure  error // of the simulation; may be read once stopped is closed

	// These let a watchdog observe the driver from outside its bubble.
	rounds    atomic.Int64 // iterations of the driver's loop
	isWorking atomic.Bool  // the driver is running the simulation

	mu    sync.Mutex // is never held while blocking, which would stop a bubble's clock
	queue []*call

	// These belong to the driver's goroutine.
	world        *world.World
	mustFollow   func() bool // reports whether the world must advance although no call is running
	running      int         // calls that have started and not returned
	lastReturnAt time.Duration
}

// call is a function that is to run as a task of the simulation.
type call struct {
	at      time.Duration
	sortKey string // orders the calls of one instant
	run     func()
	done    chan struct{}
}

func startDriver(w *world.World, epoch time.Time, mustFollow func() bool) *driver {
	d := &driver{
		epoch:      epoch,
		wake:       make(chan struct{}, 1),
		stopping:   make(chan struct{}),
		stopped:    make(chan struct{}),
		world:      w,
		mustFollow: mustFollow,
	}
	go func() {
		defer close(d.stopped)
		defer w.Close()
		if err := d.followClock(); err != nil {
			d.failure = fmt.Errorf("s3test: granary itself has failed with seed %d: %w", w.Sched.Seed(), err)
		}
	}()
	return d
}

// stop ends the simulation, and returns its failure, if any. It must be called once.
func (d *driver) stop() error {
	close(d.stopping)
	<-d.stopped
	return d.failure
}

// now returns the present time on the simulation's scale.
func (d *driver) now() time.Duration { return time.Since(d.epoch) }

// do runs f as a task of the simulation, and waits for it. If ctx ends first, f still runs, so after an error the
// caller must not touch anything that f uses.
func (d *driver) do(ctx context.Context, sortKey string, f func()) error {
	c := &call{
		at:      d.now(),
		sortKey: sortKey,
		run:     f,
		done:    make(chan struct{}),
	}
	if c.at < 0 { // a bubble's clock starts in the year 2000
		panic("s3test: the cluster was started outside this synctest bubble; start it inside")
	}

	d.mu.Lock()
	d.queue = append(d.queue, c)
	d.mu.Unlock()
	select {
	case d.wake <- struct{}{}:
	default:
	}

	select {
	case <-c.done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-d.stopped:
		return cmp.Or(d.failure, errClosed)
	}
}

// followClock runs the simulation until it is stopped or fails. It sets no timer while it is not active, so that a
// bubble still detects deadlocks, and an idle period can be skipped once its length is known.
func (d *driver) followClock() error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		d.rounds.Add(1)
		d.isWorking.Store(true)
		now := d.now()
		due, hasMore := d.takeCallsBefore(now)
		for _, c := range due {
			d.advanceTo(c.at + time.Nanosecond)
			d.startCall(c)
		}
		if d.isActive() {
			d.advanceTo(now)
		}
		d.isWorking.Store(false)
		if err := d.world.Sched.Failure(); err != nil {
			return err
		}

		switch next, hasEvent := d.world.Sched.NextEventAt(); {
		case hasMore:
			timer.Reset(time.Nanosecond)
		case d.isActive() && hasEvent:
			timer.Reset(next - d.now())
		default:
			timer.Stop()
		}
		select {
		case <-timer.C:
		case <-d.wake:
		case <-d.stopping:
			return nil
		}
	}
}

func (d *driver) isActive() bool { return d.running > 0 || d.mustFollow() }

// takeCallsBefore leaves the calls of the present instant in the queue. A bubble's clock advances only when all its
// goroutines are blocked, so a nanosecond later their set is complete, and can be put into a reproducible order.
func (d *driver) takeCallsBefore(now time.Duration) (due []*call, hasMore bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	slices.SortFunc(d.queue, func(a, b *call) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.sortKey, b.sortKey))
	})
	for _, c := range d.queue {
		if c.at < now {
			due = append(due, c)
		}
	}
	d.queue = slices.Delete(d.queue, 0, len(due))
	return due, len(d.queue) > 0
}

// startCall starts the task of c. No two calls return at the same instant, so a bubble wakes one caller at a time.
func (d *driver) startCall(c *call) {
	s := d.world.Sched
	d.running++
	d.world.Env.Go("s3test", func() {
		c.run()
		d.lastReturnAt = max(d.lastReturnAt, s.Now()) + time.Nanosecond
		s.After(d.lastReturnAt-s.Now(), func() {
			d.running--
			close(c.done)
		})
	})
}

// advanceTo runs the simulation until the given time. It ignores errors, because Sched.Failure keeps the first.
func (d *driver) advanceTo(end time.Duration) {
	s := d.world.Sched
	if d.running == 0 && end-s.Now() > idleMax {
		d.skipIdlePeriod(end)
	}
	s.Run(max(end-s.Now(), 0))
}

// skipIdlePeriod advances the simulation until shortly before end, and pauses the nodes for most of that time.
func (d *driver) skipIdlePeriod(end time.Duration) {
	s := d.world.Sched
	lastWakeAt := end - awakeTime

	// Lifecycle rules work in pages, so a large bucket keeps the nodes awake for longer.
	finishJobs := func() {
		const progress = "lifecycle_expired_total"
		for before := -1.0; s.Counter(progress) > before && s.Now() < lastWakeAt; {
			before = s.Counter(progress)
			s.Run(awakeTime)
		}
	}

	// All pauses but the last end early enough to leave time for that.
	pauses := min((end-s.Now())/(day/2), pausesMax-1)
	finishJobs()
	for ; pauses > 0; pauses-- {
		d.world.SkipTime((end - idleMax - s.Now()) / pauses)
		finishJobs()
	}
	d.world.SkipTime(lastWakeAt - s.Now())
}
