// Package health knows how full the nodes are and which partitions lack copies, and keeps a node to its
// capacity.
//
// Each node measures itself. The others ask it when an operator or the metrics want to know, so an idle
// cluster sends nothing for this.
package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/table/replica"
)

const (
	// measureEvery is how often a node reads its capacity and the size of its metadata.
	measureEvery = 2 * time.Second
	// recountEvery is how often it counts its blocks again.
	recountEvery = 24 * time.Hour
	// shrinkAfter is the time from a migration until a lower capacity holds. The blocks that the node has
	// given away are removed meanwhile.
	shrinkAfter = time.Hour
	// keepFor is how long the reports of nodes are used. askTimeout bounds the wait for them.
	keepFor    = time.Second
	askTimeout = 2 * time.Second
	askTasks   = 128
)

// Config has the parts of a Monitor. All are needed.
type Config struct {
	Env      rt.Env
	KV       kv.Store
	Disk     block.Disk
	Blocks   *block.Store
	Cluster  *membership.Cluster
	Endpoint *rpc.Endpoint
}

// Monitor measures a node, and asks the others. Safe for concurrent use.
type Monitor struct {
	Config
	limit    atomic.Int64 // bytes; 0: none
	metadata atomic.Int64 // bytes
	growth   atomic.Int64 // bytes per day
	counted  atomic.Bool

	asking  *rt.Mutex // guards the fields below
	reports map[rt.NodeID]report
	asked   time.Duration // by Env.Now
}

// methodReport goes from the node that an operator asked to every node: it tells how full the node is, and in
// which partitions blocks are missing.
var methodReport = rpc.NewMethod[struct{}, report]("health.report", rpc.Meta)

// New returns a node's Monitor, and registers its method with the endpoint.
func New(c Config) *Monitor {
	m := &Monitor{Config: c, asking: rt.NewMutex(c.Env)}
	rpc.Handle(c.Endpoint, methodReport, m.handleReport)
	return m
}

// Start begins to measure.
func (m *Monitor) Start(g *rt.Group) {
	g.Keep("capacity", m.keepLimit)
	g.Keep("growth", m.keepHistory)
}

func (m *Monitor) used() int64 { return m.Blocks.Used() + m.metadata.Load() }

// Room returns an error that wraps replica.ErrFull if the node's data has reached its capacity. Writes in
// progress may exceed the capacity. It does not block.
func (m *Monitor) Room() error {
	if limit := m.limit.Load(); limit > 0 && m.used() >= limit {
		return fmt.Errorf("%w: the node has reached its capacity of %d bytes: see granary usage",
			replica.ErrFull, limit)
	}
	return nil
}

// migrating reports whether data moves to or from this node, or may do so.
func (m *Monitor) migrating() bool {
	_, pending := m.Cluster.PendingMigration()
	return pending || m.Cluster.Layouts().Migrating()
}

// keepLimit follows the layout. There is no limit during a migration: a node holds its old and its new
// partitions then, and no layout could raise the capacity before that migration has ended.
func (m *Monitor) keepLimit(ctx context.Context) error {
	var migrated time.Duration // or started
	for {
		stats, layouts, limit := m.KV.Stats(), m.Cluster.Layouts(), int64(0)
		if m.migrating() {
			migrated = m.Env.Now()
		} else if limit = m.capacityIn(layouts.Layout); m.Env.Now()-migrated < shrinkAfter {
			limit = max(limit, m.capacityIn(layouts.Before))
		}
		m.metadata.Store(stats.SizeBytes - stats.FreeBytes)
		m.limit.Store(limit)
		m.Cluster.NoteCapacity(m.Room() != nil)
		if m.Env.Sleep(ctx, measureEvery) != nil {
			return nil
		}
	}
}

// capacityIn returns this node's capacity in a layout, which may be nil.
func (m *Monitor) capacityIn(v *layout.Version) int64 {
	if v == nil {
		return 0
	}
	role, _ := v.Role(m.Env.Self())
	return int64(role.Capacity)
}

