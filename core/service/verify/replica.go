package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/inspect"
)

// roundObjectsMax and roundBlocksMax limit the objects and blocks that are verified in one batch, and thus
// the size of one message to a replica.
const (
	roundObjectsMax = 512
	roundBlocksMax  = 128
)

// copyState is the result of a node's inspection of its copy of a row or block.
type copyState uint8

const (
	copyUnanswered copyState = iota
	copyIntact
	copyMissing
	copyCorrupt
	copyReplaced // rows only: the node has a newer version
)

// Known implements codec.Enum.
func (s copyState) Known() bool { return s <= copyReplaced }

// copyStateFromError maps the error of an inspection to a copyState.
func copyStateFromError(err error) copyState {
	switch {
	case err == nil:
		return copyIntact
	case errors.Is(err, block.ErrNotFound), errors.Is(err, object.ErrNoSuchVersion):
		return copyMissing
	case errors.Is(err, block.ErrCorrupt), errors.Is(err, codec.ErrCorrupt):
		return copyCorrupt
	case errors.Is(err, inspect.ErrReplaced):
		return copyReplaced
	}
	return copyUnanswered
}

type inspectRequest struct {
	Bucket  bucket.BucketID   `cbor:"1,keyasint"`
	Objects []inspect.Request `cbor:"2,keyasint,omitempty"`
	Blocks  []block.Hash      `cbor:"3,keyasint,omitempty"`
}

type inspectResponse struct {
	Copies []copyResult `cbor:"1,keyasint"` // in request order: objects first, then blocks
}

// copyResult describes one node's copy of a row or block.
type copyResult struct {
	State   copyState      `cbor:"1,keyasint"`
	Content inspect.Result `cbor:"2,keyasint,omitzero"` // set only for an intact row
	// Data and Position identify an intact fragment, as in local.Holding. Both are 0 for a full copy.
	Data     int `cbor:"3,keyasint,omitempty"`
	Position int `cbor:"4,keyasint,omitempty"`
	// Outdated is set for an intact null version that may have displaced a later write.
	Outdated bool `cbor:"5,keyasint,omitempty"`
	// ReadFailed is set if the disk has returned a read error. State is then copyUnanswered, since nothing is known
	// about the copy.
	ReadFailed bool `cbor:"6,keyasint,omitempty"`

	node rt.NodeID
}

func hasReadError(copies []copyResult) bool {
	return slices.ContainsFunc(copies, func(c copyResult) bool { return c.ReadFailed })
}

// methodInspect asks a replica to read its copies of rows and blocks and report which are intact.
var methodInspect = rpc.NewMethod[inspectRequest, inspectResponse]("verify.inspect", rpc.Bulk)

func (v *Verifier) handleInspect(ctx context.Context, _ rt.NodeID, req *inspectRequest) (*inspectResponse, error) {
	if len(req.Objects) > roundObjectsMax || len(req.Blocks) > roundBlocksMax {
		return nil, fmt.Errorf("%d objects and %d blocks, at most %d and %d: %w", len(req.Objects),
			len(req.Blocks), roundObjectsMax, roundBlocksMax, rpc.ErrMalformed)
	}
	resp := &inspectResponse{}
	for _, q := range req.Objects {
		q.Max = min(q.Max, roundBlocksMax)
		content, err := v.Inspector.InspectVersion(req.Bucket, q)
		result := copyResult{State: copyStateFromError(err), Content: content}
		result.ReadFailed = errors.Is(err, codec.ErrReadFailed)
		if err == nil && q.Version == object.NullVersion {
			result.Outdated = v.Inspector.MayHaveLostNullVersion(req.Bucket, q.Key)
		}
		resp.Copies = append(resp.Copies, result)
	}
	for _, h := range req.Blocks {
		resp.Copies = append(resp.Copies, v.inspectBlock(ctx, h))
	}
	return resp, ctx.Err()
}

// inspectBlock reads this node's copy or fragment of a block.
func (v *Verifier) inspectBlock(ctx context.Context, h block.Hash) copyResult {
	if err := v.Blocks.Local.VerifyLocalCopy(ctx, h); err != nil {
		state := copyStateFromError(err)
		return copyResult{State: state, ReadFailed: state == copyUnanswered && errors.Is(err, block.ErrReadFailed)}
	}
	held, present, err := v.Blocks.Local.Index.Holding(h)
	if err == nil && !present {
		err = block.ErrNotFound
	}
	return copyResult{State: copyStateFromError(err), Data: held.Data, Position: held.Position}
}

type randomKeyRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
	Rank   uint64          `cbor:"2,keyasint"`
}

type randomKeyResponse struct {
	Key object.Key `cbor:"1,keyasint"`
}

// methodRandomKey asks a replica of a bucket for the key at a random rank, where a spot check will start.
var methodRandomKey = rpc.NewMethod[randomKeyRequest, randomKeyResponse]("verify.random_key", rpc.Meta)

func (v *Verifier) handleRandomKey(_ context.Context, _ rt.NodeID, req *randomKeyRequest) (*randomKeyResponse, error) {
	key, err := v.Inspector.KeyAtRank(req.Bucket, req.Rank)
	return &randomKeyResponse{key}, err
}
