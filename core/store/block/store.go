package block

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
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

// Topology is the view of the cluster that the block store needs: replica placement, node proximity and
// membership.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	// EachView calls f for every partition, in order, with its first and last prefix.
	EachView(f func(first, last layout.Prefix, v migration.View))
	Nearest([]rt.NodeID) []rt.NodeID
	HedgeDelay([]rt.NodeID) time.Duration
	SameZone(rt.NodeID) bool
	Zone(rt.NodeID) layout.ZoneName
	Describe(rt.NodeID) string
	// DataHolders returns the members that may hold blocks under any layout: every member that is not marked
	// lost.
	DataHolders() []rt.NodeID
	FetchDocument(context.Context, rt.NodeID) error
}

// Config holds the dependencies and settings of a Store. Jobs, RemoveDelay, TrimDelay, CodedSizeMin, Compress
// and CheckSpace are optional.
type Config struct {
	Env      rt.Env
	KV       kv.Store
	Clock    *hlc.Clock
	Disk     Disk
	Tables   *table.Tables
	Rows     *RefTable
	Topology Topology
	Quorum   *quorum.RoundRunner
	Endpoint *rpc.Endpoint
	Group    *rt.Group // the node's task group, which runs background work
	// Jobs is the registry in which the background jobs are reported and controlled. If nil, a private
	// registry is used.
	Jobs *job.Registry
	// RemoveDelay is how long a block is kept after its last reference is deleted. An upload of the same
	// content within that time reuses the file. Zero means ten minutes.
	RemoveDelay time.Duration
	// TrimDelay is how long the copies of an erasure-coded block are kept before they are replaced by fragments,
	// and the interval between attempts. Zero means RemoveDelay.
	TrimDelay time.Duration
	// CodedSizeMin is the stored size, in bytes, below which a block is never erasure coded. Zero means 128 KiB.
	CodedSizeMin int
	// Compress enables zstd compression. Blocks that do not compress well are stored uncompressed.
	Compress bool
	// Spool creates the temporary files that hold the content of slow clients.
	Spool SpoolFileFactory
	// CheckSpace returns an error wrapping ErrDiskFull when the node must not accept more blocks. It must not
	// block. If nil, only the disk's capacity applies.
	CheckSpace func() error
}

// Store is a node's block store. It keeps the blocks for which the node is a replica, and coordinates reads
// and writes of any block with that block's replicas. It is safe for concurrent use.
type Store struct {
	env           rt.Env
	kv            kv.Store
	clock         *hlc.Clock
	disk          Disk
	tables        *table.Tables
	rows          *RefTable
	topology      Topology
	quorum        *quorum.RoundRunner
	endpoint      *rpc.Endpoint
	group         *rt.Group
	codecs        *blockCodec
	writing       *bufferPool // uploads that this node coordinates
	reading       *bufferPool // downloads that this node coordinates
	inbound       *bufferPool // blocks being received from other nodes
	serving       *bufferPool // blocks being sent to other nodes
	checking      *bufferPool // stored blocks being verified
	resyncing     *bufferPool // blocks that resync fetches
	resyncServing *bufferPool // blocks being sent for other nodes' resync
	forwarding    *bufferPool // blocks being forwarded to other replicas
	cutting       *bufferPool // fragments that this node sends as a coordinator
	recutting     *bufferPool // fragments that trims and repairs cut
	gathering     *bufferPool // fragments being fetched
	resync        *resyncJob
	trim          *trimJob
	removal       *removalJob
	scrub         *scrubJob
	transit       *transitTracker
	forwarder     *forwarder
	uplink        *uplinkWindow
	uploadTurn    atomic.Uint64 // rotates the zone that receives an upload

	removeDelay  time.Duration
	trimDelay    time.Duration
	codedSizeMin int
	checkSpace   func() error
	checkOwners  OwnerChecker // may be nil
	used         usedBytes

	spool      SpoolFileFactory
	filling    *limit.Semaphore // buffers being filled by uploads
	delivering *rt.Semaphore    // buffers being drained by downloads
	readAhead  *rt.Semaphore    // buffers reserved for read-ahead
	assembling *rt.Semaphore    // fragments that downloads are fetching

	lock       rt.Locker
	hashes     map[Hash]*hashLock
	rangeCache []cachedBlock // oldest first; guarded by lock

	waiters   map[Hash]*blockWaiters // guarded by lock
	heldCalls *rt.Semaphore

	transfers    map[transferID]*stripedWrite
	stripedReads map[transferID]*stripedRead
	sources      map[rt.NodeID]*sourceStats
	targets      map[rt.NodeID]*sendTarget
}

