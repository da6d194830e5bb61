package block

import (
	"context"
	"errors"
	"io"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// handlePut verifies and stores a block that another node sends.
func (s *Store) handlePut(ctx context.Context, from rt.NodeID, req *putRequest, body io.Reader) (*putResponse,
	rpc.Body, error) {
	buf, err := s.inbound.acquire(ctx)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	defer buf.Release()
	stored, err := readAllBounded(buf.Data[:0], body)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	resp, err := s.receiveBlock(ctx, from, req, stored)
	return resp, rpc.Body{}, err
}

// receiveBlock verifies and stores a block that has arrived from another node, and queues the copies that this
// node is asked to forward.
func (s *Store) receiveBlock(ctx context.Context, from rt.NodeID, req *putRequest, stored []byte) (*putResponse,
	error) {
	if err := s.codecs.verifyStored(ctx, stored, req.Hash); err != nil {
		return nil, err
	}
	if err := s.learnLayout(ctx, from, req.Plan); err != nil {
		return nil, err
	}
	s.recordCoordinator(req.Hash, from)
	held, err := s.storeLocal(ctx, req.Hash, stored, func() {}, req.Ref, req.Plan)
	if err != nil {
		return nil, err
	}
	return &putResponse{Forwarding: s.forwarder.accept(from, req, len(stored)), Held: held}, nil
}

func (s *Store) handleRefer(ctx context.Context, from rt.NodeID, req *putRequest) (*putResponse, error) {
	if err := s.learnLayout(ctx, from, req.Plan); err != nil {
		return nil, err
	}
	held, err := s.addReferenceLocal(ctx, req)
	return &putResponse{Held: held}, err
}

// handleGet sends a block's stored form, which the receiver verifies. For resync requests this node verifies
// it too; otherwise only the receiver would notice a corrupt copy, and surveys would count that copy forever.
func (s *Store) handleGet(ctx context.Context, _ rt.NodeID, req *getRequest, _ io.Reader) (*getResponse,
	rpc.Body, error) {
	from := s.serving
	if req.Resync {
		from = s.resyncServing
	}
	buf, err := from.acquire(ctx)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	stored, err := s.readStored(ctx, req.Hash, buf.Data[:0])
	if err == nil && req.Resync {
		err = s.codecs.verifyStored(ctx, stored, req.Hash)
	}
	if err != nil {
		buf.Release()
		if s.reportUnreadable(req.Hash, err); req.Resync && errors.Is(err, ErrNotFound) {
			s.reportCorruption(req.Hash) // a survey told the caller that this node has the block
		}
		return nil, rpc.Body{}, err
	}
	return nil, rpc.ReaderBody(&bufferBody{buf: buf, rest: stored}), nil
}

// bufferBody is an RPC response body backed by a Buffer. Close releases the buffer.
type bufferBody struct {
	buf  *Buffer
	rest []byte
}

// Read implements io.Reader.
func (s *bufferBody) Read(p []byte) (int, error) {
	if len(s.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// Close implements io.Closer.
func (s *bufferBody) Close() error {
	if s.buf != nil {
		s.buf.Release()
		s.buf, s.rest = nil, nil
	}
	return nil
}
