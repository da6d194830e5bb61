package hlc

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

const (
	// SkewMax is how far ahead of the receiver's wall clock a coordinator's own stamp may be.
	SkewMax = 60 * time.Second
	// StoredMax is how far ahead of Clock.Limit a stamp in a row may be. It is more than people set clocks
	// wrong by, and little enough to wait for.
	StoredMax = 32 * 24 * time.Hour
	// CeilingStep is how far ahead of the wall clock a new durable ceiling is.
	CeilingStep = 10 * time.Second
	// leastStep is how far it is above the next stamp at least. A restart goes on at the ceiling, and all
	// nodes follow. With a whole step above that, quick restarts would carry the clocks beyond SkewMax.
	leastStep = 100 * time.Millisecond
	// RenewEvery is how often a node should call Clock.Renew, so that Now need not wait for the store.
	RenewEvery = CeilingStep / 4
)

var (
	// ErrAhead means that a stamp is too far in the future.
	ErrAhead = errors.New("stamp ahead of the clock")
	// ErrExhausted means that a stamp near the end of the range was merged. The clock issues no stamps any
	// more.
	ErrExhausted = errors.New("clock at the end of its range")
)

// Ceiling makes a ceiling durable: after it returns nil, a restart passes this ceiling, or a higher one, to
// New. Calls do not overlap, and ceilings grow from call to call. It may wait.
type Ceiling func(ctx context.Context, ceiling Stamp) error

// Clock issues a node's stamps. Safe for concurrent use; make it with New.
type Clock struct {
	env     rt.Env
	persist Ceiling
	renew   *rt.Mutex // one persist at a time

	correction atomic.Int64 // added to the wall clock, in ns

	lock    rt.Locker
	last    Stamp // the highest stamp issued or merged
	ceiling Stamp // durable; every stamp issued is <= ceiling
	// reached is the highest stamp that this node's own wall clock or a majority of members has reached. No
	// message moves it.
	reached Stamp
}

// New returns a clock that issues stamps above stored, the last durable ceiling; zero for a new node.
func New(env rt.Env, stored Stamp, persist Ceiling) *Clock {
	return &Clock{
		env: env, persist: persist, renew: rt.NewMutex(env),
		lock: env.NewLock(), last: stored, ceiling: stored,
	}
}

// Now issues a stamp above all that this clock issued or merged before, and not below the wall clock. It
// waits for the store only if the ceiling is reached: in the first call after a start, after a jump of the
// wall clock, or if Renew falls behind. While another node's clock is over a step ahead, it waits more often.
//
// Errors: those of the Ceiling and of ctx; ErrExhausted. No stamp is issued then.
func (c *Clock) Now(ctx context.Context) (Stamp, error) {
	for {
		next, ok, err := c.issue()
		if ok || err != nil {
			return next, err
		}
		if err := c.raise(ctx, next, next); err != nil {
			return 0, err
		}
	}
}

// After is Now for a stamp that must also exceed head, which a replica has accepted. If head is too far ahead
// for Hear, only this stamp exceeds it, and later ones go on as before, since they would be refused. Such a
// stamp is not unique; rows order by (stamp, version id).
//
// Errors: those of Now; ErrExhausted if no stamp is above head.
func (c *Clock) After(ctx context.Context, head Stamp) (Stamp, error) {
	if head >= StampMax {
		return 0, fmt.Errorf("hlc: next after %v: %w; a member sent a forged stamp", head, ErrExhausted)
	}
	c.Hear(head)
	stamp, err := c.Now(ctx)
	return max(stamp, head+1), err
}

// Correct adds d to the wall clock, for a node whose wall clock is wrong. Zero trusts the wall clock again.
// Stamps never go back, whatever d is.
func (c *Clock) Correct(d time.Duration) { c.correction.Store(int64(d)) }

// Wall returns the first stamp of the present millisecond of the corrected wall clock.
func (c *Clock) Wall() Stamp { return At(c.env.Wall().Add(time.Duration(c.correction.Load()))) }

// issue returns the next stamp. ok is false if the stamp is above the ceiling, and so not issued.
func (c *Clock) issue() (next Stamp, ok bool, err error) {
	wall := c.Wall()
	c.lock.Lock()
	defer c.lock.Unlock()
	c.reached = max(c.reached, wall)
	if c.last >= StampMax {
		return 0, false, fmt.Errorf("hlc: next after %v: %w; a member sent a forged stamp", c.last,
			ErrExhausted)
	}
	next = min(max(c.last+1, wall), StampMax)
	if next > c.ceiling {
		return next, false, nil
	}
	c.last = next
	return next, true, nil
}

// Renew raises the ceiling if less than half a step is left. The node calls it every RenewEvery.
//
// Errors: those of the Ceiling and of ctx.
func (c *Clock) Renew(ctx context.Context) error {
	next := max(c.Last()+1, c.Wall())
	return c.raise(ctx, next, max(c.Wall().Add(CeilingStep/2), next.Add(leastStep/2)))
}

// raise makes a new ceiling above next durable, unless the ceiling is at least enough already.
func (c *Clock) raise(ctx context.Context, next, enough Stamp) error {
	if err := c.renew.Lock(ctx); err != nil {
		return err
	}
	defer c.renew.Unlock()
	if c.Ceiling() >= min(enough, StampMax) {
		return nil
	}
	ceiling := min(max(c.Wall().Add(CeilingStep), next.Add(leastStep), enough), StampMax)
	if err := c.persist(ctx, ceiling); err != nil {
		return fmt.Errorf("hlc: store ceiling %v: %w", ceiling, err)
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	c.ceiling = ceiling
	return nil
}

// Merge makes every later stamp exceed s. It has no limit: it is for stamps that a majority of members has
// reached. It never waits.
func (c *Clock) Merge(s Stamp) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.last, c.reached = max(c.last, s), max(c.reached, s)
}

// Hear is Merge for the stamp of a message, with a limit: it ignores a stamp above Limit. So one member moves
// this clock by SkewMax at most, however many messages it sends. It never waits.
func (c *Clock) Hear(s Stamp) {
	if s > c.Limit() {
		return
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	c.last = max(c.last, s)
}

// Reached returns the highest stamp that this node's own wall clock or a majority of members has reached. It
// is what a node tells others of its clock: what it heard from one of them must not count as two.
func (c *Clock) Reached() Stamp {
	wall := c.Wall()
	c.lock.Lock()
	defer c.lock.Unlock()
	return max(c.reached, wall)
}

// Limit returns the highest stamp that another member can have issued, as far as this node knows: SkewMax
// after Reached.
func (c *Clock) Limit() Stamp { return c.Reached().Add(SkewMax) }

// Horizon returns the highest stamp that this node stores in a row, or believes of one. It moves on faster
// than anybody writes. So a later write can exceed every stamp in a row, whoever made that.
func (c *Clock) Horizon() Stamp { return max(c.Limit(), c.Last()).Add(StoredMax) }

// Last returns the highest stamp issued or merged.
func (c *Clock) Last() Stamp {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.last
}

// Ceiling returns the durable ceiling.
func (c *Clock) Ceiling() Stamp {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.ceiling
}