type putRequest struct {
	Hash Hash           `cbor:"1,keyasint"`
	Ref  replica.Row    `cbor:"2,keyasint"`
	Plan migration.Plan `cbor:"3,keyasint,omitzero"`
	// Forward lists the replicas to which the receiver is asked to forward the block.
	Forward []rt.NodeID `cbor:"4,keyasint,omitempty"`
	// Coded is set if a fragment satisfies the reference. Only methodRefer uses it.
	Coded bool `cbor:"5,keyasint,omitempty"`
}

type putResponse struct {
	// Forwarding is set if the receiver has undertaken to forward the block.
	Forwarding bool `cbor:"1,keyasint,omitempty"`
	// Held is the receiver's copy or fragment, which may differ from the one in the request.
	Held Holding `cbor:"2,keyasint,omitzero"`
}

type getRequest struct {
	Hash Hash `cbor:"1,keyasint"`
	// Resync marks a background request for which no client is waiting.
	Resync bool `cbor:"2,keyasint,omitempty"`
}

type getResponse struct{}

var (
	// methodPut sends a block and its reference to a replica, which responds once both are durable.
	methodPut = rpc.NewMethod[putRequest, putResponse]("block.put", rpc.Bulk)
	// methodRefer sends only a reference, without the content, to a replica that already has the block.
	methodRefer = rpc.NewMethod[putRequest, putResponse]("block.refer", rpc.Meta)
	// methodGet fetches a block's stored form from a replica, for a read or for resync. The caller verifies
	// the hash.
	methodGet = rpc.NewMethod[getRequest, getResponse]("block.get", rpc.Bulk)
)

// New returns a node's block store and registers its RPC handlers with the endpoint.
func New(c Config) *Store {
	free, freeFragments := newBlockFreeList(c.Env), newFragmentFreeList(c.Env)
	buffers := func(name string, limit int64) *bufferPool { return newBufferPool(c.Env, free, name, limit) }
	s := &Store{env: c.Env, kv: c.KV, clock: c.Clock, disk: c.Disk, tables: c.Tables, rows: c.Rows,
		topology: c.Topology, quorum: c.Quorum, endpoint: c.Endpoint, codecs: newBlockCodec(c.Env, c.Compress),
		spool: c.Spool, filling: limit.NewSemaphore(c.Env, fillingMax),
		delivering: rt.NewSemaphore(c.Env, deliveringMax), readAhead: rt.NewSemaphore(c.Env, aheadMax),
		writing: buffers("writing", writingMax), reading: buffers("reading", readingMax),
		inbound: buffers("inbound", inboundMax), serving: buffers("serving", servingMax),
		checking: buffers("checking", checkingMax), resyncing: buffers("healing", resyncTasks),
		resyncServing: buffers("helping", resyncServingMax), lock: c.Env.NewLock(), hashes: map[Hash]*hashLock{},
		transfers: map[transferID]*stripedWrite{}, stripedReads: map[transferID]*stripedRead{}, group: c.Group,
		sources: map[rt.NodeID]*sourceStats{}, targets: map[rt.NodeID]*sendTarget{}, waiters: map[Hash]*blockWaiters{},
		heldCalls: rt.NewSemaphore(c.Env, awaitDurableCallsMax), transit: newTransitTracker(c.Env),
		forwarding: buffers("forwarding", forwardTasks), uplink: newUplinkWindow(c.Env, c.Endpoint)}
	s.cutting = newBufferPool(c.Env, freeFragments, "cutting", cuttingMax)
	s.recutting = newBufferPool(c.Env, freeFragments, "recutting", recuttingMax)
	s.gathering, s.assembling = buffers("gathering", gatheringMax), rt.NewSemaphore(c.Env, assemblingMax)
	s.forwarder = &forwarder{s: s, lock: c.Env.NewLock()}
	s.serving.timeout = servingTimeout
	rpc.HandleBody(c.Endpoint, methodPut, s.handlePut)
	rpc.HandleBody(c.Endpoint, methodGet, s.handleGet)
	rpc.Handle(c.Endpoint, methodWriteStripe, s.handleWriteStripe)
	rpc.Handle(c.Endpoint, methodReadStripe, s.handleReadStripe)
	rpc.Handle(c.Endpoint, methodRefer, s.handleRefer)
	rpc.Handle(c.Endpoint, methodPresenceQuery, s.handlePresenceQuery)
	rpc.Handle(c.Endpoint, methodBucketQuery, s.handleBucketQuery)
	rpc.Handle(c.Endpoint, methodRelease, s.handleRelease)
	rpc.Handle(c.Endpoint, methodAwaitDurable, s.handleAwaitDurable)
	c.Tables.EnableSpeculativeWrites(s.awaitPending)
	rpc.Handle(c.Endpoint, methodSearchDisks, s.handleSearchDisks)
	rpc.Handle(c.Endpoint, methodMarkLost, s.handleMarkLost)
	rpc.Handle(c.Endpoint, methodMarkCoded, s.handleMarkCoded)
	rpc.Handle(c.Endpoint, methodRecut, s.handleRecut)
	if s.checkSpace = c.CheckSpace; s.checkSpace == nil {
		s.checkSpace = func() error { return nil }
	}
	if c.Jobs == nil {
		c.Jobs = job.NewRegistry(c.Env)
	}
	if s.removeDelay = c.RemoveDelay; s.removeDelay == 0 {
		s.removeDelay = defaultRemoveDelay
	}
	s.trimDelay, s.codedSizeMin = cmp.Or(c.TrimDelay, s.removeDelay), cmp.Or(c.CodedSizeMin, defaultCodedSizeMin)
	s.resync, s.removal = newResyncJob(s, c.Jobs), newRemovalJob(s, c.Jobs)
	s.scrub, s.trim = newScrubJob(s, c.Jobs), newTrimJob(s, c.Jobs)
	c.Rows.store = s
	return s
}

