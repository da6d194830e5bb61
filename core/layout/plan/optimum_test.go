package plan

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/layout"
	"granary/core/rt"
	"granary/sim/testtier"
)

// init asks for more random cases than rapid's default; -rapid.checks on the command line still wins.
func init() {
	if err := flag.Set("rapid.checks", fmt.Sprint(testtier.Repetitions(300, 2000))); err != nil {
		panic(err)
	}
}

// cluster is a drawn cluster with a bound.
type cluster struct {
	roles  []layout.Role
	params layout.Params
	bound  *layout.CapacityBound
}

// genCluster draws clusters of a few nodes: of few sizes, of many, and of sizes that differ by thousands.
func genCluster() *rapid.Generator[cluster] {
	return rapid.Custom(func(t *rapid.T) cluster {
		zones := rapid.IntRange(1, 5).Draw(t, "zones")
		most := rapid.SampledFrom([]uint64{3, 1000, 1 << 50}).Draw(t, "most")
		var c cluster
		for i := range rapid.IntRange(1, 9).Draw(t, "nodes") {
			z := rapid.IntRange(1, zones).Draw(t, "zone")
			zone := fmt.Sprintf("r%d/%d", z%3, z)
			c.roles = append(c.roles, role(i+1, zone, rapid.Uint64Range(0, most).Draw(t, "capacity")))
		}
		n := rapid.IntRange(1, 5).Draw(t, "replicas")
		c.params = layout.Params{
			Replicas:   n,
			MinZones:   rapid.IntRange(0, n).Draw(t, "minZones"),
			Partitions: 1 << rapid.IntRange(0, 8).Draw(t, "partitions"),
			MinRegions: rapid.IntRange(0, min(n, 3)).Draw(t, "minRegions"),
		}
		c.bound, _ = layout.NewCapacityBound(c.roles, c.params)
		return c
	}).Filter(func(c cluster) bool { return c.bound != nil })
}

// solveBoth returns the solutions of both formulations of the program.
func solveBoth(t *rapid.T, c cluster) []*PlacementOptimum {
	classes, err := SolvePlacement(c.roles, c.params)
	if err != nil || classes.Program != programClasses {
		t.Fatalf("%+v, %v", classes, err)
	}
	cuts, err := solvePlacement(c.roles, c.params, floatOf(c.bound), 0)
	if err != nil || cuts.Program != programCuts {
		t.Fatalf("%+v, %v", cuts, err)
	}
	return []*PlacementOptimum{classes, cuts}
}

// boundWith returns the exact capacity bound of c after replacing each node's capacity.
func boundWith(t *rapid.T, c cluster, capacity func(layout.Role) uint64) float64 {
	roles := slices.Clone(c.roles)
	for i, r := range roles {
		if r.IsStorageNode() {
			roles[i].Capacity = max(1, capacity(r))
		}
	}
	bound, err := layout.NewCapacityBound(roles, c.params)
	if err != nil {
		t.Fatal(err)
	}
	return floatOf(bound)
}

// enlarged returns c with small capacities multiplied, so that one byte is a negligible amount.
func enlarged(t *rapid.T, c cluster) cluster {
	c.roles = slices.Clone(c.roles)
	for i := range c.roles {
		if c.roles[i].Capacity < 1<<20 {
			c.roles[i].Capacity <<= 32
		}
	}
	var err error
	if c.bound, err = layout.NewCapacityBound(c.roles, c.params); err != nil {
		t.Fatal(err)
	}
	return c
}

// TestTableApproachesLPOptimum compares the integer table with the linear program on random clusters. The
// optimum equals the exact bound, and no table exceeds it. A table of P partitions on N nodes holds at least
// P/(P+N) of it, less one byte per partition. The shares and shadow prices are checked as well.
func TestTableApproachesLPOptimum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := enlarged(t, genCluster().Draw(t, "cluster"))
		table, err := layout.Assign(c.roles, c.params, nil)
		if err != nil {
			t.Fatal(err)
		}
		solutions := solveBoth(t, c)
		checkShadowPrices(t, c, solutions)
		for _, o := range solutions {
			if math.Abs(o.Usable/floatOf(c.bound)-1) > optimumTolerance {
				t.Fatalf("%s: the optimum is %g, the exact bound %v", o.Program, o.Usable, c.bound.Usable)
			}
			usable, partitions := float64(table.UsableCapacity()), float64(c.params.Partitions)
			least := o.Usable*partitions/(partitions+float64(len(o.Nodes))) - partitions
			if usable > o.Usable*(1+optimumTolerance) || usable < least*(1-optimumTolerance) {
				t.Fatalf("%s: the table holds %g, want %g to %g", o.Program, usable, least, o.Usable)
			}
			checkShares(t, c, o)
		}
	})
}

// checkShares checks that the shares fit the nodes, and that nodes no larger than their shares would hold the
// optimum.
func checkShares(t *rapid.T, c cluster, o *PlacementOptimum) {
	const tolerance = 1e-6
	shares, sum := map[rt.NodeID]float64{}, 0.0
	for _, n := range o.Nodes {
		shares[n.Node] = n.Share
		sum += n.Share
	}
	if math.Abs(sum-float64(c.params.Replicas)) > tolerance {
		t.Fatalf("%s: the shares add up to %g: %+v", o.Program, sum, o.Nodes)
	}
	for _, r := range c.roles {
		if shares[r.Node] > min(1, float64(r.Capacity)/o.Usable)+tolerance {
			t.Fatalf("%s: a share of %g does not fit %+v", o.Program, shares[r.Node], r)
		}
	}
	const unit = 1 << 50
	trimmed := boundWith(t, c, func(r layout.Role) uint64 { return uint64(shares[r.Node] * unit) })
	if math.Abs(trimmed/unit-1) > tolerance {
		t.Fatalf("%s: nodes as large as their shares hold %g of the optimum: %+v", o.Program, trimmed/unit, o.Nodes)
	}
}

