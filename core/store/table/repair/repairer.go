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

// Topology is the view of the cluster that repair needs.
type Topology interface {
	// View returns the live replica sets of a partition. It fails while the cluster has no layout.
	View(layout.Prefix) (migration.View, error)
	// EachView calls f for every partition, in order, with its first and last prefix and its live replica
	// sets.
	EachView(f func(first, last layout.Prefix, v migration.View))
	// GlobalView returns the voters of global tables, and the learners.
	GlobalView() (migration.View, error)
	// Nearest returns nodes ordered by measured distance, this node first.
	Nearest([]rt.NodeID) []rt.NodeID
	// Describe names a node for people.
	Describe(rt.NodeID) string
}

// Config has what the repair of a node's rows needs.
type Config struct {
	Env rt.Env
	// Rows are the node's own. They report unreadable ones to Unreadable.
	Rows       *replica.Store
	Unreadable *Queue
	Topology   Topology
	Quorum     *quorum.Engine
	Endpoint   *rpc.Endpoint
	Jobs       *job.Registry
	Group      *rt.Group // of the node
}

// Repairer makes the rows of one node and those of the other replicas equal.
type Repairer struct {
	env         rt.Env
	rows        *replica.Store
	store       kv.Store // of the rows
	topology    Topology
	quorum      *quorum.Engine
	endpoint    *rpc.Endpoint
	group       *rt.Group
	antiEntropy *antiEntropy
	hints       *rt.Semaphore // on their way to other nodes
	unreadable  *Queue
	scrub       *scrub
	suspected   atomic.Int64 // the time of the last warning of Suspect
}

// New returns the repair of a node's rows, and registers its methods with the endpoint.
func New(c Config) *Repairer {
	r := &Repairer{env: c.Env, rows: c.Rows, store: c.Rows.KV(), topology: c.Topology, quorum: c.Quorum,
		endpoint: c.Endpoint, group: c.Group, hints: rt.NewSemaphore(c.Env, hintsMax),
		unreadable: c.Unreadable}
	r.antiEntropy, r.scrub = newAntiEntropy(r, c.Jobs), newScrub(r, c.Jobs)
	rpc.Handle(c.Endpoint, methodCompare, r.handleCompare)
	rpc.Handle(c.Endpoint, methodPull, r.handlePull)
	rpc.Handle(c.Endpoint, methodOffer, r.handleOffer)
	rpc.Handle(c.Endpoint, methodHint, r.handleHint)
	rpc.Handle(c.Endpoint, methodRow, r.handleRow)
	rpc.Handle(c.Endpoint, methodGCState, r.handleGCState)
	return r
}

// StartAntiEntropy starts the job that syncs with one partner after another.
func (r *Repairer) StartAntiEntropy() {
	r.antiEntropy.job.StartEvery(r.group, r.antiEntropy.pause, r.antiEntropy.round)
}

// StartRowRepair starts the repair of unreadable rows, and the scrub that finds them.
func (r *Repairer) StartRowRepair() {
	r.unreadable.job.Start(r.group, r.repairNext)
	r.scrub.job.Start(r.group, r.scrub.step)
}
