package main

import (
	"encoding/binary"
	"fmt"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

const bytesPerGB = 1_000_000_000

// optimalPlacement returns a placement function that uses core/layout. tolerance is the share of usable
// capacity, in ten-thousandths, that may be given up to move less data.
func optimalPlacement(tolerance int) func(c cluster, before *placementState) (placementTable, error) {
	return func(c cluster, before *placementState) (placementTable, error) {
		v, err := assignLayout(c, layoutParams(partitions, tolerance), before)
		if err != nil {
			return nil, err
		}
		return fromLayoutVersion(c, v), nil
	}
}

// rebalancedPlacement returns a placement function that computes the optimal table and then moves up to
// budget replicas to spread each node's partitions over more peers.
func rebalancedPlacement(budget int) func(c cluster, before *placementState) (placementTable, error) {
	return func(c cluster, before *placementState) (placementTable, error) {
		v, err := assignLayout(c, layoutParams(partitions, 0), before)
		if err == nil && before != nil {
			v, err = layout.Rebalance(v, budget)
		}
		if err != nil {
			return nil, err
		}
		return fromLayoutVersion(c, v), nil
	}
}

func layoutParams(partitions, tolerance int) layout.Params {
	return layout.Params{Replicas: replicas, MinZones: replicas, Partitions: partitions, Tolerance: tolerance}
}

// assignLayout computes the layout of c, starting from the previous state if there is one.
func assignLayout(c cluster, params layout.Params, before *placementState) (*layout.Version, error) {
	var previous *layout.Version
	if before != nil {
		previous = toLayoutVersion(before, params)
	}
	v, err := layout.Assign(layoutRoles(c), params, previous)
	if err != nil {
		return nil, fmt.Errorf("%d nodes: %w", len(c.nodes), err)
	}
	return v, nil
}

// layoutRoles converts the nodes to layout.Role values. Their node IDs, and hence their order, depend on the
// salt.
func layoutRoles(c cluster) []layout.Role {
	all := make([]layout.Role, len(c.nodes))
	for i, n := range c.nodes {
		all[i] = layout.Role{
			Node:     nodeID(c, n.id),
			Zone:     layout.ZoneName(fmt.Sprintf("zone%02d", n.zone)),
			Capacity: n.capacity * bytesPerGB,
		}
	}
	return all
}

func nodeID(c cluster, id int) (name rt.NodeID) {
	binary.BigEndian.PutUint64(name[:], hash(forID, c.salt, uint64(id)))
	return name
}

// toLayoutVersion returns a layout version with exactly the table of s, which Assign would not necessarily
// reproduce.
func toLayoutVersion(s *placementState, params layout.Params) *layout.Version {
	v := &layout.Version{Number: 1, Params: params, Roles: layoutRoles(s.cluster), Algorithm: layout.Algorithm}
	slices.SortFunc(v.Roles, func(a, b layout.Role) int { return a.Node.Compare(b.Node) })
	index := roleIndices(s.cluster, v)
	loads := make([]uint64, len(v.Roles))
	for _, row := range s.table {
		var entries [replicas]uint16
		for i, id := range row {
			entries[i] = uint16(index[id])
			loads[index[id]]++
		}
		slices.Sort(entries[:])
		v.Table = append(v.Table, entries[:]...)
	}
	for i, load := range loads {
		if load > 0 && (v.Size == 0 || v.Roles[i].Capacity/load < v.Size) {
			v.Size = v.Roles[i].Capacity / load
		}
	}
	return v
}

// roleIndices returns the index of each node in the roles of a version of c, by id; -1 if there is no such node.
func roleIndices(c cluster, v *layout.Version) []int {
	index := slices.Repeat([]int{-1}, c.idLimit())
	for _, n := range c.nodes {
		index[n.id] = slices.IndexFunc(v.Roles, func(r layout.Role) bool { return r.Node == nodeID(c, n.id) })
	}
	return index
}

// fromLayoutVersion converts a layout version of c to a table.
func fromLayoutVersion(c cluster, v *layout.Version) placementTable {
	ids := make([]int, len(v.Roles))
	for id, i := range roleIndices(c, v) {
		if i >= 0 {
			ids[i] = id
		}
	}
	t := make(placementTable, v.Params.Partitions)
	for p := range t {
		for i, index := range v.ReplicaIndices(layout.Partition(p)) {
			t[p][i] = ids[index]
		}
	}
	return t
}

// capacityBound returns the capacity of a cluster with infinitely small partitions, in GB.
func capacityBound(c cluster) (float64, error) {
	b, err := layout.NewCapacityBound(layoutRoles(c), layoutParams(partitions, 0))
	if err != nil {
		return 0, err
	}
	bytes, _ := b.Usable.Float64()
	return bytes / bytesPerGB, nil
}

// minimumMoves returns the fewest replica moves that turn the table of before into a table with the loads of
// after, in which every row spans minZones zones. It runs the layout optimizer with capacities that permit no
// other loads.
func minimumMoves(before, after *placementState, minZones int) (int, error) {
	c := after.cluster
	c.nodes = slices.Clone(c.nodes)
	loads := after.table.rowsPerNode(c)
	for i := range c.nodes {
		c.nodes[i].capacity = uint64(loads[c.nodes[i].id])
	}
	p := layoutParams(len(after.table), 0)
	p.MinZones = minZones
	v, err := assignLayout(c, p, before)
	if err != nil {
		return 0, err
	}
	least := fromLayoutVersion(c, v)
	if got := least.rowsPerNode(c); !slices.Equal(got, loads) {
		return 0, fmt.Errorf("the optimum gives loads %v, asked for %v", got, loads)
	}
	return least.countMoves(before.table), nil
}
