package repair

import (
	"context"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// hintsMax limits the number of hint RPCs in flight.
const hintsMax = 64

// hintRequest asks a replica to sync soon with a node that missed a write.
type hintRequest struct {
	Node rt.NodeID `cbor:"1,keyasint"`
}

type hintResponse struct{}

// methodHint asks a replica to start an early anti-entropy session with a node that missed a write (hinted
// handoff).
var methodHint = rpc.NewMethod[hintRequest, hintResponse]("table.hint", rpc.Meta)

func (r *Repairer) handleHint(_ context.Context, _ rt.NodeID, req *hintRequest) (*hintResponse, error) {
	if _, ok := r.sharedRangesByPeer()[req.Node]; ok {
		r.antiEntropy.addHint(req.Node)
	}
	return &hintResponse{}, nil
}

// HintMissedWrite records that a replica missed a write, so that another replica syncs with it soon (hinted
// handoff; source: Dynamo). A hint names only the node, not the write, so memory use is bounded. If the hint
// is lost, the next regular anti-entropy session finds the difference.
func (r *Repairer) HintMissedWrite(node rt.NodeID, view migration.View) {
	targets := r.Topology.Nearest(view.Targets())
	if slices.Contains(targets, r.Env.Self()) {
		if node != r.Env.Self() {
			r.antiEntropy.addHint(node)
		}
		return
	}

	if !r.hints.TryAcquire(1) {
		return
	}
	r.Group.Go("hint", func(ctx context.Context) error {
		defer r.hints.Release(1)
		ctx, cancel := r.Env.WithTimeout(ctx, replica.WriteTimeout)
		defer cancel()
		for _, n := range targets {
			if n == node {
				continue
			}
			if _, err := methodHint.Call(ctx, r.Endpoint, n, &hintRequest{node}); err == nil {
				return nil
			}
		}
		return nil
	})
}

// addHint records that a peer missed a write, which gives it priority for the next session.
func (e *antiEntropy) addHint(peer rt.NodeID) {
	isConnected := e.r.Endpoint.Connected(peer)
	e.lock.Lock()
	defer e.lock.Unlock()
	e.hinted[peer] = true
	if _, isKnown := e.behind[peer]; !isConnected && !isKnown {
		e.behind[peer] = peer
	}
}

// takeHint removes the hint for a peer and reports whether a hint was present.
func (e *antiEntropy) takeHint(peer rt.NodeID) (hinted bool) {
	e.lock.Lock()
	defer e.lock.Unlock()
	hinted = e.hinted[peer]
	delete(e.hinted, peer)
	return hinted
}

// anyHinted reports whether some peer has missed a write and is not backing off.
func (e *antiEntropy) anyHinted() bool {
	e.lock.Lock()
	defer e.lock.Unlock()
	return slices.ContainsFunc(sortedNodes(e.hinted), e.backoffElapsed)
}
