package table

import (
	"context"
	"time"

	"granary/core/cluster/feature"
	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/space"
	"granary/core/store/table/gc"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
)

// Topology provides the replica placement and latency information that Tables needs.
type Topology interface {
	repair.Topology
	// HedgeDelay returns the time within which the nodes normally reply. A slower request is worth hedging to
	// other nodes.
	HedgeDelay([]rt.NodeID) time.Duration
	// FetchDocument fetches the current layout from another node.
	FetchDocument(context.Context, rt.NodeID) error
}

// Config holds the dependencies and settings of Tables.
type Config struct {
	Env      rt.Env
	Store    kv.Store
	Clock    *hlc.Clock
	Topology Topology
	Quorum   *quorum.RoundRunner
	Endpoint *rpc.Endpoint
	Registry *replica.Registry
	Group    *rt.Group // the node's task group
	// UncountedStore is Store without the commit count that peers record, for periodic writes that carry no
	// data. Nil means Store.
	UncountedStore kv.Store
	// PutClocks, if not nil, adds records to the commit that persists the lease age every minute, so that an
	// idle node syncs its disk once for all of them.
	PutClocks func(kv.Writer)
	// Jobs is the registry in which background work is reported and controlled.
	Jobs *job.Registry
	// Space admits the rows that this node stores.
	Space *space.Admission
	// IsCongested reports whether the disk of Store cannot keep up with the writes. It must not block. Nil means never.
	IsCongested func() bool
	// GC configures garbage collection. For ComplianceClock, see replica.StoreConfig.
	GC              GCConfig
	ComplianceClock func() time.Duration
	// IsConfirmedBy reports whether a peer has ruled out a rollback of this node's store. If nil, all have.
	IsConfirmedBy func(rt.NodeID) bool
	// Features reports which messages and records the other nodes understand.
	Features feature.Gates
	// Scan sizes the work of listings. Only tests set it.
	Scan ScanLimits
}

// Tables is a node's entry point to the replicated tables. It coordinates quorum reads and writes, and serves
// the node's local rows to other coordinators.
type Tables struct {
	// Store holds this node's own rows. Its methods never contact another node.
	Store *replica.Store
	// Repairer brings those rows up to date with the other replicas, and repairs the unreadable ones.
	Repairer *repair.Repairer

	env             rt.Env
	store           kv.Store
	uncountedStore  kv.Store
	putClocks       func(kv.Writer)
	clock           *hlc.Clock
	topology        Topology
	quorum          *quorum.RoundRunner
	endpoint        *rpc.Endpoint
	expectedDelay   quorum.ExpectedDelay
	group           *rt.Group
	jobs            *job.Registry
	fetchers        map[string]Fetcher
	pruners         map[string]func(*FetchResult)
	backgroundReads *rt.Semaphore
	lease           *globalLease
	coordinator     *conditional.Coordinator
	recovery        *conditional.RecoveryJob
	scan            ScanLimits
	features        feature.Gates
	voters          *voterTracker
	markQueue       markQueue
	tombstoneBudget *limit.Limiter
	throttle        *Throttle

	collector *gc.Collector
	gc        GCConfig

	lateCommit         lateCommit
	storesLocallyFirst bool // set only by tests, to switch off the admissionGate
}

// RequestMax is the default for the maximum duration of a request, including its upload or download.
const RequestMax = 12 * time.Hour

// GCConfig holds the timing parameters of garbage collection.
type GCConfig struct {
	// WriteMax is the maximum duration of a write request, including its upload, and so the minimum age of a
	// closed timestamp. A node whose clock lags by more than this needs a second round trip per write, and
	// cannot write large objects. Zero disables garbage collection.
	WriteMax time.Duration
	// ReadMax is the maximum duration of a read request, including its download. Garbage below a GC watermark
	// is kept for this long before it is purged.
	ReadMax time.Duration
	// Interval is the mean time between garbage collection passes.
	Interval time.Duration
}

// GCForRequestMax returns the garbage collection settings for requests that last at most requestMax.
func GCForRequestMax(requestMax time.Duration) GCConfig {
	return GCConfig{WriteMax: requestMax, ReadMax: requestMax, Interval: requestMax / 12}
}

// purgeDelay returns the time between raising a GC watermark and purging the garbage below it. The delay also
// covers the maximum time between two replies that a read joins.
func (g GCConfig) purgeDelay() time.Duration { return max(g.ReadMax, 2*replica.ReadTimeout) }

