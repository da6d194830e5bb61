package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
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
	env        rt.Env
	local      *local.Store
	topology   Topology
	quorum     *quorum.RoundRunner
	endpoint   *rpc.Endpoint
	group      *rt.Group
	links      *Links
	reading    *local.BufferPool // downloads that this node coordinates
	gathering  *local.BufferPool // fragments being fetched
	assembling *rt.Semaphore     // fragments that downloads are fetching

	lock       rt.Locker
	rangeCache []cachedBlock // oldest first; guarded by lock
	// repairFetches counts the copies that repairs are fetching from each node. It is guarded by lock.
	repairFetches map[rt.NodeID]int
}

// fetchCall is the state of one block fetch from one replica.
type fetchCall struct {
	buf       *local.Buffer // set before the call starts
	started   time.Duration
	bytesSeen int64 // total bytes received from the replica at the last progress check
}

// readCopy reads a block from one replica, as described at Read. It returns ErrFragment as soon as a replica sends a
// fragment.
func (f *Fetcher) readCopy(ctx context.Context, view migration.View, h local.Hash,
	size int64) (_ *local.Buffer, err error) {
	nodes := f.links.orderForRead(view.Targets())
	calls := make([]fetchCall, len(nodes))
	if calls[0].buf, err = f.reading.Acquire(ctx); err != nil {
		return nil, err
	}
	f.links.markFetchStart(&calls[0], nodes[0])
	priority := rpc.PriorityOf(ctx)
	round := quorum.StartRound(f.quorum, nodes, 1, f.links.transferTimeout(nodes, getTimeout, min(size, local.SizeMax)),
		func(ctx context.Context, from rt.NodeID) (*local.Buffer, error) {
			ctx = rpc.WithPriority(ctx, priority)
			return f.fetchInto(ctx, h, from, size, calls[slices.Index(nodes, from)].buf)
		})
	defer f.closeFetchRound(round)

	// Each case returns, keeps waiting, or acquires a buffer so that the next replica is asked below.
	e := &quorum.Error{Op: "read", Subject: fmt.Sprintf("block %v", h), Need: 1, Of: len(nodes)}
	for asked := 1; ; {
		reply, err := round.Next(ctx, f.topology.HedgeDelay(nodes[asked-1:asked])+hedgeSlack)
		switch {
		case errors.Is(err, rt.ErrTimeout):
			// A hedge never waits for memory, because this read already holds a buffer of the same pool (invariant
			// 12).
			if asked == len(nodes) || f.links.isProgressing(nodes[asked-1], &calls[asked-1]) {
				continue
			}
			if calls[asked].buf = f.reading.TryAcquire(ctx); calls[asked].buf == nil {
				continue // no buffer is free for a hedged request
			}
			f.env.Sometimes("block read hedged", true)
			f.env.Count("block_hedges_total", 1)
		case errors.Is(err, quorum.ErrAllAnswered):
			f.quorum.CountFailure("read")
			return nil, e
		case err != nil:
			return nil, err
		case reply.Err == nil || errors.Is(reply.Err, local.ErrFragment):
			// If one replica has a fragment, the others probably do too, so the caller starts again with several at
			// once.
			return reply.Value, reply.Err
		default:
			// The failed fetch has released its buffer. If no replica is left to ask, an earlier one may still
			// deliver.
			e.Causes = append(e.Causes, quorum.ReplicaCause{Node: f.topology.Describe(reply.Node), Err: reply.Err})
			if asked == len(nodes) {
				continue
			}
			if calls[asked].buf, err = f.reading.Acquire(ctx); err != nil {
				return nil, err
			}
		}

		f.links.markFetchStart(&calls[asked], nodes[asked])
		asked++
		round.CallNext()
	}
}

// closeFetchRound cancels the remaining fetches of a block from its replicas, and releases the buffers of
// late responses.
func (f *Fetcher) closeFetchRound(round *quorum.Round[*local.Buffer]) {
	round.Close()
	round.DrainReplies(func(late *local.Buffer) { late.Release() })
}

