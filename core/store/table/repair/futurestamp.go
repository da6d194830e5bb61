package repair

import (
	"errors"
	"time"

	"granary/core/lib/hlc"
	"granary/core/rt"
)

// clockWarningInterval is the minimum time between warnings from ReportFutureStamp.
const clockWarningInterval = time.Minute

// ReportFutureStamp returns err, an error caused by a message from member. If err is hlc.ErrAhead, it also
// increments a metric and logs a rate-limited warning that names the member.
func (r *Repairer) ReportFutureStamp(member rt.NodeID, err error) error {
	if !errors.Is(err, hlc.ErrAhead) {
		return err
	}
	r.Env.Count("future_timestamps_rejected_total", 1)
	now, last := int64(r.Env.Now()), r.lastClockWarning.Load()
	if last == 0 || now-last >= int64(clockWarningInterval) {
		r.lastClockWarning.Store(now)
		r.Env.Warn("a member is sending timestamps from the future: check the clocks of both nodes; if they are "+
			"correct, the member may be compromised", "member", r.Topology.Describe(member), "err", err)
	}
	return err
}
