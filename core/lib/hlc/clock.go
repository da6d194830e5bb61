package hlc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/rt"
)

const (
	// SkewMax is the maximum by which a timestamp issued by a coordinator may be ahead of the receiver's wall
	// clock.
	SkewMax = 60 * time.Second
	// StoredSkewMax is the maximum by which a timestamp in a stored row may be ahead of Clock.MergeLimit. It
	// exceeds the usual mistakes in setting a clock, yet is short enough to wait out.
	StoredSkewMax = 32 * 24 * time.Hour
	// CeilingStep is how far ahead of the wall clock a new ceiling is set. The ceiling is a persisted upper
	// bound on issued timestamps, from which a restarted node resumes.
	CeilingStep = 10 * time.Second
	// ceilingMarginMin is the minimum distance between the next timestamp and a new ceiling. A restarted node
	// resumes at its ceiling and all other clocks follow, so with a margin of a whole CeilingStep, rapid
	// restarts would push the clocks beyond SkewMax.
	ceilingMarginMin = 100 * time.Millisecond
	// RenewInterval is the interval at which a node should call Clock.RenewCeiling, so that Now does not have
	// to wait for the store.
	RenewInterval = CeilingStep / 4
	// FarAhead is the distance from the accepted date beyond which timestamps no longer serve as dates.
	FarAhead = time.Hour
	// dateWaitMax is how long Now waits for a restarted node to compare its clock with its peers'.
	dateWaitMax      = 2 * time.Second
	datePollInterval = 20 * time.Millisecond
)

var (
	// ErrAhead means that a timestamp is too far in the future.
	ErrAhead = errors.New("timestamp ahead of the clock")
	// ErrExhausted means that the clock has merged a timestamp near the end of the range and cannot issue any
	// more.
	ErrExhausted = errors.New("clock at the end of its range")
)

// PersistCeilingFunc persists the clock's ceiling, an upper bound on the timestamps issued. After it returns
// nil, a restart must pass this ceiling or a higher one to New. Calls never overlap, each passes a higher
// ceiling than the last, and they may block.
type PersistCeilingFunc func(ctx context.Context, ceiling Stamp) error

// Clock is a node's hybrid logical clock. Create it with New. It is safe for concurrent use.
type Clock struct {
	env       rt.Env
	persist   PersistCeilingFunc
	persistMu *rt.Mutex // serializes calls of persist

	lock    rt.Locker
	last    Stamp // the highest timestamp issued or merged
	ceiling Stamp // durable; every issued timestamp is <= ceiling
	// renew is set if a timestamp was issued, or the clock has jumped, since the ceiling was last raised.
	renew bool
	// polled is the clock's reading at the last call of RenewCeiling.
	polled Stamp
	// reached is the highest timestamp reached by this node's wall clock or by a majority of members.
	// Timestamps of individual messages do not advance it.
	reached Stamp
	// reachedAt is the monotonic time up to which advanceReached has accounted.
	reachedAt time.Duration
	// majority is the highest timestamp that a majority of members has reported since the start.
	majority Stamp
	calendar calendar
}

// New returns a clock that issues timestamps above stored, which is the last durable ceiling, or zero for a
// new node.
func New(env rt.Env, stored Stamp, persist PersistCeilingFunc) *Clock {
	return &Clock{
		env:       env,
		persist:   persist,
		persistMu: rt.NewMutex(env),
		lock:      env.NewLock(),
		last:      stored,
		ceiling:   stored,
		polled:    stored,
	}
}

// Now issues a timestamp that exceeds every timestamp previously issued or merged, and is not below the wall
// clock. It waits for the store only when it reaches the persisted ceiling: on the first call after a start
// or an idle period, after a jump of the wall clock, or if RenewCeiling falls behind. This happens more often
// while another node's clock is more than CeilingStep ahead.
//
// Errors: the error of the PersistCeilingFunc or of ctx; ErrExhausted; ErrDate. No timestamp is issued on error.
func (c *Clock) Now(ctx context.Context) (Stamp, error) {
	for waited := time.Duration(0); ; {
		next, ok, err := c.tryIssueStamp()
		if errors.Is(err, ErrDate) && waited < dateWaitMax && c.env.Sleep(ctx, datePollInterval) == nil {
			waited += datePollInterval
			continue
		}
		if ok || err != nil {
			return next, err
		}
		if err := c.raiseCeiling(ctx, next, next); err != nil {
			return 0, err
		}
	}
}

// NowAfter is like Now, but the result also exceeds head, a timestamp that a replica has accepted. If head is
// too far ahead for MergeBounded, only this result exceeds it; the clock does not advance, because replicas
// would reject its later timestamps. Such a result is not unique, but rows are ordered by (timestamp, version
// ID).
//
// Errors: as Now; ErrExhausted if no timestamp exceeds head.
func (c *Clock) NowAfter(ctx context.Context, head Stamp) (Stamp, error) {
	if head >= StampMax {
		return 0, fmt.Errorf("hlc: next after %v: %w; a member sent a forged timestamp", head, ErrExhausted)
	}
	c.MergeBounded(head)
	stamp, err := c.Now(ctx)
	return max(stamp, head+1), err
}

