package layout

import "slices"

// Limits on the number of replica swaps tried to make nodes share partitions evenly: per new replica, and in
// total.
const (
	trialsPerSlot = 40
	trialsMax     = 2_000_000
)

// disperseReplicas swaps replicas between partitions until each pair of nodes shares roughly the number of
// partitions expected from their loads, so that all nodes contribute to rebuilding a lost node. It changes
// neither the loads nor the number of new replicas. DESIGN.md defines the objective function.
//
// Determinism: the seed depends only on the sizes of the arguments.
// Cost: trialsPerSlot trials per new replica, at most trialsMax, each linear in the replicas per partition.
func (pp *placementProblem) disperseReplicas(rows, previous [][]int) {
	d := newDispersionSearch(pp, rows, previous)
	if len(d.newReplicas) == 0 {
		return
	}
	for range min(trialsMax, trialsPerSlot*len(d.newReplicas)) {
		d.trySwap()
	}
}

// dispersionSearch is a local search that swaps replicas until pairs of nodes share partitions evenly. It
// holds the table being modified and its indexes.
type dispersionSearch struct {
	*placementProblem
	rows         [][]int
	previous     [][]int
	partitionsOf [][]int          // partitions held, indexed by node
	shared       map[uint32]int64 // number of partitions shared by two nodes, keyed by nodePairKey
	newReplicas  []replicaSlot    // replicas that are not in the previous table
	random       splitmix
	steps        int // replicas examined so far by balanceLoads
}

// replicaSlot identifies one replica: a node's entry in the row of a partition.
type replicaSlot struct{ partition, node int }

func newDispersionSearch(c *placementProblem, rows, previous [][]int) *dispersionSearch {
	d := &dispersionSearch{
		placementProblem: c,
		rows:             rows,
		previous:         previous,
		partitionsOf: make([][]int,
			len(c.capacity)),
		shared: make(map[uint32]int64),
	}
	for p, row := range rows {
		for i, v := range row {
			d.partitionsOf[v] = append(d.partitionsOf[v], p)
			if !d.heldBefore(p, v) {
				d.newReplicas = append(d.newReplicas, replicaSlot{p, v})
			}
			for _, w := range row[:i] {
				d.shared[nodePairKey(v, w)]++
			}
		}
	}
	return d
}

func nodePairKey(v, w int) uint32 { return uint32(min(v, w))<<16 | uint32(max(v, w)) }

func (d *dispersionSearch) heldBefore(p, v int) bool { return slices.Contains(d.previous[p], v) }

// trySwap picks a random swap that involves a new replica, and applies it if nodes then share partitions more
// evenly and no additional replica must move.
func (d *dispersionSearch) trySwap() {
	i := d.random.intN(len(d.newReplicas))
	a := d.newReplicas[i]
	b, j := d.pickSwapPartner(a)
	if j == i || !d.canSwap(a, b) || d.countAddedMoves(a, b) > 0 || d.swapGain(a, b) <= 0 {
		return
	}
	d.swap(a, b)
	d.newReplicas[i] = replicaSlot{b.partition, a.node}
	if j != none {
		d.newReplicas[j] = replicaSlot{a.partition, b.node}
	}
}

// pickSwapPartner picks a random replica to swap with a. The partner is either another new replica, returned
// with its index in newReplicas, or a replica that a former owner of a's partition has kept and could give up
// instead, returned with the index none.
func (d *dispersionSearch) pickSwapPartner(a replicaSlot) (replicaSlot, int) {
	if before := d.previous[a.partition]; len(before) > 0 && d.random.intN(2) == 0 {
		v := before[d.random.intN(len(before))]
		if held := d.partitionsOf[v]; len(held) > 0 {
			b := replicaSlot{held[d.random.intN(len(held))], v}
			if d.heldBefore(b.partition, v) {
				return b, none
			}
		}
	}
	j := d.random.intN(len(d.newReplicas))
	return d.newReplicas[j], j
}

