package statusapi

import (
	"granary/core/api/admin/internal/members"
	"granary/core/cluster/membership"
	"granary/core/service/health"
)

// incompleteReplicaWarnings returns a warning for each node that is online and in sync with the layout, but is not
// known to have all of its data.
func incompleteReplicaWarnings(c membership.Status, getSurvey surveyFunc) (list health.Warnings) {
	survey, err := getSurvey()
	if err != nil { // the caller has reported it
		return nil
	}
	for _, n := range c.Nodes {
		remedy := "it is searching its disks, as it does after every start and disk failure; if this persists, see " +
			"the scrub in granary job list on that node"
		if n.Disks&membership.DisksFailed != 0 {
			remedy = "a disk has failed or does not respond; bring it back, or replace the disk or the node"
		}
		list.AddIf(survey.HasUnconfirmedBlocks(n), health.KindBlocksUnconfirmed, n.ID.String(),
			"it is unknown which blocks node %s has, so it does not count as a complete replica: %s",
			members.DisplayName(n), remedy)
		list.AddIf(survey.IsCatchingUp(n), health.KindCatchingUp, n.ID.String(), "node %s has missed writes, and does "+
			"not count as a complete replica until it has caught up: keep it online; if this persists, see "+
			"anti-entropy in granary job list", members.DisplayName(n))
	}
	return list
}
