package rebalance

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/paxos"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

const (
	// retryInterval is the mean delay before a failed step or a busy source is retried.
	retryInterval = 2 * time.Second
	// defaultSpeed is the migration job's default rate limit, in bytes per second.
	defaultSpeed = 64 << 20
	// replacementDelay is how long a replacement store waits before it starts copying: 1.5 times the longest
	// request deadline. By then every operation that counted a response from the lost store has been decided.
	replacementDelay = replica.WriteTimeout * 3 / 2
	// dropRowsMax is the number of surplus rows dropped per transaction, and dropPause the pause between
	// transactions.
	dropRowsMax = 256
	dropPause   = 10 * time.Millisecond
	// dropInterval is how often surplus ranges are rechecked, because writes addressed to the previous
	// layout's replicas may arrive late.
	dropInterval = 10 * time.Minute
)

// JobName is the name of the layout migration job.
const JobName = "layout"

// Blocks is the part of a *block.Store that a Mover needs.
type Blocks interface {
	// Recoverable returns the number of referenced blocks in a range of hash prefixes that are missing on
	// this node and that another replica may hold.
	Recoverable(first, last layout.Prefix) (int64, error)
}

// Config holds the dependencies of a Mover. All fields are required.
type Config struct {
	Env       rt.Env
	Cluster   *membership.Cluster
	Tables    *table.Tables
	Registers *paxos.Registers
	Blocks    Blocks
	Endpoint  *rpc.Endpoint
	Group     *rt.Group // the node's task group, which runs background work
	Jobs      *job.Registry
}

// Mover migrates one node's store to the newest layout.
type Mover struct {
	Config
	job          *job.Job
	started      time.Duration
	pending      migration.PendingWork
	transferPlan map[layout.Partition]layout.Transfer // planned transfers to this node, by partition
	planVersion  uint64                               // layout version that transferPlan was computed for
	begun        time.Duration                        // when this node learned of the newest version
	reportAt     time.Duration                        // earliest time of the next progress report
	dropped      surplusSummary                       // the surplus that was dropped last
	dropAt       time.Duration                        // when to recheck for surplus rows
	lock         rt.Locker                            // guards the fields below
	// copied records the finished copies from sources fenced for the newest layout version.
	copied map[copyKey]bool
	slots  transferSlots
}

// surplusSummary counts the partitions that this node holds but a layout version assigns to other nodes. The
// count only grows during a migration.
type surplusSummary struct {
	version    uint64
	partitions int
}

// New returns a node's Mover and registers its job and RPC handler.
func New(c Config) *Mover {
	m := &Mover{Config: c, lock: c.Env.NewLock(), copied: map[copyKey]bool{},
		slots: newTransferSlots(layout.TransfersPerNode),
		job:   c.Jobs.New(JobName, "partitions copied for the newest layout")}
	m.job.SetSpeed(defaultSpeed)
	rpc.Handle(c.Endpoint, methodSlot, m.handleSlot)
	c.Cluster.OnChange(m.job.Wake)
	return m
}

// Start starts the migration task.
func (m *Mover) Start() {
	m.started = m.Env.Now()
	m.job.Start(m.Group, m.runStep)
}

// runStep advances a pending migration as far as currently possible. If there is none, it drops surplus rows.
func (m *Mover) runStep(ctx context.Context) (rest time.Duration, err error) {
	if pending, ok := m.Cluster.PendingMigration(); ok {
		err = m.advanceMigration(ctx, pending)
	} else {
		err = m.dropSurplus(ctx)
	}
	if err != nil {
		return rt.Jitter(m.Env.Rand("transition"), retryInterval), err
	}
	return dropInterval, nil
}

// advanceMigration transfers the registers and copies the rows of a pending migration; a failure of one does
// not block the other. A non-nil error explains why work remains.
func (m *Mover) advanceMigration(ctx context.Context, pending migration.PendingWork) (err error) {
	if pending.Newest != m.pending.Newest { // earlier copies were made behind an older fence
		clear(m.copied)
		m.begun, m.reportAt = m.Env.Now(), 0
	}
	m.pending = pending
	if pending.TransferRegisters {
		err = m.transferRegisters(ctx, pending.Newest)
	}
	if pending.Sync && ctx.Err() == nil {
		err = errors.Join(err, m.syncWithLayout(ctx, pending))
	}
	return err
}

