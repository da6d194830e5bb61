// Package health monitors the free space of nodes and the redundancy of partitions, and sets the capacity that
// package space enforces. It also compares the quorums that nodes reach, for their readiness. DESIGN.md has the
// arguments.
//
// Each node measures its own usage. Other nodes request its report only when an operator, the metrics or the
// alerts need it, so an idle cluster without alerts sends no monitoring traffic.
//
// This package is not public API, and may change at any time.
package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/space"
	"granary/core/store/table/merkle"
)

const (
	// measureInterval is how often a node rereads its capacity and the size of its metadata.
	measureInterval = 2 * time.Second
	// recountInterval is how often a node recounts the size of its blocks.
	recountInterval = 24 * time.Hour
	// reportTTL is how long node reports are cached. reportTimeout is the timeout for collecting them.
	reportTTL     = time.Second
	reportTimeout = 2 * time.Second
	reportTasks   = 128
)

// Config holds the dependencies of a Monitor. All fields except MeasureMetadataDisk are required.
type Config struct {
	Env      rt.Env
	KV       kv.Store
	Jobs     *job.Registry
	Disk     block.Disk
	Blocks   *block.Store
	Repair   *repair.Service
	Space    *space.Admission
	Cluster  *membership.Cluster
	Endpoint *rpc.Endpoint
	// Group runs the requests for the warnings of peers.
	Group *rt.Group
	// ListOwnWarnings returns the warnings that this node sends to its peers. After an error, the list is incomplete.
	ListOwnWarnings func(context.Context) (Warnings, error)
	// MeasureMetadataDisk returns the zero value if it fails, or if the context ends first.
	MeasureMetadataDisk func(context.Context) MetadataDisk
	// MerkleView is replica.Store.MerkleView.
	MerkleView func(kv.Reader) merkle.View
	// ListDataFaults supplies that part of this node's report.
	ListDataFaults func() (DataFaults, error)
	// ListCatchingUp returns the nodes that anti-entropy has yet to bring up to date after an outage.
	ListCatchingUp func() []rt.NodeID
	// SyncFailure returns an error if anti-entropy with a connected peer keeps failing. It must not block.
	SyncFailure func(peer rt.NodeID) error
	// IsServing reports whether the node is ready for clients, apart from CheckQuorums. It must not block.
	IsServing func() bool
	// OnMeasure is called after each periodic measurement, and must not block.
	OnMeasure func()
}

// Monitor measures the local node's used space and collects the reports of other nodes. It is safe for
// concurrent use.
type Monitor struct {
	Config
	metadata atomic.Int64 // bytes
	growth   atomic.Int64 // bytes per day
	counted  atomic.Bool

	guestSpace      atomic.Int64 // the bytes that guests may still upload through this node
	guestSpaceUntil atomic.Int64 // on the Env.Now clock

	failedDisks atomic.Pointer[[]FailedDisk] // nil until SetFailedDisks is called

	contacts atomic.Pointer[map[rt.NodeID]time.Time] // replaced, never modified; see LastContact

	transfersMu rt.Locker
	transfers   map[rt.NodeID]transferState // only the peers that have been tested

	comparisonMu rt.Locker
	comparison   quorumComparison

	fetchesMu rt.Locker
	fetches   map[rt.NodeID]*warningsFetch

	surveyMu   *rt.Mutex // guards the fields below
	reports    map[rt.NodeID]nodeReport
	surveyedAt time.Duration // on the Env.Now clock
	stable     uint64        // the stable layout version when the reports were requested
}

// methodReport asks a node for its used space, its connections and the partitions in which it is missing blocks.
var methodReport = rpc.NewMethod[struct{}, nodeReport]("health.report", rpc.Meta)

// New returns a node's Monitor and registers its RPC handler with the endpoint.
func New(c Config) *Monitor {
	m := &Monitor{
		Config:       c,
		surveyMu:     rt.NewMutex(c.Env),
		transfersMu:  c.Env.NewLock(),
		transfers:    map[rt.NodeID]transferState{},
		comparisonMu: c.Env.NewLock(),
		fetchesMu:    c.Env.NewLock(),
		fetches:      map[rt.NodeID]*warningsFetch{},
	}
	m.contacts.Store(&map[rt.NodeID]time.Time{})
	rpc.Handle(c.Endpoint, methodReport, m.handleReport)
	rpc.Handle(c.Endpoint, methodWarnings, m.handleWarnings)
	rpc.Handle(c.Endpoint, methodRowSizes, m.handleRowSizes)
	rpc.HandleBody(c.Endpoint, methodTestTransfer, handleTestTransfer)
	rpc.Handle(c.Endpoint, methodQuorums, m.handleQuorums)
	return m
}

// Start runs the periodic measurements in group g.
func (m *Monitor) Start(g *rt.Group) {
	g.Keep("capacity", func(ctx context.Context) error { return m.runCapacityUpdater(ctx, g) })
	g.Keep("growth", m.runUsageSampler)
}

