package plan

import (
	"cmp"
	"math"
	"slices"

	"granary/core/layout"
)

// checkTolerance is the relative difference from the exact bound above which the cross-check raises an alarm.
const checkTolerance = 1e-9

// failureLevel is a spread constraint in a linear program: the replicas of a partition span at least spread
// domains.
type failureLevel struct {
	spread   int
	domainOf []int // domain index of each node class
	count    int   // number of domains
}

// nodeClass is a set of interchangeable nodes. By symmetry, an optimal solution exists in which they all
// store the same amount.
type nodeClass struct {
	zone     layout.ZoneName
	capacity float64 // per node, as a multiple of the bound
	nodes    []layout.Role
}

// capacityCap caps node capacities, as a multiple of the bound; a node this large has more than it can use.
// The cap is needed because the simplex method loses precision when values differ by a factor of millions. A
// bound that is too low by less than this factor is still detected.
const capacityCap = 4

// groupNodeClasses groups the storing nodes by region, zone and capacity. Capacities are in units of the bound.
func groupNodeClasses(roles []layout.Role, bound float64) []nodeClass {
	var out []nodeClass
	for _, r := range roles {
		if !r.IsStorageNode() {
			continue
		}
		capacity := min(float64(r.Capacity)/bound, capacityCap)
		c := nodeClass{zone: r.Zone, capacity: capacity, nodes: []layout.Role{r}}
		i, found := slices.BinarySearchFunc(out, c, compareClasses)
		if found {
			out[i].nodes = append(out[i].nodes, r)
		} else {
			out = slices.Insert(out, i, c)
		}
	}
	return out
}

func compareClasses(a, b nodeClass) int {
	return cmp.Or(cmp.Compare(a.zone.Region(), b.zone.Region()), cmp.Compare(a.zone, b.zone),
		cmp.Compare(a.capacity, b.capacity))
}

// levelsOf returns the failure levels above the node level: zones, and regions if MinRegions > 1.
func levelsOf(all []nodeClass, roles []layout.Role, p layout.Params) []failureLevel {
	zone, region := failureLevel{spread: minZones(roles, p)}, failureLevel{spread: p.MinRegions}
	for i, c := range all {
		if i == 0 || all[i-1].zone != c.zone {
			zone.count++
		}
		if i == 0 || all[i-1].zone.Region() != c.zone.Region() {
			region.count++
		}
		zone.domainOf = append(zone.domainOf, zone.count-1)
		region.domainOf = append(region.domainOf, region.count-1)
	}
	if p.MinRegions > 1 {
		return []failureLevel{zone, region}
	}
	return []failureLevel{zone}
}

// nodeClassLP is the linear program that maximizes usable capacity (Theorem 2 of the layout package's
// DESIGN.md). It has one variable per group of equally sized nodes in a zone.
type nodeClassLP struct {
	linearProgram
	usable int   // column of the usable capacity S
	stored []int // column of each node class
}

func newNodeClassLP(all []nodeClass, replicas int, levels []failureLevel) *nodeClassLP {
	a := &nodeClassLP{}
	a.usable = a.addColumn(-1)
	every := []linearTerm{{a.usable, float64(replicas)}}
	for _, c := range all {
		x, n := a.addColumn(0), float64(len(c.nodes))
		a.stored = append(a.stored, x)
		a.atMost(n*c.capacity, linearTerm{x, 1})
		a.atMost(0, linearTerm{x, 1}, linearTerm{a.usable, -n}) // a node stores each partition at most once
		every = append(every, linearTerm{x, -1})
	}
	a.atMost(0, every...)
	for _, l := range levels {
		spread := []linearTerm{{a.usable, float64(l.spread)}}
		for d := range l.count {
			counts := a.addColumn(0) // the domain's contribution to the spread
			a.atMost(0, linearTerm{counts, 1}, linearTerm{a.usable, -1})
			inside := []linearTerm{{counts, 1}}
			for i, of := range l.domainOf {
				if of == d {
					inside = append(inside, linearTerm{a.stored[i], -1})
				}
			}
			a.atMost(0, inside...)
			spread = append(spread, linearTerm{counts, -1})
		}
		a.atMost(0, spread...)
	}
	return a
}

// newCutLP returns an equivalent of nodeClassLP with a single variable S: for each level and each k,
// (spread−k)·S is at most the capacity of all but the k largest domains.
func newCutLP(all []nodeClass, replicas int, levels []failureLevel) *linearProgram {
	p := &linearProgram{}
	usable := p.addColumn(-1)
	var nodes []float64
	for _, c := range all {
		for range c.nodes {
			nodes = append(nodes, c.capacity)
		}
	}
	cut := func(domains []float64, spread int) {
		slices.Sort(domains)
		sums := make([]float64, len(domains)+1) // prefix sums, smallest domain first
		for i, d := range domains {
			sums[i+1] = sums[i] + d
		}
		for k := range min(spread, len(domains)) {
			p.atMost(sums[len(domains)-k], linearTerm{usable, float64(spread - k)})
		}
	}
	cut(nodes, replicas)
	for _, l := range levels {
		domains := make([]float64, l.count)
		for i, c := range all {
			domains[l.domainOf[i]] += float64(len(c.nodes)) * c.capacity
		}
		cut(domains, l.spread)
	}
	return p
}

// fillBoundCrossCheck recomputes the upper bound on usable capacity with a linear program, and warns if it
// disagrees with the exact bound.
func (m *reportBuilder) fillBoundCrossCheck() {
	m.Check = crossCheckBound(m.in.Roles, m.in.Params, m.bound)
	if m.Check.Alarms > 0 {
		m.addWarning(CheckFails, "report this bug and include this plan; the layout is not affected",
			"the bound is %s, but a linear program finds %s", formatBytes(m.Usable.Bound),
			formatBytes(uint64(m.Check.Bound)))
	}
}

func crossCheckBound(roles []layout.Role, p layout.Params, bound *layout.CapacityBound) BoundCrossCheck {
	exact, _ := bound.Usable.Float64()
	all := groupNodeClasses(roles, exact)
	levels := levelsOf(all, roles, p)
	c := BoundCrossCheck{Program: "classes"}
	least := &newNodeClassLP(all, p.Replicas, levels).linearProgram
	if len(least.rows) > RowsMax {
		c.Program = "cuts"
		least = newCutLP(all, p.Replicas, levels)
	}
	c.Rows, c.Columns = len(least.rows), len(least.cost)+least.slackCount()
	value, _, err := least.solve()
	if err != nil {
		c.Error = err.Error()
		return c
	}
	c.Bound, c.Difference = -value*exact, math.Abs(-value-1)
	if c.Difference > checkTolerance {
		c.Alarms = 1
	}
	return c
}
