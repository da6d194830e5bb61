package layout

import (
	"slices"

	"granary/core/rt"
)

// reassignRows returns the nodes of each partition for the given partition size, keeping as many previous
// replicas as possible. Among such tables, it picks one whose loads are closest to the target loads.
// DESIGN.md describes the method.
func (pp *placementProblem) reassignRows(previous [][]int, size uint64) [][]int {
	targets := pp.targetLoads(size)
	explicit := make([]bool, len(pp.zones))
	for {
		g := newPlacementFlowGraph(pp, previous, size, targets, explicit)
		g.solve()
		if rows := g.extractRows(explicit); rows != nil {
			return rows
		}
	}
}

// placementFlowGraph models the choice of a table as a minimum-cost flow with one unit per replica. With ρ
// replicas per partition p in at least α zones z, and nodes v:
//
//	source ─α→ spread(p) ─1─┐                    ┌─1─→ v ─target→ sink
//	source ─ρ−α→ free(p) ─ρ−α→ pair(p, z) ──────┤ (previous owners, cost 0)
//	                              └──→ hub(z) ──→ v ─rest→ overflow → sink
//	                             (new replicas, cost 1)
//
// New replicas pass through their zone's hub, which does not track the partition they belong to. A zone
// therefore needs one arc per partition and one per node, instead of one per (partition, node) pair. If a
// partition has no previous owner in a zone, the pair vertex is the hub itself. An explicit zone has no hub;
// its pair vertices have arcs to all of its nodes.
type placementFlowGraph struct {
	*placementProblem
	flowNetwork
	previous [][]int
	nodeArcs []replicaArc // arcs from partitions to nodes
	hubArcs  []replicaArc // arcs from partitions to hubs
	quota    []int32      // per node: the arc from its hub, or none if its zone is explicit
	vertices int
}

// replicaArc is an arc that carries replicas of a partition to a domain, which is a node or a zone.
type replicaArc struct{ partition, domain, arc int32 }

// The fixed vertices of a placementFlowGraph. Node vertices come next, followed by hub vertices.
const (
	source = iota
	sink
	overflow
	fixedVertices
)

func newPlacementFlowGraph(c *placementProblem, previous [][]int, size uint64, targets []int,
	explicit []bool) *placementFlowGraph {
	nodes, zones := len(c.capacity), len(c.zones)
	g := &placementFlowGraph{
		placementProblem: c,
		previous:         previous,
		quota:            make([]int32, nodes),
		vertices:         fixedVertices + nodes + zones,
	}
	for p := range previous {
		g.addPartition(p, explicit)
	}

	for v := range nodes {
		slots, at := c.maxPartitions(v, size), g.nodeVertex(v)
		g.quota[v] = none
		if !explicit[c.zone[v]] {
			g.quota[v] = g.addArc(g.hubVertex(c.zone[v]), at, slots, 0)
		}
		g.addArc(at, sink, min(slots, targets[v]), 0)
		g.addArc(at, overflow, max(0, slots-targets[v]), 0)
	}

	g.addArc(overflow, sink, c.replicas*c.partitions, 0)
	g.buildAdjacency(g.vertices)
	return g
}

func (g *placementFlowGraph) nodeVertex(v int) int { return fixedVertices + v }
func (g *placementFlowGraph) hubVertex(z int) int  { return fixedVertices + len(g.capacity) + z }

func (g *placementFlowGraph) addVertex() int {
	g.vertices++
	return g.vertices - 1
}

// addPartition adds the arcs of partition p, starting with the arcs to its previous owners.
func (g *placementFlowGraph) addPartition(p int, explicit []bool) {
	spreads := g.addSpreadVertices()
	more, free := g.replicas-g.minZones, none
	if more > 0 {
		free = g.addVertex()
		g.addArc(source, free, more, 0)
	}

	// Only a new replica has a cost, so the cheapest flow is the placement that moves the fewest replicas.
	for z, members := range g.zones {
		spread := spreads[z]
		to := g.hubVertex(z)
		most := 1 + more
		cost := int8(1)
		owners := g.ownersIn(p, z)
		if len(owners) > 0 || explicit[z] {
			to, cost = g.addVertex(), 0
		}
		arcs := []int32{g.addArc(spread, to, 1, cost)}
		if more > 0 {
			arcs = append(arcs, g.addArc(free, to, more, cost))
		}
		for _, v := range owners {
			g.nodeArcs = append(g.nodeArcs, replicaArc{int32(p), int32(v), g.addArc(to, g.nodeVertex(v), 1, 0)})
		}
		switch {
		case explicit[z]:
			for _, v := range members {
				if !slices.Contains(owners, v) {
					g.nodeArcs = append(g.nodeArcs, replicaArc{int32(p), int32(v), g.addArc(to, g.nodeVertex(v), 1, 1)})
				}
			}
			continue
		case len(owners) > 0:
			arcs = []int32{g.addArc(to, g.hubVertex(z), most, 1)}
		}

		for _, arc := range arcs {
			g.hubArcs = append(g.hubArcs, replicaArc{int32(p), int32(z), arc})
		}
	}
}

