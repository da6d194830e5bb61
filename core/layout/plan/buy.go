package plan

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// ExpansionRequest is the input of CheapestExpansion: a cluster, a target for its usable capacity, and the
// prices and limits for adding capacity.
type ExpansionRequest struct {
	Roles  []layout.Role
	Params layout.Params
	Names  map[rt.NodeID]string
	// Target is the desired usable capacity, in bytes.
	Target uint64
	// Prices gives the price per terabyte of capacity in each zone, in any currency. No capacity is added to
	// a zone without a price.
	Prices map[layout.ZoneName]float64
	// NodeMax is the capacity in bytes up to which a node can be enlarged. Zero means no limit.
	NodeMax uint64
	// NewNodes is the number of nodes that may be added to each zone; the zone itself may be new. New nodes
	// grow from zero up to NodeMax, but only after the existing nodes have all the capacity they can use.
	NewNodes map[layout.ZoneName]int
	// Unit is the smallest amount of capacity that can be bought, in bytes. Zero means 1 GB.
	Unit uint64
}

// ExpansionPlan is the result of CheapestExpansion: the capacity to add to each node, and its cost.
type ExpansionPlan struct {
	Target uint64 `json:"target_bytes"`
	// Usable is the optimal usable capacity after the purchase, and Before the optimum without it.
	Usable uint64          `json:"usable_bytes"`
	Before uint64          `json:"before_bytes"`
	Added  uint64          `json:"added_bytes"`
	Cost   float64         `json:"cost"`
	Items  []NodeExpansion `json:"items"` // sorted by zone, then by node name
	// Coded is Usable for erasure-coded data, or 0 without a code. Target is for the standard storage class.
	Coded uint64 `json:"coded_bytes,omitempty"`
	// Bound is a lower bound on the cost: the cost if partitions were infinitely divisible.
	Bound float64 `json:"cost_bound"`

	// Roles are the cluster's roles after the purchase.
	Roles []layout.Role `json:"-"`
}

// NodeExpansion is the capacity to add to one node.
type NodeExpansion struct {
	Node           string  `json:"node"`
	Zone           string  `json:"zone"`
	New            bool    `json:"new"` // the node does not exist yet
	CapacityBefore uint64  `json:"capacity_before_bytes"`
	Added          uint64  `json:"added_bytes"`
	Cost           float64 `json:"cost"`
}

// ErrUnreachable indicates that the target cannot be reached within the given limits.
var ErrUnreachable = errors.New("target cannot be reached")

const (
	bytesPerTerabyte = 1e12
	defaultUnit      = 1_000_000_000
	// priceMin and priceMax bound the price per terabyte, so that floating-point sums stay precise.
	priceMin = 1e-6
	priceMax = 1e12
)

// CheapestExpansion returns the cheapest capacity to add so that the usable capacity reaches Target. It solves a linear
// program over the zones, in whole partitions of the size that Target requires. Within a zone it fills one
// node before enlarging the next, so that few nodes change.
//
// Errors: ErrUnreachable, with the reason; ErrTooLarge for more than about 40 zones; ErrParams as for
// layout.Assign; an invalid price or target.
func CheapestExpansion(in ExpansionRequest) (*ExpansionPlan, error) {
	s, err := newExpansionSolver(in)
	if err != nil {
		return nil, err
	}

	order := &ExpansionPlan{
		Target: in.Target,
		Before: optimalUsable(in.Roles, in.Params),
		Items:  []NodeExpansion{},
		Roles:  s.ExpansionRequest.Roles,
	}
	order.Usable = order.Before
	if order.Before >= in.Target {
		return order, nil
	}

	_, bound, err := s.solveCheapest(func(capacity uint64) float64 {
		return float64(capacity) / float64(in.Target)
	})
	if err != nil {
		return nil, err
	}

	slots, _, err := s.solveCheapest(func(capacity uint64) float64 {
		return float64(capacity/s.size) / float64(in.Params.Partitions)
	})
	if err != nil {
		return nil, err
	}

	order.Bound = bound
	s.fillExpansionPlan(order, slots)
	if order.Usable < in.Target {
		return nil, fmt.Errorf("plan: %s usable: %w in units of %s; give a smaller unit",
			formatBytes(in.Target), ErrUnreachable, formatBytes(s.Unit))
	}
	return order, nil
}

