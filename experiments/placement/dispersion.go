package main

// dispersion measures how evenly a placement table spreads the other replicas of each node's partitions over
// the remaining nodes, which determines how many nodes can help to rebuild a lost one. Small nodes have too
// few partitions to spread, so the per-node figures are means over all nodes that store data.
type dispersion struct {
	pair     float64 // largest share of all rows that two nodes have in common
	excess   float64 // largest ratio of the rows that two nodes share to the number expected under random placement
	partner  float64 // share of a node's rows that its most frequent partner holds too
	partners float64 // share of a node's possible partners that hold any of its rows
	rebuild  float64 // share of a lost node's rows sent by the busiest source when the sources balance the work
}

// minExpectedRows is the smallest expected overlap, in partitions, by which excess divides. It prevents two
// small nodes that share a single partition from counting as poorly dispersed.
const minExpectedRows = 1

// measureDispersion computes how evenly a placement table spreads each node's partitions over the other
// nodes. Every row of the table must span at least minZones zones.
func measureDispersion(c cluster, t placementTable, minZones int) dispersion {
	zones := c.zonesByID()
	if minZones < replicas { // then any two nodes may share a row
		for id := range zones {
			zones[id] = id
		}
	}
	shared, loads := t.sharedRows(c), t.rowsPerNode(c)
	inZone := make([]int, max(c.idLimit(), c.zoneCount()))
	for _, n := range c.nodes {
		inZone[zones[n.id]] += loads[n.id]
	}
	// The other replicas of a row lie in other zones, in proportion to the loads there.
	elsewhere := func(id int) float64 { return float64(len(t)*replicas - inZone[zones[id]]) }
	chance := func(a, b int) float64 {
		return float64(loads[a]*loads[b]*(replicas-1)) * (1/elsewhere(a) + 1/elsewhere(b)) / 2
	}
	var d dispersion
	nodes := 0.0
	for _, n := range c.nodes {
		load := loads[n.id]
		if load == 0 {
			continue
		}
		nodes++
		possible := 0
		met := 0
		most := 0
		for _, other := range c.nodes {
			if loads[other.id] == 0 || zones[other.id] == zones[n.id] {
				continue
			}
			possible++
			common := shared[n.id][other.id]
			met += min(common, 1)
			most = max(most, common)
			unit := float64(minExpectedRows*len(t)) / partitions
			d.excess = max(d.excess, float64(common)/max(chance(n.id, other.id), unit))
		}
		d.pair = max(d.pair, float64(most)/float64(len(t)))
		d.partner += float64(most) / float64(load)
		d.partners += float64(met) / float64(min(possible, load*(replicas-1)))
		d.rebuild += float64(t.busiestSourceRows(c, n.id)) / float64(load)
	}
	d.partner = d.partner / nodes
	d.partners = d.partners / nodes
	d.rebuild = d.rebuild / nodes
	return d
}

// sharedRows returns the number of rows that each pair of nodes has in common, indexed by node ids.
func (t placementTable) sharedRows(c cluster) [][]int {
	shared := make([][]int, c.idLimit())
	for id := range shared {
		shared[id] = make([]int, c.idLimit())
	}
	for _, row := range t {
		for i, a := range row {
			for _, b := range row[:i] {
				shared[a][b]++
				shared[b][a]++
			}
		}
	}
	return shared
}

// busiestSourceRows returns how many of a lost node's rows the busiest source node must send. Each row is
// first assigned to the less busy of its two remaining replicas, and rows are then reassigned while that
// improves the balance. The result exceeds the optimum by at most one row.
func (t placementTable) busiestSourceRows(c cluster, lost int) int {
	sends := make([]int, c.idLimit())
	var from [][2]int // per row: the chosen source and the alternative
	for _, row := range t {
		for i, id := range row {
			if id == lost {
				a, b := row[(i+1)%replicas], row[(i+2)%replicas]
				if sends[b] < sends[a] {
					a, b = b, a
				}
				sends[a]++
				from = append(from, [2]int{a, b})
			}
		}
	}
	for changed := true; changed; {
		changed = false
		for i, f := range from {
			if sends[f[0]] > sends[f[1]]+1 {
				sends[f[0]]--
				sends[f[1]]++
				from[i] = [2]int{f[1], f[0]}
				changed = true
			}
		}
	}
	busiest := 0
	for _, n := range sends {
		busiest = max(busiest, n)
	}
	return busiest
}
