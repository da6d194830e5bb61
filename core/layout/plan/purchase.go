package plan

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"granary/core/layout"
)

// headroomTolerance is added to the capacity that a zone can gain, as a share of the target.
const headroomTolerance = 1e-9

// linearExpr is a constant plus a sum of terms.
type linearExpr struct {
	constant float64
	terms    []linearTerm
}

func (e *linearExpr) add(o linearExpr) {
	e.constant += o.constant
	e.terms = append(e.terms, o.terms...)
}

// atLeast adds the constraint s ≥ right.
func (p *linearProgram) atLeast(right float64, s linearExpr) {
	terms := make([]linearTerm, len(s.terms))
	for i, t := range s.terms {
		terms[i] = linearTerm{t.column, -t.factor}
	}
	p.atMost(s.constant-right, terms...)
}

// addCappedColumn adds a variable for a domain's contribution to the spread: its capacity, capped at the
// target, which is scaled to 1.
func (p *linearProgram) addCappedColumn(has linearExpr) linearExpr {
	column := p.addColumn(0)
	p.atMost(1, linearTerm{column, 1})
	p.atLeast(0, linearExpr{has.constant, append(slices.Clip(has.terms), linearTerm{column, -1})})
	return linearExpr{terms: []linearTerm{{column, 1}}}
}

// none marks a zone that has no column because no capacity can be added to it.
const none = -1

// solveCheapest returns the capacity to buy in each zone to reach the target, and the cost. useful converts a
// capacity to its usable part as a fraction of the target; each node counts for at most 1. The nodes of a
// zone share one price, so they form a single variable. In the program, prices are relative to the highest
// price.
func (s *expansionSolver) solveCheapest(useful func(capacity uint64) float64) ([]float64, float64, error) {
	p := &linearProgram{}
	bought := make([]int, len(s.zones))
	regions := map[string]linearExpr{}
	var all, spread linearExpr
	for z, zone := range s.zones {
		has, room := s.zoneCapacity(zone, useful)
		bought[z] = none
		if room > 0 {
			bought[z] = p.addColumn(s.Prices[zone] / s.maxPrice)
			// The tolerance absorbs rounding errors when all of the zone's headroom is needed.
			p.atMost(room+headroomTolerance, linearTerm{bought[z], 1})
			has.terms = []linearTerm{{bought[z], 1}}
		}
		all.add(has)
		spread.add(p.addCappedColumn(has))
		region := regions[zone.Region()]
		region.add(has)
		regions[zone.Region()] = region
	}

	p.atLeast(float64(s.Params.Replicas), all)
	p.atLeast(float64(s.minZones), spread)
	if s.Params.MinRegions > 1 {
		var wide linearExpr
		for _, name := range sortedKeys(regions) {
			wide.add(p.addCappedColumn(regions[name]))
		}
		p.atLeast(float64(s.Params.MinRegions), wide)
	}

	cost, x, err := p.solve()
	switch {
	case errors.Is(err, ErrTooLarge):
		return nil, 0, err
	case err != nil:
		return nil, 0, fmt.Errorf("plan: %s usable: %w: %w; give prices for more zones, or allow larger or "+
			"additional nodes", formatBytes(s.Target), ErrUnreachable, err)
	}

	sold := make([]float64, len(s.zones))
	for z := range s.zones {
		if bought[z] != none {
			sold[z] = x[bought[z]]
		}
	}

	// If the purchase gives another zone storage nodes, the default MinZones grows, so solve again.
	if zones := minZones(s.rolesAfter(s.allocateToNodes(sold)), s.Params); zones > s.minZones {
		s.minZones = zones
		return s.solveCheapest(useful)
	}
	return sold, cost * s.maxPrice * float64(s.Target) / bytesPerTerabyte, nil
}

// zoneCapacity returns a zone's current usable capacity and the amount by which it can grow.
func (s *expansionSolver) zoneCapacity(zone layout.ZoneName, useful func(uint64) float64) (has linearExpr,
	room float64) {
	for i, r := range s.roles {
		if r.Zone == zone {
			now := min(1, useful(r.Capacity))
			has.constant += now
			room += min(1, useful(s.maxCapacity(i))) - now
		}
	}
	return has, room
}

// allocateToNodes returns the capacity to add to each role, in whole units. It converts each zone's purchase
// from a fraction of the target into whole partitions and distributes them over the zone's nodes.
func (s *expansionSolver) allocateToNodes(sold []float64) []uint64 {
	partitions := uint64(s.Params.Partitions)
	added := make([]uint64, len(s.roles))
	for z, zone := range s.zones {
		slots := uint64(math.Ceil(sold[z]*float64(partitions) - rowTolerance*float64(partitions)))
		for _, i := range s.order {
			r := s.roles[i]
			if r.Zone != zone || slots == 0 {
				continue
			}
			had, most := min(partitions, r.Capacity/s.size), s.maxCapacity(i)
			if take := min(slots, min(partitions, most/s.size)-had); take > 0 {
				units := ((had+take)*s.size - r.Capacity + s.Unit - 1) / s.Unit
				added[i] = min(units*s.Unit, most-r.Capacity)
				slots -= take
			}
		}
	}
	return added
}

// rolesAfter returns the roles after a purchase, omitting candidate nodes that receive no capacity.
func (s *expansionSolver) rolesAfter(added []uint64) []layout.Role {
	var roles []layout.Role
	for i, r := range s.roles {
		r.Capacity += added[i]
		if !s.isNew[i] || added[i] > 0 {
			roles = append(roles, r)
		}
	}
	return roles
}

// fillExpansionPlan completes o from the capacity bought in each zone.
func (s *expansionSolver) fillExpansionPlan(o *ExpansionPlan, sold []float64) {
	added := s.allocateToNodes(sold)
	o.Roles = s.rolesAfter(added)
	o.Usable = optimalUsable(o.Roles, s.Params)
	if s.Params.HasCode() {
		o.Coded = layout.SaturatingMul(o.Usable, uint64(s.Params.Data))
	}

	for i, r := range s.roles {
		if added[i] == 0 {
			continue
		}
		cost := float64(added[i]) / bytesPerTerabyte * s.Prices[r.Zone]
		item := NodeExpansion{
			Node:           s.nodeName(i),
			Zone:           string(r.Zone),
			New:            s.isNew[i],
			CapacityBefore: r.Capacity,
			Added:          added[i],
			Cost:           cost,
		}
		o.Added += item.Added
		o.Cost += item.Cost
		o.Items = append(o.Items, item)
	}
	slices.SortFunc(o.Items, compareNodeExpansions)
}
