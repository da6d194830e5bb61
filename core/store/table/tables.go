package table

import (
	"context"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/gc"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
)

// Topology is the view of the cluster that tables need.
type Topology interface {
	repair.Topology
	// HedgeDelay returns how long the nodes usually take to answer at most. After that it is worth asking
	// others.
	HedgeDelay([]rt.NodeID) time.Duration
	// Learn fetches the layout that another node knows.
	Learn(context.Context, rt.NodeID) error
}

// Config has what a node's tables need.
type Config struct {
	Env      rt.Env
	Store    kv.Store
	Clock    *hlc.Clock
	Topology Topology
	Quorum   *quorum.Engine
	Endpoint *rpc.Endpoint
	Registry *replica.Registry
	Group    *rt.Group // of the node
	// Jobs shows and controls the background work.
	Jobs *job.Registry
	// Room returns an error that wraps ErrFull when the node can take no more data. It must not wait. nil:
	// there is always room.
	Room func() error
	// GC says when garbage is collected. ComplianceClock is as in replica.StoreConfig.
	GC              GC
	ComplianceClock func() time.Duration
}

// Tables are the replicated rows of one node, and its client for the rows of others.
type Tables struct {
	*replica.Store
	*repair.Repairer
	env           rt.Env
	store         kv.Store
	clock         *hlc.Clock
	topology      Topology
	quorum        *quorum.Engine
	endpoint      *rpc.Endpoint
	expectedDelay quorum.ExpectedDelay
	group         *rt.Group
	fetchers      map[string]Fetcher
	pruners       map[string]func(*Fetched)
	compares      *rt.Semaphore
	lease         *lease
	finisher      *finisher

	collector *gc.Collector
	gc        GC
}

// RequestMax is the longest time that a request may take, unless the operator chooses another one.
const RequestMax = 12 * time.Hour

// GC says when garbage is collected.
type GC struct {
	// WriteMax is the longest time that a request may take to write, with what it uploads. Closed timestamps
	// are at least that old. So a node whose clock is slow by more needs a second round trip for its writes,
	// and cannot write large objects. 0: nothing is collected.
	WriteMax time.Duration
	// ReadMax is the longest time that a request may take to read, with what it downloads. So long a GC
	// watermark waits before garbage up to it goes.
	ReadMax time.Duration
	// Every is the mean time between two passes.
	Every time.Duration
}

// GCAfter returns the settings for requests that take up to a given time.
func GCAfter(requestMax time.Duration) GC {
	return GC{WriteMax: requestMax, ReadMax: requestMax, Every: requestMax / 12}
}

// purgeWait is how long a GC watermark waits before garbage up to it goes. The answers that a read joins may
// be that far apart, too.
func (g GC) purgeWait() time.Duration { return max(g.ReadMax, 2*replica.ReadTimeout) }

// New returns a node's tables and registers their methods with the endpoint.
func New(c Config) *Tables {
	unreadable := repair.NewQueue(c.Env, c.Jobs)
	rows := replica.NewStore(replica.StoreConfig{Env: c.Env, KV: c.Store, Clock: c.Clock,
		Registry: c.Registry, Room: c.Room, Keep: c.GC.WriteMax, PurgeWait: c.GC.purgeWait(),
		ComplianceClock: c.ComplianceClock, Unreadable: unreadable.Add})
	repairer := repair.New(repair.Config{Env: c.Env, Rows: rows, Unreadable: unreadable,
		Topology: c.Topology, Quorum: c.Quorum, Endpoint: c.Endpoint, Jobs: c.Jobs, Group: c.Group})
	t := &Tables{Store: rows, Repairer: repairer, env: c.Env, store: rows.KV(), clock: c.Clock,
		topology: c.Topology, quorum: c.Quorum, endpoint: c.Endpoint, group: c.Group,
		expectedDelay: quorum.NewExpectedDelay(c.Env.Self(), c.Endpoint.Connected, c.Topology.HedgeDelay),
		fetchers:      map[string]Fetcher{}, pruners: map[string]func(*Fetched){},
		compares: rt.NewSemaphore(c.Env, comparesMax), gc: c.GC}
	rpc.Handle(c.Endpoint, methodWrite, t.handleWrite)
	rpc.Handle(c.Endpoint, methodFetch, t.handleFetch)
	rpc.Handle(c.Endpoint, methodDecide, t.handleDecide)
	rpc.Handle(c.Endpoint, methodSettle, t.handleSettle)
	rpc.Handle(c.Endpoint, methodPage, t.handlePage)
	rpc.Handle(c.Endpoint, methodRanges, t.handleRanges)
	rpc.Handle(c.Endpoint, methodUsage, t.handleUsage)
	t.lease, t.finisher = newLease(t), newFinisher(t, c.Jobs)
	t.collector = gc.New(gc.Config{Env: c.Env, Clock: c.Clock, Rows: rows, Repair: repairer,
		Topology: c.Topology, Endpoint: c.Endpoint, Jobs: c.Jobs, Keep: c.GC.WriteMax, Every: c.GC.Every})
	return t
}

// Start begins the background work: anti-entropy, the lease of global rows, the scrub, and the repair of
// unreadable rows. It finishes conditional writes whose coordinators stopped.
func (t *Tables) Start() {
	t.StartAntiEntropy()
	t.group.Keep("global lease", t.lease.run)
	t.StartRowRepair()
	t.finisher.job.StartEvery(t.group, t.finisher.pause, t.finisher.pass)
	t.collector.Start(t.group)
}

// GC returns when garbage is collected.
func (t *Tables) GC() GC { return t.gc }

// CollectNow has all nodes collect their garbage within minutes, see gc.Collector.Hurry.
func (t *Tables) CollectNow(ctx context.Context) error { return t.collector.Hurry(ctx) }

// viewOf returns the live sets that a write goes to.
func (t *Tables) viewOf(w Write) (migration.View, error) {
	if w.Global {
		return t.topology.GlobalView()
	}
	return t.view(w.PK)
}

// view returns the live sets of a partition key.
func (t *Tables) view(pk []byte) (migration.View, error) {
	return t.topology.View(layout.PrefixOf(pk))
}