// New returns a node's Tables and registers its RPC handlers with the endpoint.
func New(c Config) *Tables {
	unreadable := repair.NewUnreadableQueue(c.Env, c.Jobs)
	throttle := newThrottle(c)
	rows := replica.NewStore(replica.StoreConfig{
		Env:             c.Env,
		KV:              c.Store,
		Clock:           c.Clock,
		Registry:        c.Registry,
		Space:           c.Space,
		MinAge:          c.GC.WriteMax,
		PurgeDelay:      c.GC.purgeDelay(),
		ComplianceClock: c.ComplianceClock,
		OnUnreadable:    unreadable.Add,
		IsAnyCongested:  throttle.isAnyCongested,
		Features:        c.Features,
	})
	repairer := repair.New(repair.Config{
		Env:           c.Env,
		Rows:          rows,
		Unreadable:    unreadable,
		Topology:      c.Topology,
		Quorum:        c.Quorum,
		Endpoint:      c.Endpoint,
		Jobs:          c.Jobs,
		Group:         c.Group,
		IsConfirmedBy: c.IsConfirmedBy,
	})
	t := &Tables{
		Store:           rows,
		Repairer:        repairer,
		env:             c.Env,
		store:           rows.KV(),
		clock:           c.Clock,
		topology:        c.Topology,
		quorum:          c.Quorum,
		endpoint:        c.Endpoint,
		group:           c.Group,
		jobs:            c.Jobs,
		expectedDelay:   quorum.NewExpectedDelay(c.Env.Self(), c.Endpoint.Connected, c.Topology.HedgeDelay),
		fetchers:        map[string]Fetcher{},
		pruners:         map[string]func(*FetchResult){},
		backgroundReads: rt.NewSemaphore(c.Env, backgroundReadsMax),
		gc:              c.GC,
		scan:            c.Scan.withDefaults(),
		features:        c.Features,
		voters:          newVoterTracker(c.Env, c.Endpoint.Connected),
		markQueue:       markQueue{lock: c.Env.NewLock(), waiting: map[string][]replica.Mark{}},
	}
	t.tombstoneBudget = limit.NewLimiter(c.Env, tombstoneBudgetRate, tombstoneBudgetPeriod)
	t.throttle = throttle
	t.putClocks = c.PutClocks

	t.uncountedStore = c.UncountedStore
	if t.uncountedStore == nil {
		t.uncountedStore = c.Store
	}
	rpc.Handle(c.Endpoint, methodWrite, t.handleWrite)
	rpc.Handle(c.Endpoint, methodFloor, t.handleFloor)
	rpc.Handle(c.Endpoint, methodMark, t.handleMark)
	rpc.Handle(c.Endpoint, methodFetch, t.handleFetch)
	rpc.Handle(c.Endpoint, methodPaxos, t.handlePaxos)
	rpc.Handle(c.Endpoint, methodResolvePending, t.handleResolvePending)
	rpc.Handle(c.Endpoint, methodListPage, t.handleListPage)
	rpc.Handle(c.Endpoint, methodRanges, t.handleRanges)
	rpc.Handle(c.Endpoint, methodDiscardRow, t.handleDiscardRow)
	rpc.Handle(c.Endpoint, methodUsage, t.handleUsage)
	t.lease, t.coordinator = newGlobalLease(t), t.newCoordinator(rowReplicas{t})
	t.recovery = conditional.NewRecoveryJob(t.coordinator, t.store, c.Jobs)
	t.collector = gc.New(gc.Config{
		Env:      c.Env,
		Clock:    c.Clock,
		Rows:     rows,
		Repair:   repairer,
		Topology: c.Topology,
		Endpoint: c.Endpoint,
		Jobs:     c.Jobs,
		MinAge:   c.GC.WriteMax,
		Interval: c.GC.Interval,
	})
	return t
}

// Start starts the background work: anti-entropy, the record of the global lease's age, the row scrub, row
// repair, recovery of abandoned conditional writes, and garbage collection.
func (t *Tables) Start() {
	t.Repairer.StartAntiEntropy()
	t.group.Keep("persist lease age", t.lease.persistAgeLoop)
	t.Repairer.StartRowRepair()
	t.recovery.Start(t.group)
	t.collector.Start(t.group)
}

// Throttle returns the limit on writes to congested replicas. Write and WriteIf apply it themselves.
func (t *Tables) Throttle() *Throttle { return t.throttle }

// GC returns the garbage collection settings.
func (t *Tables) GC() GCConfig { return t.gc }

// ExpediteClusterGC asks all nodes to collect their garbage within minutes; see gc.Collector.Expedite.
func (t *Tables) ExpediteClusterGC(ctx context.Context) error { return t.collector.Expedite(ctx) }

// viewOfWrite returns the replica sets to which a write must be sent: one set normally, and several during a
// layout migration.
func (t *Tables) viewOfWrite(w Write) (migration.View, error) {
	if w.Global {
		return t.topology.GlobalView()
	}
	return t.viewOfPK(w.PK)
}

// viewOfPK returns the replica sets that store a partition key: one set normally, and several during a layout
// migration.
func (t *Tables) viewOfPK(pk []byte) (migration.View, error) {
	return t.topology.View(layout.PrefixOf(pk))
}
