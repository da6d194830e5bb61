package main

import "slices"

// maglevPermutation is a node's Maglev permutation of the partitions. Maglev specifies a prime number of partitions,
// but a power of two works equally well with odd steps.
type maglevPermutation struct{ next, skip, left int }

func newMaglevPermutation(c cluster, id, partitions int) maglevPermutation {
	offset := hash(forOffset, c.salt, uint64(id)) % uint64(partitions)
	skip := hash(forSkip, c.salt, uint64(id))%uint64(partitions) | 1
	return maglevPermutation{int(offset), int(skip), partitions}
}

// takeNext returns the next partition in the permutation that satisfies wanted, or -1 if none is left. A
// skipped partition is never offered again.
func (mp *maglevPermutation) takeNext(partitions int, wanted func(p int) bool) int {
	for ; mp.left > 0; mp.left-- {
		p := mp.next
		mp.next = (mp.next + mp.skip) % partitions
		if wanted(p) {
			mp.left--
			return p
		}
	}
	return -1
}

// assignMaglev assigns each partition to one node and calls taken for each assignment. Nodes take turns in
// proportion to their capacity, and in its turn a node takes the first free and allowed partition in its
// preference order. Every partition must be allowed for at least one node.
//
// Source: D. E. Eisenbud et al., "Maglev: a fast and reliable software network load balancer", 2016.
func assignMaglev(c cluster, partitions int, allowed func(n node, p int) bool, taken func(n node, p int)) {
	prefer := make([]maglevPermutation, len(c.nodes))
	for i, n := range c.nodes {
		prefer[i] = newMaglevPermutation(c, n.id, partitions)
	}
	turns := make([]uint64, len(c.nodes))
	free := make([]bool, partitions)
	for p := range free {
		free[p] = true
	}
	for left := partitions; left > 0; {
		turn := -1
		for i, n := range c.nodes {
			if prefer[i].left == 0 {
				continue
			}
			if turn < 0 || (turns[i]+1)*c.nodes[turn].capacity < (turns[turn]+1)*n.capacity {
				turn = i
			}
		}
		n := c.nodes[turn]
		turns[turn]++
		if p := prefer[turn].takeNext(partitions, func(p int) bool { return free[p] && allowed(n, p) }); p >= 0 {
			free[p] = false
			left--
			taken(n, p)
		}
	}
}

// maglevWalk builds a ring of partitions whose owners are chosen by Maglev. The remaining replicas of a key
// are found by walking along the ring.
func maglevWalk(c cluster, partitions int) placementTable {
	owners := make([]int, partitions)
	assignMaglev(c, partitions, func(node, int) bool { return true }, func(n node, p int) { owners[p] = n.id })
	return walkRing(c, owners)
}

// maglevPerReplica is the second zone-aware adaptation ("try 2"): Maglev runs once per replica, and a node skips
// partitions that already have a replica in its zone. Every turn depends on all earlier turns.
func maglevPerReplica(c cluster, partitions int) placementTable {
	zones := c.zonesByID()
	t := make(placementTable, partitions)
	for replica := range replicas {
		assignMaglev(c, partitions, func(n node, p int) bool {
			return !slices.ContainsFunc(t[p][:replica], func(id int) bool { return zones[id] == n.zone })
		}, func(n node, p int) { t[p][replica] = n.id })
	}
	return t
}
