package layout

import (
	"fmt"
	"slices"

	"granary/core/rt"
)

// Assign computes the layout version that follows prev, or version 1 if prev is nil. It places every
// partition on Replicas distinct nodes in at least MinZones zones and MinRegions regions. The partition size
// is the largest that the capacities allow, and for that size as few replicas as possible move from their
// nodes in prev. If a smaller size within Tolerance moves fewer replicas, that size is used instead.
//
// If the only change is that Partitions was doubled one or more times, every partition is split in place and
// no data moves; the next change takes advantage of the finer table. If there is no change at all, a valid
// table is kept. If Partitions changed together with something else, the partitions of prev are split first;
// when partitions are merged, the first of them determines the previous placement.
//
// With an erasure code, a node that stays in a partition keeps its fragment position. The code has no other
// influence on placement.
//
// Shape: roles may be in any order, with each node listed once; capacities are in bytes.
// Determinism: a pure function of its arguments, independent of the order of roles and tags; ties break by
// NodeID.
// Errors: ErrParams (listing every invalid value), ErrTooFewNodes, ErrTooFewZones, ErrCapacity. prev is never
// modified.
// Cost: for P partitions, ρ replicas, N nodes and Z zones, O(ρP log N) for a first table. Later tables take a
// few passes over O(P·Z + ρP + N) arcs: 5 ms and 5 MB at 1000 nodes × 1024 partitions. Dispersion adds a few
// microseconds per new replica.
// Source: DESIGN.md.
func Assign(roles []Role, params Params, prev *Version) (*Version, error) {
	c, roles, err := validatedProblem(roles, params)
	if err != nil {
		return nil, err
	}

	// Splitting in place moves no data. It copies the previous table, which must therefore be valid.
	if doublings, ok := onlyPartitionsDoubled(prev, roles, params); ok && prev.Validate() == nil {
		return splitPartitions(prev, roles, doublings), nil
	}

	best := c.optimalSize()
	if best == 0 {
		return nil, fmt.Errorf("layout: %d storage nodes cannot hold %d replicas of %d one-byte partitions in "+
			"%d zones: %w; capacities are in bytes: check their units",
			len(c.capacity), c.replicas, c.partitions, c.minZones, ErrCapacity)
	}

	v := &Version{Number: 1, Params: params, Roles: roles, Algorithm: Algorithm}
	previous := make([][]int, c.partitions)
	var rows [][]int
	switch {
	case prev == nil && c.minRegions == 1:
		rows = c.buildRowsRoundRobin(c.targetLoads(best))
	case prev == nil:
		rows = c.reassignRows(previous, best)
	default:
		v.Number, v.Parent = prev.Number+1, prev.Hash()
		previous = c.previousRows(prev, roles)
		rows = c.reassignRows(previous, best)

		// A slightly smaller partition size leaves room on the nodes, so that more replicas may be able to
		// stay.
		if least := minToleratedSize(best, params.Tolerance); least < best {
			if smaller := c.reassignRows(previous, least); countMoves(smaller, previous) < countMoves(rows, previous) {
				rows = smaller
			}
		}
	}

	c.disperseReplicas(rows, previous)
	v.Table, v.Size = c.buildTable(rows)
	return v.finish(prev), nil
}

// finish completes the successor of prev once its table has been computed, and asserts that it is valid.
func (v *Version) finish(prev *Version) *Version {
	v.assignPositions(prev)
	if err := v.Validate(); err != nil {
		rt.Break("layout: computed version %d: %v", v.Number, err)
	}
	return v
}

// onlyPartitionsDoubled reports whether roles and params equal those of prev except for a doubled partition count, and
// returns the number of doublings, which may be 0. Tags are ignored.
func onlyPartitionsDoubled(prev *Version, roles []Role, params Params) (doublings int, ok bool) {
	if prev == nil || params.Partitions < prev.Params.Partitions {
		return 0, false
	}
	same := slices.EqualFunc(roles, prev.Roles, func(a, b Role) bool {
		return a.Node == b.Node && a.Zone == b.Zone && a.Capacity == b.Capacity
	})
	doublings = log2(params.Partitions) - log2(prev.Params.Partitions)
	params.Partitions = prev.Params.Partitions
	return doublings, same && params == prev.Params && prev.Size>>doublings > 0
}

// splitPartitions returns the successor of prev with the partition count doubled the given number of times.
// Both halves of a partition stay on its nodes.
func splitPartitions(prev *Version, roles []Role, doublings int) *Version {
	v := &Version{
		Number:    prev.Number + 1,
		Parent:    prev.Hash(),
		Params:    prev.Params,
		Roles:     roles,
		Size:      prev.Size >> doublings,
		Algorithm: Algorithm,
		Split:     prev.Split + uint8(doublings),
	}
	v.Params.Partitions <<= doublings
	for p := range Partition(prev.Params.Partitions) {
		for range 1 << doublings {
			v.Table = append(v.Table, prev.ReplicaIndices(p)...)
		}
	}
	return v.finish(prev)
}

// previousRows returns, for each partition, the sorted indices of the storage nodes that hold its data in
// prev.
func (pp *placementProblem) previousRows(prev *Version, roles []Role) [][]int {
	rows := make([][]int, pp.partitions)
	for p := range rows {
		for _, node := range previousNodes(prev, p, pp.partitions) {
			v, ok := slices.BinarySearchFunc(pp.index, node, func(i uint16, n rt.NodeID) int {
				return roles[i].Node.Compare(n)
			})
			if ok {
				rows[p] = append(rows[p], v)
			}
		}
	}
	return rows
}

// countMoves returns the number of replicas in rows that are not in previous.
func countMoves(rows, previous [][]int) int {
	n := 0
	for p, row := range rows {
		for _, v := range row {
			if !slices.Contains(previous[p], v) {
				n++
			}
		}
	}
	return n
}

// buildTable converts rows of storage node indices into a Table of role indices, and returns it with its
// partition size.
func (pp *placementProblem) buildTable(rows [][]int) (Table, uint64) {
	table := make(Table, 0, pp.partitions*pp.replicas)
	loads := make([]int, len(pp.capacity))
	for p, row := range rows {
		if len(row) != pp.replicas {
			rt.Break("layout: partition %d got %d replicas of %d", p, len(row), pp.replicas)
		}
		for _, v := range slices.Sorted(slices.Values(row)) {
			loads[v]++
			table = append(table, pp.index[v])
		}
	}
	return table, pp.sizeForLoads(loads)
}
