package layout

import (
	"fmt"
	"math/big"
	"slices"

	"granary/core/rt"
)

// OptimalPartitionSize returns the largest partition size in bytes that any table can achieve with these
// roles. Assign achieves it when the tolerance is zero. The result is zero if the capacities cannot hold one
// byte per partition.
//
// Errors: as for Assign, except ErrCapacity.
// Cost: 60 passes over the nodes.
func OptimalPartitionSize(roles []Role, params Params) (uint64, error) {
	c, _, err := validatedProblem(roles, params)
	if err != nil {
		return 0, err
	}
	return c.optimalSize(), nil
}

// CapacityBound is the exact upper bound on a cluster's usable capacity, which tables approach as the number of
// partitions grows. It also identifies the failure domains that limit the capacity.
//
// Source: DESIGN.md, Theorem 2.
type CapacityBound struct {
	// Usable is the upper bound on usable capacity in bytes, not counting replication (S* in DESIGN.md). No
	// table holds more.
	Usable *big.Rat
	// Levels holds the bound of each failure level: nodes, zones, and regions if MinRegions > 1.
	Levels []LevelBound

	nodes []rt.NodeID // storage nodes, sorted
}

// LevelBound is the bound on usable capacity imposed by one failure level (nodes, zones or regions). If the k
// largest domains of the level hold every partition, the remaining domains together must hold Spread − k more
// replicas of each.
type LevelBound struct {
	Name   string   // "node", "zone", "region"
	Spread int      // minimum number of distinct domains per partition
	Usable *big.Rat // this level's bound on usable capacity, in bytes
	Tight  bool     // whether this level limits the cluster's capacity

	domains        []*big.Rat // capacity of each domain
	domainOf       []int      // domain index of each storage node
	surplusDomains int        // number of domains with capacity above Usable
	exactDomains   int        // number of domains with capacity equal to Usable
}

// MarginalValue is the worth of a node's capacity, as a divisor: with a value of n, one byte of capacity
// yields 1/n usable bytes. Zero means that it yields none.
type MarginalValue int

// Rat returns the usable bytes per byte of capacity: 1/v, or 0 if v is zero.
func (v MarginalValue) Rat() *big.Rat {
	if v == 0 {
		return new(big.Rat)
	}
	return big.NewRat(1, int64(v))
}

// NewCapacityBound computes the capacity bound of a cluster. The bound depends on neither the tolerance nor the
// number of partitions.
//
// Errors: as for Assign, except ErrCapacity.
func NewCapacityBound(roles []Role, params Params) (*CapacityBound, error) {
	c, roles, err := validatedProblem(roles, params)
	if err != nil {
		return nil, err
	}

	b := &CapacityBound{}
	for _, i := range c.index {
		b.nodes = append(b.nodes, roles[i].Node)
	}

	for _, l := range c.levelBounds() {
		l.solve()
		b.Levels = append(b.Levels, l)
	}

	b.Usable = slices.MinFunc(b.Levels, func(l, o LevelBound) int { return l.Usable.Cmp(o.Usable) }).Usable
	for i := range b.Levels {
		l := &b.Levels[i]
		l.Tight = l.Usable.Cmp(b.Usable) == 0
	}
	return b, nil
}

// levelBounds returns an unsolved LevelBound for each failure level, starting with the node level.
func (pp *placementProblem) levelBounds() []LevelBound {
	node := LevelBound{Name: "node", Spread: pp.replicas}
	for v, capacity := range pp.capacity {
		node.domainOf = append(node.domainOf, v)
		node.domains = append(node.domains, new(big.Rat).SetUint64(capacity))
	}
	all := []LevelBound{node}
	for i, l := range pp.levels {
		bound := LevelBound{Name: []string{"zone", "region"}[i], Spread: l.minDomains, domainOf: l.domainOf}
		for range l.count {
			bound.domains = append(bound.domains, new(big.Rat))
		}
		for v, d := range l.domainOf {
			bound.domains[d].Add(bound.domains[d], node.domains[v])
		}
		all = append(all, bound)
	}
	return all
}

// solve computes the level's bound: the minimum of T_k/(Spread−k), where T_k is the capacity of all but the k
// largest domains.
func (l *LevelBound) solve() {
	for k, rest := range capacitiesWithoutLargest(l.domains, l.Spread-1) {
		if term := divide(rest, l.Spread-k); k == 0 || term.Cmp(l.Usable) < 0 {
			l.Usable = term
		}
	}
	for _, d := range l.domains {
		switch order := d.Cmp(l.Usable); {
		case order > 0:
			l.surplusDomains++
		case order == 0:
			l.exactDomains++
		}
	}
}

// capacitiesWithoutLargest returns T_k, the capacity of all but the k largest domains, for each k from 0 to n that
// does not exceed the number of domains.
func capacitiesWithoutLargest(domains []*big.Rat, n int) []*big.Rat {
	total := new(big.Rat)
	for _, d := range domains {
		total.Add(total, d)
	}
	descending := slices.SortedFunc(slices.Values(domains), func(a, b *big.Rat) int { return b.Cmp(a) })
	rests := []*big.Rat{total}
	for k, d := range descending[:min(n, len(descending))] {
		rests = append(rests, new(big.Rat).Sub(rests[k], d))
	}
	return rests
}