// isMigrating reports whether a layout migration may be moving data to or from this node.
func (m *Monitor) isMigrating() bool {
	_, pending := m.Cluster.PendingMigration()
	return pending || m.Cluster.Layouts().Migrating()
}

// runCapacityUpdater keeps the enforced capacity in step with the layout. No limit applies during a migration,
// because the node then holds both its old and new partitions, and no new layout could raise the capacity
// until the migration ends. The same task logs the peers that go offline or return, and starts transfer tests and
// quorum queries in g.
func (m *Monitor) runCapacityUpdater(ctx context.Context, g *rt.Group) error {
	limiter := capacityLimiter{m: m}
	var peers map[rt.NodeID]peerState
	for {
		stats, layouts := m.KV.Stats(), m.Cluster.Layouts()
		m.metadata.Store(stats.SizeBytes - stats.FreeBytes)
		m.Space.Update(limiter.updateLimit(layouts), m.metadata.Load())
		m.Cluster.Disks().SetSpaceState(m.spaceState())
		m.Space.MeasureFreeSpace(ctx)
		peers = m.logPeerChanges(peers)
		m.startTransferTests(g)
		m.startQuorumQueries(g)
		m.OnMeasure()
		m.recordContacts(layouts.Layout)
		if m.Env.Sleep(ctx, rt.UntilTick(m.Env, measureInterval)) != nil {
			return nil
		}
	}
}

// spaceState returns the limits that this node has reached.
func (m *Monitor) spaceState() (s membership.DiskState) {
	if m.Space.IsAtCapacity() {
		s |= membership.AtCapacity
	}
	if m.Space.RefusesRows() {
		s |= membership.NoRoomForRows
	}
	return s
}

// capacityIn returns this node's capacity in layout version v, or 0 if v is nil.
func (m *Monitor) capacityIn(v *layout.Version) int64 {
	if v == nil {
		return 0
	}
	role, _ := v.Role(m.Env.Self())
	return int64(role.Capacity)
}

// LocalSpace returns this node's used and free space. The result is Unknown if the node has no storage role.
func (m *Monitor) LocalSpace(ctx context.Context) SpaceUsage {
	if capacity := m.capacityIn(m.Cluster.Layouts().Layout); capacity > 0 {
		report := m.localReport(ctx)
		report.Unreferenced = m.Blocks.Local.Index.Deletions.Len()
		return report.spaceUsage(capacity)
	}
	return SpaceUsage{Unknown: true}
}

// localReport returns this node's space usage, without the lists of partitions that are missing blocks.
func (m *Monitor) localReport(ctx context.Context) nodeReport {
	disk, err := m.Disk.Usage(ctx) // the node's status reports this error separately
	index := m.Blocks.Local.Index
	return nodeReport{
		Blocks:       index.UsedBytes(),
		Saved:        index.SavedBytes(),
		Metadata:     m.metadata.Load(),
		DiskFree:     disk.Free,
		DiskTotal:    disk.Total,
		DiskReserved: disk.Reserved,
		Growth:       m.growth.Load(),
		Counted:      m.counted.Load() && err == nil,
		MetadataDisk: m.measureMetadataDisk(ctx),
	}
}

func (m *Monitor) handleReport(ctx context.Context, _ rt.NodeID, _ *struct{}) (_ *nodeReport, err error) {
	r := m.localReport(ctx)
	r.HasContentRows = r.Blocks == 0 && m.hasContentRows()
	r.Panics = m.Env.PanicCount()
	r.AssertionFailures = m.Env.AssertionFailures()
	r.Unreferenced = m.Blocks.Local.Index.Deletions.Len()
	if disks := m.failedDisks.Load(); disks != nil {
		r.FailedDisks = *disks
	}
	if r.Faults, err = m.ListDataFaults(); err != nil {
		return nil, err
	}

	r.Paths, r.SharedKeys = m.indirectPaths(), m.listSharedKeys()
	r.PeerFailures = m.listPeerFailures()
	r.FetchRate = m.measureFetchRate()
	r.Forwarding = m.Blocks.Forwarder.Backlog()
	r.CatchingUp = m.ListCatchingUp()
	r.Rechecking = r.Faults.BlocksUnavailable && m.Repair.IsRechecking()
	r.Trimming = m.Repair.TrimBacklog()
	for _, d := range m.Repair.CorruptDisks() {
		r.Corrupt += d.Blocks
	}

	if m.Blocks.Local.PresenceTrust() != local.PresenceConfirmed || !m.Blocks.Local.Index.Repairs.IsCounted() {
		// Any block may be missing without being in the repair queue, or in its counts.
		m.Cluster.EachView(func(first, _ layout.Prefix, _ migration.View) { r.Missing = append(r.Missing, first) })
		r.Recoverable, r.Unconfirmed = r.Missing, true
		return &r, nil
	}

	some, _, someUnused, err := m.Blocks.Local.Index.Repairs.HasMissing(0, ^layout.Prefix(0))
	some = some || someUnused
	if !some && err == nil {
		some, err = m.Blocks.Local.Index.Repairs.HasInTransit(0, ^layout.Prefix(0))
	}
	if !some {
		return &r, err
	}

	m.Cluster.EachView(func(first, last layout.Prefix, _ migration.View) {
		lacks, awaits, unused, failed := m.Blocks.Local.Index.Repairs.HasMissing(first, last)
		err = cmp.Or(err, failed)
		if lacks {
			r.Missing = append(r.Missing, first)
		} else if unused {
			r.Unused = append(r.Unused, first)
		}
		if awaits {
			r.Recoverable = append(r.Recoverable, first)
			return
		}
		expects, failed := m.Blocks.Local.Index.Repairs.HasInTransit(first, last)
		err = cmp.Or(err, failed)
		if expects {
			r.InTransit = append(r.InTransit, first)
		}
	})
	return &r, err
}

