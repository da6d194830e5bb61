package statusapi

import (
	"time"

	"granary/core/cluster/membership"
	"granary/core/service/health"
)

// stampLeadWarn is the lead of a node's timestamps from which it is not worth waiting for the others to catch up.
const stampLeadWarn = 10 * time.Minute

// dateWarnings returns the warnings about a date that the node doubts, and about timestamps that a wrong date has left.
func dateWarnings(d membership.DateStatus) (list health.Warnings) {
	effect, from, shown := "expiration is delayed", d.Confirmed, d.Shown.Format(time.DateOnly)
	if d.Leaped {
		effect, from = "writes and mail are refused", d.Accepted
	}
	list.AddIf(d.NeedsConfirmation, "date-unconfirmed", "",
		"%s, because the date has jumped from %s to %s: correct the clocks or, if they are right, run "+
			"granary clock confirm %s", effect, from.Format(time.DateOnly), shown, shown)
	list.AddIf(d.StampLead > stampLeadWarn, "future-timestamps", "",
		"the other nodes reject this node's writes, because a wrong clock has left its timestamps %v ahead: "+
			"rebuild its data directory as the guide \"Recover from wrong clocks\" describes",
		d.StampLead.Round(time.Minute))
	return list
}
