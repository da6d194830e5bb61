package verify

import (
	"context"
	"errors"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// objectsMax and blocksMax bound the work of one round, and so of one message.
const (
	objectsMax = 512
	blocksMax  = 128
)

// state is what a node has found of its copy of a row or a block.
type state uint8

const (
	unanswered state = iota
	whole
	missing
	damaged
	replaced // of a row: the node has a newer one
)

// stateOf returns the state that the error of an inspection stands for.
func stateOf(err error) state {
	switch {
	case err == nil:
		return whole
	case errors.Is(err, block.ErrNotFound), errors.Is(err, object.ErrNoSuchVersion):
		return missing
	case errors.Is(err, block.ErrCorrupt), errors.Is(err, codec.ErrCorrupt):
		return damaged
	case errors.Is(err, object.ErrReplaced):
		return replaced
	}
	return unanswered
}

type inspectRequest struct {
	Bucket  bucket.BucketID     `cbor:"1,keyasint"`
	Objects []object.Inspection `cbor:"2,keyasint,omitempty"`
	Blocks  []block.Hash        `cbor:"3,keyasint,omitempty"`
}

type inspectResponse struct {
	Copies []inspected `cbor:"1,keyasint"` // of the objects, then of the blocks
}

// inspected is one node's copy of a row or a block.
type inspected struct {
	State   state            `cbor:"1,keyasint"`
	Content object.Inspected `cbor:"2,keyasint,omitzero"` // of a whole row

	node rt.NodeID
}

// methodInspect goes from the node that verifies to a replica: it reads its copies of rows and blocks, and
// tells which are whole.
var methodInspect = rpc.NewMethod[inspectRequest, inspectResponse]("verify.inspect", rpc.Bulk)

func (v *Verifier) handleInspect(ctx context.Context, _ rt.NodeID, req *inspectRequest) (*inspectResponse,
	error) {
	if len(req.Objects) > objectsMax || len(req.Blocks) > blocksMax {
		return nil, fmt.Errorf("%d objects and %d blocks, at most %d and %d: %w", len(req.Objects),
			len(req.Blocks), objectsMax, blocksMax, rpc.ErrMalformed)
	}
	resp := &inspectResponse{}
	for _, q := range req.Objects {
		q.Max = min(q.Max, blocksMax)
		content, err := v.Objects.Inspect(req.Bucket, q)
		resp.Copies = append(resp.Copies, inspected{State: stateOf(err), Content: content})
	}
	for _, h := range req.Blocks {
		resp.Copies = append(resp.Copies, inspected{State: stateOf(v.Blocks.Inspect(ctx, h))})
	}
	return resp, ctx.Err()
}

type keyRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
	Rank   uint64          `cbor:"2,keyasint"`
}

type keyResponse struct {
	Key object.Key `cbor:"1,keyasint"`
}

// methodKey goes from the node that verifies to a replica of a bucket: it returns the key with a random rank,
// where a spot check begins.
var methodKey = rpc.NewMethod[keyRequest, keyResponse]("verify.key", rpc.Meta)

func (v *Verifier) handleKey(_ context.Context, _ rt.NodeID, req *keyRequest) (*keyResponse, error) {
	key, err := v.Objects.KeyAt(req.Bucket, req.Rank)
	return &keyResponse{key}, err
}
