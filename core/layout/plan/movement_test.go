package plan

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
	"granary/sim/testtier"
)

// ownerGroup is the partitions that had the same owners.
type ownerGroup struct {
	owners []rt.NodeID
	count  float64
}

// groupsOf groups the partitions of a table by their owners, or makes a group of each.
func groupsOf(v *layout.Version, group bool) []ownerGroup {
	var out []ownerGroup
	for p := range layout.Partition(v.Params.Partitions) {
		owners := v.Replicas(p)
		i := slices.IndexFunc(out, func(s ownerGroup) bool { return group && slices.Equal(s.owners, owners) })
		if i < 0 {
			out = append(out, ownerGroup{owners, 1})
		} else {
			out[i].count++
		}
	}
	return out
}

// leastMoves solves the linear program of minimum movement: how many replicas of each class each node gets,
// so that the fewest are on new nodes, at the size of next. It is a flow, so an integer solution is optimal.
func leastMoves(t testing.TB, prev, next *layout.Version, group bool) float64 {
	t.Helper()
	p := &linearProgram{}
	replicas, zones := float64(next.Params.Replicas), minZones(next.Roles, next.Params)
	holds := make([][]linearTerm, len(next.Roles))
	total := float64(next.Params.Partitions)
	for _, s := range groupsOf(prev, group) {
		part := s.count / total
		var all []linearTerm
		inZone := map[layout.ZoneName][]linearTerm{}
		for i, r := range next.Roles {
			if !r.IsStorageNode() {
				continue
			}
			cost := 1.0
			if slices.Contains(s.owners, r.Node) {
				cost = 0
			}
			x := linearTerm{p.addColumn(cost), 1}
			holds[i] = append(holds[i], x)
			all = append(all, x)
			inZone[r.Zone] = append(inZone[r.Zone], x)
			if zones < next.Params.Replicas {
				p.atMost(part, x)
			}
		}
		p.equalTo(replicas*part, all...)
		var spread linearExpr
		for _, zone := range sortedKeys(inZone) {
			if zones == next.Params.Replicas {
				p.atMost(part, inZone[zone]...)
				continue
			}
			counts := p.addColumn(0)
			p.atMost(part, linearTerm{counts, 1})
			p.atLeast(0, linearExpr{terms: append(slices.Clip(inZone[zone]), linearTerm{counts, -1})})
			spread.add(linearExpr{terms: []linearTerm{{counts, 1}}})
		}
		if zones < next.Params.Replicas {
			p.atLeast(float64(zones)*part, spread)
		}
	}
	for i, terms := range holds {
		if len(terms) > 0 {
			slots := min(uint64(next.Params.Partitions), next.Roles[i].Capacity/next.Size)
			p.atMost(float64(slots)/total, terms...)
		}
	}
	value, _, err := p.runSimplex()
	if err != nil {
		t.Fatal(err)
	}
	return value * total
}

// TestMinimalMovesOfReferenceCluster checks that changes to the reference cluster move as few replicas as a
// linear program over groups of partitions.
func TestMinimalMovesOfReferenceCluster(t *testing.T) {
	testtier.SkipSlow(t)
	first := make1(t, ReportInput{Roles: talk(), Params: layout.DefaultParams()}).Next
	moves := map[string]int{"neptune-grows": 64, "io-doubled": 0, "fourth-zone": 113, "io-leaves": 256}
	for _, e := range events() {
		r := make1(t, ReportInput{Previous: first, Roles: e.roles, Params: layout.DefaultParams()})
		got, least := r.Migration.Replicas, leastMoves(t, first, r.Next, true)
		if math.Abs(least-float64(got)) > 1e-6*256 {
			t.Errorf("%s: %d moves, the least is %g", e.name, got, least)
		}
		if want, ok := moves[e.name]; ok && got != want {
			t.Errorf("%s: %d moves, want %d", e.name, got, want)
		}
	}
}

// TestMovesAreMinimal compares the number of moves with the full linear program, which has one variable per
// partition and node.
func TestMovesAreMinimal(t *testing.T) {
	testtier.SkipSlow(t)
	cases, largest := testtier.Repetitions(60, 300), 4
	for seed := range cases {
		rng := rand.New(rand.NewPCG(uint64(seed), 7))
		p := layout.Params{Replicas: 3, MinZones: 2 + seed%2, Partitions: 2}
		switch { // the method takes eight times as long for twice as many
		case seed == cases-1:
			p.MinZones = 3
			p.Partitions = testtier.Repetitions(16, 32)
			largest = 1
		case seed%50 == 49:
			p.MinZones, p.Partitions = 3, 8
		case seed%10 == 9:
			p.Partitions = 4
		}
		var roles []layout.Role
		for i := range 5 + rng.IntN(2) {
			roles = append(roles, role(i+1, fmt.Sprintf("z%d", i%3), uint64(20+rng.IntN(80))))
		}
		prev, err := layout.Assign(roles, p, nil)
		if err != nil {
			t.Fatal(err)
		}
		for range largest {
			roles = changed(rng, roles)
			next, err := layout.Assign(roles, p, prev)
			if err != nil {
				break
			}
			got, least := next.CountMovesFrom(prev), leastMoves(t, prev, next, false)
			if math.Abs(least-float64(got)) > 1e-5 {
				t.Fatalf("seed %d: %d moves, the least is %g", seed, got, least)
			}
			prev = next
		}
	}
}

// changed resizes, adds or removes a node.
func changed(rng *rand.Rand, roles []layout.Role) []layout.Role {
	roles = slices.Clone(roles)
	i := rng.IntN(len(roles))
	switch rng.IntN(4) {
	case 0:
		return slices.Delete(roles, i, i+1)
	case 1:
		if len(roles) < 7 {
			zone := fmt.Sprintf("z%d", rng.IntN(4))
			return append(roles, role(100+rng.IntN(10_000), zone, uint64(20+rng.IntN(80))))
		}
	case 2:
		roles[i].Zone = layout.ZoneName(fmt.Sprintf("z%d", rng.IntN(4)))
	}
	roles[i].Capacity = uint64(20 + rng.IntN(80))
	return roles
}
