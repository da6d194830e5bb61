package main

import (
	"math"
	"math/rand/v2"
	"slices"
)

// replicas is the number of nodes that store a key. Each should be in a different zone.
const replicas = 3

// tb is one TB in GB, the unit of capacities.
const tb = 1000

// node is a storage node.
type node struct {
	id       int // from 0, never reused in the life of a cluster
	name     string
	zone     int
	capacity uint64 // GB, at least 1
}

// cluster is an immutable list of storage nodes, ascending by id, that spans at least as many zones as there
// are replicas. The salt is mixed into every hash, so that the same nodes can yield many different
// placements.
type cluster struct {
	salt  uint64
	nodes []node
}

// idLimit returns the highest node id plus one.
func (c cluster) idLimit() int { return c.nodes[len(c.nodes)-1].id + 1 }

// zoneCount returns the highest zone index plus one.
func (c cluster) zoneCount() int {
	most := 0
	for _, n := range c.nodes {
		most = max(most, n.zone)
	}
	return most + 1
}

// zonesByID returns each node's zone, indexed by node id. Unused ids map to -1.
func (c cluster) zonesByID() []int {
	zones := slices.Repeat([]int{-1}, c.idLimit())
	for _, n := range c.nodes {
		zones[n.id] = n.zone
	}
	return zones
}

// withNode returns a copy of the cluster with an additional node, which gets the next id.
func (c cluster) withNode(name string, zone int, capacity uint64) cluster {
	id := 0
	if len(c.nodes) > 0 {
		id = c.idLimit()
	}
	c.nodes = append(slices.Clone(c.nodes), node{id, name, zone, capacity})
	return c
}

// withoutNode returns the cluster without its i-th node.
func (c cluster) withoutNode(i int) cluster {
	c.nodes = slices.Delete(slices.Clone(c.nodes), i, i+1)
	return c
}

// withCapacity returns a copy of the cluster in which the i-th node has the given capacity.
func (c cluster) withCapacity(i int, capacity uint64) cluster {
	c.nodes = slices.Clone(c.nodes)
	c.nodes[i].capacity = capacity
	return c
}

// indexOf returns the index of the node of that name.
func (c cluster) indexOf(name string) int {
	return slices.IndexFunc(c.nodes, func(n node) bool { return n.name == name })
}

// clusterChange is a named modification of a cluster, together with the resulting cluster.
type clusterChange struct {
	name  string
	after cluster
}

// The zones of the example cluster returned by exampleCluster.
const (
	jupiter = iota
	atuin
	neptune
	fourth
)

// exampleCluster returns the example cluster of README.md, named "talk" in the data: seven nodes of unequal
// capacity in three zones.
func exampleCluster(salt uint64) cluster {
	c := cluster{salt: salt}
	c = c.withNode("io", jupiter, 20*tb)
	c = c.withNode("drosera", atuin, 20*tb).withNode("datura", atuin, 10*tb).withNode("digitale", atuin, 10*tb)
	return c.withNode("celeri", neptune, 5*tb).withNode("concombre", neptune, 5*tb).withNode("courgette", neptune, 5*tb)
}

// exampleChanges returns the changes measured on the example cluster. Each applies to the original cluster, not
// to the result of the previous change.
func exampleChanges(c cluster) []clusterChange {
	return []clusterChange{
		{"remove celeri", c.withoutNode(c.indexOf("celeri"))},
		{"add 10 TB in neptune", c.withNode("persil", neptune, 10*tb)},
		{"io 20 to 40 TB", c.withCapacity(c.indexOf("io"), 40*tb)},
		{"4th zone of 10 TB", c.withNode("persil", fourth, 10*tb)},
	}
}

// capacityMedian is the median capacity of random nodes, in GB. capacitySigma is the standard deviation of
// its logarithm.
const (
	capacityMedian = 4 * tb
	capacitySigma  = 0.5
)

// drawCapacity returns a log-normal capacity in whole GB, so that rounding errors of floats do not matter.
func drawCapacity(r *rand.Rand) uint64 {
	return max(1, uint64(math.Round(capacityMedian*math.Exp(capacitySigma*r.NormFloat64()))))
}

// randomCluster returns a cluster with log-normal capacities, whose nodes are assigned to zones round-robin.
func randomCluster(r *rand.Rand, salt uint64, nodes, zones int) cluster {
	c := cluster{salt: salt}
	for i := range nodes {
		c = c.withNode("", i%zones, drawCapacity(r))
	}
	return c
}

// randomChanges returns three changes to c, each affecting a random node: a removal, an addition and a
// doubling of capacity.
func randomChanges(r *rand.Rand, c cluster) []clusterChange {
	double := r.IntN(len(c.nodes))
	return []clusterChange{
		{"remove", c.withoutNode(r.IntN(len(c.nodes)))},
		{"add", c.withNode("", r.IntN(c.zoneCount()), drawCapacity(r))},
		{"double", c.withCapacity(double, 2*c.nodes[double].capacity)},
	}
}
