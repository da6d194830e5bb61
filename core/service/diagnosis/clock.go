package diagnosis

import (
	"fmt"
	"time"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/warning"
)

// stampLeadWarn is the lead of a node's timestamps from which it is not worth waiting for the others to catch up.
const stampLeadWarn = 10 * time.Minute

// plausibleYearMin precedes the first release. A machine whose clock has lost power starts in an earlier year.
const plausibleYearMin = 2020

// dateWarnings returns the warnings about a date that the node doubts, and about timestamps that a wrong date has left.
func dateWarnings(c membership.Status) (list health.Warnings) {
	d := c.Date
	effect := "expiration is delayed"
	from := d.Confirmed
	shown := d.Shown.Format(time.DateOnly)
	if d.Leaped {
		effect, from = "writes and mail are refused", d.Accepted
	}
	if d.NeedsConfirmation {
		cause := "Either the cluster was switched off in between, or they are wrong."
		remedy := fmt.Sprintf("Correct the clocks. If they are right, run `granary clock confirm %s`.", shown)
		if d.Shown.Year() < plausibleYearMin {
			cause = "They have probably not been set since the machine started."
			remedy = "Correct the clocks, for example with NTP. No restart is needed."
		}
		list.Add(health.Warning{
			Kind:   warning.DateUnconfirmed,
			Title:  fmt.Sprintf("%s, because the date has jumped", effect),
			Cause:  fmt.Sprintf("The clocks went from %s to %s. %s", from.Format(time.DateOnly), shown, cause),
			Remedy: remedy,
		})
	}
	if d.StampLead > stampLeadWarn {
		list.Add(health.Warning{
			Kind:   warning.FutureTimestamps,
			Title:  "the other nodes reject this node's writes",
			Cause:  fmt.Sprintf("A wrong clock has left its timestamps %v ahead.", d.StampLead.Round(time.Minute)),
			Remedy: futureTimestampsRemedy(c),
		})
	}
	return list
}

func futureTimestampsRemedy(c membership.Status) string {
	if !isReplicated(c) {
		return "Correct its clock, and send clients to other nodes. Keep its data directory, which has the only " +
			"copy of its data, and make a backup."
	}
	return "Correct its clock. If the other replicas are online and complete, rebuild this node from them, as " +
		"docs/how-to/troubleshooting.md#wrong-clocks describes."
}
