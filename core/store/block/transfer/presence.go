package transfer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// PresenceQueryMax is the maximum number of blocks in one PresenceQuery.
const PresenceQueryMax = 512

// PresenceQuery asks a node which of the listed blocks it holds.
type PresenceQuery struct {
	Hashes [][]byte `cbor:"1,keyasint"`
	// Digests asks for PresenceResponse.Digests, on which the caller bases a trim. The node reads each file, and
	// omits the digest unless the file is intact.
	Digests bool `cbor:"2,keyasint,omitempty"`
}

// PresenceResponse is the response to a PresenceQuery. Blocks are identified by their index in the query.
type PresenceResponse struct {
	// Have has one byte per requested hash: 0 if the block is absent, 1 for a copy, and k for a fragment. It is empty
	// if the node has recorded some of the blocks, but has no disk in use. All versions treat that like no response.
	Have []byte `cbor:"1,keyasint"`
	// Sending lists the blocks that are in transit from the responding node to the caller.
	Sending []int `cbor:"2,keyasint,omitempty"`
	// Coordinators lists nodes that are not replicas and may still be sending a block.
	Coordinators []BlockCoordinator `cbor:"3,keyasint,omitempty"`
	// Positions has the position of each fragment, with the same index as Have. It is empty if there is none.
	Positions []byte `cbor:"4,keyasint,omitempty"`
	// Digests has local.BlockState.Digest for each requested hash.
	Digests [][]byte `cbor:"5,keyasint,omitempty"`
	// Layout is the responding node's write fence.
	Layout uint64 `cbor:"6,keyasint,omitempty"`
	// Sizes has local.BlockState.Size for each requested hash.
	Sizes []uint32 `cbor:"7,keyasint,omitempty"`
	// Unconfirmed is set if the files in Have may be gone; see local.PresenceUnconfirmed.
	Unconfirmed bool `cbor:"8,keyasint,omitempty"`
	// Adopting is local.Store.IsAdopting. It affects only how the caller describes the blocks that it cannot find.
	Adopting bool `cbor:"9,keyasint,omitempty"`
}

// SetHolding records that the responding node holds a copy or a fragment of block i.
func (r *PresenceResponse) SetHolding(i int, held local.Holding) {
	r.Have[i] = byte(max(1, held.Data))
	if held.IsCopy() {
		return
	}
	if r.Positions == nil {
		r.Positions = make([]byte, len(r.Have))
	}
	r.Positions[i] = byte(held.Position)
}

// Holding returns what the responding node holds of block i. ok is false if it holds nothing, cannot confirm
// that it has the file, or did not respond.
func (r *PresenceResponse) Holding(i int) (held local.Holding, ok bool) {
	held, ok = r.RecordedHolding(i)
	return held, ok && !r.Unconfirmed
}

// RecordedHolding is like Holding, but also returns an unconfirmed record.
func (r *PresenceResponse) RecordedHolding(i int) (held local.Holding, ok bool) {
	switch {
	case i >= len(r.Have) || r.Have[i] == 0:
		return held, false
	case r.Have[i] == 1:
		return held, true
	case i >= len(r.Positions):
		return held, false
	}
	return local.Holding{Data: int(r.Have[i]), Position: int(r.Positions[i])}, true
}

// Digest returns the digest of block i, or nil if the response has none.
func (r *PresenceResponse) Digest(i int) []byte {
	if i >= len(r.Digests) {
		return nil
	}
	return r.Digests[i]
}

// BlockCoordinator names the node from which a replica recently received a block.
type BlockCoordinator struct {
	Index int       `cbor:"1,keyasint"`
	Node  rt.NodeID `cbor:"2,keyasint"`
}

// methodPresenceQuery is sent between the replicas of blocks to count their copies, so that resync can repair the
// least replicated blocks first.
var methodPresenceQuery = rpc.NewMethod[PresenceQuery, PresenceResponse]("block.presence", rpc.Meta)

const (
	presenceQueryTimeout = 10 * time.Second
	// verificationTimeout is the additional time for each file that a query reads.
	verificationTimeout = time.Second
)

func (s *server) handlePresenceQuery(ctx context.Context, from rt.NodeID, req *PresenceQuery) (*PresenceResponse,
	error) {
	hashes, err := ParseHashes(req.Hashes, PresenceQueryMax)
	if err != nil {
		return nil, err
	}
	resp := &PresenceResponse{Have: make([]byte, len(hashes)), Adopting: s.Local.IsAdopting()}
	for i, h := range hashes {
		if s.transit.isSending(blockCopy{h, from}) {
			resp.Sending = append(resp.Sending, i)
		} else if node, ok := s.transit.coordinatorOf(h); ok {
			resp.Coordinators = append(resp.Coordinators, BlockCoordinator{i, node})
		}
	}

	trust := s.Local.PresenceTrust()
	states, fence, err := s.Local.Index.DescribeBlocks(hashes, req.Digests)
	resp.Layout, resp.Unconfirmed = fence, trust != local.PresenceConfirmed
	isRecorded := func(b local.BlockState) bool { return b.Present }
	if trust == local.PresenceNoDisk && slices.ContainsFunc(states, isRecorded) {
		resp.Have = nil
		return resp, err
	}

	for i, state := range states {
		resp.Sizes = append(resp.Sizes, uint32(state.Size))
		if state.Present {
			resp.SetHolding(i, state.Held)
		}
		if state.Digest != nil && !s.Local.HasIntactFile(ctx, hashes[i]) {
			state.Digest = nil
		}
		if req.Digests {
			resp.Digests = append(resp.Digests, state.Digest)
		}
	}
	return resp, err
}

// ParseHashes validates and converts the raw hashes of a request.
func ParseHashes(raw [][]byte, maxHashes int) ([]local.Hash, error) {
	if len(raw) > maxHashes {
		return nil, fmt.Errorf("%d hashes, at most %d: %w", len(raw), maxHashes, rpc.ErrMalformed)
	}
	hashes := make([]local.Hash, len(raw))
	for i, b := range raw {
		if len(b) != len(local.Hash{}) {
			return nil, fmt.Errorf("hash of %d bytes: %w", len(b), rpc.ErrMalformed)
		}
		hashes[i] = local.Hash(b)
	}
	return hashes, nil
}

// QueryPresence sends each node a PresenceQuery for its batch of page. The response of a node that fails is empty.
func (f *Fetcher) QueryPresence(ctx context.Context, page []local.Hash, batches []ReplicaBatch,
	digests bool) ([]PresenceResponse, error) {
	answers := make([]PresenceResponse, len(batches))
	ask := func(ctx context.Context, i int) error {
		req := &PresenceQuery{Digests: digests}
		for _, at := range batches[i].Indexes {
			req.Hashes = append(req.Hashes, page[at][:])
		}
		timeout := presenceQueryTimeout
		if digests {
			timeout += time.Duration(len(req.Hashes)) * verificationTimeout
		}
		ctx, cancel := f.Endpoint.WithTimeout(ctx, timeout, batches[i].Node)
		defer cancel()
		if resp, err := methodPresenceQuery.Call(ctx, f.Endpoint, batches[i].Node, req); err == nil {
			answers[i] = *resp
		}
		return nil
	}
	return answers, rt.Each(ctx, f.Env, "resync survey", len(batches), len(batches), ask)
}

// ReplicaBatch is the subset of a batch of blocks for which one node is a replica.
type ReplicaBatch struct {
	Node    rt.NodeID
	Indexes []int // positions of the blocks in the batch
	// Plan is the oldest layout plan among these blocks, so a replica refuses it if it would refuse the plan
	// of any one block.
	Plan migration.Plan
}
