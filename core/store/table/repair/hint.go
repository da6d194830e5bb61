package repair

import (
	"context"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// hintsMax bounds the hints on their way to other nodes.
const hintsMax = 64

// hintRequest asks a replica to compare its rows with those of a node that missed a write.
type hintRequest struct {
	Node rt.NodeID `cbor:"1,keyasint"`
}

type hintResponse struct{}

// methodHint goes from a coordinator to a replica: it asks to compare rows soon with a node that missed a
// write (hinted handoff).
var methodHint = rpc.NewMethod[hintRequest, hintResponse]("table.hint", rpc.Meta)

func (r *Repairer) handleHint(_ context.Context, _ rt.NodeID, req *hintRequest) (*hintResponse, error) {
	if _, ok := r.partners()[req.Node]; ok {
		r.antiEntropy.hint(req.Node)
	}
	return &hintResponse{}, nil
}

// HintMissed records that a replica did not get a write, so that another replica syncs with it soon (hinted
// handoff; source: Dynamo). The hint names only the node, not the write, so memory is bounded. If the hint is
// lost, the next regular session finds the difference.
func (r *Repairer) HintMissed(node rt.NodeID, view migration.View) {
	targets := r.topology.Nearest(view.Targets())
	if slices.Contains(targets, r.env.Self()) {
		if node != r.env.Self() {
			r.antiEntropy.hint(node)
		}
		return
	}
	if !r.hints.TryAcquire(1) {
		return
	}
	r.group.Go("hint", func(ctx context.Context) error {
		defer r.hints.Release(1)
		ctx, cancel := r.env.WithTimeout(ctx, replica.WriteTimeout)
		defer cancel()
		for _, n := range targets {
			if n == node {
				continue
			}
			if _, err := methodHint.Call(ctx, r.endpoint, n, &hintRequest{node}); err == nil {
				return nil
			}
		}
		return nil
	})
}

// hint records that a partner missed a write, so that its session comes soon.
func (e *antiEntropy) hint(peer rt.NodeID) {
	e.lock.Lock()
	defer e.lock.Unlock()
	e.hinted[peer] = true
}

// forget removes a partner's hint, and reports whether there was one.
func (e *antiEntropy) forget(peer rt.NodeID) (hinted bool) {
	e.lock.Lock()
	defer e.lock.Unlock()
	hinted = e.hinted[peer]
	delete(e.hinted, peer)
	return hinted
}

// anyHinted reports whether a partner that missed a write is ready.
func (e *antiEntropy) anyHinted() bool {
	e.lock.Lock()
	defer e.lock.Unlock()
	return slices.ContainsFunc(ordered(e.hinted), e.ready)
}