// tryIssueStamp returns the next timestamp. If that exceeds the ceiling, it is not issued and ok is false.
func (c *Clock) tryIssueStamp() (next Stamp, ok bool, err error) {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	// A timestamp also dates its object, which would expire early if the accepted date were out of date.
	if !c.calendar.current || c.calendar.hasLeaped() {
		return 0, false, c.calendar.newDateError(now)
	}
	wall := At(c.calendar.accepted.Add(now))
	c.reached = max(c.reached, wall)
	if c.last >= StampMax {
		return 0, false, fmt.Errorf("hlc: next after %v: %w; a member sent a forged timestamp", c.last, ErrExhausted)
	}
	next = min(max(c.last+1, wall), StampMax)
	if next > c.ceiling {
		return next, false, nil
	}
	c.last, c.renew = next, true
	return next, true, nil
}

// RenewCeiling raises the persisted upper bound on timestamps if less than half a CeilingStep remains. The
// node calls it every RenewInterval. It lets an unused ceiling lapse, so that an idle node does not write to
// its disk; the next call of Now then waits for one commit.
//
// Errors: the error of the PersistCeilingFunc or of ctx.
func (c *Clock) RenewCeiling(ctx context.Context) error {
	wall := c.Wall()
	c.lock.Lock()
	next := max(c.last+1, wall)
	// Even an idle node persists a jump at once. If the new date is wrong, and only a minority remembered it
	// after a restart, the other nodes would reject that minority's writes.
	needed := c.renew || next > c.polled.Add(SkewMax)
	c.renew, c.polled = needed, next
	c.lock.Unlock()
	if !needed {
		return nil
	}
	return c.raiseCeiling(ctx, next, max(wall.Add(CeilingStep/2), next.Add(ceilingMarginMin/2)))
}

// raiseCeiling persists a new ceiling above next, unless the current ceiling is already at least required.
func (c *Clock) raiseCeiling(ctx context.Context, next, required Stamp) error {
	if err := c.persistMu.Lock(ctx); err != nil {
		return err
	}
	defer c.persistMu.Unlock()
	if c.Ceiling() >= min(required, StampMax) {
		return nil
	}
	ceiling := min(max(c.Wall().Add(CeilingStep), next.Add(ceilingMarginMin), required), StampMax)
	if err := c.persist(ctx, ceiling); err != nil {
		return fmt.Errorf("hlc: store ceiling %v: %w", ceiling, err)
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	c.ceiling, c.renew = ceiling, false
	return nil
}

// Merge advances the clock so that all later timestamps exceed s. It applies no skew limit, so use it only
// for timestamps that a majority of members has reached. It never blocks.
func (c *Clock) Merge(s Stamp) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.last = max(c.last, s)
	c.reached = max(c.reached, s)
	c.majority = max(c.majority, s)
}

// MergeBounded merges the timestamp of a message, but ignores it if it exceeds MergeLimit. A single member
// can therefore advance this clock by at most SkewMax, however many messages it sends. It never blocks.
func (c *Clock) MergeBounded(s Stamp) {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	// The sender has accepted the date that this clock shows. Waiting for gossip to say so would fail its writes.
	if k := &c.calendar; k.shown.After(k.accepted) && isWithin(SkewMax, k.shown.Add(now), s.Time()) {
		k.acceptShown()
	}
	if s <= c.advanceReached(now).Add(SkewMax) {
		c.last = max(c.last, s)
	}
}

// Reached returns the highest timestamp reached by this node's wall clock or by a majority of members. Nodes
// report this value to each other instead of Last, so that one member's clock is not counted twice towards a
// majority.
func (c *Clock) Reached() Stamp {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	return c.advanceReached(now)
}

// advanceReached implements Reached. Timestamps that are far ahead of the date must keep advancing, or no tombstone
// would become old enough to be collected. They do so at half speed, so that the date catches up eventually. The
// caller must hold c.lock.
func (c *Clock) advanceReached(now time.Duration) Stamp {
	wall := At(c.calendar.accepted.Add(now))
	if elapsed := now - c.reachedAt; elapsed >= time.Second {
		c.reachedAt = now
		if c.reached > wall.Add(FarAhead) {
			c.reached = c.reached.Add(min(elapsed, CeilingStep) / 2)
		}
	}
	return max(c.reached, wall)
}

// Present returns the timestamp from which the age of other timestamps is measured. That is Wall, unless the
// timestamps of a majority are far ahead of it.
func (c *Clock) Present() Stamp {
	wall := c.Wall()
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.majority > wall.Add(FarAhead) {
		return c.majority
	}
	return wall
}

// Lead returns how far this node's timestamps are ahead of both the date and the timestamps of a majority. Peers
// reject its writes while that exceeds SkewMax. It is zero until a majority has reported.
func (c *Clock) Lead() time.Duration {
	wall := c.Wall()
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.majority == 0 {
		return 0
	}
	return max(0, c.last.Sub(max(wall, c.majority)))
}

// MergeLimit returns Reached plus SkewMax: the highest timestamp that another member can legitimately have
// issued, from this node's point of view.
func (c *Clock) MergeLimit() Stamp { return c.Reached().Add(SkewMax) }

// Horizon returns the highest timestamp that this node accepts in a row. It advances faster than writes
// consume timestamps, so a later write can always exceed the timestamp of any stored row, regardless of its
// origin.
func (c *Clock) Horizon() Stamp { return max(c.MergeLimit(), c.Last()).Add(StoredSkewMax) }

// Last returns the highest timestamp issued or merged.
func (c *Clock) Last() Stamp {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.last
}

// Ceiling returns the durable upper bound on issued timestamps.
func (c *Clock) Ceiling() Stamp {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.ceiling
}