// divide returns x/n.
func divide(x *big.Rat, n int) *big.Rat { return new(big.Rat).Quo(x, big.NewRat(int64(n), 1)) }

// HasSurplus reports whether the node, zone or region that contains a storage node at level l has more
// capacity than the cluster's usable capacity bound. Such a domain can hold every partition, and its capacity
// beyond the bound is unusable. At a tight level, the domains without a surplus limit the cluster.
func (b *CapacityBound) HasSurplus(l *LevelBound, node rt.NodeID) bool {
	return l.domains[l.domainOf[b.nodeIndex(node)]].Cmp(b.Usable) > 0
}

// nodeIndex returns the index of a storage node. It panics if the node is unknown.
func (b *CapacityBound) nodeIndex(node rt.NodeID) int {
	v, ok := slices.BinarySearchFunc(b.nodes, node, rt.NodeID.Compare)
	if !ok {
		rt.Break("layout: a bound over %d nodes does not include node %s", len(b.nodes), node.Short())
	}
	return v
}

// MarginalGain returns the rate at which the usable capacity bound grows when capacity is added to a storage
// node. It is zero if several domains must grow together.
func (b *CapacityBound) MarginalGain(node rt.NodeID) MarginalValue {
	v, least := b.nodeIndex(node), MarginalValue(1)
	for i := range b.Levels {
		if l := &b.Levels[i]; l.Tight {
			gain, _ := l.marginalPrices(v)
			if gain == 0 {
				return 0
			}
			least = max(least, gain)
		}
	}
	return least
}

// MarginalLoss returns the rate at which the usable capacity bound falls when capacity is removed from a
// storage node.
func (b *CapacityBound) MarginalLoss(node rt.NodeID) MarginalValue {
	v, most := b.nodeIndex(node), MarginalValue(0)
	for i := range b.Levels {
		if l := &b.Levels[i]; l.Tight {
			if _, loss := l.marginalPrices(v); loss > 0 && (most == 0 || loss < most) {
				most = loss
			}
		}
	}
	return most
}

// marginalPrices returns the effect on this level's bound of adding and of removing one byte on node v. A set
// K of at most Spread−1 domains attains the bound if it contains every domain with a surplus, and otherwise
// only domains with capacity equal to the bound. Its price is 1/(Spread−|K|) for the nodes outside K.
func (l *LevelBound) marginalPrices(v int) (gain, loss MarginalValue) {
	most := l.Spread - 1
	switch l.domains[l.domainOf[v]].Cmp(l.Usable) {
	case -1:
		return MarginalValue(l.Spread - l.surplusDomains), MarginalValue(l.Spread - min(most, l.surplusDomains+
			l.exactDomains))
	case 0:
		loss = MarginalValue(l.Spread - min(most, l.surplusDomains+l.exactDomains-1))
		if l.surplusDomains < most {
			return 0, loss
		}
		return MarginalValue(l.Spread - l.surplusDomains), loss
	}
	return 0, 0
}

// Headroom returns how many bytes can be added to a storage node before its MarginalGain falls. It returns
// nil if MarginalGain is already zero or never falls.
func (b *CapacityBound) Headroom(node rt.NodeID) *big.Rat {
	gain := b.MarginalGain(node)
	if gain == 0 {
		return nil
	}

	v := b.nodeIndex(node)
	slope := gain.Rat()
	var until *big.Rat
	for i := range b.Levels {
		for _, line := range b.Levels[i].linearBounds(v) {
			// The two bounds intersect where S* + slope·x = at + line.slope·x.
			if fall := new(big.Rat).Sub(slope, line.slope); fall.Sign() > 0 {
				x := new(big.Rat).Sub(line.at, b.Usable)
				x.Quo(x, fall)
				if until == nil || x.Cmp(until) < 0 {
					until = x
				}
			}
		}
	}
	return until
}

// linearBound is an upper bound on the usable capacity as a node grows by x bytes: at + slope·x.
type linearBound struct{ at, slope *big.Rat }

// linearBounds returns this level's tightest bounds on the usable capacity as node v grows. For each set size
// k there are two: one for the sets of domains that exclude v's domain, and one for the sets that include it.
func (l *LevelBound) linearBounds(v int) []linearBound {
	d := l.domainOf[v]
	others := slices.Delete(slices.Clone(l.domains), d, d+1)
	var lines []linearBound
	for k, rest := range capacitiesWithoutLargest(others, l.Spread-1) {
		withOwn := new(big.Rat).Add(rest, l.domains[d])
		lines = append(lines, linearBound{divide(withOwn, l.Spread-k), big.NewRat(1, int64(l.Spread-k))})
		if k+1 < l.Spread {
			lines = append(lines, linearBound{divide(rest, l.Spread-k-1), new(big.Rat)})
		}
	}
	return lines
}

// validatedProblem validates the arguments of Assign and returns the cluster and the sorted roles.
func validatedProblem(roles []Role, params Params) (*placementProblem, []Role, error) {
	if err := params.Validate(); err != nil {
		return nil, nil, fmt.Errorf("layout: %w", err)
	}
	roles, err := normalizeRoles(roles)
	if err != nil {
		return nil, nil, fmt.Errorf("layout: %w", err)
	}
	c, err := newPlacementProblem(roles, params)
	return c, roles, err
}