// Status returns the cluster status. Once the cluster has a layout, the status accounts for the blocks that
// nodes are missing, and for the connections between them.
func (m *Monitor) Status(ctx context.Context) membership.Status {
	if s, err := m.Survey(ctx); err == nil {
		return s.Status()
	}
	return m.Cluster.Status()
}

// Survey collects the reports of all connected nodes. Nodes that do not respond appear as unknown in the
// result.
//
// Errors: membership.ErrNoLayout; the context's error.
// Cost: one round trip to each node, at most once per second unless a node has just connected.
func (m *Monitor) Survey(ctx context.Context) (ClusterSurvey, error) {
	c := m.Cluster.Status()
	if c.Layout == nil || c.Removed {
		return ClusterSurvey{}, fmt.Errorf("%w: %s", membership.ErrNoLayout, c.Missing)
	}
	reports, err := m.recentReports(ctx, c)
	if err != nil {
		return ClusterSurvey{}, err
	}
	lacksRows := map[rt.NodeID]bool{}
	for _, n := range c.Nodes {
		if c.Layout.Params.Replicas == 1 {
			break // the only replica cannot have missed a write
		}
		if n.Disks&membership.NoRoomForRows != 0 {
			lacksRows[n.ID] = true
		}
		for _, id := range reports[n.ID].CatchingUp {
			lacksRows[id] = true
		}
	}
	return ClusterSurvey{c, reports, m.Cluster.Routing(), lacksRows}, nil
}

// DiskSizes returns the total size of the disks of each node that reports it, in bytes. Unlike Survey, it needs no
// layout.
//
// Errors: the context's error.
func (m *Monitor) DiskSizes(ctx context.Context) (map[rt.NodeID]uint64, error) {
	c, sizes := m.Cluster.Status(), map[rt.NodeID]uint64{}
	reports, err := m.recentReports(ctx, c)
	for _, n := range c.Nodes {
		if total := reports[n.ID].DiskTotal; total > 0 {
			sizes[n.ID] = uint64(total)
		}
	}
	return sizes, err
}

// recentReports returns the cached reports of the connected nodes, after collecting new ones if they are outdated.
// The result must not be modified.
func (m *Monitor) recentReports(ctx context.Context, c membership.Status) (map[rt.NodeID]nodeReport, error) {
	if err := m.surveyMu.Lock(ctx); err != nil {
		return nil, err
	}
	defer m.surveyMu.Unlock()
	unasked := func(n membership.NodeStatus) bool {
		_, asked := m.reports[n.ID]
		return n.Connected && !n.Removed && !asked
	}
	// A report from before the end of a migration omits the missing blocks whose references were copied later.
	stable := m.Cluster.Layouts().Stable
	if slices.ContainsFunc(c.Nodes, unasked) || m.Env.Now()-m.surveyedAt >= reportTTL || stable != m.stable {
		m.reports = m.collectReports(c.Nodes)
		m.surveyedAt, m.stable = m.Env.Now(), stable
	}
	return m.reports, nil
}

// collectReports requests a report from every connected node. The result is shared between callers, so it
// does not use any caller's context.
func (m *Monitor) collectReports(nodes []membership.NodeStatus) map[rt.NodeID]nodeReport {
	ctx, cancel := m.Endpoint.WithTimeout(m.Env.Background(), reportTimeout)
	defer cancel()
	reports, lock := map[rt.NodeID]nodeReport{}, m.Env.NewLock()
	for _, n := range nodes {
		if n.Connected && !n.Removed {
			reports[n.ID] = nodeReport{failed: true}
		}
	}

	err := rt.Each(ctx, m.Env, "health", reportTasks, len(nodes), func(ctx context.Context, i int) error {
		if !nodes[i].Connected || nodes[i].Removed {
			return nil
		}
		r, err := methodReport.Call(ctx, m.Endpoint, nodes[i].ID, &struct{}{})
		if err != nil {
			return err
		}
		lock.Lock()
		defer lock.Unlock()
		reports[nodes[i].ID] = *r
		return nil
	})
	if err != nil {
		m.Env.Debug("a node did not report its used space", "err", err)
	}
	return reports
}
