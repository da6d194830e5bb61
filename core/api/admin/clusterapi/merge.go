package clusterapi

import (
	"cmp"
	"errors"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/service/diagnosis"
	"granary/core/service/members"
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

// MergeReplicas serves POST /v1/merge.
func (h *Handler) MergeReplicas(r route.Request, in MergeRequest) (out MergeResult, err error) {
	if !in.Yes {
		e := route.BadRequest("%s that no node has any more would be lost permanently: confirmation is required%s",
			diagnosis.MergeLosses, diagnosis.CodedMergeCaveat(h.Cluster.Status()))
		e.Hint = "if a node has a newer copy of its data, restore that instead; otherwise repeat with --yes"
		return out, e
	}

	// A request that only waits for snapshots must not use up the waiting period of object lock.
	errWaiting := errors.New("snapshots are being written")
	err = h.Delays.RunProtected(r, lockapi.Operation{Text: "merge the replicas", Arguments: in.SkipSnapshot},
		func() error {
			waiting, err := h.Merger.Approve(r.Ctx, in.SkipSnapshot)
			if err != nil {
				return err
			}
			if len(waiting) == 0 {
				return nil
			}
			status := h.Cluster.Status()
			for _, id := range waiting {
				out.WaitingFor = append(out.WaitingFor, cmp.Or(members.Name(status, id), id.Short()))
			}
			return errWaiting
		})
	if errors.Is(err, errWaiting) {
		return out, nil
	}
	return MergeResult{Started: err == nil}, err
}

// ConfirmMerge serves POST /v1/merge/confirm.
func (h *Handler) ConfirmMerge(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Delays.RunProtected(r, lockapi.Operation{Text: "resume expiration"},
		func() error { return h.Pause.Confirm(r.Ctx) })
}
