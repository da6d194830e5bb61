package transfer

import (
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/table/replica"
)

const (
	// resendMax is how often a block is sent again after its connection was reset. A change of address breaks
	// all four shared connections to a node, and an idle one fails only when it is used.
	resendMax = 4
)

// Sender sends blocks and references to replicas.
type Sender struct {
	env      rt.Env
	local    *local.Store
	topology Topology
	quorum   *quorum.RoundRunner
	endpoint *rpc.Endpoint
	group    *rt.Group
	links    *Links
	transit  *transitTracker
}

// IsSendingTo reports whether this node is sending a block to a replica, which may be the node itself.
func (s *Sender) IsSendingTo(h local.Hash, to rt.NodeID) bool {
	return s.transit.isSending(blockCopy{h, to})
}

// sendBlock sends a block's stored form to another node. It uses a striped transfer if the node is distant,
// enough parallel connections are free and little other data is in flight to it, and otherwise a single call.
func (s *Sender) sendBlock(ctx context.Context, to rt.NodeID, req *putRequest, raw []byte) (resp PutResponse,
	err error) {
	target, estimate, size := s.links.sendTargetFor(to), s.endpoint.Estimate(to), int64(len(raw))

	// A distant node needs more bytes in flight than the window allows, so they are only counted.
	if estimate.IsFar() {
		target.window.Overdraw(size)
	} else if err := target.window.Acquire(ctx, size); err != nil {
		return resp, err
	}
	defer target.window.Release(size)

	if target.window.InUse() <= outboundMax &&
		s.links.useStripes(to, stripeCount(len(raw)), estimate, estimate.SendLimit) {
		resp, err := s.sendStripes(ctx, to, req, raw)

		// An error from the receiver is final. A failure of one of the many connections is not, so the block is then
		// sent again in one piece.
		if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrRemote) {
			return resp, err
		}
		s.env.Sometimes("a block's lanes failed it", true)
	}
	return s.sendWhole(ctx, to, req, raw)
}

// sendWhole sends a block in a single call. The call is idempotent, so it is repeated if its connection is reset.
// It is not repeated after silence or a failed dial, which suggest that the node is down.
func (s *Sender) sendWhole(ctx context.Context, to rt.NodeID, req *putRequest, raw []byte) (PutResponse, error) {
	for resent := 0; ; resent++ {
		reply, body, err := methodPut.CallBody(ctx, s.endpoint, to, req, rpc.BytesBody(raw))
		if err == nil {
			body.Close()
			return *reply, nil
		}
		reset := errors.Is(err, rpc.ErrConnLost) && !errors.Is(err, rpc.ErrSilent) && !errors.Is(err, rpc.ErrBackoff)
		if !reset || resent == resendMax || ctx.Err() != nil {
			return PutResponse{}, err
		}
	}
}

// addReferenceOnReplica stores only the reference on one replica, which must already have the block.
func (s *Sender) addReferenceOnReplica(ctx context.Context, to rt.NodeID, req *putRequest) (PutResponse, error) {
	if to == s.env.Self() {
		held, err := s.local.AddReference(ctx, req.Hash, req.Ref, req.Coded, req.Plan)
		return PutResponse{Held: held}, err
	}
	resp, err := methodAddRef.Call(ctx, s.endpoint, to, req)
	if err != nil {
		return PutResponse{}, err
	}
	return *resp, nil
}

type putRequest struct {
	Hash local.Hash     `cbor:"1,keyasint"`
	Ref  replica.Row    `cbor:"2,keyasint"`
	Plan migration.Plan `cbor:"3,keyasint,omitzero"`
	// Forward lists the replicas to which the receiver is asked to forward the block.
	Forward []rt.NodeID `cbor:"4,keyasint,omitempty"`
	// Coded is set if a fragment satisfies the reference. Only methodAddRef uses it.
	Coded bool `cbor:"5,keyasint,omitempty"`
}

// PutResponse is a replica's confirmation that a reference and the file that it needs are durable.
type PutResponse struct {
	// Forwarding is set if the receiver has undertaken to forward the block.
	Forwarding bool `cbor:"1,keyasint,omitempty"`
	// Held is the receiver's copy or fragment, which may differ from the one in the request.
	Held local.Holding `cbor:"2,keyasint,omitzero"`
}

var (
	// methodPut sends a block and its reference to a replica, which responds once both are durable.
	methodPut = rpc.NewMethod[putRequest, PutResponse]("block.put", rpc.Bulk)
	// methodAddRef sends only a reference, without the content, to a replica that already has the block.
	methodAddRef = rpc.NewMethod[putRequest, PutResponse]("block.add_ref", rpc.Meta)
	// methodGet fetches a block's stored form from a replica, for a read or for resync. The caller verifies
	// the hash.
	methodGet = rpc.NewMethod[getRequest, getResponse]("block.get", rpc.Bulk)
)
