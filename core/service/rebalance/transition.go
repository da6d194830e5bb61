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
	// retryEvery is the mean pause before another attempt.
	retryEvery = 2 * time.Second
	// bytesPerSecond is the initial speed of the job.
	bytesPerSecond = 64 << 20
	// lostWait is how long a replacement store waits before it copies: 1.5 times the longest deadline. By
	// then every operation that counted an answer of the lost store is decided.
	lostWait = replica.WriteTimeout * 3 / 2
	// dropMax is how many rows one transaction drops, dropPause the pause between two.
	dropMax   = 256
	dropPause = 10 * time.Millisecond
	// dropEvery is how often surplus rows are looked for again: writes to a replica of the version before may
	// arrive late.
	dropEvery = 10 * time.Minute
)

// JobName is the name of the migration job.
const JobName = "layout"

// Blocks is the part of a *block.Store that a Mover needs.
type Blocks interface {
	// Awaited returns how many blocks are missing here that references in a range of prefixes name, and that
	// some replica may have.
	Awaited(first, last layout.Prefix) (int64, error)
}

// Config has what a Mover needs. All fields are required.
type Config struct {
	Env       rt.Env
	Cluster   *membership.Cluster
	Tables    *table.Tables
	Registers *paxos.Registers
	Blocks    Blocks
	Endpoint  *rpc.Endpoint
	Group     *rt.Group // of the node
	Jobs      *job.Registry
}

// Mover migrates one node's store to the newest layout.
type Mover struct {
	Config
	job      *job.Job
	started  time.Duration
	pending  migration.Pending
	steps    map[layout.Partition]layout.Transfer // of stepsOf, by partition
	stepsOf  uint64                               // a version
	begun    time.Duration                        // when this node learned of the newest version
	reportAt time.Duration                        // when the next report is due
	dropped  surplus                              // the last surplus that was dropped
	dropAt   time.Duration                        // when to look for surplus rows again
	lock     rt.Locker                            // guards the fields below
	// copies from sources that are fenced for the newest version
	taken map[copyKey]bool
	slots transferSlots
}

// surplus counts the partitions that this node has and a version gives to others. During a migration it only
// grows.
type surplus struct {
	version    uint64
	partitions int
}

// New returns a node's mover.
func New(c Config) *Mover {
	m := &Mover{Config: c, lock: c.Env.NewLock(), taken: map[copyKey]bool{},
		slots: newTransferSlots(layout.TransfersPerNode),
		job:   c.Jobs.New(JobName, "partitions copied for the newest layout")}
	m.job.SetSpeed(bytesPerSecond)
	rpc.Handle(c.Endpoint, methodSlot, m.handleSlot)
	c.Cluster.OnChange(m.job.Wake)
	return m
}

// Start starts the migration task.
func (m *Mover) Start() {
	m.started = m.Env.Now()
	m.job.Start(m.Group, m.step)
}

// step does what can be done now of a pending migration. Without one, it drops surplus rows.
func (m *Mover) step(ctx context.Context) (rest time.Duration, err error) {
	if pending, ok := m.Cluster.PendingMigration(); ok {
		err = m.migrate(ctx, pending)
	} else {
		err = m.drop(ctx)
	}
	if err != nil {
		return rt.Jitter(m.Env.Rand("transition"), retryEvery), err
	}
	return dropEvery, nil
}

// migrate does all that can be done now of a pending migration. An error says why some of it is left.
// Registers and rows do not wait for each other.
func (m *Mover) migrate(ctx context.Context, pending migration.Pending) (err error) {
	if pending.Newest != m.pending.Newest { // the copies were made behind another fence
		clear(m.taken)
		m.begun, m.reportAt = m.Env.Now(), 0
	}
	m.pending = pending
	if pending.TransferRegisters {
		err = m.transferRegisters(ctx, pending.Newest)
	}
	if pending.Sync && ctx.Err() == nil {
		err = errors.Join(err, m.sync(ctx, pending))
	}
	return err
}

