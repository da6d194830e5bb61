package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// getTimeout is the timeout for fetching one block from one replica over a fast link.
	getTimeout = 60 * time.Second
	// hedgeSlack is added to a replica's usual round-trip time to give the hedge delay. A fetch that makes no
	// progress within that delay is hedged.
	hedgeSlack = 150 * time.Millisecond
)

// Fetcher reads blocks from the nodes that hold them, for clients and for repairs.
type Fetcher struct {
	Config
	links      *Links
	reading    *local.BufferPool // downloads that this node coordinates
	gathering  *local.BufferPool // fragments being fetched
	assembling *rt.Semaphore     // fragments that downloads are fetching
	ranges     *rangeCache
}

// readCopy reads a block from one replica, as described at Read. It returns ErrFragment as soon as a replica sends a
// fragment.
func (f *Fetcher) readCopy(ctx context.Context, view migration.View, h local.Hash,
	size int64) (*local.Buffer, error) {
	replicas := f.links.orderForRead(view.Targets())
	buf, err := f.readCopyFrom(ctx, replicas, h, size)
	if _, allFailed := errors.AsType[*quorum.Error](err); !allFailed {
		return buf, err
	}

	// Replicas that are full leave their blocks with the former ones. Those are asked separately, so that they get no
	// hedged requests, and do not appear in the error.
	if others := f.withOtherMembers(replicas)[len(replicas):]; len(others) > 0 {
		buf, err := f.readCopyFrom(ctx, f.links.orderForRead(others), h, size)
		if _, allFailed := errors.AsType[*quorum.Error](err); !allFailed {
			f.Env.Sometimes("a block was read from a former replica", err == nil)
			return buf, err
		}
	}
	f.Quorum.CountFailure("read")
	return nil, err
}

// readCopyFrom is like readCopy, but asks only the given nodes, in their order.
func (f *Fetcher) readCopyFrom(ctx context.Context, nodes []rt.NodeID, h local.Hash,
	size int64) (_ *local.Buffer, err error) {
	read := f.newHedgedRead(nodes)
	if read.calls[0].buf, err = f.reading.Acquire(ctx); err != nil {
		return nil, err
	}
	read.prepare = func(call *fetchCall, isHedge bool) (_ bool, err error) {
		// A hedge never waits for memory, because this read already holds a buffer of the same pool (invariant 12).
		// A failed fetch has released its buffer, so its replacement may wait.
		if isHedge {
			call.buf = f.reading.TryAcquire(ctx)
			f.Env.Sometimes("block read hedged", call.buf != nil)
		} else {
			call.buf, err = f.reading.Acquire(ctx)
		}
		return call.buf != nil, err
	}
	read.start(ctx, f.links.transferTimeout(nodes, getTimeout, min(size, local.SizeMax)),
		func(ctx context.Context, call *fetchCall) (*local.Buffer, error) {
			return f.fetchCopy(ctx, h, call, size)
		})
	defer read.close()

	var causes []quorum.ReplicaCause
	for {
		reply, err := read.nextReply(ctx, 1)
		switch {
		case errors.Is(err, quorum.ErrAllAnswered):
			return nil, &quorum.Error{
				Op:      "read",
				Subject: fmt.Sprintf("block %v", h),
				Need:    1,
				Of:      len(nodes),
				Causes:  causes,
			}
		case err != nil:
			return nil, err
		case reply.Err == nil || errors.Is(reply.Err, local.ErrFragment):
			// If one replica has a fragment, the others probably do too, so the caller starts again with several at
			// once.
			return reply.Value, reply.Err
		}
		causes = append(causes, quorum.ReplicaCause{Node: f.Topology.Describe(reply.Node), Err: reply.Err})
	}
}

// fetchCopy reads a block into the call's buffer, verifies it, and returns the buffer. It releases it on error.
func (f *Fetcher) fetchCopy(ctx context.Context, h local.Hash, call *fetchCall, size int64) (*local.Buffer, error) {
	from := call.from
	buf := call.buf
	filled := false
	defer func() {
		if !filled {
			buf.Release()
		}
	}()

	stored, err := f.readStoredFrom(ctx, h, call, size, buf)
	if err == nil {
		buf.Data, err = f.Local.Codec.DecodeStored(ctx, stored, h, buf.Scratch())
	}
	if errors.Is(err, local.ErrCorrupt) {
		f.logCorruptReply(from, err)
	}
	if err != nil {
		if from == f.Env.Self() {
			f.Local.ReportUnreadable(h, err)
		}
		return nil, err
	}
	filled = true
	return buf, nil
}

// readStoredFrom reads a block's stored form into buf, from the local disk or from another node.
func (f *Fetcher) readStoredFrom(ctx context.Context, h local.Hash, call *fetchCall, size int64,
	buf *local.Buffer) (stored []byte, err error) {
	if call.from == f.Env.Self() {
		return f.Local.ReadStored(ctx, h, buf.Data[:0])
	}
	isBusy := f.links.beginFetch(call, int(min(size, local.SizeMax))+local.TrailerLen)
	defer func() { f.links.endFetch(call, len(stored)) }()
	if conns := f.links.connsForFetch(call); !isBusy && f.links.awaitConns(ctx, call.from, call.sizeMax, conns) {
		if stored, err = f.receiveStripes(ctx, h, call, conns, buf.Data[:0]); f.links.isFinal(ctx, call.from, err) {
			return stored, err
		}
	}
	return f.receiveWhole(ctx, &getRequest{Hash: h}, call, buf.Data[:0])
}

func (f *Fetcher) logCorruptReply(from rt.NodeID, err error) {
	f.Env.Error("a replica returned a corrupt block", "node", f.Topology.Describe(from), "err", err)
	f.Env.Count("block_corrupt_total", 1)
	f.Env.Sometimes("replica delivered a damaged block", true)
}

// receiveWhole fetches a block's stored form into dst, in a single call.
func (f *Fetcher) receiveWhole(ctx context.Context, req *getRequest, call *fetchCall, dst []byte) ([]byte, error) {
	_, body, err := methodGet.CallBody(ctx, f.Endpoint, call.from, req, rpc.Body{})
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return readAllBounded(dst, byteCountingReader{body, &call.source.received})
}

// byteCountingReader adds the number of bytes read to a shared counter.
type byteCountingReader struct {
	io.Reader
	n *atomic.Int64
}

// Read implements io.Reader.
func (r byteCountingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.n.Add(int64(n))
	return n, err
}

// readAllBounded reads a stored block into the capacity of dst. It returns ErrCorrupt if the block exceeds it.
func readAllBounded(dst []byte, r io.Reader) ([]byte, error) {
	n, err := rpc.ReadBody(r, dst[:cap(dst)])
	if errors.Is(err, rpc.ErrTooLarge) {
		return nil, fmt.Errorf("more than %d bytes: %w", cap(dst), local.ErrCorrupt)
	}
	return dst[:n], err
}

type getRequest struct {
	Hash local.Hash `cbor:"1,keyasint"`
	// Resync marks a background request for which no client is waiting.
	Resync bool `cbor:"2,keyasint,omitempty"`
}

type getResponse struct{}
