package layout

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// overlap returns two numbers in hundredths. The first is how often a pair of nodes in different zones shares
// a partition, as a multiple of what their loads let expect; the greatest of all pairs. The second is the
// least share of its possible partners that a node has. Pairs that are expected to share less than one
// partition count as sharing one.
func overlap(v *Version) (worst, partners int) {
	shared, loads := map[[2]uint16]int{}, v.PartitionCounts()
	for p := range Partition(v.Params.Partitions) {
		for i, a := range v.ReplicaIndices(p) {
			for _, b := range v.ReplicaIndices(p)[i+1:] {
				shared[[2]uint16{a, b}]++
			}
		}
	}
	partners = 100
	for i, a := range v.Roles {
		elsewhere := 0
		met := 0
		possible := 0
		for j, b := range v.Roles {
			if b.Zone != a.Zone && loads[j] > 0 {
				elsewhere += loads[j]
			}
		}
		for j, b := range v.Roles {
			if b.Zone == a.Zone || loads[i] == 0 || loads[j] == 0 {
				continue
			}
			n := shared[[2]uint16{uint16(min(i, j)), uint16(max(i, j))}]
			expected := 100 * loads[i] * (v.Params.Replicas - 1) * loads[j] / elsewhere
			worst = max(worst, 10000*n/max(expected, 100))
			possible++
			if n > 0 {
				met++
			}
		}
		if possible > 0 && possible <= loads[i] {
			partners = min(partners, 100*met/possible)
		}
	}
	return worst, partners
}

// TestDispersion checks that new tables are well dispersed and remain so after 30 minimum-movement changes.
func TestDispersion(t *testing.T) {
	if worst, partners := overlap(assign(t, talk(), DefaultParams(), nil)); worst > 105 || partners < 100 {
		t.Errorf("talk: worst pair %d %% of the expected, partners %d %%", worst, partners)
	}
	rng := rand.New(rand.NewPCG(5, 6))
	capacity := func() uint64 { return uint64(2+rng.IntN(10)) * terabyte }
	for range 5 {
		var roles []Role
		for i := range 20 {
			roles = append(roles, role(i, fmt.Sprintf("z%d", i%5), capacity()))
		}
		v := assign(t, roles, DefaultParams(), nil)
		if worst, partners := overlap(v); worst > 175 || partners < 80 {
			t.Errorf("fresh: worst pair %d %% of the expected, partners %d %%", worst, partners)
		}
		for event := range 30 {
			roles = slices.Clone(v.Roles)
			switch i := rng.IntN(len(roles)); event % 3 {
			case 0:
				roles[i].Capacity = capacity()
			case 1:
				roles = slices.Delete(roles, i, i+1)
			case 2:
				roles = append(roles, role(1000+event, fmt.Sprintf("z%d", event/3%5), capacity()))
			}
			v = assign(t, roles, DefaultParams(), v)
		}
		if worst, partners := overlap(v); worst > 225 || partners < 70 {
			t.Errorf("drifted: worst pair %d %% of the expected, partners %d %%", worst, partners)
		}
	}
}

// TestSwapGain compares the computed gain of every swap with a recomputation of the objective.
func TestSwapGain(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := genCluster().Draw(t, "cluster")
		c, err := newPlacementProblem(in.Roles, in.Params)
		if err != nil || c.optimalSize() == 0 {
			return
		}
		rows, nothing := c.buildRowsRoundRobin(c.targetLoads(c.optimalSize())), make([][]int, c.partitions)
		d := newDispersionSearch(c, rows, nothing)
		a, b := d.newReplicas[d.random.intN(len(d.newReplicas))], d.newReplicas[d.random.intN(len(d.newReplicas))]
		if !d.canSwap(a, b) {
			return
		}
		before, gain := d.sum(), d.swapGain(a, b)
		d.swap(a, b)
		if again := newDispersionSearch(c, d.rows, nothing); again.sum() != before-gain || d.sum() != again.sum() {
			t.Fatalf("sum %d, gain %d, then %d; counted again %d", before, gain, d.sum(), again.sum())
		}
	})
}

// sum is what swaps lower.
func (d *dispersionSearch) sum() int64 {
	sum := int64(0)
	for v := range d.partitionsOf {
		for w := range v {
			if n := d.shared[nodePairKey(v, w)]; n > 0 {
				sum += n * n * d.pairWeight(v, w)
			}
		}
	}
	return sum
}
