package transfer

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// readStripeRequest asks for one stripe of a block's stored form. All stripes are requested concurrently.
type readStripeRequest struct {
	Hash     local.Hash `cbor:"1,keyasint"`
	Transfer uint64     `cbor:"2,keyasint"` // transfer ID, chosen by the reader
	Stripes  int        `cbor:"3,keyasint"` // number of stripes requested
	Offset   int        `cbor:"4,keyasint"`
}

type readStripeResponse struct {
	Size int    `cbor:"1,keyasint"` // size of the whole stored block
	Data []byte `cbor:"2,keyasint,omitempty"`
}

// isValid reports whether r can be the stripe at an offset of a block whose stored form has at most sizeMax bytes.
// Stripes beyond the end of the block are empty.
func (r *readStripeResponse) isValid(offset, sizeMax int) bool {
	return 0 <= r.Size && r.Size <= sizeMax && len(r.Data) == max(min(stripeBytes, r.Size-offset), 0)
}

// methodReadStripe fetches one stripe of a block from a distant replica.
var methodReadStripe = rpc.NewMethod[readStripeRequest, readStripeResponse]("block.read_stripe", rpc.Bulk)

// stripedRead is a replica's state for a block that it serves in stripes. The block is read from disk once
// and held until all stripes have been requested or stripedReadTimeout has passed.
type stripedRead struct {
	stored    *rt.Future[*local.Buffer] // the buffer's Data is the stored form
	served    *rt.Future[struct{}]
	remaining int  // stripes not yet requested; guarded by server.lock, as is released
	released  bool // the buffer was released
}

// stripedReadTimeout limits how long a replica holds a block in memory for stripe requests.
const stripedReadTimeout = 5 * time.Second

// handleReadStripe sends a stripe of a block. The receiver verifies the whole block.
func (s *server) handleReadStripe(ctx context.Context, from rt.NodeID,
	req *readStripeRequest) (*readStripeResponse, error) {
	if req.Offset < 0 || req.Offset%stripeBytes != 0 || req.Offset > local.SizeMax || req.Stripes < 1 ||
		req.Stripes > stripeCount(local.SizeMax+local.TrailerLen) {
		return nil, fmt.Errorf("invalid request for the stripe at offset %d of %d stripes: %w", req.Offset,
			req.Stripes, rpc.ErrMalformed)
	}

	l := s.beginStripedRead(transferID{from, req.Transfer}, req)
	buf, err := l.stored.Get(ctx)
	if err != nil {
		s.recordStripeRequest(l, nil)
		return nil, err
	}
	if !s.recordStripeRequest(l, buf) {
		return nil, fmt.Errorf("block %v: the stripe at offset %d was requested too late: %w", req.Hash, req.Offset,
			local.ErrNotFound)
	}
	defer buf.Release()

	resp := &readStripeResponse{Size: len(buf.Data)}
	if req.Offset < len(buf.Data) {
		resp.Data = bytes.Clone(buf.Data[req.Offset:min(req.Offset+stripeBytes, len(buf.Data))])
	}
	return resp, nil
}

// beginStripedRead returns the striped read that a request belongs to, starting it on the first request.
func (s *server) beginStripedRead(id transferID, req *readStripeRequest) *stripedRead {
	s.lock.Lock()
	l := s.stripedReads[id]
	known := l != nil
	if !known {
		l = &stripedRead{
			stored:    rt.NewFuture[*local.Buffer](s.Env),
			served:    rt.NewFuture[struct{}](s.Env),
			remaining: req.Stripes,
		}
		s.stripedReads[id] = l
	}
	s.lock.Unlock()
	if !known {
		s.Group.Go("striped read", func(ctx context.Context) error {
			s.serveStripedRead(ctx, id, l, req.Hash)
			return nil
		})
	}
	return l
}

// serveStripedRead reads a block and holds it for a striped read. The map entry outlives the buffer until all
// stripes have been requested or the reader has timed out, so that a late request fails instead of starting a
// new read.
func (s *server) serveStripedRead(ctx context.Context, id transferID, l *stripedRead, h local.Hash) {
	buf, err := s.loadForStripedRead(ctx, h)
	l.stored.Set(buf, err)
	if err == nil {
		s.awaitAllStripesRequested(ctx, l, s.stretchTimeout(stripedReadTimeout, id.from))
	}
	s.lock.Lock()
	l.released = true
	s.lock.Unlock()
	if buf != nil {
		buf.Release()
	}
	s.awaitAllStripesRequested(ctx, l, getTimeout)
	s.lock.Lock()
	delete(s.stripedReads, id)
	s.lock.Unlock()
}

// loadForStripedRead reads a block into a serving buffer. It belongs to no single call, so it needs a timeout of its
// own. That is the reader's, because a slow uplink can keep all buffers busy, and a sleeping disk must spin up first.
func (s *server) loadForStripedRead(ctx context.Context, h local.Hash) (*local.Buffer, error) {
	ctx, cancel := s.Env.WithTimeout(ctx, getTimeout)
	defer cancel()
	buf, err := s.serving.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	buf.Data, err = s.Local.ReadStored(ctx, h, buf.Data[:0])
	s.Local.ReportUnreadable(h, err)
	return buf, err
}

// awaitAllStripesRequested waits until the reader has requested every stripe of a block, or the timeout
// expires.
func (s *server) awaitAllStripesRequested(ctx context.Context, l *stripedRead, timeout time.Duration) {
	ctx, cancel := s.Env.WithTimeout(ctx, timeout)
	defer cancel()
	_, _ = l.served.Get(ctx)
}

// recordStripeRequest records a stripe request. Unless the buffer has already been released, it retains the buffer
// for the caller and returns true.
func (s *server) recordStripeRequest(l *stripedRead, buf *local.Buffer) (ok bool) {
	s.lock.Lock()
	if ok = buf != nil && !l.released; ok {
		buf.Retain()
	}
	l.remaining--
	last := l.remaining <= 0
	s.lock.Unlock()
	if last {
		l.served.Set(struct{}{}, nil)
	}
	return ok
}

// receiveStripes fetches the stripes of a block over the given number of connections, and assembles them in dst.
func (f *Fetcher) receiveStripes(ctx context.Context, h local.Hash, call *fetchCall, conns int,
	dst []byte) ([]byte, error) {
	n := stripeCount(call.sizeMax)
	id := f.Env.Rand("block/transfer").Uint64()
	reqs := make([]*readStripeRequest, n)
	for i := range reqs {
		reqs[i] = &readStripeRequest{Hash: h, Transfer: id, Stripes: n, Offset: i * stripeBytes}
	}

	size := -1
	take := func(i int, resp *readStripeResponse) (bool, error) {
		if size < 0 {
			size = resp.Size
		}
		off := i * stripeBytes
		if resp.Size != size || !resp.isValid(off, min(call.sizeMax, cap(dst))) {
			return false, fmt.Errorf("block %v: invalid stripe at offset %d of %d bytes, with length %d: %w", h,
				off, resp.Size, len(resp.Data), local.ErrCorrupt)
		}
		copy(dst[off:cap(dst)], resp.Data)
		call.source.received.Add(int64(len(resp.Data)))
		return false, nil
	}
	err := methodReadStripe.CallParallel(ctx, f.Endpoint, call.from, func() int { return conns }, reqs, take)
	if err != nil {
		return nil, err
	}

	f.Env.Count("block_stripes_total", float64(n))
	f.Env.Sometimes("block fetched in pieces", true)
	return dst[:size], nil
}
