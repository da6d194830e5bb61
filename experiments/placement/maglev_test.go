package main

import (
	"math"
	"slices"
	"testing"
)

func TestPreferenceIsAPermutation(t *testing.T) {
	c := randomCluster(source(1), 1, 30, 3)
	var first [2][]int
	for _, n := range c.nodes {
		prefer := newMaglevPermutation(c, n.id, partitions)
		var order []int
		for {
			p := prefer.takeNext(partitions, func(int) bool { return true })
			if p < 0 {
				break
			}
			order = append(order, p)
		}
		if n.id < 2 {
			first[n.id] = slices.Clone(order)
		}
		slices.Sort(order)
		for p := range partitions {
			if len(order) != partitions || order[p] != p {
				t.Fatalf("node %d prefers %d partitions, not each once: %v", n.id, len(order), order)
			}
		}
	}
	if slices.Equal(first[0], first[1]) {
		t.Error("two nodes have the same preference")
	}
}

// Skipped partitions are never offered again.
func TestPreferenceSkips(t *testing.T) {
	prefer := maglevPermutation{next: 1, skip: 3, left: 8} // 1 4 7 2 5 0 3 6
	even := func(p int) bool { return p%2 == 0 }
	any := func(int) bool { return true }
	got := []int{prefer.takeNext(8, even), prefer.takeNext(8, any), prefer.takeNext(8, even), prefer.takeNext(8, even),
		prefer.takeNext(8, func(p int) bool { return p > 6 }), prefer.takeNext(8, any)}
	if want := []int{4, 7, 2, 0, -1, -1}; !slices.Equal(got, want) {
		t.Errorf("took %v, want %v", got, want)
	}
}

// Turns are proportional to capacity: no owner deviates from its share by a whole partition.
func TestMaglevAssignsByCapacity(t *testing.T) {
	for seed := range uint64(8) {
		c := randomCluster(source(seed), seed, 12, 3)
		total := uint64(0)
		for _, n := range c.nodes {
			total += n.capacity
		}
		loads := make([]int, c.idLimit())
		assignMaglev(c, partitions, func(node, int) bool { return true }, func(n node, p int) { loads[n.id]++ })
		for _, n := range c.nodes {
			want := partitions * float64(n.capacity) / float64(total)
			if math.Abs(float64(loads[n.id])-want) >= 1.5 {
				t.Errorf("seed %d: node of %d GB owns %d partitions, its share is %.2f", seed, n.capacity,
					loads[n.id], want)
			}
		}
	}
}

// Every turn offers only free and allowed partitions, and in the end each partition has one owner.
func TestMaglevRespectsConstraints(t *testing.T) {
	c := randomCluster(source(1), 1, 9, 3)
	owner := make([]int, partitions)
	for p := range owner {
		owner[p] = -1
	}
	may := func(n node, p int) bool { return n.zone != p%3 }
	assignMaglev(c, partitions, may, func(n node, p int) {
		if owner[p] >= 0 || !may(n, p) {
			t.Errorf("partition %d goes to node %d of zone %d; its owner was %d", p, n.id, n.zone, owner[p])
		}
		owner[p] = n.id
	})
	if slices.Contains(owner, -1) {
		t.Errorf("owners %v", owner)
	}
}
