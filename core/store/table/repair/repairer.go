package repair

import (
	"sync/atomic"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Topology provides the replica placement and node information that a Repairer needs.
type Topology interface {
	// View returns the live replica sets of a partition. It fails while the cluster has no layout.
	View(layout.Prefix) (migration.View, error)
	// EachView calls f for every partition, in order, with its first and last prefix and its live replica
	// sets.
	EachView(f func(first, last layout.Prefix, v migration.View))
	// IsInSyncReplica reports whether, as far as this node knows, a node is an in-sync replica of a partition.
	IsInSyncReplica(rt.NodeID, layout.Prefix) bool
	// GlobalView returns the voters and learners of the global tables.
	GlobalView() (migration.View, error)
	// Nearest returns the nodes sorted by measured latency, with this node first.
	Nearest([]rt.NodeID) []rt.NodeID
	// Describe returns a human-readable name for a node.
	Describe(rt.NodeID) string
}

// Config holds the dependencies of a Repairer.
type Config struct {
	Env rt.Env
	// Rows is the node's local row store. It must report unreadable rows to the Unreadable queue.
	Rows       *replica.Store
	Unreadable *UnreadableQueue
	Topology   Topology
	Quorum     *quorum.RoundRunner
	Endpoint   *rpc.Endpoint
	Jobs       *job.Registry
	Group      *rt.Group // the node's task group
	// IsConfirmedBy reports whether a peer has ruled out a rollback of this node's store. If nil, all have.
	IsConfirmedBy func(rt.NodeID) bool
}

// Repairer runs anti-entropy, row repair and the row scrub for one node.
type Repairer struct {
	Config
	store            kv.Store // kv store underlying Rows
	limits           syncLimits
	antiEntropy      *antiEntropy
	hints            *rt.Semaphore // limits the hint RPCs in flight
	scrub            *rowScrubber
	observer         DamageObserver // may be nil
	onReadsRecovered func()         // may be nil
	lastClockWarning atomic.Int64   // Env.Now reading at the last warning from ReportFutureStamp
}

// New returns a node's Repairer and registers its RPC handlers with the endpoint.
func New(c Config) *Repairer {
	r := &Repairer{
		Config: c,
		store:  c.Rows.KV(),
		hints:  rt.NewSemaphore(c.Env, int64(c.Env.BatchLimit("sync: hints in flight", hintsMax))),
		limits: newSyncLimits(c.Env),
	}
	r.antiEntropy, r.scrub = newAntiEntropy(r, c.Jobs), newRowScrubber(r, c.Jobs)
	c.Unreadable.onFound = r.scrub.job.Wake
	rpc.Handle(c.Endpoint, methodCompare, r.handleCompare)
	rpc.Handle(c.Endpoint, methodPull, r.handlePull)
	rpc.Handle(c.Endpoint, methodOffer, r.handleOffer)
	rpc.Handle(c.Endpoint, methodHint, r.handleHint)
	rpc.Handle(c.Endpoint, methodGetRow, r.handleGetRow)
	rpc.Handle(c.Endpoint, methodGCState, r.handleGCState)
	return r
}

// StartAntiEntropy starts the job that syncs this node's rows with each peer in turn.
func (r *Repairer) StartAntiEntropy() {
	r.antiEntropy.job.StartEvery(r.Group, r.antiEntropy.nextInterval, r.antiEntropy.syncNextPeer)
}

// StartRowRepair starts the repair of unreadable rows, and the scrub that finds them.
func (r *Repairer) StartRowRepair() {
	r.Unreadable.job.Start(r.Group, r.repairNextRow)
	r.scrub.job.Start(r.Group, r.scrub.runStep)
}
