package main

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// ranked returns ids by their straws, the shortest first.
func ranked(ids []int, straws map[int]straw) []int {
	slices.SortFunc(ids, func(a, b int) int {
		if straws[a].shorterThan(straws[b]) {
			return -1
		}
		return 1
	})
	return ids
}

// Rendezvous and straws are compared with their definitions: all nodes sorted by their straws, and all zones
// sorted by theirs.
func TestStrawsMatchDefinition(t *testing.T) {
	for seed := range uint64(4) {
		c := randomCluster(source(seed), seed, 24, 6)
		zones := c.zonesByID()
		byNode, byZone := rendezvous(c, 64), crushStraws(c, 64)
		for p := range uint64(64) {
			nodes, zoneStraws := map[int]straw{}, map[int]straw{}
			var ids, zoneIDs []int
			weights := map[int]uint64{}
			for _, n := range c.nodes {
				ids = append(ids, n.id)
				nodes[n.id] = drawStraw(n.capacity, forNode, seed, uint64(n.id), p)
				weights[n.zone] += n.capacity
			}
			for z, w := range weights {
				zoneIDs = append(zoneIDs, z)
				zoneStraws[z] = drawStraw(w, forZone, seed, uint64(z), p)
			}
			ids = ranked(ids, nodes)
			if want := pickDistinct(slices.Values(ids), func(id int) int { return zones[id] }); byNode[p] != want {
				t.Errorf("seed %d: rendezvous has partition %d on %v, want %v", seed, p, byNode[p], want)
			}
			var want replicaSet
			for i, z := range ranked(zoneIDs, zoneStraws)[:replicas] {
				want[i] = ids[slices.IndexFunc(ids, func(id int) bool { return zones[id] == z })]
			}
			if byZone[p] != want {
				t.Errorf("seed %d: straws have partition %d on %v, want %v", seed, p, byZone[p], want)
			}
		}
	}
}

// A zone wins by its total capacity, whatever the number of its nodes.
func TestStrawsWeighZones(t *testing.T) {
	const rows = 1 << 14
	c := cluster{salt: 1}
	for range 4 {
		c = c.withNode("", 0, tb)
	}
	for zone := 1; zone < 4; zone++ {
		c = c.withNode("", zone, 4*tb)
	}
	inFirst := 0
	for _, row := range crushStraws(c, rows) {
		if slices.ContainsFunc(row[:], func(id int) bool { return id < 4 }) {
			inFirst++
		}
	}
	wantShare(t, "rows in the zone of four nodes", inFirst, rows, 0.75)
}

// Even with very many partitions, straws do not fill all zones equally: three draws without replacement
// favour the light zones. The committed data for 16,384 partitions is close to that limit.
func TestStrawsLimit(t *testing.T) {
	g := partitionSetting{50, 5, true}
	var limit runningStats
	for seed := range uint64(defaultSeeds) {
		c := randomCluster(rand.New(rand.NewPCG(seed+1, uint64(g.nodes))), seed+1, g.nodes, g.zones)
		best, err := capacityBound(c)
		if err != nil {
			t.Fatal(err)
		}
		limit.add(100 * strawsLimit(c) / best)
	}
	line := readData(t, "partitions.csv", partitionsHeader).where(t, "nodes", "50", "method", "straw",
		"partitions", "16384")
	most, got := limit.mean(), line.number(t, "usable_pct")
	if most < 92 || most > 93 || got > most || got < most-8 {
		t.Errorf("%v %% usable in 16384 partitions, %v %% in any number; the README says 92", got, most)
	}
}

// strawsLimit returns the capacity that straws can use with infinitely many partitions, in GB. It sums, over
// all orders in which three zones can win, the share of rows in each zone.
func strawsLimit(c cluster) float64 {
	weights, total := make([]float64, c.zoneCount()), 0.0
	for _, n := range c.nodes {
		weights[n.zone] += float64(n.capacity)
		total += float64(n.capacity)
	}
	share := make([]float64, len(weights))
	for i, a := range weights {
		for j, b := range weights {
			for k, c := range weights {
				if i != j && j != k && i != k {
					chance := a / total * b / (total - a) * c / (total - a - b)
					share[i] += chance
					share[j] += chance
					share[k] += chance
				}
			}
		}
	}
	least := math.Inf(1)
	for z, w := range weights {
		least = min(least, w/share[z])
	}
	return least
}

// The owners of the ring are the nodes with the shortest straws of all.
func TestMinHashOwners(t *testing.T) {
	c := randomCluster(source(1), 1, 12, 4)
	got, best := minHashWalk(c, partitions), rendezvous(c, partitions)
	for p := range got {
		if got[p][0] != best[p][0] {
			t.Errorf("partition %d is owned by %d, the shortest straw is of %d", p, got[p][0], best[p][0])
		}
	}
}
