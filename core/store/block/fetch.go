package block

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
)

const (
	// getTimeout is the timeout for fetching one block from one replica over a fast link.
	getTimeout = 60 * time.Second
	// hedgeSlack is added to a replica's usual round-trip time to give the hedge delay. A fetch that makes no
	// progress within that delay is hedged.
	hedgeSlack = 150 * time.Millisecond
)

// fetchCall is the state of one block fetch from one replica.
type fetchCall struct {
	buf       *Buffer // set before the call starts
	started   time.Duration
	bytesSeen int64 // total bytes received from the replica at the last progress check
}

// markFetchStart records the start time and initial byte count of a fetch from a replica.
func (s *Store) markFetchStart(c *fetchCall, from rt.NodeID) {
	c.started = s.env.Now()
	c.bytesSeen, _ = s.transferStats(from)
}

// Get fetches and verifies a block, asking first the replica expected to be fastest. It tries the next
// replica if one fails. If a buffer is free, it also sends a hedged request when a replica is unresponsive or
// slower than usual. An erasure-coded block is decoded from the fragments of several replicas. size is an upper
// bound on the content's size. The caller must release the buffer.
//
// Errors: *quorum.Error if no replica delivered the block, wrapping ErrTooFewFragments if some fragments were
// found; rpc.ErrOverloaded; the context's error.
func (s *Store) Get(ctx context.Context, h Hash, size int64) (*Buffer, error) {
	return s.Read(ctx, h, size, ReadOptions{})
}

// readCopy reads a block from one replica, as described at Get. It returns errFragment as soon as a replica sends a
// fragment.
func (s *Store) readCopy(ctx context.Context, view migration.View, h Hash, size int64) (_ *Buffer, err error) {
	nodes := s.orderForRead(view.Targets())
	calls := make([]fetchCall, len(nodes))
	if calls[0].buf, err = s.reading.acquire(ctx); err != nil {
		return nil, err
	}
	s.markFetchStart(&calls[0], nodes[0])
	priority := rpc.PriorityOf(ctx)
	round := quorum.StartRound(s.quorum, nodes, 1, s.transferTimeout(nodes, getTimeout, min(size, SizeMax)),
		func(ctx context.Context, from rt.NodeID) (*Buffer, error) {
			ctx = rpc.WithPriority(ctx, priority)
			return s.fetchInto(ctx, h, from, size, calls[slices.Index(nodes, from)].buf)
		})
	defer s.closeFetchRound(round)
	e := &quorum.Error{Op: "read", Subject: fmt.Sprintf("block %v", h), Need: 1, Of: len(nodes)}
	for asked := 1; ; {
		reply, err := round.Next(ctx, s.topology.HedgeDelay(nodes[asked-1:asked])+hedgeSlack)
		switch {
		case errors.Is(err, rt.ErrTimeout):
			if asked == len(nodes) || s.isProgressing(nodes[asked-1], &calls[asked-1]) {
				continue
			}
			if calls[asked].buf = s.reading.tryAcquire(ctx); calls[asked].buf == nil {
				continue // no buffer is free for a hedged request
			}
			s.env.Sometimes("block read hedged", true)
			s.env.Count("block_hedges_total", 1)
		case errors.Is(err, quorum.ErrAllAnswered):
			s.quorum.CountFailure("read")
			return nil, e
		case err != nil:
			return nil, err
		case reply.Err == nil || errors.Is(reply.Err, errFragment):
			return reply.Value, reply.Err
		default:
			e.Causes = append(e.Causes, quorum.ReplicaCause{Node: s.topology.Describe(reply.Node), Err: reply.Err})
			if asked == len(nodes) {
				continue
			}
			if calls[asked].buf, err = s.reading.acquire(ctx); err != nil {
				return nil, err
			}
		}
		s.markFetchStart(&calls[asked], nodes[asked])
		asked++
		round.CallNext()
	}
}

