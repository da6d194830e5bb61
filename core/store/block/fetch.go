package block

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// getTimeout bounds the fetch of one block from one replica.
	getTimeout = 60 * time.Second
	// transferTime is added to the usual round trip. A fetch that has delivered nothing more in that time is
	// hedged.
	transferTime = 150 * time.Millisecond
)

// fetchCall is the call for a block to one replica.
type fetchCall struct {
	buf     *Buffer // set before the call starts
	started time.Duration
	seen    int64 // bytes that had arrived from the replica at the last check
}

// start records the start of a call to a replica.
func (s *Store) start(c *fetchCall, from rt.NodeID) {
	c.started = s.env.Now()
	c.seen, _ = s.arrivedFrom(from)
}

// Get fetches a block, verified, from the replica that should deliver it soonest. It asks the next one when a
// replica fails. It also does so, if memory is free, when a replica is silent or slower than usual (hedged
// read). size is an upper bound of the content's size. The caller releases the buffer.
//
// Errors: *quorum.Error if no replica delivered it; rpc.ErrOverloaded, that of ctx.
func (s *Store) Get(ctx context.Context, h Hash, size int64) (*Buffer, error) {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return nil, err
	}
	nodes := s.order(view.Targets())
	calls := make([]fetchCall, len(nodes))
	if calls[0].buf, err = s.reading.acquire(ctx); err != nil {
		return nil, err
	}
	s.start(&calls[0], nodes[0])
	round := quorum.Start(s.quorum, nodes, 1, getTimeout,
		func(ctx context.Context, from rt.NodeID) (*Buffer, error) {
			return s.fill(ctx, h, from, size, calls[slices.Index(nodes, from)].buf)
		})
	defer s.closeRound(round)
	e := &quorum.Error{Op: "read", Subject: fmt.Sprintf("block %v", h), Need: 1, Of: len(nodes)}
	for asked := 1; ; {
		reply, err := round.Next(ctx, s.topology.HedgeDelay(nodes[asked-1:asked])+transferTime)
		switch {
		case errors.Is(err, rt.ErrTimeout):
			if asked == len(nodes) || s.arriving(nodes[asked-1], &calls[asked-1]) {
				continue
			}
			if calls[asked].buf = s.reading.tryAcquire(ctx); calls[asked].buf == nil {
				continue // no memory for a second copy
			}
			s.env.Sometimes("block read hedged", true)
			s.env.Count("block_hedges_total", 1)
		case errors.Is(err, quorum.ErrAllAnswered):
			s.quorum.Missed("read")
			return nil, e
		case err != nil:
			return nil, err
		case reply.Err == nil:
			return reply.Value, nil
		default:
			e.Causes = append(e.Causes, quorum.Cause{Node: s.topology.Describe(reply.Node), Err: reply.Err})
			if asked == len(nodes) {
				continue
			}
			if calls[asked].buf, err = s.reading.acquire(ctx); err != nil {
				return nil, err
			}
		}
		s.start(&calls[asked], nodes[asked])
		asked++
		round.More()
	}
}

// arriving reports whether the block has not yet taken longer than usual, and bytes still arrive from its
// replica. Those may be of this block or of one before it.
func (s *Store) arriving(from rt.NodeID, c *fetchCall) bool {
	arrived, usual := s.arrivedFrom(from)
	comes := arrived > c.seen
	c.seen = arrived
	return comes && (usual == 0 || s.env.Now()-c.started < usual)
}

// closeRound cancels a round of Gets and releases the buffers of late answers.
func (s *Store) closeRound(round *quorum.Round[*Buffer]) {
	round.Close()
	round.Drain(func(late *Buffer) { late.Release() })
}

// fill reads a block from one node into buf, verified, and returns buf. It releases buf on an error.
func (s *Store) fill(ctx context.Context, h Hash, from rt.NodeID, size int64, buf *Buffer) (*Buffer, error) {
	filled := false
	source, departed := s.beginFetch(from)
	defer func() {
		s.endFetch(source, departed, filled)
		if !filled {
			buf.Release()
		}
	}()
	var stored []byte
	var err error
	if from == s.env.Self() {
		stored, err = s.stored(ctx, h, buf.Data[:0])
	} else {
		stored, err = s.receive(ctx, h, from, size, buf, &source.arrived)
	}
	if err == nil {
		buf.Data, err = s.codecs.content(ctx, stored, h, buf.mem)
	}
	if errors.Is(err, ErrCorrupt) {
		s.env.Error("a replica delivered a damaged block", "node", s.topology.Describe(from), "err", err)
		s.env.Count("block_damaged_total", 1)
		s.env.Sometimes("replica delivered a damaged block", true)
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

// receive fetches a block's stored form from another node: in stripes if the node is far and enough parallel
// connections are free, else whole.
func (s *Store) receive(ctx context.Context, h Hash, from rt.NodeID, size int64, buf *Buffer,
	arrived *atomic.Int64) ([]byte, error) {
	if most := int(min(size, SizeMax)) + trailer; s.useStripes(from, stripes(most)) {
		stored, err := s.receiveStripes(ctx, h, from, most, buf, arrived)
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
	return readAll(buf.Data[:0], progress{body, arrived})
}

// progress counts the bytes that a reader returns.
type progress struct {
	io.Reader
	n *atomic.Int64
}

// Read implements io.Reader.
func (p progress) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	p.n.Add(int64(n))
	return n, err
}

// readAll reads a stored block into dst, up to its capacity.
func readAll(dst []byte, r io.Reader) ([]byte, error) {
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