// syncWithLayout brings this node in sync with a layout version: it copies the rows, checks that their blocks
// have arrived, and reports the result to the cluster.
func (m *Mover) syncWithLayout(ctx context.Context, pending migration.PendingWork) error {
	// this node is the only replica, so no data needs copying
	if s := m.assignments(); len(s) > 0 && len(peersOf(s, m.Env.Self())) == 0 {
		return m.Cluster.SetSynced(ctx, pending.Version)
	}
	if wait := m.started + replacementDelay - m.Env.Now(); pending.Lost && wait > 0 {
		m.Env.Sometimes("lost store waits before it syncs", true)
		m.job.SetError(fmt.Errorf("a replacement store starts copying %v after startup, when all operations "+
			"that involved the lost store have been decided", replacementDelay))
		if err := m.Env.Sleep(ctx, wait); err != nil {
			return err
		}
	}
	if err := m.copyRows(ctx); err != nil {
		return err
	}
	if err := errors.Join(m.reportSteps(ctx), m.dropSurplus(ctx)); err != nil {
		return err
	}
	if err := m.checkBlocksArrived(); err != nil {
		return err
	}
	m.Env.Info("this node holds all data that the layout assigns to it", "version", pending.Version)
	m.Env.Sometimes("a lost store synced while a layout changed",
		pending.Lost && m.Cluster.Status().Before != nil)
	return m.Cluster.SetSynced(ctx, pending.Version)
}

// transferRegisters ensures that the values of this node's registers are also decided among the voters of the
// new layout version.
func (m *Mover) transferRegisters(ctx context.Context, version uint64) error {
	if err := m.Registers.Transfer(ctx); err != nil {
		return fmt.Errorf("transfer the registers to the new voters: %w", err)
	}
	return m.Cluster.SetRegistersTransferred(ctx, version)
}

// dropSurplus deletes the local rows of partitions that now belong only to other nodes.
func (m *Mover) dropSurplus(ctx context.Context) error {
	version, ranges, partitions := m.Cluster.Surplus()
	found := surplusSummary{version, partitions}
	again := found == m.dropped
	if partitions == 0 || again && m.Env.Now() < m.dropAt {
		return nil
	}
	total := 0
	for _, r := range ranges {
		n, err := m.dropRange(ctx, version, r)
		if err != nil {
			return err
		}
		total += n
	}
	m.Env.Sometimes("surplus rows dropped", total > 0)
	m.Env.Sometimes("surplus rows came late", total > 0 && again)
	m.dropped, m.dropAt = found, m.Env.Now()+dropInterval
	return nil
}

// dropRange drops the rows of a prefix range in small transactions, pausing between them.
func (m *Mover) dropRange(ctx context.Context, version uint64, r migration.Range) (total int, err error) {
	for {
		if err := m.job.Wait(ctx); err != nil {
			return total, err
		}
		n, err := m.Tables.DropSurplus(ctx, r.First, r.Last, version, dropRowsMax)
		m.Env.Count("layout_dropped_rows_total", float64(n))
		if total += n; err != nil || n < dropRowsMax {
			return total, err
		}
		if err := m.Env.Sleep(ctx, dropPause); err != nil {
			return total, err
		}
	}
}

// copyRows copies each assignment from as many replicas as it requires.
func (m *Mover) copyRows(ctx context.Context) error {
	assigned := m.assignments()
	m.job.BeginPass(int64(len(assigned)))
	queue := newTransferQueue(m.Env.Self(), assigned, m.Cluster.Nearest(peersOf(assigned, m.Env.Self())), m.copied)
	m.job.Add(int64(len(assigned) - len(queue.remaining)))
	err := m.copyWithProgress(ctx, func(ctx context.Context) error {
		return rt.Each(ctx, m.Env, "layout transfer", layout.TransfersPerNode, layout.TransfersPerNode,
			func(ctx context.Context, _ int) error { return m.runTransfers(ctx, queue) })
	})
	if len(queue.remaining) > 0 {
		left := fmt.Errorf("%d of %d partitions are not copied yet: %w", len(queue.remaining), len(assigned),
			migration.ErrSyncing)
		return errors.Join(err, queue.sourceErrors(), left)
	}
	return err
}

// runTransfers runs transfers one after another, until none is running and no other can start.
func (m *Mover) runTransfers(ctx context.Context, queue *transferQueue) error {
	wake := m.Env.NewWaiter()
	m.lock.Lock()
	queue.waiters = append(queue.waiters, wake)
	m.lock.Unlock()
	for {
		if err := m.job.Wait(ctx); err != nil {
			return err
		}
		m.lock.Lock()
		peer, batch, idle := queue.beginTransfer(m.Env.Now())
		m.lock.Unlock()
		switch {
		case idle:
			return nil
		case len(batch) == 0:
			if err := wake.ParkFor(ctx, retryInterval); err != nil && !errors.Is(err, rt.ErrTimeout) {
				return err
			}
			continue
		}
		err := m.copyFromPeer(ctx, peer, batch)
		if err != nil {
			err = fmt.Errorf("copy from %s: %w", m.Cluster.Describe(peer), err)
		}
		m.lock.Lock()
		done := queue.endTransfer(m.Env.Now(), peer, batch, err)
		m.lock.Unlock()
		m.job.Add(int64(done))
	}
}

