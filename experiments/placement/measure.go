package main

import (
	"math"
	"slices"
)

// sample holds the measurements of one table and of the transition from the previous table.
type sample struct {
	usable     float64 // GB stored when the first node becomes full
	bound      float64 // GB that the best table would hold with infinitely small partitions
	violations float64 // share of the rows that are in fewer zones than they have replicas
	dispersion dispersion

	// Data movement caused by a change, counted in replicas. slots is the total number of replicas.
	slots    int
	moves    int // replicas on a node that did not hold them before
	gained   int // total increase in the nodes' loads, a lower bound on moves
	minMoves int // exact minimum of moves to reach any table with the same loads and zone constraint
}

// usablePct returns the usable capacity as a percentage of the bound.
func (s sample) usablePct() float64 { return 100 * s.usable / s.bound }
func (s sample) movedPct() float64  { return 100 * float64(s.moves) / float64(s.slots) }

// measureTable returns the sample for the table in after. If before is nil, the table is the initial one and
// no movement is measured.
func (m method) measureTable(before, after *state) (sample, error) {
	c, t := after.cluster, after.table
	s := sample{
		usable: t.usableCapacity(c), violations: t.zoneViolations(c), dispersion: measureDispersion(c, t, m.minZones),
		slots: len(t) * replicas,
	}
	var err error
	if s.bound, err = capacityBound(c); err != nil || before == nil {
		return s, err
	}
	s.moves = t.countMoves(before.table)
	s.gained = countGained(before, after)
	s.minMoves = s.gained
	if s.moves > s.gained {
		s.minMoves, err = minimumMoves(before, after, m.minZones)
	}
	return s, err
}

// nodeLoads returns the number of rows of each node, by id.
func (t table) nodeLoads(c cluster) []int {
	loads := make([]int, c.idLimit())
	for _, row := range t {
		for _, id := range row {
			loads[id]++
		}
	}
	return loads
}

// usableCapacity returns the capacity of the cluster in GB, up to the moment at which the first node is full. Keys
// are spread evenly over all rows.
func (t table) usableCapacity(c cluster) float64 {
	least := math.Inf(1)
	loads := t.nodeLoads(c)
	for _, n := range c.nodes {
		if load := loads[n.id]; load > 0 {
			least = min(least, float64(n.capacity)*float64(len(t))/float64(load))
		}
	}
	return least
}

// zoneViolations returns the share of rows that are in fewer zones than they have replicas.
func (t table) zoneViolations(c cluster) float64 {
	zones := c.zonesByID()
	bad := 0
	for _, row := range t {
		if a, b, c := zones[row[0]], zones[row[1]], zones[row[2]]; a == b || b == c || a == c {
			bad++
		}
	}
	return float64(bad) / float64(len(t))
}

// countMoves returns how many replicas of t are on a node that did not hold them in before.
func (t table) countMoves(before table) int {
	moves := 0
	for p, row := range t {
		for _, id := range row {
			if !slices.Contains(before[p][:], id) {
				moves++
			}
		}
	}
	return moves
}

// countGained returns the sum, over all nodes, of the increase in load from before to after.
func countGained(before, after *state) int {
	had := before.table.nodeLoads(before.cluster)
	gained := 0
	for id, load := range after.table.nodeLoads(after.cluster) {
		if id < len(had) {
			load -= had[id]
		}
		gained += max(0, load)
	}
	return gained
}