// expansionSolver holds the state of a call to CheapestExpansion.
type expansionSolver struct {
	ExpansionRequest
	roles    []layout.Role // includes the candidate new nodes, with zero capacity
	isNew    []bool        // indexed like roles
	order    []int         // role indices, in the order in which nodes are enlarged
	zones    []layout.ZoneName
	size     uint64  // partition size needed to reach the target
	minZones int     // with the default resolved; grows as zones gain storage nodes
	maxPrice float64 // highest price of any zone
}

func compareNodeExpansions(a, b NodeExpansion) int {
	return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.Node, b.Node))
}

// nodeName returns the display name of the node with role index i.
func (s *expansionSolver) nodeName(i int) string {
	node := s.roles[i].Node
	return cmp.Or(s.Names[node], node.Short())
}

// newExpansionSolver validates a purchase request and returns a solver for it.
func newExpansionSolver(in ExpansionRequest) (*expansionSolver, error) {
	if err := in.Params.Validate(); err != nil {
		return nil, fmt.Errorf("plan: %w", err)
	}
	if in.Target == 0 || in.Target > math.MaxInt64 {
		return nil, fmt.Errorf("plan: target of %d bytes: want 1 to %d", in.Target, int64(math.MaxInt64))
	}
	if in.Unit > layout.CapacityMax {
		return nil, fmt.Errorf("plan: unit of %d bytes: want at most %d", in.Unit, uint64(layout.CapacityMax))
	}

	in.Unit = cmp.Or(in.Unit, defaultUnit)
	s := &expansionSolver{ExpansionRequest: in, roles: slices.Clone(in.Roles)}
	s.Names = map[rt.NodeID]string{}
	maps.Copy(s.Names, in.Names)
	for _, zone := range sortedKeys(in.NewNodes) {
		for i := range in.NewNodes[zone] {
			name := fmt.Sprintf("new node %d in %s", i+1, zone)
			node := layout.NodeIDFromName(name)
			s.Names[node] = name
			s.roles = append(s.roles, layout.Role{Node: node, Zone: zone})
		}
	}

	for i, r := range s.roles {
		s.isNew = append(s.isNew, i >= len(in.Roles))
		s.order = append(s.order, i)
		s.zones = append(s.zones, r.Zone)
	}

	slices.Sort(s.zones)
	s.zones = slices.Compact(s.zones)
	for _, zone := range sortedKeys(in.Prices) {
		if price := in.Prices[zone]; !(price >= priceMin && price <= priceMax) {
			return nil, fmt.Errorf("plan: price %g in %s: want %g to %g", price, zone, priceMin, priceMax)
		}
		if _, ok := slices.BinarySearch(s.zones, zone); !ok {
			return nil, fmt.Errorf("plan: price in %s: the zone has no nodes, and none may be added", zone)
		}
		s.maxPrice = max(s.maxPrice, in.Prices[zone])
	}

	s.minZones = max(1, minZones(in.Roles, in.Params))
	partitions := uint64(in.Params.Partitions)
	s.size = (in.Target + partitions - 1) / partitions

	// Enlarge the smallest nodes first, so that few nodes change, and new nodes last.
	slices.SortStableFunc(s.order, func(a, b int) int {
		return cmp.Or(compareBools(s.isNew[a], s.isNew[b]),
			cmp.Compare(s.roles[a].Capacity, s.roles[b].Capacity), cmp.Compare(s.nodeName(a), s.nodeName(b)))
	})
	return s, nil
}

// maxCapacity returns the capacity up to which role i can be enlarged. A gateway is never enlarged.
func (s *expansionSolver) maxCapacity(i int) uint64 {
	r := s.roles[i]
	if s.Prices[r.Zone] == 0 || (!s.isNew[i] && !r.IsStorageNode()) {
		return r.Capacity
	}
	limit := s.NodeMax
	if limit == 0 || limit > layout.CapacityMax {
		limit = layout.CapacityMax
	}
	return max(limit, r.Capacity)
}
