package hlc

import (
	"errors"
	"fmt"
	"time"
)

const (
	// LeapMax is the largest change of the date that the nodes accept on the evidence of their own clocks.
	LeapMax = StoredSkewMax
	// UnconfirmedMax is the most by which a client's clock can advance the confirmed date. A client may well share
	// the node's wrong clock, so a larger step is left to an operator.
	UnconfirmedMax = 24 * time.Hour
	// ClientSkewMax is how far a client's clock may differ from a date that it supports.
	ClientSkewMax = 15 * time.Minute
)

// ErrDate means that the wall clock shows a date which the node has not accepted.
var ErrDate = errors.New("the date is not confirmed")

// Dates are the dates that a node persists, and reports to its peers. See DESIGN.md.
type Dates struct {
	// Accepted is the date that timestamps follow.
	Accepted Stamp
	// Confirmed is the date by which data expires. It is never after Accepted.
	Confirmed Stamp
}

// Comparison is the result of comparing the wall clocks of the cluster. Like all origins, its times are the
// reading that a clock had when Env.Now was zero, so that they stay valid if the local wall clock jumps.
type Comparison struct {
	// Corrected is the origin of a clock that replaces the local wall clock, or zero if that is good enough.
	Corrected time.Time
	// Agreed is the origin on which a quorum of the clocks agrees, or zero.
	Agreed time.Time
	// Alone is set if the local wall clock is a quorum by itself.
	Alone bool
}

// calendar decides how far the wall clock is believed. Its times are origins, so each of its dates advances with the
// monotonic clock until it is assigned again.
type calendar struct {
	Comparison
	guarded bool // if false, every reading is accepted and confirmed
	// current is set once a reading has been accepted. Until then, accepted lags by the node's downtime.
	current             bool
	shown               time.Time // latest reading of the corrected wall clock
	accepted, confirmed time.Time
}

func isWithin(limit time.Duration, a, b time.Time) bool { return a.Sub(b).Abs() <= limit }

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// observeWall records a reading of the local wall clock, and accepts it if it needs no outside evidence.
func (c *calendar) observeWall(origin time.Time) {
	c.shown = origin
	if !c.Corrected.IsZero() {
		c.shown = c.Corrected
	}
	if !c.guarded || isWithin(SkewMax, c.shown, c.accepted) || (c.hasQuorum() && !c.hasLeaped()) {
		c.acceptShown()
	}
}

func (c *calendar) hasQuorum() bool { return c.Alone || isWithin(SkewMax, c.shown, c.Agreed) }

func (c *calendar) hasLeaped() bool { return !isWithin(LeapMax, c.shown, c.accepted) }

// acceptShown makes the corrected wall clock the accepted date. The confirmed date follows small adjustments. It
// also follows a leap backward, which shows that it was wrong itself.
func (c *calendar) acceptShown() {
	if !c.guarded || isWithin(SkewMax, c.shown, c.confirmed) || c.confirmed.Sub(c.shown) > LeapMax {
		c.confirmed = c.shown
	}
	c.accepted, c.current = c.shown, true
}

// confirmUpTo advances the confirmed date, but not beyond the accepted date.
func (c *calendar) confirmUpTo(origin time.Time) {
	origin = earlier(origin, c.accepted)
	if origin.After(c.confirmed) {
		c.confirmed = origin
	}
}

func (c *calendar) datesAt(now time.Duration) Dates {
	return Dates{At(c.accepted.Add(now)), At(earlier(c.confirmed, c.accepted).Add(now))}
}

// newDateError explains why the shown date is not accepted.
func (c *calendar) newDateError(now time.Duration) error {
	if !c.hasLeaped() {
		return fmt.Errorf("%w: this node has not yet compared its clock with a quorum", ErrDate)
	}
	return fmt.Errorf("%w: the clock has jumped from %s to %s; see granary status", ErrDate,
		c.accepted.Add(now).Format(time.DateOnly), c.shown.Add(now).Format(time.DateOnly))
}

// lockAndRead acquires c.lock, brings the calendar up to date, and returns the monotonic time.
func (c *Clock) lockAndRead() (now time.Duration) {
	now, wall := c.env.Now(), c.env.Wall()
	c.lock.Lock()
	c.calendar.observeWall(wall.Add(-now))
	return now
}

// readCalendar returns an up-to-date copy of the calendar, and the monotonic time.
func (c *Clock) readCalendar() (calendar, time.Duration) {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	return c.calendar, now
}

