package repair

import (
	"errors"
	"time"

	"granary/core/lib/hlc"
	"granary/core/rt"
)

// suspectEvery is the least time between two warnings of Suspect.
const suspectEvery = time.Minute

// Suspect returns err, which something that a member sent has caused. If the reason is a stamp ahead of the
// clocks, Suspect counts it, and names the member in a warning.
func (r *Repairer) Suspect(member rt.NodeID, err error) error {
	if !errors.Is(err, hlc.ErrAhead) {
		return err
	}
	r.env.Count("table_stamps_refused_total", 1)
	now, last := int64(r.env.Now()), r.suspected.Load()
	if last == 0 || now-last >= int64(suspectEvery) {
		r.suspected.Store(now)
		r.env.Warn("a member sends timestamps from the future: check its clock and this one; if they are "+
			"right, somebody else may control the member", "member", r.topology.Describe(member), "err", err)
	}
	return err
}