// LoadJobState loads the queue lengths and scrub state persisted before the last restart. It must be called once,
// before any other method.
//
// Errors: any error from the metadata store. Cost: a scan of the queues.
func (s *Store) LoadJobState() error {
	missing, err := s.countKeys(keyRepair, kv.PrefixEnd(keyRepair), nil)
	if err != nil {
		return err
	}
	removals, err := s.countKeys(keyDelete, kv.PrefixEnd(keyDelete), nil)
	if err != nil {
		return err
	}
	s.resync.setInitialLength(missing)
	s.removal.setInitialLength(removals)
	return errors.Join(s.scrub.loadState(), s.trim.loadState())
}

// Start launches the background jobs: resync, removal, scrub and trim.
func (s *Store) Start() {
	if d, ok := s.disk.(MultiDisk); ok {
		d.OnDiskFailure(s.scrub.job.Wake)
	}
	s.resync.job.Start(s.group, s.resync.runStep)
	s.removal.job.Start(s.group, s.removal.removeDue)
	s.scrub.job.Start(s.group, s.scrub.runStep)
	s.trim.job.Start(s.group, s.trim.runStep)
}

// TryReserveReadAhead tries to reserve a buffer for one more read-ahead block of a download that already has
// n reservations. A download's share shrinks as the read pool fills, and all downloads together reserve at
// most half of the pool, so that slow clients cannot starve others. Each successful call must be matched by
// ReleaseReadAhead.
func (s *Store) TryReserveReadAhead(n int) bool {
	share := 0
	switch used := s.readBuffersUsed(); {
	case used < readingMax/4:
		share = readingMax / 4
	case used < readingMax*3/8:
		share = readingMax / 16
	case used < readingMax/2:
		share = 1
	}
	return n < share && s.readAhead.TryAcquire(1)
}

// ReleaseReadAhead ends a read-ahead reservation, once the block is being delivered or has been discarded.
func (s *Store) ReleaseReadAhead() { s.readAhead.Release(1) }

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
	row, err := s.newRefRow(ctx, ref)
	if err != nil {
		return err
	}
	err = s.writeToReplicas(ctx, &replicatedWrite{hash: h, owner: ref.Owner, row: row, coded: ref.Coded,
		pending: pending})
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

// newRefRow encodes a reference, timestamped with the current time.
func (s *Store) newRefRow(ctx context.Context, ref Ref) (row replica.Row, err error) {
	if ref.Created, err = s.clock.Now(ctx); err != nil {
		return row, err
	}
	return s.rows.encodeRef(ref)
}

// InLocalZone reports whether block h has a replica in this node's zone, so that reading it needs no round
// trip to another zone.
func (s *Store) InLocalZone(h Hash) bool {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	return err == nil && slices.ContainsFunc(view.Targets(), s.topology.SameZone)
}

// BuffersUsed returns the number of buffers, across all pools, that are in use or reserved for read-ahead.
func (s *Store) BuffersUsed() int64 {
	n := s.readBuffersUsed()
	for _, p := range []*bufferPool{s.writing, s.inbound, s.serving, s.checking, s.resyncing, s.resyncServing,
		s.forwarding, s.cutting, s.recutting, s.gathering} {
		n += p.limit.UnitsInUse()
	}
	return n
}

func (s *Store) readBuffersUsed() int64 {
	return max(s.reading.limit.UnitsInUse(), s.readAhead.InUse())
}
