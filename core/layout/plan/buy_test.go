package plan

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/layout"
)

func (p *ExpansionPlan) String() string {
	var items []string
	for _, i := range p.Items {
		items = append(items, fmt.Sprintf("%s %s", i.Node, formatBytes(i.Added)))
	}
	return strings.Join(items, ", ")
}

// TestBuyReferenceCluster checks known purchases for the reference cluster, with the same price in every
// zone.
func TestBuyReferenceCluster(t *testing.T) {
	alike := map[layout.ZoneName]float64{"atuin": 1, "jupiter": 1, "neptune": 1}
	dear := map[layout.ZoneName]float64{"atuin": 1, "jupiter": 1, "neptune": 10}
	three := layout.DefaultParams()
	three.MinZones = 3
	tests := []struct {
		name string
		in   ExpansionRequest
		cost float64
		want string
	}{
		{name: "enough", in: ExpansionRequest{Target: 14 * terabyte, Prices: alike}, cost: 0, want: ""},
		{name: "20 TB", in: ExpansionRequest{Target: 20 * terabyte, Prices: alike}, cost: 5, want: "celeri 5 TB"},
		{
			name: "25 TB",
			in:   ExpansionRequest{Target: 25 * terabyte, Prices: alike},
			cost: 15,
			want: "io 5 TB, celeri 10 TB",
		},
		{
			name: "30 TB",
			in:   ExpansionRequest{Target: 30 * terabyte, Prices: alike},
			cost: 25,
			want: "io 10 TB, celeri 15.2 TB",
		},
		{name: "price", in: ExpansionRequest{Target: 20 * terabyte, Prices: dear}, cost: 50, want: "celeri 5 TB"},
		{
			name: "small nodes",
			in:   ExpansionRequest{Target: 20 * terabyte, Prices: alike, NodeMax: 7 * terabyte},
			cost: 5,
			want: "celeri 1.95 TB, concombre 1.95 TB, courgette 1.09 TB",
		},
		{
			name: "new zone",
			in: ExpansionRequest{
				Params:   three,
				Target:   20 * terabyte,
				NewNodes: map[layout.ZoneName]int{"pluto": 1},
				Prices:   map[layout.ZoneName]float64{"pluto": 1, "neptune": 3},
			},
			cost: 5,
			want: "new node 1 in pluto 5 TB",
		},
	}
	for _, tt := range tests {
		tt.in.Roles, tt.in.Names = talk(), names()
		if tt.in.Params.Replicas == 0 {
			tt.in.Params = layout.DefaultParams()
		}
		o, err := CheapestExpansion(tt.in)
		if err != nil {
			t.Errorf("%s: %v", tt.name, err)
			continue
		}
		if o.String() != tt.want || math.Abs(o.Cost-tt.cost) > 0.2 || o.Usable < tt.in.Target {
			t.Errorf("%s: %v for %g, %s usable; want %s for %g", tt.name, o, o.Cost, formatBytes(o.Usable),
				tt.want, tt.cost)
		}
	}
}

// TestBuyNewNode checks that a purchase skips nodes that already hold every partition or are at their
// maximum.
func TestBuyNewNode(t *testing.T) {
	giant := uint64(100 * terabyte)
	in := ExpansionRequest{
		Roles:    []layout.Role{role(1, "a", 5*terabyte), role(2, "a", giant), role(3, "a", giant)},
		Params:   layout.DefaultParams(),
		Target:   50 * terabyte,
		Names:    names(),
		Unit:     terabyte,
		Prices:   map[layout.ZoneName]float64{"a": 2},
		NodeMax:  45 * terabyte,
		NewNodes: map[layout.ZoneName]int{"a": 2},
	}
	o, err := CheapestExpansion(in)
	if err != nil {
		t.Fatal(err)
	}
	if want := "io 40 TB, new node 1 in a 6 TB"; o.String() != want || o.Cost != 92 || len(o.Roles) != 4 {
		t.Errorf("%v for %g, %d roles; want %s", o, o.Cost, len(o.Roles), want)
	}
}

