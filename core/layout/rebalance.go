package layout

import (
	"fmt"
	"slices"
)

// drawsPerSwap is the number of random candidates that Rebalance compares for each swap it applies.
const drawsPerSwap = 256

// balanceStepsMax caps the number of replicas that balanceLoads examines, which limits it to a few seconds.
const balanceStepsMax = 20_000_000

// Rebalance returns a successor of prev with the same roles and parameters in which at most budget replicas
// have moved. It repairs tables that have become uneven after many minimum-movement changes. It first brings
// node loads closer to their share of the capacity, and then makes nodes share partitions more evenly,
// preferring the largest gain per move. The zone and partition size guarantees of prev still hold. If no
// improvement is possible, no replica moves and Version.CountMovesFrom returns 0.
//
// Shape: budget is a number of replicas; each move copies one partition's data.
// Determinism: as for Assign.
// Errors: ErrParams if budget is below 1, or too small for the moves that an earlier doubling of the
// partitions deferred.
// Cost: quadratic in the replicas per partition for each of budget · drawsPerSwap candidates (at most
// trialsMax) and for each replica examined while balancing loads (at most about balanceStepsMax). A large
// budget may therefore not be used up.
func Rebalance(prev *Version, budget int) (*Version, error) {
	if budget < 1 || budget > PartitionsMax*ReplicasMax {
		return nil, fmt.Errorf("layout: rebalance with a budget of %d moves: want 1 to %d: %w", budget,
			PartitionsMax*ReplicasMax, ErrParams)
	}

	c, err := newPlacementProblem(prev.Roles, prev.Params)
	if err != nil {
		return nil, err
	}

	previous := c.previousRows(prev, prev.Roles)
	rows := make([][]int, len(previous))
	for p, row := range previous {
		rows[p] = slices.Clone(row)
	}

	left := budget
	if prev.Split > 0 { // apply the moves that the partition split deferred
		rows = c.reassignRows(previous, c.optimalSize())
		left -= countMoves(rows, previous)
		if left < 0 {
			return nil, fmt.Errorf("layout: rebalance with a budget of %d moves: %d are needed to make use of "+
				"the doubled partitions: %w", budget, budget-left, ErrParams)
		}
	}

	d := newDispersionSearch(c, rows, previous)
	left -= d.balanceLoads(c.targetLoads(c.optimalSize()), left)
	d.swapWithinBudget(left)
	v := &Version{
		Number:    prev.Number + 1,
		Parent:    prev.Hash(),
		Params:    prev.Params,
		Roles:     prev.Roles,
		Algorithm: Algorithm,
		Budget:    uint32(budget),
	}
	v.Table, v.Size = c.buildTable(d.rows)
	return v.finish(prev), nil
}

// balanceLoads moves replicas one at a time from nodes above their target load to nodes below it, and returns
// the number of moves.
func (d *dispersionSearch) balanceLoads(targets []int, budget int) int {
	for moved := range budget {
		s, to := d.nextBalancingMove(targets)
		if to == none || d.steps > balanceStepsMax {
			return moved
		}
		d.replaceNode(s, to)
	}
	return budget
}

// nextBalancingMove picks a replica to move from a node above its target load to a node below it. It prefers
// the nodes farthest from their targets, and among their replicas the one that is best for dispersion. to is
// none if no such move exists.
func (d *dispersionSearch) nextBalancingMove(targets []int) (best replicaSlot, to int) {
	var above, below []int
	for v, target := range targets {
		switch load := len(d.partitionsOf[v]); {
		case load > target:
			above = append(above, v)
		case load < target:
			below = append(below, v)
		}
	}

	distance := func(v int) int { return max(len(d.partitionsOf[v])-targets[v], targets[v]-len(d.partitionsOf[v])) }
	farthest := func(v, w int) int { return distance(w) - distance(v) }
	slices.SortStableFunc(above, farthest)
	slices.SortStableFunc(below, farthest)
	for _, v := range above {
		for _, w := range below {
			if s, ok := d.bestReplicaToMove(v, w); ok {
				return s, w
			}
		}
	}
	return replicaSlot{}, none
}

// bestReplicaToMove returns the replica of v whose move to w improves dispersion most. ok is false if w can
// take none of v's replicas.
func (d *dispersionSearch) bestReplicaToMove(v, w int) (best replicaSlot, ok bool) {
	most := int64(0)
	d.steps += len(d.partitionsOf[v])
	for _, p := range d.partitionsOf[v] {
		if slices.Contains(d.rows[p], w) || !d.keepsZoneSpread(d.rows[p], v, w) {
			continue
		}
		gain := d.moveGain(replicaSlot{p, v}, w, nil)
		if !ok || gain > most || (gain == most && p < best.partition) {
			best = replicaSlot{p, v}
			most = gain
			ok = true
		}
	}
	return best, ok
}

// swapWithinBudget repeatedly applies the best of drawsPerSwap random swaps, until none improves dispersion
// within the remaining budget.
func (d *dispersionSearch) swapWithinBudget(budget int) {
	for range trialsMax / drawsPerSwap {
		var best swapCandidate
		for range drawsPerSwap {
			if x := d.randomSwap(); x.gain > 0 && x.moves <= budget && x.betterThan(best) {
				best = x
			}
		}
		if best.gain == 0 {
			return
		}
		d.swap(best.a, best.b)
		budget -= best.moves
	}
}

// swapCandidate is a possible swap of two replicas; moves is the resulting increase in the number of new
// replicas. The zero value stands for a swap that is not allowed.
type swapCandidate struct {
	a, b  replicaSlot
	gain  int64
	moves int
}

// randomSwap picks two random replicas and evaluates exchanging their nodes. It returns the zero value if the
// swap is not allowed.
func (d *dispersionSearch) randomSwap() swapCandidate {
	var pair [2]replicaSlot
	for i := range pair {
		p := d.random.intN(len(d.rows))
		pair[i] = replicaSlot{p, d.rows[p][d.random.intN(len(d.rows[p]))]}
	}
	a, b := pair[0], pair[1]
	if !d.canSwap(a, b) {
		return swapCandidate{}
	}
	return swapCandidate{a, b, d.swapGain(a, b), d.countAddedMoves(a, b)}
}

// betterThan reports whether c gains more per move than y. A swap that adds no moves counts as half a move.
func (c swapCandidate) betterThan(y swapCandidate) bool {
	return c.gain*int64(max(1, 2*y.moves)) > y.gain*int64(max(1, 2*c.moves))
}
