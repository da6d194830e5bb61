package main

// zoneWinner is the node with the best weighted draw for a partition within its zone, together with the draw
// that ranks the zone against other zones.
type zoneWinner struct {
	id    int
	straw straw
}

// zoneWinners returns, for each zone, the node with the best capacity-weighted draw for partition p.
func zoneWinners(c cluster, p uint64) []zoneWinner {
	best := make([]zoneWinner, c.zoneCount())
	for i := range best {
		best[i].id = -1
	}
	for _, n := range c.nodes {
		s := drawStraw(n.capacity, forNode, c.salt, uint64(n.id), p)
		if b := &best[n.zone]; b.id < 0 || s.shorterThan(b.straw) {
			*b = zoneWinner{n.id, s}
		}
	}
	return best
}

// pickZones selects the three zones with the best draws and returns their winning nodes. It modifies best.
func pickZones(best []zoneWinner) replicaSet {
	var chosen replicaSet
	for i := range chosen {
		winner := -1
		for z, b := range best {
			if b.id >= 0 && (winner < 0 || b.straw.shorterThan(best[winner].straw)) {
				winner = z
			}
		}
		chosen[i], best[winner].id = best[winner].id, -1
	}
	return chosen
}

// rendezvous implements rendezvous hashing (highest random weight): for each partition, every node draws a
// straw weighted by its capacity, and the shortest straws in distinct zones win. A straw depends only on its
// node, so a change moves only the partitions that the changed node gains or loses.
//
// Source: D. G. Thaler, C. V. Ravishankar, "Using name-based mappings to increase hit rates", 1998; weights
// by J. Resch, "New hashing algorithms for data storage", 2015.
func rendezvous(c cluster, partitions int) placementTable {
	t := make(placementTable, partitions)
	for p := range t {
		t[p] = pickZones(zoneWinners(c, uint64(p)))
	}
	return t
}

// crushStraws chooses in two levels, as CRUSH does. First zones draw straws by their total capacity, then the
// nodes of each winning zone draw by their own. A change of a node changes its zone's weight, so that other
// nodes there gain or lose partitions too.
//
// Source: S. A. Weil et al., "CRUSH: controlled, scalable, decentralized placement of replicated data", 2006;
// the straws are those that Ceph calls straw2.
func crushStraws(c cluster, partitions int) placementTable {
	weights := make([]uint64, c.zoneCount())
	for _, n := range c.nodes {
		weights[n.zone] += n.capacity
	}
	t := make(placementTable, partitions)
	for p := range t {
		best := zoneWinners(c, uint64(p))
		for z := range best {
			best[z].straw = drawStraw(weights[z], forZone, c.salt, uint64(z), uint64(p))
		}
		t[p] = pickZones(best)
	}
	return t
}

// minHashWalk gives each partition to the node with the best capacity-weighted hash draw. The other replicas
// go to the owners of the following partitions that are in different zones.
func minHashWalk(c cluster, partitions int) placementTable {
	owners := make([]int, partitions)
	for p := range owners {
		var best zoneWinner
		for i, n := range c.nodes {
			s := drawStraw(n.capacity, forNode, c.salt, uint64(n.id), uint64(p))
			if i == 0 || s.shorterThan(best.straw) {
				best = zoneWinner{n.id, s}
			}
		}
		owners[p] = best.id
	}
	return walkRing(c, owners)
}
