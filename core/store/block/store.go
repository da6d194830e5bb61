package block

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Topology tells the block store where blocks belong and how to reach their replicas.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	// EachView calls f for every partition, in order, with its first and last prefix.
	EachView(f func(first, last layout.Prefix, v migration.View))
	Nearest([]rt.NodeID) []rt.NodeID
	HedgeDelay([]rt.NodeID) time.Duration
	SameZone(rt.NodeID) bool
	Describe(rt.NodeID) string
	// Holders are the members that may have blocks, under any layout: all that were not marked lost.
	Holders() []rt.NodeID
	Learn(context.Context, rt.NodeID) error
}

// Config has the parts of a node's block store. Jobs, RemoveDelay, Compress and Room are optional.
type Config struct {
	Env      rt.Env
	KV       kv.Store
	Clock    *hlc.Clock
	Disk     Disk
	Tables   *table.Tables
	Rows     *Rows
	Topology Topology
	Quorum   *quorum.Engine
	Endpoint *rpc.Endpoint
	Group    *rt.Group // of the node
	// Jobs shows and controls the background work. nil: a registry of its own.
	Jobs *job.Registry
	// RemoveDelay is how long a block stays after its last reference was deleted. An upload of the same
	// content in that time needs no copy. 0: ten minutes.
	RemoveDelay time.Duration
	// Compress turns compression on. Blocks that it does not make smaller stay plain.
	Compress bool
	// Spool makes the files for content of slow clients.
	Spool Spool
	// Room returns an error that wraps ErrDiskFull when the node may take no more blocks. It must not wait.
	// nil: only the disk limits them.
	Room func() error
}

// Store holds one node's blocks, and reads and writes those of other nodes. Safe for concurrent use.
type Store struct {
	env      rt.Env
	kv       kv.Store
	clock    *hlc.Clock
	disk     Disk
	tables   *table.Tables
	rows     *Rows
	topology Topology
	quorum   *quorum.Engine
	endpoint *rpc.Endpoint
	group    *rt.Group
	codecs   *codecs
	writing  *pool // of uploads that this node coordinates
	reading  *pool // of downloads
	inbound  *pool // blocks that other nodes store here
	serving  *pool // blocks on their way to other nodes
	checking *pool // stored blocks being verified
	healing  *pool // blocks that resync fetches
	helping  *pool // blocks on their way to other nodes' resync
	resync   *resync
	removal  *removal
	scrub    *scrub

	removeDelay time.Duration
	room        func() error
	used        usedBytes

	spool      Spool
	filling    *limit.Semaphore // buffers being filled by clients
	delivering *rt.Semaphore    // buffers being emptied by clients
	ahead      *rt.Semaphore    // blocks that downloads fetch ahead

	lock   rt.Locker
	hashes map[Hash]*hashLock

	arrivals  map[Hash]*arrivals // under lock
	heldCalls *rt.Semaphore

	transfers    map[transferID]*transfer
	stripedReads map[transferID]*stripedRead
	sources      map[rt.NodeID]*source
	targets      map[rt.NodeID]*target
}

type putRequest struct {
	Hash Hash           `cbor:"1,keyasint"`
	Ref  replica.Row    `cbor:"2,keyasint"`
	Plan migration.Plan `cbor:"3,keyasint,omitzero"`
}

type putResponse struct{}

type getRequest struct {
	Hash Hash `cbor:"1,keyasint"`
	// Heal says that no client waits for the block.
	Heal bool `cbor:"2,keyasint,omitempty"`
}

type getResponse struct{}

var (
	// methodPut goes from a coordinator or a replica to a replica of a block: it stores a block and its
	// reference, both durable when it answers.
	methodPut = rpc.NewMethod[putRequest, putResponse]("block.put", rpc.Bulk)
	// methodRefer goes from a coordinator to a replica of a block: it stores a reference to a block that is
	// already there, without its bytes.
	methodRefer = rpc.NewMethod[putRequest, putResponse]("block.refer", rpc.Meta)
	// methodGet goes from a reader or a replica to a replica of a block: it returns the stored form of a
	// block; the receiver verifies its hash.
	methodGet = rpc.NewMethod[getRequest, getResponse]("block.get", rpc.Bulk)
)

// New returns a node's block store and registers its methods with the endpoint.
func New(c Config) *Store {
	free := c.Env.NewPool()
	buffers := func(name string, limit int64) *pool { return newPool(c.Env, free, name, limit) }
	s := &Store{env: c.Env, kv: c.KV, clock: c.Clock, disk: c.Disk, tables: c.Tables, rows: c.Rows,
		topology: c.Topology, quorum: c.Quorum, endpoint: c.Endpoint, codecs: newCodecs(c.Env, c.Compress),
		spool: c.Spool, filling: limit.NewSemaphore(c.Env, fillingMax),
		delivering: rt.NewSemaphore(c.Env, deliveringMax), ahead: rt.NewSemaphore(c.Env, aheadMax),
		writing: buffers("writing", writingMax), reading: buffers("reading", readingMax),
		inbound: buffers("inbound", inboundMax), serving: buffers("serving", servingMax),
		checking: buffers("checking", checkingMax), healing: buffers("healing", resyncTasks),
		helping: buffers("helping", helpingMax), lock: c.Env.NewLock(), hashes: map[Hash]*hashLock{},
		transfers: map[transferID]*transfer{}, stripedReads: map[transferID]*stripedRead{}, group: c.Group,
		sources: map[rt.NodeID]*source{}, targets: map[rt.NodeID]*target{}, arrivals: map[Hash]*arrivals{},
		heldCalls: rt.NewSemaphore(c.Env, heldMax)}
	rpc.HandleBody(c.Endpoint, methodPut, s.handlePut)
	rpc.HandleBody(c.Endpoint, methodGet, s.handleGet)
	rpc.Handle(c.Endpoint, methodStripe, s.handleStripe)
	rpc.Handle(c.Endpoint, methodReadStripe, s.handleReadStripe)
	rpc.Handle(c.Endpoint, methodRefer, s.handleRefer)
	rpc.Handle(c.Endpoint, methodHave, s.handleHave)
	rpc.Handle(c.Endpoint, methodRelease, s.handleRelease)
	rpc.Handle(c.Endpoint, methodHeld, s.handleHeld)
	c.Tables.HandleSpeculative(s.awaitPending)
	rpc.Handle(c.Endpoint, methodSeek, s.handleSeek)
	rpc.Handle(c.Endpoint, methodMarkLost, s.handleMarkLost)
	if s.room = c.Room; s.room == nil {
		s.room = func() error { return nil }
	}
	if c.Jobs == nil {
		c.Jobs = job.NewRegistry(c.Env)
	}
	if s.removeDelay = c.RemoveDelay; s.removeDelay == 0 {
		s.removeDelay = removeDelay
	}
	s.resync, s.removal = newResync(s, c.Jobs), newRemoval(s, c.Jobs)
	s.scrub = newScrub(s, c.Jobs)
	c.Rows.store = s
	return s
}

