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

// row lists the ids of the distinct nodes that store a partition or a ring point.
type row [replicas]int

// table holds one row per partition, or per evenly spaced point on a ring.
type table []row

// state is a cluster with its current table.
type state struct {
	cluster cluster
	table   table
}

// method is a replica placement algorithm.
type method struct {
	name     string
	rows     int // number of rows in the method's tables
	minZones int // number of zones that it guarantees for each row
	// place returns a table for c. before is the current state, or nil for the initial table. Only the
	// optimum uses it; the other methods depend solely on the current nodes.
	place func(c cluster, before *state) (table, error)
}

// allMethods returns all methods, in the order of the README.
func allMethods() []method {
	return []method{
		{"consistent hashing", ringPoints, 1, statelessMethod(ringOfNodes)},
		{"try 1", ringPoints, replicas, statelessMethod(ringOfZones)},
		{"min-hash walk", partitions, replicas, statelessMethod(minHashWalk)},
		{"Maglev walk", partitions, replicas, statelessMethod(maglevWalk)},
		{"try 2", partitions, replicas, statelessMethod(maglevTurns)},
		{"rendezvous", partitions, replicas, statelessMethod(rendezvous)},
		{"straw", partitions, replicas, statelessMethod(crushStraws)},
		{"optimum", partitions, replicas, optimumMethod(0)},
		{"optimum 1 %", partitions, replicas, optimumMethod(100)},
	}
}

// statelessMethod adapts a placement function that ignores the previous state.
func statelessMethod(place func(cluster, int) table) func(cluster, *state) (table, error) {
	return func(c cluster, _ *state) (table, error) { return place(c, partitions), nil }
}

// pickDistinct returns the first nodes of prefer that are in distinct failure domains, where a domain is a
// node or a zone. The sequence may repeat nodes, and must cover enough domains.
func pickDistinct(prefer iter.Seq[int], domain func(id int) int) row {
	var chosen row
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

// clockwiseFrom yields owners clockwise, once around, from owners[start].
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
func walkRing(c cluster, owners []int) table {
	zones := c.zonesByID()
	t := make(table, len(owners))
	for p := range t {
		t[p] = pickDistinct(clockwiseFrom(owners, p), func(id int) int { return zones[id] })
	}
	return t
}
