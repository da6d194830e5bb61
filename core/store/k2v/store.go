package k2v

import (
	"cmp"
	"context"
	"encoding/binary"
	"sync/atomic"

	"github.com/zeebo/blake3"

	"granary/core/cluster/feature"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/space"
	"granary/core/store/table"
)

// Config holds the dependencies and settings of a Store. All fields except ValueMax are required.
type Config struct {
	Env      rt.Env
	KV       kv.Store
	Tables   *table.Tables
	Rows     *Tables
	Clock    *hlc.Clock
	Topology table.Topology
	Features feature.Gates
	Quorum   *quorum.RoundRunner
	Endpoint *rpc.Endpoint
	Group    *rt.Group // the node's task group
	StoreID  []byte    // identifies the local kv store; a new or restored store has a different ID
	// ThrottleScrub blocks for as long as the pause and the speed limit of the row scrub require for a read.
	ThrottleScrub func(context.Context, job.Work) error
	// ListBuckets returns the IDs of all buckets.
	ListBuckets func(context.Context) ([]bucket.BucketID, error)
	// Space refuses values for which the replicas have no room, before they are sent.
	Space *space.Admission
	// ValueMax is the maximum size of a value in bytes. Zero selects the package's ValueMax constant.
	ValueMax int
}

// Store is a node's interface to the cluster's K2V items. It is safe for concurrent use.
type Store struct {
	env           rt.Env
	store         kv.Store
	tables        *table.Tables
	rows          *Tables
	clock         *hlc.Clock
	topology      table.Topology
	features      feature.Gates
	quorum        *quorum.RoundRunner
	endpoint      *rpc.Endpoint
	group         *rt.Group
	valueMax      int
	actor         uint64 // identifies this node and its kv store in dots
	watchers      *pollRegistry
	subscriptions *subscriptions
	journal       *changeJournal

	space            *space.Admission
	throttleScrub    func(context.Context, job.Work) error
	cancelComparison atomic.Pointer[context.CancelFunc] // ends the latest run of compareCounts
	listBuckets      func(context.Context) ([]bucket.BucketID, error)
	cancelWithdrawal atomic.Pointer[context.CancelFunc] // ends the latest run of WithdrawLostCounts
}

// New returns a node's K2V store and registers its RPC handlers with the endpoint.
func New(c Config) *Store {
	s := &Store{
		env:           c.Env,
		store:         c.KV,
		tables:        c.Tables,
		rows:          c.Rows,
		clock:         c.Clock,
		topology:      c.Topology,
		features:      c.Features,
		quorum:        c.Quorum,
		endpoint:      c.Endpoint,
		group:         c.Group,
		valueMax:      cmp.Or(c.ValueMax, ValueMax),
		actor:         actorOf(c.Env.Self(), c.StoreID),
		throttleScrub: c.ThrottleScrub,
		listBuckets:   c.ListBuckets,
		space:         c.Space,
	}
	s.watchers = newPollRegistry(c.Env)
	s.subscriptions = newSubscriptions(c.Env)
	s.journal = newChangeJournal(c.Env)
	s.rows.store = s
	s.tables.RegisterFetch(fetchItem, table.RowFetcher(s.rows.items))
	rpc.Handle(c.Endpoint, methodWriteItems, s.handleWriteItems)
	rpc.Handle(c.Endpoint, methodMerge, s.handleMerge)
	rpc.Handle(c.Endpoint, methodHasItems, s.handleHasItems)
	rpc.Handle(c.Endpoint, methodChanges, s.handleChanges)
	rpc.Handle(c.Endpoint, methodWatch, s.handleWatch)
	rpc.Handle(c.Endpoint, methodNotify, s.handleNotify)
	return s
}

// actorOf returns the ID that identifies a node and its kv store in dots. A replacement store lacks the
// node's earlier writes, and so must be a different actor.
func actorOf(node rt.NodeID, storeID []byte) uint64 {
	sum := blake3.Sum256(append(node[:], storeID...))
	return binary.BigEndian.Uint64(sum[:])
}

// Start starts the background task that sends item counts to the index.
func (s *Store) Start() {
	s.group.Keep("k2v index", func(ctx context.Context) error { return s.runIndexFlusher(ctx) })
}

// ValueMax returns the maximum size of a value in bytes.
func (s *Store) ValueMax() int { return s.valueMax }

// WaitingPolls returns the number of polls that are waiting on this node.
func (s *Store) WaitingPolls() int { return s.watchers.waitingCount() }
