package world

import (
	"fmt"
	"maps"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/check"
	"granary/sim/inventory"
)

// ReplicaSnapshots returns every running node's rows, grouped by partition plus one group for the global tables, as
// input to check.ReplicasConverged.
//
// Errors: read errors of the metadata stores, or a node whose digests do not match its rows.
func (w *World) ReplicaSnapshots() ([]check.ReplicaSnapshot, error) {
	var all []check.ReplicaSnapshot
	for _, m := range w.Machines {
		if m.Down() {
			continue
		}
		mine, err := m.snapshotReplicas()
		if err != nil {
			return nil, fmt.Errorf("machine %s: %w", m.Name, err)
		}
		all = append(all, mine...)
	}
	return all, nil
}

// PendingWrites returns the number of rows for which the machine's running node has a Paxos acceptor.
//
// Errors: read errors of the metadata store.
func (m *Machine) PendingWrites() (n int, err error) {
	err = m.Node.Tables().Store.Registry().EachPending(m.KV.Reader(), rowkey.RangeOfPrefixes(0, 0xffff),
		func(replica.RowQuery, replica.Acceptor) bool { n++; return true })
	return n, err
}

// FlaggedRows returns the number of object rows and version rows that the machine has flagged for the job that makes
// them agree.
func (m *Machine) FlaggedRows() (n int) {
	for _, table := range []replica.TableID{replica.Object, replica.Version} {
		prefix := append([]byte(keyspace.RowFlag), byte(table))
		m.KV.Reader().AscendKeys(prefix, kv.PrefixEnd(prefix), func([]byte) bool { n++; return true })
	}
	return n
}

// canonicalDependent returns the value of a dependent without ContentRow.Began. That field only tells a replica when a
// segment that it is about to store may become garbage. Joins ignore it, so each replica keeps the one that it received
// first.
func canonicalDependent(dependent replica.Row) []byte {
	var row model.ContentRow
	if dependent.Table != replica.Content || codec.Unmarshal(dependent.Value, &row) != nil || row.Began == 0 {
		return dependent.Value
	}
	row.Began = 0
	value, err := codec.Marshal(row)
	if err != nil {
		return dependent.Value
	}
	return value
}

func (m *Machine) snapshotReplicas() ([]check.ReplicaSnapshot, error) {
	if err := m.Node.Tables().Store.CheckDigests(); err != nil {
		return nil, err
	}
	full := check.ReplicaSnapshot{Partition: "of all nodes", Node: m.Name, Rows: map[string]uint64{}}
	rows := map[layout.Prefix]map[string]uint64{}
	err := inventory.ForEachCanonicalRow(m.Node.Tables().Store, canonicalDependent, func(s inventory.RowSummary) {
		if s.Global {
			full.Rows[s.Key] = s.Sum
			return
		}
		if rows[s.Prefix] == nil {
			rows[s.Prefix] = map[string]uint64{}
		}
		rows[s.Prefix][s.Key] = s.Sum
	})
	all := []check.ReplicaSnapshot{full}
	m.Node.Cluster().EachView(func(first, last layout.Prefix, v migration.View) {
		if !slices.Contains(v.Targets(), m.ID) {
			return
		}
		r := check.ReplicaSnapshot{
			Partition: fmt.Sprintf("%04x to %04x", first, last),
			Node:      m.Name,
			Rows:      map[string]uint64{},
		}
		for prefix, ofPrefix := range rows { //det:ok prefixes have no key in common
			if first <= prefix && prefix <= last {
				maps.Copy(r.Rows, ofPrefix)
			}
		}
		all = append(all, r)
	})
	return all, err
}