func TestBuyRefuses(t *testing.T) {
	p := layout.DefaultParams()
	neptune := map[layout.ZoneName]float64{"neptune": 1}
	tests := []struct {
		name string
		in   ExpansionRequest
		want error
		text string
	}{
		{
			name: "only one zone sells",
			in:   ExpansionRequest{Params: p, Target: 25 * terabyte, Prices: neptune},
			want: ErrUnreachable,
			text: "give prices for more zones",
		},
		{
			name: "nodes are small",
			in: ExpansionRequest{
				Params:  p,
				Target:  20 * terabyte,
				Prices:  neptune,
				NodeMax: 5 * terabyte,
			},
			want: ErrUnreachable,
			text: "larger or additional nodes",
		},
		{
			name: "nothing is sold",
			in:   ExpansionRequest{Params: p, Target: 20 * terabyte},
			want: ErrUnreachable,
			text: "20 TB usable",
		},
		{name: "no target", in: ExpansionRequest{Params: p, Prices: neptune}, want: nil, text: "target of 0 bytes"},
		{
			name: "no price",
			in:   ExpansionRequest{Params: p, Target: 1, Prices: map[layout.ZoneName]float64{"neptune": -1}},
			want: nil,
			text: "price -1 in neptune",
		},
		{
			name: "a price beyond digits",
			in: ExpansionRequest{
				Params: p,
				Target: 1,
				Prices: map[layout.ZoneName]float64{"neptune": 1e308},
			},
			want: nil,
			text: "price 1e+308 in neptune: want",
		},
		{
			name: "a unit too large",
			in:   ExpansionRequest{Params: p, Target: 20 * terabyte, Prices: neptune, Unit: 1 << 63},
			want: nil,
			text: "unit of 9223372036854775808 bytes",
		},
		{
			name: "no such zone",
			in:   ExpansionRequest{Params: p, Target: 1, Prices: map[layout.ZoneName]float64{"pluto": 1}},
			want: nil,
			text: "price in pluto: the zone has no nodes",
		},
		{
			name: "parameters",
			in:   ExpansionRequest{Target: 1, Prices: neptune},
			want: layout.ErrParams,
			text: "replicas 0",
		},
	}
	many := ExpansionRequest{Params: p, Target: terabyte, Prices: map[layout.ZoneName]float64{}}
	for i := range 60 {
		zone := layout.ZoneName(fmt.Sprintf("z%d", i))
		many.Roles = append(many.Roles, role(i+1, string(zone), 1000))
		many.Prices[zone] = 1
	}
	if _, err := CheapestExpansion(many); !errors.Is(err, ErrTooLarge) {
		t.Errorf("60 zones: %v, want ErrTooLarge", err)
	}
	for _, tt := range tests {
		tt.in.Roles = talk()
		_, err := CheapestExpansion(tt.in)
		known := tt.want == nil || errors.Is(err, tt.want)
		if err == nil || !known || !strings.Contains(err.Error(), tt.text) {
			t.Errorf("%s: %v; want %v with %q", tt.name, err, tt.want, tt.text)
		}
	}
}

// TestBuyReachesTarget checks that a purchase reaches the target in whole partitions, that no node exceeds
// its maximum, and that the cost is close to the lower bound.
func TestBuyReachesTarget(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := genCluster().Draw(t, "cluster")
		c.params.Partitions = 256
		in := ExpansionRequest{Roles: c.roles, Params: c.params, Unit: 1, Prices: map[layout.ZoneName]float64{}}
		for i := range in.Roles {
			in.Roles[i].Capacity = in.Roles[i].Capacity % (1 << 30) << 20
		}
		for _, r := range in.Roles {
			if r.IsStorageNode() {
				in.Prices[r.Zone] = float64(rapid.IntRange(1, 9).Draw(t, "price"))
			}
		}
		before := optimalUsable(in.Roles, in.Params)
		if _, err := layout.NewCapacityBound(in.Roles, in.Params); err != nil {
			return // a capacity became none
		}
		in.Target = uint64(float64(max(before, 1<<20)) * rapid.Float64Range(1.001, 3).Draw(t, "times"))
		o, err := CheapestExpansion(in)
		if err != nil {
			t.Fatal(err)
		}
		s, err := newExpansionSolver(in)
		if err != nil {
			t.Fatal(err)
		}
		if o.Usable < in.Target || o.Usable != optimalUsable(o.Roles, in.Params) {
			t.Fatalf("%d usable, %d wanted", o.Usable, in.Target)
		}
		if o.Cost < o.Bound*(1-1e-6) {
			t.Fatalf("cost %g is below its bound %g", o.Cost, o.Bound)
		}
		// Enlarging a node by a partition and its remainder does what a split partition would.
		most := o.Bound + 9*float64(len(c.roles))*2*float64(s.size)/bytesPerTerabyte
		if o.Cost > most*(1+1e-6) {
			t.Fatalf("cost %g, bound %g; %g is enough", o.Cost, o.Bound, most)
		}
	})
}
