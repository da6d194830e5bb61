package diagnosis

import (
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/warning"
)

// incompleteReplicaWarnings returns a warning for each node that is online and in sync with the layout, but is not
// known to have all of its data.
func incompleteReplicaWarnings(c membership.Status, survey health.ClusterSurvey) (list health.Warnings) {
	for _, n := range c.Nodes {
		cause := "it is searching its disks, as it does after every start and disk failure."
		remedy := "Wait. If this persists, look at the scrub in `granary job list` on that node."
		if n.Disks&membership.DisksFailed != 0 {
			cause = "a disk has failed or does not respond."
			remedy = "Bring the disk back, or replace it as docs/how-to/disks.md describes."
		}
		if survey.HasUnconfirmedBlocks(n) {
			list.Add(health.Warning{
				Kind:    warning.BlocksUnconfirmed,
				Subject: n.ID.String(),
				Title:   fmt.Sprintf("node %s does not count as a complete replica", members.DisplayName(n)),
				Cause:   "It is unknown which blocks it has, because " + cause,
				Remedy:  remedy,
			})
		}
		if survey.IsCatchingUp(n) {
			list.Add(health.Warning{
				Kind:    warning.NodeCatchingUp,
				Subject: n.ID.String(),
				Title:   fmt.Sprintf("node %s has missed writes", members.DisplayName(n)),
				Cause:   "It does not count as a complete replica until it has caught up.",
				Remedy:  "Keep it online. If this persists, look at anti-entropy in `granary job list`.",
			})
		}
	}
	return list
}