// copyFromPeer copies a batch of assignments from one peer. Their replica sets must all belong to the same
// layout version.
func (m *Mover) copyFromPeer(ctx context.Context, peer rt.NodeID, batch []assignment) error {
	lease := &slotLease{m: m, source: peer}
	if err := lease.acquireOrRenew(ctx); err != nil {
		return err
	}
	defer lease.releaseAsync()
	source := batch[0].sourceRequirement()
	source.Fenced = m.pending.Newest
	var ranges []rowkey.Range
	global := false
	for _, s := range batch {
		if global = global || s.global; s.global {
			ranges = append(ranges, m.Tables.GlobalRanges()...)
		} else {
			ranges = append(ranges, rowkey.Under(s.first, s.last))
		}
	}
	done, err := m.Tables.TakeOver(ctx, peer, ranges, source, func(ctx context.Context, bytes int) error {
		if err := m.job.Pace(ctx, int64(bytes)); err != nil {
			return err
		}
		return lease.acquireOrRenew(ctx)
	})
	m.Env.Count("layout_taken_bytes_total", float64(done.Bytes))
	m.Env.Count("layout_taken_rows_total", float64(done.Received))
	m.Env.Sometimes("rows taken over for a layout", done.Received > 0)
	if err == nil && m.pending.Lost && global {
		err = m.Registers.CopyVotesFrom(ctx, peer, source)
	}
	return err
}

// assignments returns the partitions that this node must hold, in transfer order: by migration step, with the
// global tables first. Within a step, partitions that move to this node precede partitions that it may
// already hold.
//
// A replacement store needs its register votes before it can be in sync with any version. It therefore copies
// the global tables even if its layout version does not assign them, since that version may already be
// retired for them.
func (m *Mover) assignments() (all []assignment) {
	add := func(p partition, v migration.View, transfer layout.Transfer) {
		s, ok := m.pending.SyncTarget(m.Env.Self(), v)
		if ok || p.global && m.pending.Lost {
			all = append(all, assignment{p, s, v.Step, transfer})
		}
	}
	if v, err := m.Cluster.GlobalView(); err == nil {
		add(partition{global: true}, v, layout.Transfer{Round: -1})
	}
	live := m.Cluster.Layouts()
	m.planTransfers(live)
	m.Cluster.EachView(func(first, last layout.Prefix, v migration.View) {
		transfer, moves := m.transferPlan[layout.PartitionOf(first, live.Layout.Params.Partitions)]
		if !moves {
			transfer.Round = math.MaxInt
		}
		add(partition{first, last, false}, v, transfer)
	})
	slices.SortStableFunc(all, assignment.compare)
	return all
}

// planTransfers computes the transfers to this node, once per layout version.
func (m *Mover) planTransfers(live migration.Layouts) {
	if m.planVersion == live.Number() {
		return
	}
	m.transferPlan, m.planVersion = nil, live.Number()
	if live.Before != nil {
		m.transferPlan = layout.Transfers(live.Before, live.Layout, m.Env.Self())
	}
}

// peersOf returns the distinct sources of the assignments, excluding self.
func peersOf(assigned []assignment, self rt.NodeID) (peers []rt.NodeID) {
	seen := map[rt.NodeID]bool{self: true}
	for _, s := range assigned {
		for _, id := range s.Set.Nodes {
			if !seen[id] {
				seen[id] = true
				peers = append(peers, id)
			}
		}
	}
	return peers
}

// checkBlocksArrived returns an error while blocks referenced by the copied rows are missing. It ignores
// blocks that no replica has, which may belong to an aborted upload whose references remain until the
// migration ends.
func (m *Mover) checkBlocksArrived() error {
	var missing int64
	for _, s := range m.assignments() {
		n, err := m.countMissingBlocks(s)
		if err != nil {
			return err
		}
		missing += n
	}
	if missing > 0 {
		return fmt.Errorf("%d blocks have not been copied yet", missing)
	}
	return nil
}

// countMissingBlocks returns the number of an assignment's recoverable blocks that this node is missing.
func (m *Mover) countMissingBlocks(s assignment) (int64, error) {
	if s.global {
		return 0, nil
	}
	return m.Blocks.Recoverable(s.first, s.last)
}