// canSwap reports whether both rows would still have distinct nodes in enough zones after swapping a and b.
func (d *dispersionSearch) canSwap(a, b replicaSlot) bool {
	if a.node == b.node || slices.Contains(d.rows[a.partition], b.node) ||
		slices.Contains(d.rows[b.partition], a.node) {
		return false
	}
	return d.zone[a.node] == d.zone[b.node] ||
		(d.keepsZoneSpread(d.rows[a.partition], a.node, b.node) &&
			d.keepsZoneSpread(d.rows[b.partition], b.node, a.node))
}

// countAddedMoves returns how many more replicas are absent from the previous table after swapping a and b.
func (d *dispersionSearch) countAddedMoves(a, b replicaSlot) int {
	after := d.countNewReplicas(replicaSlot{a.partition, b.node}, replicaSlot{b.partition, a.node})
	return after - d.countNewReplicas(a, b)
}

// countNewReplicas returns how many of the replicas a and b are absent from the previous table.
func (d *dispersionSearch) countNewReplicas(a, b replicaSlot) int {
	n := 0
	for _, s := range []replicaSlot{a, b} {
		if !d.heldBefore(s.partition, s.node) {
			n++
		}
	}
	return n
}

// swapGain returns how much swapping a and b lowers the dispersion objective, the sum over node pairs of
// shared² ÷ (product of loads), in units of 2⁻⁴⁰. Nodes present in both rows are skipped because their terms
// do not change.
func (d *dispersionSearch) swapGain(a, b replicaSlot) int64 {
	return d.moveGain(a, b.node, d.rows[b.partition]) + d.moveGain(b, a.node, d.rows[a.partition])
}

// moveGain returns how much moving the replica s to another node lowers the dispersion objective, without the terms of
// the skipped nodes. The rest of its row shares one partition fewer with the old node, and one more with the new.
func (d *dispersionSearch) moveGain(s replicaSlot, to int, skipped []int) (gain int64) {
	for _, w := range d.rows[s.partition] {
		if w != s.node && !slices.Contains(skipped, w) {
			gain += (2*d.shared[nodePairKey(s.node, w)] - 1) * d.pairWeight(s.node, w)
			gain -= (2*d.shared[nodePairKey(to, w)] + 1) * d.pairWeight(to, w)
		}
	}
	return gain
}

func (d *dispersionSearch) pairWeight(v, w int) int64 {
	return 1 << 40 / (int64(max(1, len(d.partitionsOf[v]))) * int64(max(1, len(d.partitionsOf[w]))))
}

func (d *dispersionSearch) swap(a, b replicaSlot) {
	d.replaceNode(a, b.node)
	d.replaceNode(b, a.node)
}

// replaceNode moves the replica s to another node and updates the indexes.
func (d *dispersionSearch) replaceNode(s replicaSlot, node int) {
	row := d.rows[s.partition]
	at := slices.Index(row, s.node)
	for i, w := range row {
		if i != at {
			d.shared[nodePairKey(s.node, w)]--
			d.shared[nodePairKey(node, w)]++
		}
	}
	row[at] = node
	held := d.partitionsOf[s.node]
	i := slices.Index(held, s.partition)
	held[i] = held[len(held)-1]
	d.partitionsOf[s.node] = held[:len(held)-1]
	d.partitionsOf[node] = append(d.partitionsOf[node], s.partition)
}

// keepsZoneSpread reports whether a row still spans enough zones and regions after node in replaces node out.
func (pp *placementProblem) keepsZoneSpread(row []int, out, in int) bool {
	for _, l := range pp.levels {
		domains := 1 // the domain of the incoming node
		for i, v := range row {
			if v != out && l.domainOf[v] != l.domainOf[in] && !slices.ContainsFunc(row[:i], func(w int) bool {
				return w != out && l.domainOf[w] == l.domainOf[v]
			}) {
				domains++
			}
		}
		if domains < l.minDomains {
			return false
		}
	}
	return true
}
