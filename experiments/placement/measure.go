package main

import (
	"math"
	"slices"
)

// tableMetrics holds the usable capacity and balance of one placement table, and the data movement from the
// previous table.
type tableMetrics struct {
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

// usablePct returns the usable capacity as a percentage of the best capacity with infinitely small
// partitions.
func (m tableMetrics) usablePct() float64 { return 100 * m.usable / m.bound }
func (m tableMetrics) movedPct() float64  { return 100 * float64(m.moves) / float64(m.slots) }

// measureTable returns the metrics of the placement table in after. If before is nil, the table is the
// initial one and no movement is measured.
func (a algorithm) measureTable(before, after *placementState) (tableMetrics, error) {
	c, t := after.cluster, after.table
	s := tableMetrics{
		usable:     t.usableCapacity(c),
		violations: t.zoneViolations(c),
		dispersion: measureDispersion(c, t, a.minZones),
		slots:      len(t) * replicas,
	}
	var err error
	if s.bound, err = capacityBound(c); err != nil || before == nil {
		return s, err
	}
	s.moves = t.countMoves(before.table)
	s.gained = totalLoadIncrease(before, after)
	s.minMoves = s.gained
	if s.moves > s.gained {
		s.minMoves, err = minimumMoves(before, after, a.minZones)
	}
	return s, err
}

// rowsPerNode returns the number of table rows in which each node appears, indexed by node id.
func (t placementTable) rowsPerNode(c cluster) []int {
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
func (t placementTable) usableCapacity(c cluster) float64 {
	least := math.Inf(1)
	loads := t.rowsPerNode(c)
	for _, n := range c.nodes {
		if load := loads[n.id]; load > 0 {
			least = min(least, float64(n.capacity)*float64(len(t))/float64(load))
		}
	}
	return least
}

// zoneViolations returns the share of rows that are in fewer zones than they have replicas.
func (t placementTable) zoneViolations(c cluster) float64 {
	zones := c.zonesByID()
	bad := 0
	for _, row := range t {
		a := zones[row[0]]
		b := zones[row[1]]
		c := zones[row[2]]
		if a == b || b == c || a == c {
			bad++
		}
	}
	return float64(bad) / float64(len(t))
}

// countMoves returns how many replicas of t are on a node that did not hold them in before.
func (t placementTable) countMoves(before placementTable) int {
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

// totalLoadIncrease returns the sum, over all nodes, of the increase in the number of replicas held from
// before to after.
func totalLoadIncrease(before, after *placementState) int {
	had := before.table.rowsPerNode(before.cluster)
	gained := 0
	for id, load := range after.table.rowsPerNode(after.cluster) {
		if id < len(had) {
			load -= had[id]
		}
		gained += max(0, load)
	}
	return gained
}
