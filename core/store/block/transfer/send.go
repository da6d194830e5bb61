package transfer

import (
	"context"
	"errors"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/link"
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
	Config
	links   *Links
	transit *transitTracker
}

// IsSendingTo reports whether this node is sending a block to a replica, which may be the node itself.
func (s *Sender) IsSendingTo(h local.Hash, to rt.NodeID) bool {
	return s.transit.isSending(blockCopy{h, to})
}

// sendBlock sends a block's stored form to another node. It uses a striped transfer if the node is distant. Otherwise
// it uses a single call, which it may share with other blocks for the same nearby node. cork may be nil.
func (s *Sender) sendBlock(ctx context.Context, to rt.NodeID, req *putRequest, raw []byte,
	cork *Cork) (resp PutResponse, err error) {
	target := s.links.sendTargetFor(to)
	window := target.window
	estimate := s.Endpoint.Estimate(to)

	// The uplink's window, its rate samples and hedging all need the reply to each block as soon as it has arrived.
	mayStripe := suitsStripes(estimate)
	isRemote := estimate.Class == link.Remote
	if forced := newForcedCork(s.Env); forced != nil {
		cork = forced
		mayStripe = false
		isRemote = false
	}
	needsOwnCall := isRemote || mayStripe || len(req.Forward) > 0
	b := &outgoingBlock{req: req, stored: raw, mayShareCall: !needsOwnCall}
	if b.mayShareCall {
		b.cork = cork
	}

	// Striped blocks wait for the window too, which bounds the number of their calls.
	shared, err := window.acquire(ctx, b)
	if err != nil {
		return resp, err
	}
	defer window.release(b)

	if shared != nil {
		resp, err := shared.join(ctx, s.Env, b, func(ctx context.Context) ([]local.PutResult, error) {
			return s.sendBatch(ctx, to, shared.blocks)
		})
		if !errors.Is(err, errBatchInterrupted) {
			return resp, err
		}
		if err := ctx.Err(); err != nil {
			return resp, &rpc.Error{Method: methodPutBatch.Name(), Peer: to, Kind: rpc.ErrUnknown, Cause: err}
		}
		s.Env.Sometimes("a block of an interrupted batch was sent by itself", true)
	}

	if mayStripe && s.links.awaitConns(ctx, to, len(raw), s.links.connsForSend(to, len(raw))) {
		if window.bytesInFlight() > sendWindowBytes/2 {
			s.links.stagger(ctx, target, estimate.RTT.Least*time.Duration(len(raw))/sendWindowBytes)
		}
		resp, err := s.sendStripes(ctx, to, req, raw)
		if s.links.isFinal(ctx, to, err) {
			return resp, err
		}
	}
	return s.sendWhole(ctx, to, req, raw)
}

// sendWhole sends a block in a single call. The call is idempotent, so it is repeated if its connection is reset.
// It is not repeated after silence or a failed dial, which suggest that the node is down.
func (s *Sender) sendWhole(ctx context.Context, to rt.NodeID, req *putRequest, raw []byte) (PutResponse, error) {
	for resent := 0; ; resent++ {
		reply, body, err := methodPut.CallBody(ctx, s.Endpoint, to, req, rpc.BytesBody(raw))
		if err == nil {
			body.Close()
			return *reply, nil
		}
		if !isConnReset(err) || resent == resendMax || ctx.Err() != nil {
			return PutResponse{}, err
		}
	}
}

// isConnReset reports whether a call has lost its connection without any sign that the node is down.
func isConnReset(err error) bool {
	return errors.Is(err, rpc.ErrConnLost) && !errors.Is(err, rpc.ErrSilent) && !errors.Is(err, rpc.ErrBackoff)
}

// addReferenceOnReplica stores only the reference on one replica, which must already have the block.
func (s *Sender) addReferenceOnReplica(ctx context.Context, to rt.NodeID, req *putRequest) (PutResponse, error) {
	if to == s.Env.Self() {
		held, err := s.Local.AddReference(ctx, req.Hash, req.Ref, req.Coded, req.Plan)
		return PutResponse{Held: held}, err
	}
	resp, err := methodAddRef.Call(ctx, s.Endpoint, to, req)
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

// withData returns the block of a request whose stored form is data, in the memory of buf.
func (r *putRequest) withData(data []byte, buf *local.Buffer) local.Incoming {
	return local.Incoming{File: local.File{Hash: r.Hash, Data: data, Buffer: buf}, Ref: r.Ref, Plan: r.Plan}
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
