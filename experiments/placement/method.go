package main

import (
	"fmt"
	"iter"
)

// partitions is the table size for partition-based methods. ringPoints is the number of points at which a
// ring is sampled.
const (
	partitions = 256
	ringPoints = 1 << 15
)

// replicaSet lists the ids of the distinct nodes that store a partition or a ring point.
type replicaSet [replicas]int

// placementTable holds one row per partition, or per evenly spaced point on a hash ring. A row lists the
// nodes that store the replicas.
type placementTable []replicaSet

// placementState is a cluster with its current table.
type placementState struct {
	cluster cluster
	table   placementTable
}

// algorithm is a replica placement algorithm.
type algorithm struct {
	name     string
	rows     int // number of rows in the method's tables
	minZones int // number of zones that it guarantees for each row
	// place returns a table for c. before is the current state, or nil for the initial table. Only the
	// optimum uses it; the other methods depend solely on the current nodes.
	place func(c cluster, before *placementState) (placementTable, error)
}

// allAlgorithms returns all placement algorithms, in the order of the README.
func allAlgorithms() []algorithm {
	return []algorithm{
		{"consistent hashing", ringPoints, 1, statelessPlacement(consistentHashRing)},
		{"try 1", ringPoints, replicas, statelessPlacement(zoneAwareHashRing)},
		{"min-hash walk", partitions, replicas, statelessPlacement(minHashWalk)},
		{"Maglev walk", partitions, replicas, statelessPlacement(maglevWalk)},
		{"try 2", partitions, replicas, statelessPlacement(maglevPerReplica)},
		{"rendezvous", partitions, replicas, statelessPlacement(rendezvous)},
		{"straw", partitions, replicas, statelessPlacement(crushStraws)},
		{"optimum", partitions, replicas, optimalPlacement(0)},
		{"optimum 1 %", partitions, replicas, optimalPlacement(100)},
	}
}

// statelessPlacement adapts a placement function that ignores the previous state.
func statelessPlacement(place func(cluster, int) placementTable) func(cluster, *placementState) (placementTable,
	error) {
	return func(c cluster, _ *placementState) (placementTable, error) { return place(c, partitions), nil }
}

// pickDistinct returns the first nodes of prefer that are in distinct failure domains, where a domain is a
// node or a zone. The sequence may repeat nodes, and must cover enough domains.
func pickDistinct(prefer iter.Seq[int], domain func(id int) int) replicaSet {
	var chosen replicaSet
	n := 0
next:
	for id := range prefer {
		for _, other := range chosen[:n] {
			if domain(id) == domain(other) {
				continue next
			}
		}
		chosen[n] = id
		if n++; n == replicas {
			return chosen
		}
	}
	panic(fmt.Sprintf("placement: a preference reaches %d domains of %d", n, replicas))
}

// clockwiseFrom yields each node id of the ring owners once, starting at index start and wrapping around.
func clockwiseFrom(owners []int, start int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range owners {
			if !yield(owners[(start+i)%len(owners)]) {
				return
			}
		}
	}
}

// walkRing returns the table for a ring of partitions with one owner each. The replicas of a partition are
// its owner and the next owners clockwise that add a new zone.
func walkRing(c cluster, owners []int) placementTable {
	zones := c.zonesByID()
	t := make(placementTable, len(owners))
	for p := range t {
		t[p] = pickDistinct(clockwiseFrom(owners, p), func(id int) int { return zones[id] })
	}
	return t
}