// addSpreadVertices adds the vertices that enforce a partition's zone spread, and returns for each zone the
// vertex that sends it one unit. With MinRegions > 1 there is one such vertex per region: MinRegions units
// must reach distinct regions, and the remaining units that need distinct zones may reach any region.
func (g *placementFlowGraph) addSpreadVertices() []int {
	vertices := make([]int, len(g.zones))
	if g.minRegions == 1 {
		spread := g.addVertex()
		g.addArc(source, spread, g.minZones, 0)
		for z := range vertices {
			vertices[z] = spread
		}
		return vertices
	}

	regional, more := g.addVertex(), g.minZones-g.minRegions
	g.addArc(source, regional, g.minRegions, 0)
	zonal := g.addVertex()
	g.addArc(source, zonal, more, 0)
	for _, zones := range g.regions {
		spread := g.addVertex()
		g.addArc(regional, spread, 1, 0)
		g.addArc(zonal, spread, more, 0)
		for _, z := range zones {
			vertices[z] = spread
		}
	}
	return vertices
}

// ownersIn returns the previous owners of p in zone z.
func (g *placementFlowGraph) ownersIn(p, z int) []int {
	var in []int
	for _, v := range g.previous[p] {
		if g.zone[v] == z {
			in = append(in, v)
		}
	}
	return in
}

// solve minimizes the number of new replicas. Among the optimal solutions it then minimizes the load above
// the targets, by pushing flow back from overflow along arcs of zero reduced cost.
func (g *placementFlowGraph) solve() {
	if got, want := g.flowNetwork.solve(source, sink), g.replicas*g.partitions; got != want {
		rt.Break("layout: the size is feasible, but only %d of %d replicas have a node", got, want)
	}
	last := len(g.head) - 2 // the arc from overflow to sink
	g.residual[last], g.residual[last+1] = 0, 0
	g.augment(overflow, sink)
}

// extractRows converts the flow into rows. Replicas that passed through a hub are distributed over the zone's
// nodes according to the flow on each node's arc. If a zone cannot give each partition distinct nodes,
// extractRows marks the zone explicit and returns nil. A successful distribution is optimal, because the hub
// is a relaxation.
func (g *placementFlowGraph) extractRows(explicit []bool) [][]int {
	rows := make([][]int, g.partitions)
	for _, u := range g.nodeArcs {
		if g.flowOn(u.arc) > 0 {
			rows[u.partition] = append(rows[u.partition], int(u.domain))
		}
	}

	wanted := make([][]int, len(g.zones))
	for _, u := range g.hubArcs {
		for range g.flowOn(u.arc) {
			wanted[u.domain] = append(wanted[u.domain], int(u.partition))
		}
	}

	d := zoneAssigner{rows: rows, quota: make([]int, len(g.quota)), assigned: make([][]int, len(g.quota))}
	for v, arc := range g.quota {
		if arc != none {
			d.quota[v] = g.flowOn(arc)
		}
	}

	complete := true
	for z, partitions := range wanted {
		seed := splitmix(z)
		seed.shuffle(partitions)
		d.members = g.zones[z]
		if !d.assignReplicas(partitions) {
			explicit[z], complete = true, false
		}
	}

	if !complete {
		return nil
	}
	return rows
}

// zoneAssigner distributes a zone's new replicas over the zone's nodes.
type zoneAssigner struct {
	rows     [][]int
	members  []int   // the zone's nodes
	quota    []int   // per node: number of replicas still to receive
	assigned [][]int // per node: newly assigned partitions
}

// assignReplicas assigns one replica for each entry of partitions, which may contain duplicates, and reports
// whether it succeeded.
func (a *zoneAssigner) assignReplicas(partitions []int) bool {
	for _, p := range partitions {
		if v := a.nodeWithMostQuota(p); v != none {
			a.assignReplica(p, v)
		} else if !a.assignByExchange(p) {
			return false
		}
	}
	return true
}

// nodeWithMostQuota returns the node with the largest remaining quota that does not yet hold p, or none.
func (a *zoneAssigner) nodeWithMostQuota(p int) int {
	best, most := none, 0
	for _, v := range a.members {
		if a.quota[v] > most && !slices.Contains(a.rows[p], v) {
			best, most = v, a.quota[v]
		}
	}
	return best
}

func (a *zoneAssigner) assignReplica(p, v int) {
	a.rows[p] = append(a.rows[p], v)
	a.assigned[v] = append(a.assigned[v], p)
	a.quota[v]--
}

// assignByExchange makes room for p through a shortest chain of partitions that each move to another node. It
// searches breadth-first over the nodes whose quota is exhausted.
func (a *zoneAssigner) assignByExchange(p int) bool {
	// from records, for each node reached, the partition that would move to it and the node that this
	// partition would leave. p itself leaves none.
	type hop struct{ partition, leaves int }
	from := make(map[int]hop)
	var queue []int
	reach := func(q, leaves int) (end int) {
		for _, v := range a.members {
			if _, seen := from[v]; seen || slices.Contains(a.rows[q], v) {
				continue
			}
			from[v] = hop{q, leaves}
			if a.quota[v] > 0 {
				return v
			}
			queue = append(queue, v)
		}
		return none
	}

	end := reach(p, none)
	for i := 0; i < len(queue) && end == none; i++ {
		for _, q := range a.assigned[queue[i]] {
			end = reach(q, queue[i])
			if end != none {
				break
			}
		}
	}
	if end == none {
		return false
	}

	// Follow the chain backwards from the node with spare quota. Each move makes room for the next one.
	for v := end; v != none; {
		h := from[v]
		a.assignReplica(h.partition, v)
		if h.leaves != none {
			a.rows[h.partition] = removeValue(a.rows[h.partition], h.leaves)
			a.assigned[h.leaves] = removeValue(a.assigned[h.leaves], h.partition)
			a.quota[h.leaves]++
		}
		v = h.leaves
	}
	return true
}

// removeValue removes x from list in place.
func removeValue(list []int, x int) []int {
	return slices.DeleteFunc(list, func(y int) bool { return x == y })
}