// Fill returns how full this node is. It is Unknown if the node stores nothing.
func (m *Monitor) Fill(ctx context.Context) Fill {
	if capacity := m.capacityIn(m.Cluster.Layouts().Layout); capacity > 0 {
		return m.measure(ctx).fill(capacity)
	}
	return Fill{Unknown: true}
}

// measure returns this node's report, without Lacking and Awaiting.
func (m *Monitor) measure(ctx context.Context) report {
	disk, err := m.Disk.Usage(ctx) // the status shows the error
	return report{Blocks: m.Blocks.Used(), Metadata: m.metadata.Load(), DiskFree: disk.Free,
		DiskTotal: disk.Total, Growth: m.growth.Load(), Counted: m.counted.Load() && err == nil}
}

func (m *Monitor) handleReport(ctx context.Context, _ rt.NodeID, _ *struct{}) (_ *report, err error) {
	r := m.measure(ctx)
	if some, _, err := m.Blocks.Lacks(0, ^layout.Prefix(0)); !some {
		return &r, err
	}
	m.Cluster.EachView(func(first, last layout.Prefix, _ migration.View) {
		lacks, awaits, failed := m.Blocks.Lacks(first, last)
		if err = cmp.Or(err, failed); lacks {
			r.Lacking = append(r.Lacking, first)
		}
		if awaits {
			r.Awaiting = append(r.Awaiting, first)
		}
	})
	return &r, err
}

// Status returns the state of the cluster, with the blocks that nodes lack if there is a layout.
func (m *Monitor) Status(ctx context.Context) membership.Status {
	if s, err := m.Survey(ctx); err == nil {
		return s.Status()
	}
	return m.Cluster.Status()
}

// Survey asks all nodes. Those that do not answer are unknown in the result.
//
// Errors: membership.ErrNoLayout, those of ctx. Cost: one round trip to each node, once in a second or when
// a node has connected.
func (m *Monitor) Survey(ctx context.Context) (Survey, error) {
	c := m.Cluster.Status()
	if c.Layout == nil || c.Removed {
		return Survey{}, fmt.Errorf("%w: %s", membership.ErrNoLayout, c.Missing)
	}
	if err := m.asking.Lock(ctx); err != nil {
		return Survey{}, err
	}
	defer m.asking.Unlock()
	unasked := func(n membership.NodeStatus) bool {
		_, asked := m.reports[n.ID]
		return n.Connected && !n.Removed && !asked
	}
	if slices.ContainsFunc(c.Nodes, unasked) || m.Env.Now()-m.asked >= keepFor {
		m.reports = m.ask(c.Nodes)
		m.asked = m.Env.Now()
	}
	return Survey{c, m.reports}, nil
}

// ask collects the reports of the connected nodes. Several callers share them, so none can cancel it.
func (m *Monitor) ask(nodes []membership.NodeStatus) map[rt.NodeID]report {
	ctx, cancel := m.Env.WithTimeout(m.Env.Background(), askTimeout)
	defer cancel()
	reports, lock := map[rt.NodeID]report{}, m.Env.NewLock()
	for _, n := range nodes {
		if n.Connected && !n.Removed {
			reports[n.ID] = report{failed: true}
		}
	}
	err := rt.Each(ctx, m.Env, "health", askTasks, len(nodes), func(ctx context.Context, i int) error {
		if !nodes[i].Connected || nodes[i].Removed {
			return nil
		}
		r, err := methodReport.Call(ctx, m.Endpoint, nodes[i].ID, &struct{}{})
		if errors.Is(err, rpc.ErrUnknownMethod) {
			r = &report{} // an older program cannot tell, and must not hold up its own upgrade
		} else if err != nil {
			return err
		}
		lock.Lock()
		defer lock.Unlock()
		reports[nodes[i].ID] = *r
		return nil
	})
	if err != nil {
		m.Env.Debug("a node did not tell how full it is", "err", err)
	}
	return reports
}
