package plan

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"pgregory.net/rapid"

	"granary/core/layout"
)

// init asks for more random cases than rapid's default; -rapid.checks on the command line still wins.
func init() {
	if err := flag.Set("rapid.checks", "2000"); err != nil {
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
			Replicas: n, MinZones: rapid.IntRange(0, n).Draw(t, "minZones"),
			Partitions: 1 << rapid.IntRange(0, 8).Draw(t, "partitions"),
			MinRegions: rapid.IntRange(0, min(n, 3)).Draw(t, "minRegions"),
		}
		c.bound, _ = layout.NewCapacityBound(c.roles, c.params)
		return c
	}).Filter(func(c cluster) bool { return c.bound != nil })
}

// TestCheck checks that both linear programs find the bound of Theorem 2.
func TestCheck(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := genCluster().Draw(t, "cluster")
		got := crossCheckBound(c.roles, c.params, c.bound)
		if got.Program != "classes" || got.Error != "" || got.Alarms != 0 {
			t.Fatalf("%+v", got)
		}
		all := groupNodeClasses(c.roles, floatOf(c.bound))
		levels := levelsOf(all, c.roles, c.params)
		value, _, err := newCutLP(all, c.params.Replicas, levels).solve()
		if err != nil || math.Abs(value+1) > checkTolerance {
			t.Fatalf("cuts: %g of 1, %v", -value, err)
		}
	})
}

// TestCheckDetectsWrongBound checks that a bound that is off by one millionth raises the alarm.
func TestCheckDetectsWrongBound(t *testing.T) {
	other := talk()
	other[4].Capacity += 15 * terabyte / 1_000_000
	bound, err := layout.NewCapacityBound(other, layout.DefaultParams())
	if err != nil {
		t.Fatal(err)
	}
	if got := crossCheckBound(talk(), layout.DefaultParams(), bound); got.Alarms != 1 {
		t.Errorf("a wrong bound passes: %+v", got)
	}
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

// TestCheckSizes checks that the cut program is used when there are too many node classes, and that a few
// disk sizes yield few classes.
func TestCheckSizes(t *testing.T) {
	sizes := make([]layout.Role, 1000)
	for i := range sizes {
		sizes[i] = role(i+1, fmt.Sprintf("z%d", i%10), uint64(1+i/10%4)*4*terabyte)
	}
	tests := []struct {
		roles   []layout.Role
		program string
	}{
		{randomCluster(50, 5), "classes"}, {randomCluster(1000, 10), "cuts"}, {sizes, "classes"},
	}
	p := layout.Params{Replicas: 3, Partitions: 1024}
	for _, tt := range tests {
		bound, err := layout.NewCapacityBound(tt.roles, p)
		if err != nil {
			t.Fatal(err)
		}
		got := crossCheckBound(tt.roles, p, bound)
		if got.Program != tt.program || got.Alarms != 0 || got.Error != "" || got.Rows > RowsMax {
			t.Errorf("%d nodes: %+v, want %s", len(tt.roles), got, tt.program)
		}
	}
}

func floatOf(b *layout.CapacityBound) float64 {
	f, _ := b.Usable.Float64()
	return f
}