// checkShadowPrices checks strong duality, and compares each price with the finite differences of the exact
// bound: it is at least the gain per added byte, and at most the loss per removed byte. The two are equal
// unless the dual is degenerate.
func checkShadowPrices(t *rapid.T, c cluster, solutions []*PlacementOptimum) {
	const tolerance = 1e-4
	exact := floatOf(c.bound)
	step := uint64(exact / 10_000)
	worth := make([]float64, len(solutions))
	storing := slices.DeleteFunc(sortedRoles(c.roles), func(r layout.Role) bool { return !r.IsStorageNode() })
	for i, node := range storing {
		slope := func(capacity uint64) float64 {
			changed := boundWith(t, c, func(r layout.Role) uint64 {
				if r.Node == node.Node {
					return capacity
				}
				return r.Capacity
			})
			return math.Abs(changed-exact) / float64(step)
		}
		gain, loss := slope(node.Capacity+step), math.Inf(1)
		if node.Capacity > step {
			loss = slope(node.Capacity - step)
		}
		for j, o := range solutions {
			price := o.Nodes[i].ShadowPrice
			worth[j] += price * float64(node.Capacity)
			if price < gain-tolerance || price > loss+tolerance {
				t.Fatalf("%s: the price of %+v is %g, want %g to %g", o.Program, node, price, gain, loss)
			}
		}
	}
	for j, o := range solutions {
		if math.Abs(worth[j]/exact-1) > 1e-6 {
			t.Fatalf("%s: the capacity is worth %g at its shadow prices, want %g", o.Program, worth[j], exact)
		}
	}
}

// TestDegeneratePricesAreShownAsRange checks three equal zones, which limit the capacity together: growing one
// gains nothing, while shrinking it loses every byte.
func TestDegeneratePricesAreShownAsRange(t *testing.T) {
	roles := []layout.Role{role(1, "a", terabyte), role(2, "b", terabyte), role(3, "c", terabyte)}
	r := make1(t, ReportInput{Roles: roles, Params: layout.DefaultParams()})
	if got := strings.Count(r.Text(), " 0 to 1\n"); got != len(roles) {
		t.Errorf("%d nodes have the shadow price \"0 to 1\", want all:\n%s", got, r.Text())
	}
}

// TestReportDetectsWrongBound checks that a bound that is off by one millionth raises the warning.
func TestReportDetectsWrongBound(t *testing.T) {
	other := talk()
	other[4].Capacity += 15 * terabyte / 1_000_000
	bound, err := layout.NewCapacityBound(other, layout.DefaultParams())
	if err != nil {
		t.Fatal(err)
	}
	m := &reportBuilder{
		Report: newReport(),
		in:     ReportInput{Roles: talk(), Params: layout.DefaultParams()},
		bound:  bound,
	}
	if m.fillOptimum(); codes(m.Warnings) != string(BoundMismatch) {
		t.Errorf("a wrong bound passes: %+v", m.LP)
	}
}

func TestSolvePlacementRejectsImpossibleCluster(t *testing.T) {
	if _, err := SolvePlacement(talk()[:2], layout.DefaultParams()); !errors.Is(err, layout.ErrTooFewNodes) {
		t.Errorf("three replicas on two nodes: %v", err)
	}
}

// agreesWithLP reports whether the linear program was solved and confirmed the report's bound.
func agreesWithLP(r *Report) bool {
	return r.LP.Error == "" && !strings.Contains(codes(r.Warnings), string(BoundMismatch))
}

// randomCluster has unlike nodes, one class each.
func randomCluster(nodes, zones int) []layout.Role {
	rng := rand.New(rand.NewPCG(uint64(nodes), uint64(zones)))
	roles := make([]layout.Role, nodes)
	for i := range roles {
		roles[i] = role(i+1, fmt.Sprintf("z%02d", i%zones), uint64(math.Exp(rng.NormFloat64()/2)*8*terabyte))
	}
	return roles
}

// TestLargeClusters checks that the cut program is used when there are too many node classes, and that a few
// disk sizes yield few classes.
func TestLargeClusters(t *testing.T) {
	testtier.SkipSlow(t)
	sizes := make([]layout.Role, 1000)
	for i := range sizes {
		sizes[i] = role(i+1, fmt.Sprintf("z%d", i%10), uint64(1+i/10%4)*4*terabyte)
	}
	tests := []struct {
		roles   []layout.Role
		program string
	}{
		{roles: randomCluster(50, 5), program: "classes"},
		{roles: randomCluster(1000, 10), program: "cuts"},
		{roles: sizes, program: "classes"},
	}
	p := layout.Params{Replicas: 3, Partitions: 1024}
	for _, tt := range tests {
		bound, err := layout.NewCapacityBound(tt.roles, p)
		if err != nil {
			t.Fatal(err)
		}
		got, err := SolvePlacement(tt.roles, p)
		if err != nil {
			t.Fatalf("%d nodes: %v", len(tt.roles), err)
		}
		if got.Program != tt.program || math.Abs(got.Usable/floatOf(bound)-1) > optimumTolerance {
			t.Errorf("%d nodes: %g by %s, want %v by %s", len(tt.roles), got.Usable, got.Program, bound.Usable,
				tt.program)
		}
	}
}

func floatOf(b *layout.CapacityBound) float64 {
	f, _ := b.Usable.Float64()
	return f
}
