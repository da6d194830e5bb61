package block

import (
	"context"
	"errors"
	"io"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// handlePut verifies and stores a block that another node sends.
func (s *Store) handlePut(ctx context.Context, _ rt.NodeID, req *putRequest, body io.Reader) (*putResponse,
	rpc.Body, error) {
	buf, err := s.inbound.acquire(ctx)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	defer buf.Release()
	stored, err := readAll(buf.Data[:0], body)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	if err := s.codecs.verify(ctx, stored, req.Hash); err != nil {
		return nil, rpc.Body{}, err
	}
	return nil, rpc.Body{}, s.keep(ctx, req.Hash, stored, func() {}, req.Ref, req.Plan)
}

func (s *Store) handleRefer(ctx context.Context, _ rt.NodeID, req *putRequest) (*putResponse, error) {
	return nil, s.refer(ctx, req.Hash, req.Ref, req.Plan)
}

// handleGet sends the stored form of a block; the receiver verifies it. For resync, this node verifies it
// first: else a damaged copy would be counted as a copy for ever, since only the receiver would notice.
func (s *Store) handleGet(ctx context.Context, _ rt.NodeID, req *getRequest, _ io.Reader) (*getResponse,
	rpc.Body, error) {
	from := s.serving
	if req.Heal {
		from = s.helping
	}
	buf, err := from.acquire(ctx)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	stored, err := s.stored(ctx, req.Hash, buf.Data[:0])
	if err == nil && req.Heal {
		err = s.codecs.verify(ctx, stored, req.Hash)
	}
	if err != nil {
		buf.Release()
		if s.reportUnreadable(req.Hash, err); req.Heal && errors.Is(err, ErrNotFound) {
			s.reportCorruption(req.Hash) // the sender learned from a survey that the block is present
		}
		return nil, rpc.Body{}, err
	}
	return nil, rpc.Stream(&sending{buf: buf, rest: stored}), nil
}

// sending is the body of an answer. Close releases its memory.
type sending struct {
	buf  *Buffer
	rest []byte
}

// Read implements io.Reader.
func (s *sending) Read(p []byte) (int, error) {
	if len(s.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// Close implements io.Closer.
func (s *sending) Close() error {
	if s.buf != nil {
		s.buf.Release()
		s.buf, s.rest = nil, nil
	}
	return nil
}
