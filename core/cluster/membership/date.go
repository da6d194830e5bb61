package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/membership/internal/timekeeping"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
)

// ErrOtherDate means that an operator tried to confirm a date that the cluster's clocks do not show.
var ErrOtherDate = errors.New("the clocks show another date")

// loadClocks restores the compliance clock and, on a member of a cluster, the dates of the HLC.
func (c *Clocks) loadClocks(r kv.Reader) {
	reached := c.timekeeper.Load(r)
	if len(c.docs.doc.ID) == 0 {
		return
	}
	d, ok := timekeeping.ReadDates(r)
	if !ok {
		newest := max(c.clock.Ceiling(), c.docs.doc.newestStamp())
		d = hlc.Dates{Accepted: newest, Confirmed: newest}
	}
	c.resumeClock(c.docs.doc, d, reached)
}

func (c *Clocks) resumeClock(doc document, d hlc.Dates, reached hlc.Stamp) {
	c.clock.SetComparison(hlc.Comparison{Alone: doc.decidesDateAlone(c.env.Self())})
	c.clock.Resume(d, reached)
}

// initialDates returns the dates of a node whose first cluster document is d. Only the founder has to believe its
// own clock. Any other node starts from the time of its admission, and learns the confirmed date from its peers.
func (d document) initialDates() hlc.Dates {
	dates := hlc.Dates{Accepted: d.newestStamp()}
	if len(d.memberIDs()) == 1 {
		dates.Confirmed = dates.Accepted
	}
	return dates
}

// ConfirmDate records an operator's statement that today is the given day in UTC, and returns the current time. The
// other nodes learn of it by gossip. Data that is due by that date then expires.
//
// Errors: ErrNoCluster, ErrOtherDate, store errors.
func (c *Clocks) ConfirmDate(ctx context.Context, day time.Time) (time.Time, error) {
	if !c.docs.isInCluster() {
		return time.Time{}, ErrNoCluster
	}
	shown, ok := c.clock.Confirm(day)
	if !ok {
		return shown, fmt.Errorf("%w: %s UTC", ErrOtherDate, shown.Format(time.DateTime))
	}
	return shown, c.persistDates(ctx)
}

// persistDates stores the dates at once. They are also stored periodically, with the compliance clock.
func (c *Clocks) persistDates(ctx context.Context) error {
	return c.uncounted.Update(ctx, func(w kv.Writer) error {
		dates, _ := c.clock.Dates()
		timekeeping.PutDates(w, dates)
		return nil
	})
}

// DateStatus reports how far a node trusts its wall clock.
type DateStatus struct {
	// Shown is the corrected wall clock, Accepted the date of timestamps, and Confirmed the date by which data expires.
	Shown, Accepted, Confirmed time.Time
	// NeedsConfirmation is set if only an operator can bring the two together.
	NeedsConfirmation bool
	// Leaped is set if the node refuses writes because of the difference.
	Leaped bool
	// StampLead is the value of hlc.Clock.Lead.
	StampLead time.Duration
}

func (c *Clocks) dateStatus() DateStatus {
	dates, current := c.clock.Dates()
	s := DateStatus{
		Shown:     c.clock.Corrected(),
		Confirmed: dates.Confirmed.Time(),
		Leaped:    c.clock.CheckLeap() != nil,
		Accepted:  dates.Accepted.Time(),
		StampLead: c.clock.Lead(),
	}
	c.docs.lock.Lock()
	compared := c.timekeeper.HasReadings() || c.docs.doc.decidesDateAlone(c.env.Self())
	c.docs.lock.Unlock()
	s.NeedsConfirmation = compared &&
		(s.Leaped || (current && dates.Accepted.Sub(dates.Confirmed) > hlc.UnconfirmedMax))
	return s
}