// transferTimeout extends a timeout by the time that size bytes may take on the slowest link to one of the nodes.
func (s *Store) transferTimeout(nodes []rt.NodeID, base time.Duration, size int64) time.Duration {
	timeout := base
	for _, id := range nodes {
		if size > smallBlockMax && id != s.env.Self() {
			timeout = max(timeout, s.endpoint.ExtendTimeout(id, base, size))
		}
	}
	return timeout
}

// isProgressing reports whether a fetch is still within the replica's usual transfer time and bytes have
// arrived from the replica since the last check. The bytes may belong to this block or to an earlier one.
// On a paced or limited link the transfer time depends on the other traffic, so any progress is enough.
func (s *Store) isProgressing(from rt.NodeID, c *fetchCall) bool {
	arrived, usual := s.transferStats(from)
	progressed := arrived > c.bytesSeen
	c.bytesSeen = arrived
	return progressed && (usual == 0 || s.env.Now()-c.started < usual || s.endpoint.InboundRate(from) != 0)
}

// closeFetchRound cancels the remaining fetches of a block from its replicas, and releases the buffers of
// late responses.
func (s *Store) closeFetchRound(round *quorum.Round[*Buffer]) {
	round.Close()
	round.DrainReplies(func(late *Buffer) { late.Release() })
}

// fetchInto reads a block from one node into buf, verifies it, and returns buf. It releases buf on error.
func (s *Store) fetchInto(ctx context.Context, h Hash, from rt.NodeID, size int64, buf *Buffer) (*Buffer, error) {
	filled := false
	source, started := s.beginFetch(from)
	defer func() {
		s.endFetch(source, started, filled)
		if !filled {
			buf.Release()
		}
	}()
	stored, err := s.readStoredFrom(ctx, h, from, size, buf, source)
	if err == nil {
		buf.Data, err = s.codecs.decodeStored(ctx, stored, h, buf.mem)
	}
	if errors.Is(err, ErrCorrupt) {
		s.logCorruptReply(from, err)
	}
	if err != nil {
		if from == s.env.Self() {
			s.reportUnreadable(h, err)
		}
		return nil, err
	}
	filled = true
	return buf, nil
}

// readStoredFrom reads a block's stored form into buf, from the local disk or from another node.
func (s *Store) readStoredFrom(ctx context.Context, h Hash, from rt.NodeID, size int64, buf *Buffer,
	source *sourceStats) ([]byte, error) {
	if from == s.env.Self() {
		return s.readStored(ctx, h, buf.Data[:0])
	}
	return s.receiveStored(ctx, h, from, size, buf, &source.received)
}

func (s *Store) logCorruptReply(from rt.NodeID, err error) {
	s.env.Error("a replica returned a corrupt block", "node", s.topology.Describe(from), "err", err)
	s.env.Count("block_damaged_total", 1)
	s.env.Sometimes("replica delivered a damaged block", true)
}

// receiveStored fetches a block's stored form from another node. It uses a striped read if the node is
// distant and enough parallel connections are free, and otherwise a single call.
func (s *Store) receiveStored(ctx context.Context, h Hash, from rt.NodeID, size int64, buf *Buffer,
	arrived *atomic.Int64) ([]byte, error) {
	maxLen := int(min(size, SizeMax)) + trailerLen
	if s.useStripes(from, stripeCount(maxLen), s.endpoint.InboundRate) {
		stored, err := s.receiveStripes(ctx, h, from, maxLen, buf, arrived)
		if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrRemote) || errors.Is(err, ErrCorrupt) {
			return stored, err
		}
		s.env.Sometimes("a block's lanes failed it", true)
	}
	_, body, err := methodGet.CallBody(ctx, s.endpoint, from, &getRequest{Hash: h}, rpc.Body{})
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
				return nil, fmt.Errorf("more than %d bytes: %w", cap(dst), ErrCorrupt)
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
