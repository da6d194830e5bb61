package block

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// readStripeRequest asks for a stripe of a block's stored form. All stripes are requested at once.
type readStripeRequest struct {
	Hash     Hash   `cbor:"1,keyasint"`
	Transfer uint64 `cbor:"2,keyasint"` // chosen by the reader
	Stripes  int    `cbor:"3,keyasint"` // number of stripes requested
	Offset   int    `cbor:"4,keyasint"`
}

type readStripeResponse struct {
	Size int    `cbor:"1,keyasint"` // of the whole
	Data []byte `cbor:"2,keyasint,omitempty"`
}

// methodReadStripe goes from a reader far away to a replica of a block: it returns one stripe of a block that
// is sent over several connections.
var methodReadStripe = rpc.NewMethod[readStripeRequest, readStripeResponse]("block.lend", rpc.Bulk)

// stripedRead is a block that is sent in stripes. It is read once, and held until all stripes were requested
// or stripedReadMax has passed.
type stripedRead struct {
	stored   *rt.Future[*Buffer] // Data is the stored form
	served   *rt.Future[struct{}]
	left     int  // stripes not requested yet; under Store.lock, like released
	released bool // the buffer was released
}

// stripedReadMax bounds how long a block is held for requests of its stripes.
const stripedReadMax = 5 * time.Second

// handleReadStripe sends a stripe of a block. The receiver verifies the whole block.
func (s *Store) handleReadStripe(ctx context.Context, from rt.NodeID,
	req *readStripeRequest) (*readStripeResponse, error) {
	if req.Offset < 0 || req.Offset%stripeBytes != 0 || req.Offset > SizeMax || req.Stripes < 1 ||
		req.Stripes > stripes(SizeMax+trailer) {
		return nil, fmt.Errorf("stripe at %d of %d: %w", req.Offset, req.Stripes, rpc.ErrMalformed)
	}
	l := s.beginStripedRead(transferID{from, req.Transfer}, req)
	buf, err := l.stored.Get(ctx)
	if err != nil {
		s.countStripe(l, nil)
		return nil, err
	}
	if !s.countStripe(l, buf) {
		return nil, fmt.Errorf("block %v: stripe at %d asked for too late: %w", req.Hash, req.Offset,
			ErrNotFound)
	}
	defer buf.Release()
	resp := &readStripeResponse{Size: len(buf.Data)}
	if req.Offset < len(buf.Data) {
		resp.Data = bytes.Clone(buf.Data[req.Offset:min(req.Offset+stripeBytes, len(buf.Data))])
	}
	return resp, nil
}

// beginStripedRead returns the striped read of a request. The first request begins it.
func (s *Store) beginStripedRead(id transferID, req *readStripeRequest) *stripedRead {
	s.lock.Lock()
	l := s.stripedReads[id]
	known := l != nil
	if !known {
		l = &stripedRead{stored: rt.NewFuture[*Buffer](s.env), served: rt.NewFuture[struct{}](s.env),
			left: req.Stripes}
		s.stripedReads[id] = l
	}
	s.lock.Unlock()
	if !known {
		s.group.Go("striped read", func(ctx context.Context) error {
			s.hold(ctx, id, l, req.Hash)
			return nil
		})
	}
	return l
}

// hold reads a block and keeps it for its striped read. The entry stays until all stripes were requested, or
// none can be any more. So a late request fails, and does not begin another striped read.
func (s *Store) hold(ctx context.Context, id transferID, l *stripedRead, h Hash) {
	buf, err := s.readStriped(ctx, h)
	l.stored.Set(buf, err)
	if err == nil {
		s.awaitServed(ctx, l, stripedReadMax)
	}
	s.lock.Lock()
	l.released = true
	s.lock.Unlock()
	if buf != nil {
		buf.Release()
	}
	s.awaitServed(ctx, l, getTimeout)
	s.lock.Lock()
	delete(s.stripedReads, id)
	s.lock.Unlock()
}

func (s *Store) readStriped(ctx context.Context, h Hash) (*Buffer, error) {
	ctx, cancel := s.env.WithTimeout(ctx, stripedReadMax)
	defer cancel()
	buf, err := s.serving.acquire(ctx)
	if err != nil {
		return nil, err
	}
	buf.Data, err = s.stored(ctx, h, buf.Data[:0])
	s.reportUnreadable(h, err)
	return buf, err
}

// awaitServed waits until all stripes were requested, at most for the given time.
func (s *Store) awaitServed(ctx context.Context, l *stripedRead, most time.Duration) {
	ctx, cancel := s.env.WithTimeout(ctx, most)
	defer cancel()
	_, _ = l.served.Get(ctx)
}

// countStripe counts a requested stripe. It retains the buffer for it, unless that was released, and reports
// whether it did.
func (s *Store) countStripe(l *stripedRead, buf *Buffer) (ok bool) {
	s.lock.Lock()
	if ok = buf != nil && !l.released; ok {
		buf.Retain()
	}
	l.left--
	last := l.left <= 0
	s.lock.Unlock()
	if last {
		l.served.Set(struct{}{}, nil)
	}
	return ok
}

// receiveStripes fetches all stripes of a block in parallel, up to most bytes, and assembles them in buf.
func (s *Store) receiveStripes(ctx context.Context, h Hash, from rt.NodeID, most int, buf *Buffer,
	arrived *atomic.Int64) ([]byte, error) {
	dst := buf.Data[:0]
	n := stripes(most)
	transfer := s.env.Rand("block/transfer").Uint64()
	reqs := make([]*readStripeRequest, n)
	for i := range reqs {
		reqs[i] = &readStripeRequest{Hash: h, Transfer: transfer, Stripes: n, Offset: i * stripeBytes}
	}
	size := -1
	err := methodReadStripe.CallWide(ctx, s.endpoint, from, reqs, func(i int, resp *readStripeResponse) (bool,
		error) {
		if size < 0 {
			size = resp.Size
		}
		off := i * stripeBytes
		if resp.Size != size || size > min(most, cap(dst)) ||
			len(resp.Data) != max(min(stripeBytes, size-off), 0) {
			return false, fmt.Errorf("block %v: stripe at %d of %d bytes, %d long: %w", h, off, resp.Size,
				len(resp.Data), ErrCorrupt)
		}
		copy(dst[off:cap(dst)], resp.Data)
		arrived.Add(int64(len(resp.Data)))
		return false, nil
	})
	if err != nil {
		return nil, err
	}
	s.env.Count("block_pieces_total", float64(n))
	s.env.Sometimes("block fetched in pieces", true)
	return dst[:size], nil
}
