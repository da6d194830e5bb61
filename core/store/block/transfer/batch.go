package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// putBatchRequest describes the blocks whose stored forms follow each other in the body of the call.
type putBatchRequest struct {
	Blocks []batchedBlock `cbor:"1,keyasint"`
}

type batchedBlock struct {
	Put  putRequest `cbor:"1,keyasint"` // without Forward
	Size int        `cbor:"2,keyasint"` // of the stored form, in bytes
}

// putBatchResponse has one result for each block of the request, in the same order.
type putBatchResponse struct {
	Results []batchResult `cbor:"1,keyasint"`
}

type batchResult struct {
	// Held is as in PutResponse. It is valid only if Error is empty.
	Held local.Holding `cbor:"1,keyasint,omitzero"`
	// Error is the result of rpc.EncodeError if the block has failed.
	Error []byte `cbor:"2,keyasint,omitempty"`
}

// methodPutBatch sends several blocks and their references to a replica, which responds once each is durable or has
// failed.
var methodPutBatch = rpc.NewMethod[putBatchRequest, putBatchResponse]("block.put_batch", rpc.Bulk)

// errBatchInterrupted means that a block must be sent again by itself, because its batch ended for a reason that says
// nothing about the block or the replica.
var errBatchInterrupted = errors.New("the batch was interrupted")

// batch is a call that several blocks share. The task of the first block makes the call, and the others wait for it.
type batch struct {
	blocks  []*outgoingBlock
	ctx     context.Context
	cancel  context.CancelFunc
	results *rt.Future[[]local.PutResult]
}

func newBatch(env rt.Env, blocks []*outgoingBlock) *batch {
	shared := &batch{blocks: blocks, results: rt.NewFuture[[]local.PutResult](env)}
	shared.ctx, shared.cancel = env.WithCancel(blocks[0].ctx)
	return shared
}

// join returns the result of b, one of the blocks of the batch, for which it runs call or waits for it. If ctx ends
// first, it cancels the call. In any case the call has ended when join returns, so that the caller may release the
// block's buffer (invariant 3).
func (shared *batch) join(ctx context.Context, env rt.Env, b *outgoingBlock,
	call func(context.Context) ([]local.PutResult, error)) (PutResponse, error) {
	i := slices.Index(shared.blocks, b)
	if i == 0 {
		var results []local.PutResult
		err := rt.Guard(env, "store a batch", func() (err error) {
			results, err = call(shared.ctx)
			return err
		})
		shared.results.Set(results, err)
		shared.cancel()
	}

	results, err := shared.results.Get(ctx)
	if err != nil {
		shared.cancel()
		results, err = shared.results.Get(rt.Forever)
	}
	if err != nil {
		return PutResponse{}, err
	}
	return PutResponse{Held: results[i].Held}, results[i].Err
}

// sendBatch sends blocks to another node in one call, and returns a result for each.
//
// Errors: errBatchInterrupted; those of the call.
func (s *Sender) sendBatch(ctx context.Context, to rt.NodeID, blocks []*outgoingBlock) ([]local.PutResult, error) {
	req := &putBatchRequest{}
	var parts [][]byte
	for _, b := range blocks {
		req.Blocks = append(req.Blocks, batchedBlock{Put: *b.req, Size: len(b.stored)})
		parts = append(parts, b.stored)
	}
	s.Env.Sometimes("blocks shared a call", true)
	s.Env.Count("block_batched_total", float64(len(blocks)))

	resp, body, err := methodPutBatch.CallBody(ctx, s.Endpoint, to, req, rpc.PartsBody(parts))
	if err != nil && (ctx.Err() != nil || isConnReset(err)) {
		return nil, errBatchInterrupted
	} else if err != nil {
		return nil, err
	}
	body.Close()
	if len(resp.Results) != len(blocks) {
		return nil, fmt.Errorf("%w: %d results for %d blocks", rpc.ErrMalformed, len(resp.Results), len(blocks))
	}

	results := make([]local.PutResult, len(blocks))
	for i, result := range resp.Results {
		results[i].Held = result.Held
		if len(result.Error) > 0 {
			results[i].Err = methodPutBatch.DecodeError(to, result.Error)
		}
	}
	return results, nil
}

