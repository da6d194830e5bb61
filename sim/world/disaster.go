package world

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
	"granary/sim/check"
	"granary/sim/inventory"
	"granary/sim/net"
)

// StopWatchingBlocks stops the BlockWatcher, if there is one. Its invariants do not hold after the loss of several
// failure domains.
func (w *World) StopWatchingBlocks() { w.watcher = nil }

// KnowsLost reports whether the machine's node is up and has accepted the loss of all the given nodes.
func (m *Machine) KnowsLost(nodes []rt.NodeID) bool {
	return !m.Down() && !slices.ContainsFunc(m.Node.Cluster().DataHolders(), func(id rt.NodeID) bool {
		return slices.Contains(nodes, id)
	})
}

// JoinNewMachine puts a new machine in the place of a destroyed one, with the same name and address but another key,
// and joins it to the cluster. It must be called from a task outside the cluster.
func (w *World) JoinNewMachine(ctx context.Context, m *Machine) error {
	m.Identity.Seed[16]++
	m.ID, m.destroyed = net.NodeIDOf(m.Identity), false
	w.Boot(m)
	return w.Rejoin(ctx, m)
}

// ApplyLayoutWith applies the staged changes and makes m a storage node. It must be called from a task outside the
// cluster, and retries until it succeeds or ctx is done.
func (w *World) ApplyLayoutWith(ctx context.Context, m *Machine) error {
	return w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) error { return w.addSpare(ctx, c, m) })
}

// RemoveMember removes a node that no layout uses, like "granary node remove". It must be called from a task outside
// the cluster, and retries until it succeeds or ctx is done.
func (w *World) RemoveMember(ctx context.Context, id rt.NodeID) error {
	return w.retryCommand(ctx, func(ctx context.Context, c *membership.Cluster) error {
		return c.Remover().RemoveEmptyMember(ctx, id)
	})
}

// CountRows counts the rows of partitioned tables on a machine that is up. stray is the number of those that it has yet
// to drop, because their partitions now belong to other nodes.
func (m *Machine) CountRows() (all, stray int, err error) {
	_, surplus, _ := m.Node.Cluster().DroppableRanges()
	err = inventory.ForEachRow(m.Node.Tables().Store, func(s inventory.RowSummary) {
		if s.Global {
			return
		}
		all++
		if slices.ContainsFunc(surplus, func(r migration.PrefixRange) bool {
			return r.First <= s.Prefix && s.Prefix <= r.Last
		}) {
			stray++
		}
	})
	return all, stray, err
}

// SurvivingRows returns, by key, the object rows of a bucket on the given machines, which must be up. It reads their
// stores and disks, and ignores the layout.
func SurvivingRows(machines []*Machine, b bucket.BucketID) (map[string][]check.SurvivingRow, error) {
	rows, reader := map[string][]check.SurvivingRow{}, local.NewRecordReader()
	newest := map[string]replica.Head{}
	for _, m := range machines {
		inventory, err := m.Node.Objects().Inventory()
		if err != nil {
			return nil, fmt.Errorf("machine %s: %w", m.Name, err)
		}
		for _, o := range inventory.Objects {
			if o.Bucket != b {
				continue
			}
			row := check.SurvivingRow{ETag: o.ETag, Restorable: true}
			for _, owner := range o.Owners {
				for _, h := range inventory.Needs[owner] {
					row.Restorable = row.Restorable && canRestore(machines, reader, h, owner)
				}
			}
			if key := string(o.Key); o.Head.Compare(newest[key]) > 0 {
				rows[key], newest[key] = slices.Insert(rows[key], 0, row), o.Head
			} else {
				rows[key] = append(rows[key], row)
			}
		}
	}
	return rows, nil
}

// canRestore reports whether the machines keep a copy of a block for its owner, or enough fragments.
func canRestore(machines []*Machine, reader *local.RecordReader, h block.Hash, owner block.Owner) bool {
	var kept []local.Holding
	for i, files := range (&blockFiles{hash: h}).inspectFiles(machines, (*Machine).onlineDisks) {
		records, _ := reader.Read(machines[i].KV.Reader(), h) // an unreadable reference keeps nothing
		for _, ref := range records.Live {
			if ref.Owner == owner {
				kept = append(kept, files...)
			}
		}
	}
	return check.CanRestore(kept)
}
