package block

import (
	"context"
	"errors"
	"slices"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/core/store/table"
)

// Config holds the dependencies of a Store. All fields are required.
type Config struct {
	transfer.Config
	Clock  *hlc.Clock
	Tables *table.Tables
}

// Store coordinates the writes of blocks and references with their replicas. It is safe for concurrent use.
type Store struct {
	// Config.Local holds the blocks of which this node is a replica.
	Config
	// Transport moves blocks between this node, its clients and other nodes.
	*transfer.Transport

	cutting   *local.BufferPool // fragments that this node sends as a coordinator
	heldCalls *rt.Semaphore     // methodAwaitDurable calls that wait on this node
}

// cuttingMax is the number of blocks that a coordinator sends as fragments at a time.
const cuttingMax = 16

// New returns a node's block store and registers its RPC handlers with the endpoint.
func New(c Config) *Store {
	s := &Store{
		Config:    c,
		cutting:   c.Local.Memory.NewFragmentPool("cutting", cuttingMax),
		heldCalls: rt.NewSemaphore(c.Env, awaitDurableCallsMax),
	}
	s.Transport = transfer.New(c.Config)
	rpc.Handle(c.Endpoint, methodRelease, s.handleRelease)
	rpc.Handle(c.Endpoint, methodMarkCoded, s.handleMarkCoded)
	rpc.Handle(c.Endpoint, methodAwaitDurable, s.handleAwaitDurable)
	c.Tables.EnableSpeculativeWrites(s.awaitPending)
	return s
}

// Put stores a block and its reference on the replicas of hash h. It returns once a write quorum has both,
// and writes to the remaining replicas in the background. Put overwrites the content of buf, which the caller
// must still release. pending, if not nil, is called when the block is one copy short of its quorum and all
// outstanding replicas are distant, so that the caller can commit speculatively.
//
// Errors: *quorum.Error, wrapping replica errors such as ErrDiskFull and ErrReferenceDeleted. Its outcome is
// never unknown, because no object uses the block yet.
func (s *Store) Put(ctx context.Context, h Hash, buf *Buffer, ref Ref, pending func(PendingBlock)) error {
	b, err := s.NewUpload(UploadOptions{SingleBlock: true}).Admit(ctx, h, buf, ref)
	if err != nil {
		return err
	}
	return b.Put(ctx, pending)
}

// AddReference adds a reference to a block that is already stored, without sending its content. If too few replicas
// have the block, AddReference reads it and writes it to all of them. pending is as for Put.
func (s *Store) AddReference(ctx context.Context, h Hash, ref Ref, pending func(PendingBlock)) error {
	row, err := s.Local.Index.NewRefRow(ctx, ref)
	if err != nil {
		return err
	}
	err = s.writeToReplicas(ctx, &replicatedWrite{
		Payload: transfer.Payload{Hash: h, Ref: row, Coded: ref.Coded},
		owner:   ref.Owner,
		pending: pending,
	})
	if !errors.Is(err, ErrNeedBody) {
		return err
	}

	// Some replicas lack the block, or hold a fragment where this reference needs a copy. The new owner must not
	// depend on a later repair, so write the block in full.
	s.Env.Sometimes("reference needed a body", true)
	buf, err := s.Get(ctx, h, SizeMax)
	if err != nil {
		return err
	}
	defer buf.Release()
	return s.Put(ctx, h, buf, ref, nil)
}

// InLocalZone reports whether block h has a replica in this node's zone, so that reading it needs no round
// trip to another zone.
func (s *Store) InLocalZone(h Hash) bool {
	view, err := s.Topology.View(layout.PrefixOf(h[:]))
	return err == nil && slices.ContainsFunc(view.Targets(), s.Topology.SameZone)
}

// Get fetches and verifies a block of at most size bytes. It is [transfer.Fetcher.Read] without hints.
func (s *Store) Get(ctx context.Context, h Hash, size int64) (*Buffer, error) {
	return s.Fetcher.Read(ctx, h, size, transfer.ReadOptions{})
}

// CodeEnabled reports whether the newest layout has an erasure code.
func (s *Store) CodeEnabled() bool { return s.Local.Index.Placement.CodeEnabled() }

// BuffersUsed returns the number of buffers, across all pools, that are in use or reserved for read-ahead.
func (s *Store) BuffersUsed() int64 { return s.Local.Memory.InUse() + s.Buffers.UnusedReservations() }

// ReplicaIndex returns this node's index among the replicas of a block, and the number of replicas. ok is
// false if this node is not a replica or the partition is migrating.
func (s *Store) ReplicaIndex(h Hash) (index, replicas int, ok bool) {
	view, err := s.Topology.View(layout.PrefixOf(h[:]))
	if err != nil || len(view.Live) != 1 {
		return 0, 0, false
	}
	nodes := view.ReadSet().Nodes
	if i := slices.Index(nodes, s.Env.Self()); i >= 0 {
		return i, len(nodes), true
	}
	return 0, 0, false
}