// storeOwnCopy stores a block on this node, together with others if it has been corked. It calls b.releaseBuffer
// exactly once.
func (s *Sender) storeOwnCopy(ctx context.Context, b *outgoingBlock) (PutResponse, error) {
	b.cork = cmp.Or(newForcedCork(s.Env), b.cork)
	window := s.links.sendTargetFor(s.Env.Self()).window
	shared, err := window.acquire(ctx, b)
	if err != nil {
		b.releaseBuffer()
		return PutResponse{}, err
	}
	defer window.release(b)

	if shared == nil {
		result := s.putLocally(ctx, []*outgoingBlock{b})[0]
		return PutResponse{Held: result.Held}, result.Err
	}
	return shared.join(ctx, s.Env, b, func(context.Context) ([]local.PutResult, error) {
		// One block must not cancel the others, which could not be stored again once their buffers are released.
		ctx, cancel := s.Env.WithTimeout(s.Env.Background(), putTimeout)
		defer cancel()
		s.Env.Sometimes("a coordinator stored its own copies in a batch", true)
		return s.putLocally(ctx, shared.blocks), nil
	})
}

func (s *Sender) putLocally(ctx context.Context, blocks []*outgoingBlock) []local.PutResult {
	own := make([]local.Incoming, len(blocks))
	for i, b := range blocks {
		own[i] = b.req.withData(b.stored, b.buffer)
	}
	return s.Local.Put(ctx, own, func() {
		for _, b := range blocks {
			b.releaseBuffer()
		}
	})
}

// handlePutBatch verifies and stores several blocks that another node sends.
func (s *server) handlePutBatch(ctx context.Context, from rt.NodeID, req *putBatchRequest,
	body io.Reader) (*putBatchResponse, rpc.Body, error) {
	if err := req.validate(); err != nil {
		return nil, rpc.Body{}, err
	}
	buffers, err := s.inbound.AcquireSeveral(ctx, len(req.Blocks))
	if err != nil {
		return nil, rpc.Body{}, err
	}
	defer func() {
		for _, buf := range buffers {
			buf.Release()
		}
	}()
	blocks, err := req.readBlocks(body, buffers)
	if err != nil {
		return nil, rpc.Body{}, err
	}

	results := make([]batchResult, len(blocks))
	var admitted []local.Incoming
	var admittedResults []*batchResult
	for i, b := range blocks {
		if err := s.admitBlock(ctx, from, b); err != nil {
			results[i].Error = rpc.EncodeError(err)
			continue
		}
		admitted = append(admitted, b)
		admittedResults = append(admittedResults, &results[i])
	}

	for i, result := range s.Local.Put(ctx, admitted, func() {}) {
		if result.Err != nil {
			admittedResults[i].Error = rpc.EncodeError(result.Err)
			continue
		}
		admittedResults[i].Held = result.Held
	}
	return &putBatchResponse{Results: results}, rpc.Body{}, nil
}

// validate rejects a request with too many blocks, or with one of an impossible size.
func (r *putBatchRequest) validate() error {
	if len(r.Blocks) == 0 || len(r.Blocks) > BatchMax {
		return fmt.Errorf("%w: a batch of %d blocks, want 1 to %d", rpc.ErrMalformed, len(r.Blocks), BatchMax)
	}
	for _, b := range r.Blocks {
		if b.Size <= 0 || b.Size > storedSizeMax {
			return fmt.Errorf("%w: block %v has %d bytes, want 1 to %d", rpc.ErrMalformed, b.Put.Hash, b.Size,
				storedSizeMax)
		}
	}
	return nil
}

// readBlocks reads the body of a valid request into one buffer for each block.
func (r *putBatchRequest) readBlocks(body io.Reader, buffers []*local.Buffer) ([]local.Incoming, error) {
	blocks := make([]local.Incoming, len(r.Blocks))
	parts := make([][]byte, len(r.Blocks))
	total := 0
	for i, b := range r.Blocks {
		parts[i] = buffers[i].Data[:b.Size]
		blocks[i] = b.Put.withData(parts[i], buffers[i])
		total += b.Size
	}
	n, err := rpc.ReadBody(body, parts...)
	if err != nil {
		return nil, err
	}
	if n != total {
		return nil, fmt.Errorf("%w: a body of %d bytes for blocks of %d", rpc.ErrMalformed, n, total)
	}
	return blocks, nil
}
