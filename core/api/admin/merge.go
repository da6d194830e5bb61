package admin

import (
	"cmp"
	"errors"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/merge"
)

// MergeRequest is a request to merge the replicas of a cluster in which too many nodes were rolled back or emptied.
type MergeRequest struct {
	// Yes confirms that recent writes, deletions, revocations, legal holds and extensions of retention may be lost.
	Yes bool `json:"yes"`
	// SkipSnapshot merges without taking a metadata snapshot on every node first.
	SkipSnapshot bool `json:"skip_snapshot,omitempty"`
}

// MergeResult is the response to a MergeRequest.
type MergeResult struct {
	// Started is false while nodes are still writing their snapshots. The request must then be repeated.
	Started bool `json:"started"`
	// WaitingFor names those nodes.
	WaitingFor []string `json:"waiting_for,omitempty"`
}

// mergeLosses lists what a merge gives up.
const mergeLosses = "recent writes, deletions, revocations, legal holds and extensions of retention"

func errNoMerger() error { return errMissingComponent("cannot merge replicas") }

func (h *Handler) mergeReplicas(r request, in MergeRequest) (out MergeResult, err error) {
	if h.Merger == nil {
		return out, errNoMerger()
	}
	if !in.Yes {
		e := badRequest("%s that no node has any more would be lost permanently: confirmation is required",
			mergeLosses)
		e.Hint = "if a node has a newer copy of its data, restore that instead; otherwise repeat with --yes"
		return out, e
	}

	// A request that only waits for snapshots must not use up the waiting period of object lock.
	errWaiting := errors.New("snapshots are being written")
	err = h.runProtected(r, protectedOperation{"merge the replicas", in.SkipSnapshot}, func() error {
		waiting, err := h.Merger.Approve(r.ctx, in.SkipSnapshot)
		if err != nil || len(waiting) == 0 {
			return err
		}
		status := h.Cluster.Status()
		for _, id := range waiting {
			out.WaitingFor = append(out.WaitingFor, cmp.Or(nodeName(status, id), id.Short()))
		}
		return errWaiting
	})
	if errors.Is(err, errWaiting) {
		return out, nil
	}
	return MergeResult{Started: err == nil}, err
}

func (h *Handler) confirmMerge(r request, _ NoBody) (EmptyResponse, error) {
	if h.Merger == nil {
		return EmptyResponse{}, errNoMerger()
	}
	return EmptyResponse{}, h.runProtected(r, protectedOperation{text: "resume expiration after a merge"},
		func() error { return h.Merger.Confirm(r.ctx) })
}

// mergeWarnings returns the operator's next step if the replicas need a merge, or have had one.
func mergeWarnings(m *merge.Merger, c membership.Status) (list health.Warnings) {
	switch {
	case m == nil || c.Removed:
	case c.Deadlocked && !m.IsApproved():
		list.Add("replicas-deadlocked", "", "too many nodes were rolled back or emptied for any of them to catch up, "+
			"so requests fail: start all nodes, then run granary node merge-replicas --yes, which keeps all data "+
			"that any node still has; %s may be lost", mergeLosses)
	case c.Deadlocked:
		list.Add("replicas-merging", "", "the replicas are being merged, and requests fail until that has "+
			"finished: keep all nodes running, and see granary job list on the syncing nodes")
	case errors.Is(m.CheckConfirmed(), merge.ErrUnconfirmed):
		list.Add("merge-unconfirmed", "", "the replicas were merged, so %s may have been lost, and lifecycle rules "+
			"and bucket replication are paused: repeat those changes, copy back what only replication destinations "+
			"have, then run granary node confirm-merge", mergeLosses)
	}
	return list
}
