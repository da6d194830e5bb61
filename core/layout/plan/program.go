package plan

import (
	"cmp"
	"slices"

	"granary/core/layout"
)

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

func (c *nodeClass) size() float64 { return float64(len(c.nodes)) }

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

// placementLP is a linear program that maximizes the usable capacity S, which is its first variable.
type placementLP struct {
	linearProgram
	// paidBy lists, for each row whose right-hand side is a sum of node capacities, how many nodes of each
	// class (the term's column) are in that sum. The row's dual variable is part of their shadow price.
	paidBy map[int][]linearTerm
}

// usableColumn is the column of S in a placementLP.
const usableColumn = 0

func newPlacementLP() *placementLP {
	return &placementLP{linearProgram: linearProgram{cost: []float64{-1}}, paidBy: map[int][]linearTerm{}}
}

// atMostCapacity adds the constraint that term is at most the total capacity of the given numbers of nodes.
func (p *placementLP) atMostCapacity(all []nodeClass, nodes []linearTerm, term linearTerm) {
	p.paidBy[len(p.rows)] = nodes
	p.atMost(totalCapacity(all, nodes), term)
}

// totalCapacity returns the capacity of a set of nodes, which is given as its number of nodes in each class.
func totalCapacity(all []nodeClass, nodes []linearTerm) (sum float64) {
	for _, n := range nodes {
		sum += n.factor * all[n.column].capacity
	}
	return sum
}

// newClassLP returns the placement program of ../DESIGN.md, with one variable for the data of
// each node class.
func newClassLP(all []nodeClass, replicas int, levels []failureLevel) *placementLP {
	p := newPlacementLP()
	var stored []int // column of each node class
	every := []linearTerm{{usableColumn, float64(replicas)}}
	for i, c := range all {
		x := p.addColumn(0)
		stored = append(stored, x)
		p.atMostCapacity(all, []linearTerm{{i, c.size()}}, linearTerm{x, 1})
		p.atMost(0, linearTerm{x, 1}, linearTerm{usableColumn, -c.size()}) // at most one replica per node
		every = append(every, linearTerm{x, -1})
	}

	p.atMost(0, every...)
	for _, l := range levels {
		spread := []linearTerm{{usableColumn, float64(l.spread)}}
		for d := range l.count {
			counts := p.addColumn(0) // the domain's contribution to the spread
			p.atMost(0, linearTerm{counts, 1}, linearTerm{usableColumn, -1})
			inside := []linearTerm{{counts, 1}}
			for i, of := range l.domainOf {
				if of == d {
					inside = append(inside, linearTerm{stored[i], -1})
				}
			}
			p.atMost(0, inside...)
			spread = append(spread, linearTerm{counts, -1})
		}
		p.atMost(0, spread...)
	}
	return p
}

// classLPRows returns the number of rows of newClassLP without building it.
func classLPRows(all []nodeClass, levels []failureLevel) int {
	rows := 2*len(all) + 1
	for _, l := range levels {
		rows += 2*l.count + 1
	}
	return rows
}

// newCutLP returns an equivalent of newClassLP with S as its only variable: for each level and each k,
// (spread−k)·S is at most the capacity of all but the k largest domains.
func newCutLP(all []nodeClass, replicas int, levels []failureLevel) *placementLP {
	p := newPlacementLP()
	var nodes [][]linearTerm
	for i, c := range all {
		for range c.nodes {
			nodes = append(nodes, []linearTerm{{i, 1}})
		}
	}
	p.addCuts(all, nodes, replicas)
	for _, l := range levels {
		domains := make([][]linearTerm, l.count)
		for i, d := range l.domainOf {
			domains[d] = append(domains[d], linearTerm{i, all[i].size()})
		}
		p.addCuts(all, domains, l.spread)
	}
	return p
}

// addCuts adds the constraints of one level. Each domain is given as its number of nodes in each class.
func (p *placementLP) addCuts(all []nodeClass, domains [][]linearTerm, spread int) {
	slices.SortStableFunc(domains, func(a, b []linearTerm) int {
		return cmp.Compare(totalCapacity(all, a), totalCapacity(all, b))
	})
	nodes := slices.Concat(domains...)
	for k := range spread {
		p.atMostCapacity(all, nodes, linearTerm{usableColumn, float64(spread - k)})
		nodes = nodes[:len(nodes)-len(domains[len(domains)-1-k])]
	}
}

// shadowPrices solves the dual program. It returns the dual optimum, as a usable capacity, and the price of
// the capacity of one node of each class.
func (p *placementLP) shadowPrices(all []nodeClass) (float64, []float64, error) {
	value, duals, err := p.dual().solve()
	if err != nil {
		return 0, nil, err
	}
	prices := make([]float64, len(all))
	for row, dual := range duals {
		for _, n := range p.paidBy[row] {
			prices[n.column] += max(dual, 0) * n.factor / all[n.column].size()
		}
	}
	return value, prices, nil
}