// sync gets this node in sync with a version: it copies rows and waits for blocks.
func (m *Mover) sync(ctx context.Context, pending migration.Pending) error {
	if s := m.shares(); len(s) > 0 && len(peersOf(s, m.Env.Self())) == 0 { // the only replica of everything
		return m.Cluster.SetSynced(ctx, pending.Version)
	}
	if wait := m.started + lostWait - m.Env.Now(); pending.Lost && wait > 0 {
		m.Env.Sometimes("lost store waits before it syncs", true)
		m.job.SetError(fmt.Errorf("a replacement store copies from others %v after its start, when all that "+
			"counted an answer of the lost store is decided", lostWait))
		if err := m.Env.Sleep(ctx, wait); err != nil {
			return err
		}
	}
	if err := m.copyRows(ctx); err != nil {
		return err
	}
	if err := errors.Join(m.reportSteps(ctx), m.drop(ctx)); err != nil {
		return err
	}
	if err := m.missingBlocks(); err != nil {
		return err
	}
	m.Env.Info("this node holds all data that the layout gives it", "version", pending.Version)
	m.Env.Sometimes("a lost store synced while a layout changed",
		pending.Lost && m.Cluster.Status().Before != nil)
	return m.Cluster.SetSynced(ctx, pending.Version)
}

// transferRegisters makes sure that this node's registers are decided among the voters of the new version
// too.
func (m *Mover) transferRegisters(ctx context.Context, version uint64) error {
	if err := m.Registers.Transfer(ctx); err != nil {
		return fmt.Errorf("transfer the registers to the new voters: %w", err)
	}
	return m.Cluster.SetRegistersTransferred(ctx, version)
}

// drop deletes the rows of partitions that belong to other nodes and are surplus here.
func (m *Mover) drop(ctx context.Context) error {
	version, ranges, partitions := m.Cluster.Surplus()
	found := surplus{version, partitions}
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
	m.dropped, m.dropAt = found, m.Env.Now()+dropEvery
	return nil
}

// dropRange drops a range in small transactions, with pauses between them.
func (m *Mover) dropRange(ctx context.Context, version uint64, r migration.Range) (total int, err error) {
	for {
		if err := m.job.Wait(ctx); err != nil {
			return total, err
		}
		n, err := m.Tables.DropSurplus(ctx, r.First, r.Last, version, dropMax)
		m.Env.Count("layout_dropped_rows_total", float64(n))
		if total += n; err != nil || n < dropMax {
			return total, err
		}
		if err := m.Env.Sleep(ctx, dropPause); err != nil {
			return total, err
		}
	}
}

// copyRows copies each share from as many replicas as it needs.
func (m *Mover) copyRows(ctx context.Context) error {
	shares := m.shares()
	m.job.Begin(int64(len(shares)))
	queue := newTransferQueue(m.Env.Self(), shares, m.Cluster.Nearest(peersOf(shares, m.Env.Self())), m.taken)
	m.job.Add(int64(len(shares) - len(queue.open)))
	err := m.whileReporting(ctx, func(ctx context.Context) error {
		return rt.Each(ctx, m.Env, "layout transfer", layout.TransfersPerNode, layout.TransfersPerNode,
			func(ctx context.Context, _ int) error { return m.transfers(ctx, queue) })
	})
	if len(queue.open) > 0 {
		left := fmt.Errorf("%d of %d partitions are not copied yet: %w", len(queue.open), len(shares),
			migration.ErrSyncing)
		return errors.Join(err, queue.failures(), left)
	}
	return err
}

// transfers runs one transfer after the other, until none is left and none can start later.
func (m *Mover) transfers(ctx context.Context, queue *transferQueue) error {
	wake := m.Env.NewWaiter()
	m.lock.Lock()
	queue.wakes = append(queue.wakes, wake)
	m.lock.Unlock()
	for {
		if err := m.job.Wait(ctx); err != nil {
			return err
		}
		m.lock.Lock()
		peer, batch, idle := queue.next(m.Env.Now())
		m.lock.Unlock()
		switch {
		case idle:
			return nil
		case len(batch) == 0:
			if err := wake.ParkFor(ctx, retryEvery); err != nil && !errors.Is(err, rt.ErrTimeout) {
				return err
			}
			continue
		}
		err := m.transfer(ctx, peer, batch)
		if err != nil {
			err = fmt.Errorf("copy from %s: %w", m.Cluster.Describe(peer), err)
		}
		m.lock.Lock()
		done := queue.end(m.Env.Now(), peer, batch, err)
		m.lock.Unlock()
		m.job.Add(int64(done))
	}
}