// Prepare loads the queues of the previous incarnation. It is called once, before anything else.
//
// Errors: those of the store. Cost: a scan of the queues.
func (s *Store) Prepare() error {
	missing, err := s.countKeys(keyRepair, kv.PrefixEnd(keyRepair), nil)
	if err != nil {
		return err
	}
	removals, err := s.countKeys(keyDelete, kv.PrefixEnd(keyDelete), nil)
	if err != nil {
		return err
	}
	s.resync.found(missing)
	s.removal.found(removals)
	return s.scrub.load()
}

// Start begins the background work: resync, removal and scrub.
func (s *Store) Start() {
	if d, ok := s.disk.(MultiDisk); ok {
		d.Watch(s.scrub.job.Wake)
	}
	s.resync.job.Start(s.group, s.resync.step)
	s.removal.job.Start(s.group, s.removal.step)
	s.scrub.job.Start(s.group, s.scrub.next)
}

// TryAhead reserves memory for one more block that a download fetches ahead, besides the n that it has
// reserved. The share of one download shrinks as the pool for reading fills, and all together reserve half of
// it at most: slow clients must not starve the others. EndAhead ends the reservation.
func (s *Store) TryAhead(n int) bool {
	share := 0
	switch used := s.readingUsed(); {
	case used < readingMax/4:
		share = readingMax / 4
	case used < readingMax*3/8:
		share = readingMax / 16
	case used < readingMax/2:
		share = 1
	}
	return n < share && s.ahead.TryAcquire(1)
}

// EndAhead ends a reservation: the block is being delivered, or was given up.
func (s *Store) EndAhead() { s.ahead.Release(1) }

// Put stores a block and its reference on the replicas of its hash. It returns at a write quorum; the other
// replicas are written in the background. Put overwrites the content of buf, but the caller still releases
// buf. pending, if not nil, is called once the block lacks only one copy, and all candidates are far.
//
// Errors: *quorum.Error, whose outcome is never unknown, since nothing refers to the block yet. It wraps the
// errors of the replicas, such as ErrDiskFull and ErrReferenceDeleted.
func (s *Store) Put(ctx context.Context, h Hash, buf *Buffer, ref Ref, pending func(Pending)) error {
	raw, err := s.codecs.form(ctx, buf)
	if err != nil {
		return err
	}
	row, err := s.newRefRow(ctx, ref)
	if err != nil {
		return err
	}
	return s.replicate(ctx, &replication{hash: h, owner: ref.Owner, row: row, raw: raw, held: buf,
		pending: pending})
}

// Refer adds a reference to a block that replicas hold already, without sending the block. If too few of them
// hold it, Refer reads the block and sends it to all.
func (s *Store) Refer(ctx context.Context, h Hash, ref Ref) error {
	row, err := s.newRefRow(ctx, ref)
	if err != nil {
		return err
	}
	err = s.replicate(ctx, &replication{hash: h, owner: ref.Owner, row: row})
	if !errors.Is(err, ErrNeedBody) {
		return err
	}
	s.env.Sometimes("reference needed a body", true)
	buf, err := s.Get(ctx, h, SizeMax)
	if err != nil {
		return err
	}
	defer buf.Release()
	return s.Put(ctx, h, buf, ref, nil)
}

// newRefRow returns the row of a reference that is made now.
func (s *Store) newRefRow(ctx context.Context, ref Ref) (row replica.Row, err error) {
	if ref.Made, err = s.clock.Now(ctx); err != nil {
		return row, err
	}
	return s.rows.row(ref)
}

// Near reports whether this node or another of its zone is a replica of h. Then a read needs no round trip to
// another zone.
func (s *Store) Near(h Hash) bool {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	return err == nil && slices.ContainsFunc(view.Targets(), s.topology.SameZone)
}

// BuffersUsed is how many buffers of all pools are in use, or reserved for blocks that downloads fetch ahead.
func (s *Store) BuffersUsed() int64 {
	n := s.readingUsed()
	for _, p := range []*pool{s.writing, s.inbound, s.serving, s.checking, s.healing, s.helping} {
		n += p.limit.InUse()
	}
	return n
}

func (s *Store) readingUsed() int64 { return max(s.reading.limit.InUse(), s.ahead.InUse()) }
