package diagnosis

import (
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/lib/link"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/warning"
)

// linkQualityWarnings returns notes about the connected nodes to which this node's link is slow or lossy. The delay of
// a slow link varies by more than a retransmission takes, so its loss is unknown.
func linkQualityWarnings(c membership.Status) (list health.Warnings) {
	const suspect = "If all other zones are affected, the cause is in this node's zone."
	isSlow := func(n membership.NodeStatus) bool { return n.Connected && n.RTT > link.SlowRTT }
	isLossy := func(n membership.NodeStatus) bool { return n.Connected && n.IsLinkLossy && !isSlow(n) }

	if names := members.NamesWhere(c, isSlow); len(names) > 0 {
		list.Add(health.Warning{
			Kind:   warning.LinkSlow,
			Title:  fmt.Sprintf("the link to %s is slow", phrase.JoinNames(names)),
			Cause:  "Round trips take over half a second, probably in the queue of a modem. " + suspect,
			Remedy: "Limit other uploads on that connection, or enable queue management (SQM) in its router.",
		})
	}
	if names := members.NamesWhere(c, isLossy); len(names) > 0 {
		list.Add(health.Warning{
			Kind:   warning.LinkLossy,
			Title:  fmt.Sprintf("the link to %s loses or delays packets", phrase.JoinNames(names)),
			Cause:  "Some requests have to wait for retransmissions. " + suspect,
			Remedy: "Check the signal of any wireless link, or replace Wi-Fi with a cable.",
		})
	}
	return list
}
