package layout

// flowNetwork is a minimum-cost flow solver for networks whose arcs cost 0 or 1 per unit.
//
// Arcs are stored in pairs: arc 2i as it was added, and its reverse, arc 2i+1, which cancels flow. Capacities
// are residual. The method is primal-dual: each phase computes shortest distances from the source with Dial's
// buckets, and then augments along arcs of zero reduced cost with Dinic's blocking flows. The order of the
// arcs breaks ties between solutions of equal cost.
//
// Source: Ahuja, Magnanti and Orlin, "Network Flows" (1993).
type flowNetwork struct {
	head     []int32 // per arc: target vertex
	residual []int32 // per arc: residual capacity
	cost     []int8  // per arc: 0 or 1, negated on the reverse arc
	tail     []int32 // per arc pair: start vertex; released by buildAdjacency

	first []int32 // the arcs leaving vertex v are out[first[v]:first[v+1]]
	out   []int32

	potential []int32 // per vertex: minimum cost from the source, capped at the sink's
	distance  []int32 // per vertex: distance from the source in the current phase
	depth     []int32 // per vertex: level in the current blocking flow
	next      []int32 // per vertex: index in out of the next arc to try
	buckets   [][]int32
	queue     []int32
}

// none is the sentinel for a missing vertex, arc or index.
const none = -1

// addArc adds an arc and returns its index. All arcs must be added before the first search.
func (n *flowNetwork) addArc(from, to, capacity int, cost int8) int32 {
	number := int32(len(n.head))
	n.head = append(n.head, int32(to), int32(from))
	n.residual = append(n.residual, int32(capacity), 0)
	n.cost = append(n.cost, cost, -cost)
	n.tail = append(n.tail, int32(from))
	return number
}

// flowOn returns the flow on an arc returned by addArc.
func (n *flowNetwork) flowOn(arc int32) int { return int(n.residual[arc+1]) }

// buildAdjacency groups the arcs by start vertex, keeping insertion order within each vertex.
func (n *flowNetwork) buildAdjacency(vertices int) {
	n.first = make([]int32, vertices+2)
	start := n.first[1:] // counting sort: holds counts, then start offsets, then end offsets
	for pair, from := range n.tail {
		start[from+1]++
		start[n.head[2*pair]+1]++
	}

	for v := range vertices {
		start[v+1] += start[v]
	}
	n.out = make([]int32, len(n.head))
	for pair, from := range n.tail {
		n.placeArc(start, from, int32(2*pair))
		n.placeArc(start, n.head[2*pair], int32(2*pair+1))
	}

	n.first, n.tail = n.first[:vertices+1], nil
	n.potential = make([]int32, vertices)
	n.distance = make([]int32, vertices)
	n.depth = make([]int32, vertices)
	n.next = make([]int32, vertices)
}

func (n *flowNetwork) placeArc(start []int32, v, arc int32) {
	n.out[start[v]] = arc
	start[v]++
}

// solve computes a minimum-cost maximum flow from source to sink and returns its value.
//
// Cost: a few passes over the arcs per phase; there are rarely more than three phases.
func (n *flowNetwork) solve(source, sink int32) int {
	total := 0
	for n.updatePotentials(source, sink) {
		total += n.augment(source, sink)
	}
	return total
}

// updatePotentials adds to each vertex's potential its reduced-cost distance from source, capped at the
// sink's distance. It reports whether the sink is reachable.
func (n *flowNetwork) updatePotentials(source, sink int32) bool {
	const far = 1 << 30
	for v := range n.distance {
		n.distance[v] = far
	}

	n.distance[source] = 0
	n.addToBucket(0, source)
	for d := int32(0); int(d) < len(n.buckets); d++ {
		for i := 0; i < len(n.buckets[d]); i++ { // zero-cost arcs extend the bucket during the loop
			v := n.buckets[d][i]
			if n.distance[v] == d && d < n.distance[sink] {
				n.relaxArcs(v, d)
			}
		}
		n.buckets[d] = n.buckets[d][:0]
	}

	limit := n.distance[sink]
	if limit == far {
		return false
	}

	for v, d := range n.distance {
		n.potential[v] += min(d, limit)
	}
	return true
}

func (n *flowNetwork) relaxArcs(v, distance int32) {
	for _, arc := range n.out[n.first[v]:n.first[v+1]] {
		if n.residual[arc] == 0 {
			continue
		}
		w := n.head[arc]
		if d := distance + n.reducedCost(v, arc); d < n.distance[w] {
			n.distance[w] = d
			n.addToBucket(d, w)
		}
	}
}

func (n *flowNetwork) addToBucket(distance, v int32) {
	for int(distance) >= len(n.buckets) {
		n.buckets = append(n.buckets, nil)
	}
	n.buckets[distance] = append(n.buckets[distance], v)
}

// reducedCost returns the reduced cost of an arc leaving v. It is never negative while the arc has residual
// capacity.
func (n *flowNetwork) reducedCost(v, arc int32) int32 {
	return int32(n.cost[arc]) + n.potential[v] - n.potential[n.head[arc]]
}

// augment sends a maximum flow along arcs of zero reduced cost and returns its value.
func (n *flowNetwork) augment(source, sink int32) int {
	total := 0
	for n.buildLevelGraph(source, sink) {
		copy(n.next, n.first)
		total += int(n.pushFlow(source, sink, 1<<30))
	}
	return total
}

// buildLevelGraph computes each vertex's depth from source over arcs of zero reduced cost, and reports
// whether sink is reachable.
func (n *flowNetwork) buildLevelGraph(source, sink int32) bool {
	for v := range n.depth {
		n.depth[v] = none
	}
	n.depth[source] = 0
	n.queue = append(n.queue[:0], source)
	for i := 0; i < len(n.queue) && n.depth[sink] == none; i++ {
		v := n.queue[i]
		for _, arc := range n.out[n.first[v]:n.first[v+1]] {
			w := n.head[arc]
			if n.residual[arc] > 0 && n.depth[w] == none && n.reducedCost(v, arc) == 0 {
				n.depth[w] = n.depth[v] + 1
				n.queue = append(n.queue, w)
			}
		}
	}
	return n.depth[sink] != none
}

// pushFlow sends up to limit units from v to sink through the level graph and returns the amount sent.
func (n *flowNetwork) pushFlow(v, sink, limit int32) int32 {
	if v == sink {
		return limit
	}
	sent := int32(0)
	for ; n.next[v] < n.first[v+1]; n.next[v]++ {
		arc := n.out[n.next[v]]
		w := n.head[arc]
		if n.residual[arc] == 0 || n.depth[w] != n.depth[v]+1 || n.reducedCost(v, arc) != 0 {
			continue
		}
		got := n.pushFlow(w, sink, min(limit-sent, n.residual[arc]))
		n.residual[arc] -= got
		n.residual[arc^1] += got
		sent += got
		if sent == limit {
			return sent
		}
	}
	return sent
}
