package rebalance

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
)

// copyRows copies the rows of each partition that this node must hold from as many replicas as that partition
// requires.
func (m *Migrator) copyRows(ctx context.Context) error {
	assigned := m.partitionsToCopy()
	m.merged = m.merged || slices.ContainsFunc(assigned, func(s partitionToCopy) bool { return s.Merges })
	queue := newTransferQueue(m.Env.Self(), assigned, m.Cluster.Nearest(sourceNodesOf(assigned, m.Env.Self())),
		m.copied)
	queue.batchMax = m.Env.BatchLimit("rebalance: partitions per transfer", transferPartitionsMax)
	m.job.ResumePass(int64(len(assigned)-len(queue.remaining)), int64(len(assigned)))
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
func (m *Migrator) runTransfers(ctx context.Context, queue *transferQueue) error {
	wake := m.Env.NewWaiter()
	m.lock.Lock()
	queue.waiters = append(queue.waiters, wake)
	m.lock.Unlock()

	for {
		if err := m.job.WaitWhilePaused(ctx); err != nil {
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
		hasVotes := m.pending.Lost && slices.ContainsFunc(batch, m.completesVotes)
		m.lock.Unlock()
		m.job.AddDone(int64(done))
		if hasVotes {
			m.Registers.FinishVoteCopy()
		}
	}
}

// completesVotes reports whether p holds the Paxos votes, and has been copied from enough sources. The caller must hold
// m.lock.
func (m *Migrator) completesVotes(p partitionToCopy) bool {
	return p.global && p.HasEnoughSources(func(peer rt.NodeID) bool { return m.copied[p.sourceKey(peer)] })
}

// copyFromPeer copies a batch of partitions from one peer. Their replica sets must all belong to the same
// layout version.
func (m *Migrator) copyFromPeer(ctx context.Context, peer rt.NodeID, batch []partitionToCopy) error {
	lease := &slotLease{m: m, source: peer}
	if err := lease.acquireOrRenew(ctx); err != nil {
		return err
	}
	defer lease.releaseAsync()

	if m.pending.Lost {
		if err := m.Cluster.AnnounceStore(ctx, peer); err != nil {
			return err
		}
	}

	// The copy follows the announcement. Otherwise a node could count the source's read fence together with that of
	// the lost store, and retire a set that this store is about to serve. It also follows the source's write fence,
	// before which the source could acknowledge a write that bypasses this node, in a range that is already copied.
	source := batch[0].sourceRequirement()
	source.Fenced = m.pending.Newest
	var ranges []rowkey.Range
	global := false
	for _, s := range batch {
		global = global || s.global
		if s.global {
			ranges = append(ranges, m.Tables.Store.GlobalRanges()...)
		} else {
			ranges = append(ranges, rowkey.RangeOfPrefixes(s.first, s.last))
		}
	}

	takeOver := m.Tables.TakeOver
	if batch[0].Merges { // there is no quorum that could resolve the source's pending conditional writes
		takeOver = m.Tables.Repairer.TakeOverReadable
	}

	// The lease is renewed as bytes arrive, so a long transfer keeps its slot at the source.
	done, err := takeOver(ctx, peer, ranges, source, func(ctx context.Context, bytes int) error {
		if err := m.job.Rest(ctx, job.Work{Bytes: int64(bytes)}); err != nil {
			return err
		}
		return lease.acquireOrRenew(ctx)
	})

	m.Env.Count("rebalance_received_bytes_total", float64(done.Bytes))
	m.Env.Count("rebalance_received_rows_total", float64(done.Received))
	m.Env.Sometimes("rows taken over for a layout", done.Received > 0)
	if err == nil && m.pending.Lost && global {
		err = m.Registers.CopyVotesFrom(ctx, peer, source)
	}
	return err
}

// partitionsToCopy returns the partitions that this node must hold, in transfer order: by migration step, with the
// global tables first. Within a step, partitions that move to this node precede partitions that it may
// already hold.
//
// A replacement store needs its register votes before it can be in sync with any version. It therefore copies
// the global tables even if its layout version does not assign them, since that version may already be
// retired for them.
func (m *Migrator) partitionsToCopy() (all []partitionToCopy) {
	routing, members := m.Cluster.Routing(), m.Cluster.DataHolders()
	skipsCopies := m.Cluster.Disks().DiskStateOf(m.Env.Self())&membership.NoRoomForRows != 0 && !m.pending.Lost &&
		m.pending.Version == routing.NewestNumber()
	add := func(p partition, v migration.View, transfer layout.Transfer) {
		s, ok := m.pending.SyncTargetFor(m.Env.Self(), v)
		if !ok && !(p.global && m.pending.Lost) {
			return
		}
		if skipsCopies && !p.global && routing.CanSkipCopy(m.Env.Self(), p.first) {
			m.Env.Sometimes("a full replica skipped its copy", true)
			s = s.WithoutCopy()
		}
		if m.mayMerge && routing.IsDeadlocked(v) {
			s = m.pending.MergeTarget(m.Env.Self(), members)
		}
		all = append(all, partitionToCopy{p, s, v.Step, transfer})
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
	slices.SortStableFunc(all, partitionToCopy.compare)
	return all
}

// planTransfers computes the transfers to this node, once per layout version.
func (m *Migrator) planTransfers(live migration.Layouts) {
	if m.planVersion == live.NewestNumber() {
		return
	}
	m.transferPlan, m.planVersion = nil, live.NewestNumber()
	if live.Before != nil {
		m.transferPlan = layout.IncomingTransfers(live.Before, live.Layout, m.Env.Self())
	}
}

// sourceNodesOf returns the distinct nodes that can supply the given partitions, excluding self.
func sourceNodesOf(assigned []partitionToCopy, self rt.NodeID) (peers []rt.NodeID) {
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