// transfer copies shares from one peer. All belong to sets of one version.
func (m *Mover) transfer(ctx context.Context, peer rt.NodeID, shares []share) error {
	at := &slot{m: m, source: peer}
	if err := at.keep(ctx); err != nil {
		return err
	}
	defer at.leave()
	source := shares[0].asSource()
	source.Fenced = m.pending.Newest
	var ranges []rowkey.Range
	global := false
	for _, s := range shares {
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
		return at.keep(ctx)
	})
	m.Env.Count("layout_taken_bytes_total", float64(done.Bytes))
	m.Env.Count("layout_taken_rows_total", float64(done.Received))
	m.Env.Sometimes("rows taken over for a layout", done.Received > 0)
	if err == nil && m.pending.Lost && global {
		err = m.Registers.TakeOver(ctx, peer, source)
	}
	return err
}

// shares returns the partitions that this node has to hold, in the order of transfers: by steps, of which the
// global tables are the first. Within a step, data that moves here comes before data that the node may have
// already.
//
// A replacement store needs its votes for registers before it is in sync with any version. So it copies the
// global tables even if its version gives it none: that version may be retired there.
func (m *Mover) shares() (all []share) {
	add := func(p partition, v migration.View, transfer layout.Transfer) {
		s, ok := m.pending.Share(m.Env.Self(), v)
		if ok || p.global && m.pending.Lost {
			all = append(all, share{p, s, v.Step, transfer})
		}
	}
	if v, err := m.Cluster.GlobalView(); err == nil {
		add(partition{global: true}, v, layout.Transfer{Round: -1})
	}
	live := m.Cluster.Layouts()
	m.schedule(live)
	m.Cluster.EachView(func(first, last layout.Prefix, v migration.View) {
		transfer, moves := m.steps[layout.PartitionOf(first, live.Layout.Params.Partitions)]
		if !moves {
			transfer.Round = math.MaxInt
		}
		add(partition{first, last, false}, v, transfer)
	})
	slices.SortStableFunc(all, share.compare)
	return all
}

// schedule computes the transfers to this node for the newest version, once.
func (m *Mover) schedule(live migration.Layouts) {
	if m.stepsOf == live.Number() {
		return
	}
	m.steps, m.stepsOf = nil, live.Number()
	if live.Before != nil {
		m.steps = layout.Transfers(live.Before, live.Layout, m.Env.Self())
	}
}

// peersOf returns the sources of the shares, without duplicates.
func peersOf(shares []share, self rt.NodeID) (peers []rt.NodeID) {
	seen := map[rt.NodeID]bool{self: true}
	for _, s := range shares {
		for _, id := range s.Set.Nodes {
			if !seen[id] {
				seen[id] = true
				peers = append(peers, id)
			}
		}
	}
	return peers
}

// missingBlocks returns an error while blocks are missing that the copied rows name. It ignores blocks that
// no replica has: they may belong to an aborted upload, whose references stay until the migration is over.
func (m *Mover) missingBlocks() error {
	var missing int64
	for _, s := range m.shares() {
		n, err := m.blocksMissing(s)
		if err != nil {
			return err
		}
		missing += n
	}
	if missing > 0 {
		return fmt.Errorf("%d blocks are not here yet", missing)
	}
	return nil
}

// blocksMissing returns how many blocks of a share are missing here.
func (m *Mover) blocksMissing(s share) (int64, error) {
	if s.global {
		return 0, nil
	}
	return m.Blocks.Awaited(s.first, s.last)
}