// Resume continues from persisted values of Dates and Reached. From then on, the clock follows a jump of the wall
// clock only if there is evidence for it. A clock on which Resume is never called believes its wall clock.
func (c *Clock) Resume(d Dates, reached Stamp) {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	k := &c.calendar
	k.guarded, k.current = true, false
	k.accepted, k.confirmed = d.Accepted.Time().Add(-now), d.Confirmed.Time().Add(-now)

	// The ceiling may have been persisted later than reached, and is at most this far ahead of it.
	c.reached = max(c.reached, reached, c.ceiling.Add(-CeilingStep-SkewMax))
	c.last = max(c.last, reached)
}

// SetComparison replaces the result of comparing the cluster's clocks. Timestamps never decrease, whatever it says.
func (c *Clock) SetComparison(with Comparison) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.calendar.Comparison = with
}

// ObservePeer takes the current Dates of another member as evidence. They can support this node's corrected wall
// clock, but never move the accepted date beyond it, nor the confirmed date beyond the accepted one.
func (c *Clock) ObservePeer(d Dates) {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	k, peer := &c.calendar, d.Accepted.Time().Add(-now)
	coversDowntime := !k.current && k.shown.After(k.accepted) && k.shown.Before(peer)
	if isWithin(SkewMax, k.shown, peer) || coversDowntime {
		k.acceptShown()
	}
	k.confirmUpTo(d.Confirmed.Time().Add(-now))
}

// ObserveClient takes the time at which a client signed a request as evidence for the date of a quorum. The request
// must be authentic, and must not have been signed by the node itself.
func (c *Clock) ObserveClient(signed time.Time) {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	k, client := &c.calendar, signed.Add(-now)
	if !k.hasQuorum() || !isWithin(ClientSkewMax, k.shown, client) {
		return
	}

	// A machine that starts in 1970 takes its local clients along. Objects written under that date would expire as soon
	// as the clock is corrected, so only an operator may take the confirmed date back.
	if k.confirmed.Sub(k.shown) > LeapMax {
		return
	}
	k.acceptShown()
	if client.Sub(k.confirmed) <= UnconfirmedMax {
		k.confirmUpTo(client)
	}
}

// Confirm accepts and confirms the corrected wall clock on an operator's word, if it shows the given day in UTC. It
// returns the time that the clock shows.
func (c *Clock) Confirm(day time.Time) (shown time.Time, ok bool) {
	now := c.lockAndRead()
	defer c.lock.Unlock()
	k := &c.calendar
	shown = k.shown.Add(now)
	if ok = shown.Format(time.DateOnly) == day.Format(time.DateOnly); ok {
		k.confirmed = k.shown
		k.acceptShown()
	}
	return shown, ok
}

// Dates returns the accepted and the confirmed date. current is false if they still lag by the node's downtime.
func (c *Clock) Dates() (d Dates, current bool) {
	k, now := c.readCalendar()
	return k.datesAt(now), k.current
}

// Corrected returns the local wall clock or, if that is far off, the clock of the majority. It is as wrong as the
// majority is, so nothing irreversible should depend on it.
func (c *Clock) Corrected() time.Time {
	k, now := c.readCalendar()
	return At(k.shown.Add(now)).Time()
}

// Wall returns the accepted date as a timestamp with a zero counter.
func (c *Clock) Wall() Stamp {
	d, _ := c.Dates()
	return d.Accepted
}

// Estimate returns the most likely time: the accepted date if it is current, and otherwise the corrected clock.
func (c *Clock) Estimate() time.Time {
	if d, current := c.Dates(); current {
		return d.Accepted.Time()
	}
	return c.Corrected()
}

// Confirmed returns the date by which data expires. It may be late.
func (c *Clock) Confirmed() time.Time {
	d, _ := c.Dates()
	return d.Confirmed.Time()
}

// DateBehindStamps returns the date for a new object if the timestamps are too far ahead to serve as dates. If the
// clocks were set back without confirmation, it keeps to the later date, so that the object cannot expire early.
func (c *Clock) DateBehindStamps() (date time.Time, ok bool) {
	k, now := c.readCalendar()
	stamp := max(At(k.accepted.Add(now)), At(k.confirmed.Add(now)))
	return stamp.Time(), k.current && c.Last() > stamp.Add(FarAhead)
}

// CheckLeap returns ErrDate while the corrected wall clock is more than LeapMax away from the accepted date.
func (c *Clock) CheckLeap() error {
	if k, now := c.readCalendar(); k.hasLeaped() {
		return k.newDateError(now)
	}
	return nil
}
