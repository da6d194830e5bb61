package transfer

import (
	"context"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/table/replica"
)

// stripeBytes is the size of a stripe, the part of a block sent over one connection. With its envelope
// and an object key of any length, a stripe fits in TCP's initial congestion window: 10 segments of 1460
// bytes, in TLS records of 1400 bytes.
const stripeBytes = 13 << 10

// writeStripeRequest carries one stripe of a block's stored form. All stripes of a transfer are sent concurrently
// over separate connections, so they may arrive in any order.
type writeStripeRequest struct {
	Hash     local.Hash     `cbor:"1,keyasint"`
	Transfer uint64         `cbor:"2,keyasint"` // transfer ID, chosen by the sender
	Size     int            `cbor:"3,keyasint"` // size of the whole stored block
	Offset   int            `cbor:"4,keyasint"`
	Data     []byte         `cbor:"5,keyasint"`
	Ref      *replica.Row   `cbor:"6,keyasint,omitempty"` // set only in the first stripe
	Plan     migration.Plan `cbor:"7,keyasint,omitzero"`
	Forward  []rt.NodeID    `cbor:"8,keyasint,omitempty"` // see putRequest; set only in the first stripe
}

// methodWriteStripe sends one stripe of a block from a coordinator to a distant replica.
var methodWriteStripe = rpc.NewMethod[writeStripeRequest, PutResponse]("block.write_stripe", rpc.Bulk)

// stripeCount returns the number of stripes needed for size bytes.
func stripeCount(size int) int { return (size + stripeBytes - 1) / stripeBytes }

func (s *Sender) sendStripes(ctx context.Context, to rt.NodeID, req *putRequest,
	raw []byte) (resp PutResponse, err error) {
	id := s.Env.Rand("block/transfer").Uint64()
	var reqs []*writeStripeRequest
	for off := 0; off < len(raw); off += stripeBytes {
		reqs = append(reqs, &writeStripeRequest{
			Hash:     req.Hash,
			Transfer: id,
			Size:     len(raw),
			Offset:   off,
			Plan:     req.Plan,
			Data:     raw[off:min(off+stripeBytes, len(raw))],
		})
	}
	reqs[0].Ref, reqs[0].Forward = &req.Ref, req.Forward

	s.Env.Count("block_stripes_total", float64(len(reqs)))
	s.Env.Sometimes("block sent in pieces", true)

	conns := func() int { return s.links.connsForSend(to, len(raw)) }
	// The receiver responds once, for the whole block.
	err = methodWriteStripe.CallParallel(ctx, s.Endpoint, to, conns, reqs,
		func(_ int, r *PutResponse) (enough bool, err error) { resp = *r; return true, nil })
	return resp, err
}

// transferID identifies a striped transfer at the node that serves its calls.
type transferID struct {
	from rt.NodeID
	id   uint64
}

// stripedWrite is the receiver's state for a block that arrives in stripes. The call for each stripe waits
// for the last one, which stores the block and responds on behalf of all. The state therefore lives as long
// as any of its calls, and the sender cancels either all calls or none.
type stripedWrite struct {
	hash      local.Hash
	size      int
	users     int // calls in progress; this and the following fields are guarded by server.lock
	seen      []bool
	remaining int // bytes not yet received
	ref       replica.Row
	forward   []rt.NodeID

	buf    *rt.Future[*local.Buffer]
	result *rt.Future[struct{}]
}

// handleWriteStripe receives one stripe. The call that completes the block verifies and stores it.
func (s *server) handleWriteStripe(ctx context.Context, from rt.NodeID, req *writeStripeRequest) (*PutResponse, error) {
	if err := req.validate(); err != nil {
		return nil, err
	}

	// The first stripe to arrive acquires the buffer for all of them.
	id := transferID{from, req.Transfer}
	t, first := s.joinTransfer(id, req)
	defer s.leaveTransfer(id, t)
	if first {
		t.buf.Set(s.inbound.Acquire(ctx))
	}
	buf, err := t.buf.Get(ctx)
	if err != nil {
		return nil, err
	}

	last, err := s.addStripe(t, buf, req)
	switch {
	case err != nil:
		return nil, err
	case !last:
		// The sender takes any response as the outcome for the whole block, so this call must not send one. It waits
		// only to keep the buffer alive.
		_, err = t.result.Get(ctx)
		if t.result.Done() {
			err = rpc.ErrUnanswered
		}
		return nil, err
	}

	put := &putRequest{Hash: t.hash, Ref: t.ref, Plan: req.Plan, Forward: t.forward}
	resp, err := s.receiveBlock(ctx, from, put, buf, t.size)
	t.result.Set(struct{}{}, err)
	return resp, err
}

// validate rejects a stripe with an invalid size, offset or length, and requires the reference to be in
// exactly the first stripe.
func (r *writeStripeRequest) validate() error {
	if r.Size <= 0 || r.Size > local.SizeMax+local.TrailerLen || r.Offset < 0 || r.Offset%stripeBytes != 0 ||
		r.Offset >= r.Size || len(r.Data) != min(stripeBytes, r.Size-r.Offset) ||
		(r.Ref != nil) != (r.Offset == 0) {
		return fmt.Errorf("invalid stripe at offset %d of a block of %d bytes, with length %d: %w", r.Offset,
			r.Size, len(r.Data), rpc.ErrMalformed)
	}
	return nil
}

// joinTransfer registers the call for one stripe with the state of its incoming block, which the first call
// creates. It reports whether this call is the first.
func (s *server) joinTransfer(id transferID, req *writeStripeRequest) (t *stripedWrite, first bool) {
	s.lock.Lock()
	defer s.lock.Unlock()
	t = s.transfers[id]
	if t == nil {
		first = true
		t = &stripedWrite{
			hash:      req.Hash,
			size:      req.Size,
			remaining: req.Size,
			seen:      make([]bool, stripeCount(req.Size)),
			buf:       rt.NewFuture[*local.Buffer](s.Env),
			result:    rt.NewFuture[struct{}](s.Env),
		}
		s.transfers[id] = t
	}
	t.users++
	return t, first
}

// addStripe copies a stripe into the buffer and reports whether the block is now complete.
func (s *server) addStripe(t *stripedWrite, buf *local.Buffer, req *writeStripeRequest) (last bool, err error) {
	s.lock.Lock()
	i := req.Offset / stripeBytes
	bad := t.hash != req.Hash || t.size != req.Size || t.seen[i]
	if !bad {
		t.seen[i] = true
	}
	s.lock.Unlock()

	if bad {
		return false, fmt.Errorf("stripe at offset %d is a duplicate or belongs to another block: %w", req.Offset,
			rpc.ErrMalformed)
	}

	copy(buf.Data[req.Offset:t.size], req.Data)
	s.lock.Lock()
	defer s.lock.Unlock()
	t.remaining -= len(req.Data)
	if req.Ref != nil {
		t.ref, t.forward = *req.Ref, req.Forward
	}
	return t.remaining == 0, nil
}

// leaveTransfer unregisters the call for one stripe from the state of its incoming block. The last call
// releases the buffer.
func (s *server) leaveTransfer(id transferID, t *stripedWrite) {
	s.lock.Lock()
	t.users--
	last := t.users == 0
	if last {
		delete(s.transfers, id)
	}
	s.lock.Unlock()
	if !last || !t.buf.Done() {
		return
	}
	if buf, err := t.buf.Get(s.Env.Background()); err == nil {
		buf.Release()
	}
}