// fetchInto reads a block from one node into buf, verifies it, and returns buf. It releases buf on error.
func (f *Fetcher) fetchInto(ctx context.Context, h local.Hash, from rt.NodeID, size int64,
	buf *local.Buffer) (*local.Buffer, error) {
	filled := false
	source, started := f.links.beginFetch(from)
	defer func() {
		f.links.endFetch(source, started, filled)
		if !filled {
			buf.Release()
		}
	}()
	stored, err := f.readStoredFrom(ctx, h, from, size, buf, source)
	if err == nil {
		buf.Data, err = f.local.Codec.DecodeStored(ctx, stored, h, buf.Scratch())
	}
	if errors.Is(err, local.ErrCorrupt) {
		f.logCorruptReply(from, err)
	}
	if err != nil {
		if from == f.env.Self() {
			f.local.ReportUnreadable(h, err)
		}
		return nil, err
	}
	filled = true
	return buf, nil
}

// readStoredFrom reads a block's stored form into buf, from the local disk or from another node.
func (f *Fetcher) readStoredFrom(ctx context.Context, h local.Hash, from rt.NodeID, size int64, buf *local.Buffer,
	source *sourceStats) ([]byte, error) {
	if from == f.env.Self() {
		return f.local.ReadStored(ctx, h, buf.Data[:0])
	}
	return f.receiveStored(ctx, h, from, size, buf, &source.received)
}

func (f *Fetcher) logCorruptReply(from rt.NodeID, err error) {
	f.env.Error("a replica returned a corrupt block", "node", f.topology.Describe(from), "err", err)
	f.env.Count("block_damaged_total", 1)
	f.env.Sometimes("replica delivered a damaged block", true)
}

// receiveStored fetches a block's stored form from another node. It uses a striped read if the node is
// distant and enough parallel connections are free, and otherwise a single call.
func (f *Fetcher) receiveStored(ctx context.Context, h local.Hash, from rt.NodeID, size int64, buf *local.Buffer,
	arrived *atomic.Int64) ([]byte, error) {
	maxLen := int(min(size, local.SizeMax)) + local.TrailerLen
	if f.links.useStripes(from, stripeCount(maxLen), f.endpoint.InboundRate) {
		stored, err := f.receiveStripes(ctx, h, from, maxLen, buf, arrived)
		if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrRemote) || errors.Is(err, local.ErrCorrupt) {
			return stored, err
		}
		f.env.Sometimes("a block's lanes failed it", true)
	}
	_, body, err := methodGet.CallBody(ctx, f.endpoint, from, &getRequest{Hash: h}, rpc.Body{})
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return readAllBounded(buf.Data[:0], byteCountingReader{body, arrived})
}

// byteCountingReader adds the number of bytes read to a shared counter.
type byteCountingReader struct {
	io.Reader
	n *atomic.Int64
}

// Read implements io.Reader.
func (p byteCountingReader) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	p.n.Add(int64(n))
	return n, err
}

// readAllBounded reads a stored block into dst. It returns ErrCorrupt if the block exceeds the capacity of dst.
func readAllBounded(dst []byte, r io.Reader) ([]byte, error) {
	for {
		if len(dst) == cap(dst) {
			var more [1]byte
			switch n, err := r.Read(more[:]); {
			case n > 0:
				return nil, fmt.Errorf("more than %d bytes: %w", cap(dst), local.ErrCorrupt)
			case err == io.EOF:
				return dst, nil
			case err != nil:
				return nil, err
			}
			continue
		}
		n, err := r.Read(dst[len(dst):cap(dst)])
		dst = dst[:len(dst)+n]
		if err == io.EOF {
			return dst, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

type getRequest struct {
	Hash local.Hash `cbor:"1,keyasint"`
	// Resync marks a background request for which no client is waiting.
	Resync bool `cbor:"2,keyasint,omitempty"`
}

type getResponse struct{}
