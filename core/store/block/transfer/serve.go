package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// server handles the block transfers that other nodes start.
type server struct {
	Config
	transit        *transitTracker
	forwarder      *Forwarder
	inbound        *local.BufferPool                               // blocks being received from other nodes
	serving        *local.BufferPool                               // blocks being sent to other nodes
	resyncServing  *local.SizedPool                                // blocks being sent for other nodes' resync
	stretchTimeout func(time.Duration, ...rt.NodeID) time.Duration // rpc.Endpoint.StretchTimeout

	lock         rt.Locker // guards the following fields
	transfers    map[transferID]*stripedWrite
	stripedReads map[transferID]*stripedRead
}

func newServer(c Config, transit *transitTracker, f *Forwarder) *server {
	memory := c.Local.Memory
	return &server{
		Config:         c,
		stretchTimeout: c.Endpoint.StretchTimeout,
		transit:        transit,
		forwarder:      f,
		inbound:        memory.NewPool("inbound", inboundMax),
		resyncServing:  memory.NewSizedPool("resync_serving", resyncServingMax),
		serving:        memory.NewPool("serving", servingMax).WithTimeout(servingTimeout),
		lock:           c.Env.NewLock(),
		transfers:      map[transferID]*stripedWrite{},
		stripedReads:   map[transferID]*stripedRead{},
	}
}

// learnLayout fetches the layout from the sender of a write if its plan is newer than this node's layout. Under
// its outdated layout, the node might otherwise drop the reference as belonging to other nodes, after its response
// has been counted.
//
// Errors: migration.ErrSyncing if the layout could not be fetched.
func (s *server) learnLayout(ctx context.Context, from rt.NodeID, p migration.Plan) error {
	isCurrent := func() bool {
		view, _ := s.Topology.View(0) // without a layout, the version is 0
		return view.Layout >= p.Newest
	}
	if isCurrent() {
		return nil
	}
	s.Env.Sometimes("a replica learned the layout of a block write", true)
	err := s.Topology.FetchDocument(ctx, from)
	if !isCurrent() {
		return errors.Join(fmt.Errorf("%w: it lacks layout version %d", migration.ErrSyncing, p.Newest), err)
	}
	return nil
}

// handlePut verifies and stores a block that another node sends.
func (s *server) handlePut(ctx context.Context, from rt.NodeID, req *putRequest, body io.Reader) (*PutResponse,
	rpc.Body, error) {
	buf, err := s.inbound.Acquire(ctx)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	defer buf.Release()
	size, err := rpc.ReadBody(body, buf.Data[:cap(buf.Data)])
	if err != nil {
		return nil, rpc.Body{}, err
	}
	resp, err := s.receiveBlock(ctx, from, req, buf, size)
	return resp, rpc.Body{}, err
}

// receiveBlock verifies and stores a block that has arrived from another node in the first size bytes of buf, and
// queues the copies that this node is asked to forward.
func (s *server) receiveBlock(ctx context.Context, from rt.NodeID, req *putRequest, buf *local.Buffer,
	size int) (*PutResponse, error) {
	b := req.withData(buf.Data[:size], buf)
	if err := s.admitBlock(ctx, from, b); err != nil {
		return nil, err
	}
	result := s.Local.Put(ctx, []local.Incoming{b}, func() {})[0]
	if result.Err != nil {
		return nil, result.Err
	}

	// The forwarder reads the block from the disk, so it can accept the request only now.
	return &PutResponse{Forwarding: s.forwarder.accept(from, req, size), Held: result.Held}, nil
}

// admitBlock performs the checks that must precede the storing of a block from another node.
func (s *server) admitBlock(ctx context.Context, from rt.NodeID, b local.Incoming) error {
	if err := s.Local.Codec.VerifyStored(ctx, b.Data, b.Hash); err != nil {
		return err
	}

	// Under an outdated layout, this node might acknowledge the reference and then drop it (rule E4).
	if err := s.learnLayout(ctx, from, b.Plan); err != nil {
		return err
	}
	s.recordCoordinator(b.Hash, from)
	return nil
}

func (s *server) handleRefer(ctx context.Context, from rt.NodeID, req *putRequest) (*PutResponse, error) {
	if err := s.learnLayout(ctx, from, req.Plan); err != nil {
		return nil, err
	}
	held, err := s.Local.AddReference(ctx, req.Hash, req.Ref, req.Coded, req.Plan)
	return &PutResponse{Held: held}, err
}

// handleGet sends a block's stored form, which the receiver verifies. For resync requests this node verifies
// it too; otherwise only the receiver would notice a corrupt copy, and surveys would count that copy forever.
func (s *server) handleGet(ctx context.Context, _ rt.NodeID, req *getRequest, _ io.Reader) (*getResponse,
	rpc.Body, error) {
	buf, err := s.acquireServingBuffer(ctx, req)
	if err != nil {
		return nil, rpc.Body{}, err
	}
	stored, err := s.Local.ReadStored(ctx, req.Hash, buf.Data[:0])
	if err == nil && req.Resync {
		err = s.Local.Codec.VerifyStored(ctx, stored, req.Hash)
	}
	if err != nil {
		buf.Release()
		s.Local.ReportUnreadable(req.Hash, err)
		if req.Resync && errors.Is(err, local.ErrNotFound) {
			s.Local.ReportCorruption(req.Hash) // a survey told the caller that this node has the block
		}
		return nil, rpc.Body{}, err
	}
	return nil, rpc.ReaderBody(&bufferReader{rest: stored, release: buf.Release}), nil
}

func (s *server) acquireServingBuffer(ctx context.Context, req *getRequest) (*local.Buffer, error) {
	if !req.Resync {
		return s.serving.Acquire(ctx)
	}
	// After an interrupted trim, the file is larger than its record. The read then allocates its own memory.
	size, err := s.Local.Index.StoredSize(req.Hash)
	if err != nil {
		return nil, err
	}
	return s.resyncServing.Acquire(ctx, size)
}
