package block

import (
	"context"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// stripeBytes is how much of a block goes over one connection. With its envelope, and a key of any
	// length, it fits the initial congestion window: 10 segments of 1460 bytes, TLS records of 1400.
	stripeBytes = 13 << 10
	// farRTT is the least distance of a far node, to which blocks are sent in stripes. Below it, a few more
	// round trips are cheap. A near node that is busy is not far.
	farRTT = 10 * time.Millisecond
	// outboundMax is how many bytes of blocks may be on their way to a node for the next block to be sent in
	// stripes: what a line of 200 Mbit/s carries in 100 ms. Stripes help on an idle line. On a busy one,
	// objects of 64 MiB arrive sooner if most blocks are sent whole (experiments/latency/real).
	outboundMax = 5 << 19
)

// stripeRequest carries a stripe of a block's stored form. All stripes of a transfer are sent at once, each
// over a connection of its own, so they arrive in any order.
type stripeRequest struct {
	Hash     Hash           `cbor:"1,keyasint"`
	Transfer uint64         `cbor:"2,keyasint"` // chosen by the sender
	Size     int            `cbor:"3,keyasint"` // of the whole
	Offset   int            `cbor:"4,keyasint"`
	Data     []byte         `cbor:"5,keyasint"`
	Ref      *replica.Row   `cbor:"6,keyasint,omitempty"` // with the first stripe
	Plan     migration.Plan `cbor:"7,keyasint,omitzero"`
}

// methodStripe goes from a coordinator far away to a replica of a block: it brings one stripe of a block that
// is sent over several connections.
var methodStripe = rpc.NewMethod[stripeRequest, putResponse]("block.piece", rpc.Bulk)

// stripes is the number of stripes of a stored form of that size.
func stripes(size int) int { return (size + stripeBytes - 1) / stripeBytes }

// useStripes reports whether to transfer a block in that many stripes. It opens missing connections in the
// background.
func (s *Store) useStripes(peer rt.NodeID, n int) bool {
	return n > 1 && s.far(peer) && s.endpoint.ParallelConns(peer, n) >= n
}

func (s *Store) far(peer rt.NodeID) bool {
	rtt, ok := s.endpoint.RTT(peer)
	return ok && rtt.Least >= farRTT
}

func (s *Store) sendStripes(ctx context.Context, to rt.NodeID, h Hash, raw []byte, ref replica.Row,
	p migration.Plan) error {
	transfer := s.env.Rand("block/transfer").Uint64()
	var reqs []*stripeRequest
	for off := 0; off < len(raw); off += stripeBytes {
		reqs = append(reqs, &stripeRequest{Hash: h, Transfer: transfer, Size: len(raw), Offset: off, Plan: p,
			Data: raw[off:min(off+stripeBytes, len(raw))]})
	}
	reqs[0].Ref = &ref
	s.env.Count("block_pieces_total", float64(len(reqs)))
	s.env.Sometimes("block sent in pieces", true)
	// The receiver answers once, for the whole block.
	return methodStripe.CallWide(ctx, s.endpoint, to, reqs,
		func(int, *putResponse) (enough bool, err error) { return true, nil })
}

// transferID identifies a transfer at its receiver.
type transferID struct {
	from rt.NodeID
	id   uint64
}

// transfer is a block that arrives in stripes. The calls that bring them wait for the last one, which stores
// the block and alone answers, for all. So the transfer lives as long as one of its calls, and its sender
// cancels all or none.
type transfer struct {
	hash  Hash
	size  int
	users int // calls in progress; under Store.lock, like all below
	seen  []bool
	left  int // bytes that have not arrived
	ref   replica.Row

	buf    *rt.Future[*Buffer]
	result *rt.Future[struct{}]
}

// handleStripe receives a stripe. The last one stores the block.
func (s *Store) handleStripe(ctx context.Context, from rt.NodeID, req *stripeRequest) (*putResponse, error) {
	if err := req.check(); err != nil {
		return nil, err
	}
	id := transferID{from, req.Transfer}
	t, first := s.joinTransfer(id, req)
	defer s.leaveTransfer(id, t)
	if first {
		t.buf.Set(s.inbound.acquire(ctx))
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
		if _, err = t.result.Get(ctx); t.result.Done() {
			err = rpc.ErrUnanswered
		}
		return nil, err
	}
	stored := buf.Data[:t.size]
	if err = s.codecs.verify(ctx, stored, t.hash); err == nil {
		err = s.keep(ctx, t.hash, stored, func() {}, t.ref, req.Plan)
	}
	t.result.Set(struct{}{}, err)
	return nil, err
}

// check refuses a request that no correct sender makes.
func (r *stripeRequest) check() error {
	if r.Size <= 0 || r.Size > SizeMax+trailer || r.Offset < 0 || r.Offset%stripeBytes != 0 ||
		r.Offset >= r.Size || len(r.Data) != min(stripeBytes, r.Size-r.Offset) ||
		(r.Ref != nil) != (r.Offset == 0) {
		return fmt.Errorf("stripe at %d of %d bytes, %d long: %w", r.Offset, r.Size, len(r.Data),
			rpc.ErrMalformed)
	}
	return nil
}

// joinTransfer adds a call to its transfer, and reports whether it is the first.
func (s *Store) joinTransfer(id transferID, req *stripeRequest) (t *transfer, first bool) {
	s.lock.Lock()
	defer s.lock.Unlock()
	if t = s.transfers[id]; t == nil {
		first = true
		t = &transfer{hash: req.Hash, size: req.Size, left: req.Size,
			seen: make([]bool, stripes(req.Size)),
			buf:  rt.NewFuture[*Buffer](s.env), result: rt.NewFuture[struct{}](s.env)}
		s.transfers[id] = t
	}
	t.users++
	return t, first
}

// addStripe copies a stripe into the buffer and reports whether it was the last one.
func (s *Store) addStripe(t *transfer, buf *Buffer, req *stripeRequest) (last bool, err error) {
	s.lock.Lock()
	i := req.Offset / stripeBytes
	bad := t.hash != req.Hash || t.size != req.Size || t.seen[i]
	if !bad {
		t.seen[i] = true
	}
	s.lock.Unlock()
	if bad {
		return false, fmt.Errorf("stripe at %d came twice, or with another block: %w", req.Offset,
			rpc.ErrMalformed)
	}
	copy(buf.Data[req.Offset:t.size], req.Data)
	s.lock.Lock()
	defer s.lock.Unlock()
	if t.left -= len(req.Data); req.Ref != nil {
		t.ref = *req.Ref
	}
	return t.left == 0, nil
}

// leaveTransfer removes a call from its transfer. The last one releases the memory.
func (s *Store) leaveTransfer(id transferID, t *transfer) {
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
	if buf, err := t.buf.Get(s.env.Background()); err == nil {
		buf.Release()
	}
}
