package statusapi

import (
	"errors"

	"granary/core/cluster/membership"
	"granary/core/internal/service/merge"
	"granary/core/service/health"
)

// MergeLosses lists what a merge gives up.
const MergeLosses = "recent writes, deletions, revocations, legal holds and extensions of retention"

// mergeWarnings returns the operator's next step if the replicas need a merge, or have had one.
func mergeWarnings(m *merge.Merger, c membership.Status) (list health.Warnings) {
	switch {
	case c.Removed:
	case c.Deadlocked && !m.IsApproved():
		list.Add("replicas-deadlocked", "", "too many nodes were rolled back or emptied for any of them to catch up, "+
			"so requests fail: start all nodes, then run granary node merge-replicas --yes, which keeps all data "+
			"that any node still has; %s may be lost", MergeLosses)
	case c.Deadlocked:
		list.Add("replicas-merging", "", "the replicas are being merged, and requests fail until that has "+
			"finished: keep all nodes running, and see granary job list on the syncing nodes")
	case errors.Is(m.CheckConfirmed(), merge.ErrUnconfirmed):
		list.Add("merge-unconfirmed", "", "the replicas were merged, so %s may have been lost, and lifecycle rules "+
			"and bucket replication are paused: repeat those changes, copy back what only replication destinations "+
			"have, then run granary node confirm-merge", MergeLosses)
	}
	return list
}
