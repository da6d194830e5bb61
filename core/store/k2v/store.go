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
	Config
	actor         uint64 // identifies this node and its kv store in dots
	watchers      *pollRegistry
	subscriptions *subscriptions
	journal       *changeJournal

	cancelComparison atomic.Pointer[context.CancelFunc] // ends the latest run of compareCounts
	cancelWithdrawal atomic.Pointer[context.CancelFunc] // ends the latest run of WithdrawLostCounts
}

// New returns a node's K2V store and registers its RPC handlers with the endpoint.
func New(c Config) *Store {
	c.ValueMax = cmp.Or(c.ValueMax, ValueMax)
	s := &Store{Config: c, actor: actorOf(c.Env.Self(), c.StoreID)}
	s.watchers = newPollRegistry(c.Env)
	s.subscriptions = newSubscriptions(c.Env)
	s.journal = newChangeJournal(c.Env)
	s.Rows.store = s
	s.Tables.RegisterFetch(fetchItem, table.RowFetcher(s.Rows.items))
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
	s.Group.Keep("k2v index", func(ctx context.Context) error { return s.runIndexFlusher(ctx) })
}

// ValueMax returns the maximum size of a value in bytes.
func (s *Store) ValueMax() int { return s.Config.ValueMax }

// WaitingPolls returns the number of polls that are waiting on this node.
func (s *Store) WaitingPolls() int { return s.watchers.waitingCount() }
