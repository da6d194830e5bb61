package layout

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"granary/core/rt"
)

// placementProblem is the placement algorithm's view of the roles and parameters. Storage nodes are sorted by NodeID,
// zones and regions by name, and all are referred to by zero-based index.
type placementProblem struct {
	partitions int // number of partitions
	replicas   int // replicas per partition
	minZones   int // minimum zones per partition, with the default resolved
	minRegions int // 1 if unconstrained

	capacity []uint64       // per storage node, in bytes
	zone     []int          // per storage node
	region   []int          // per storage node
	index    []uint16       // per storage node: its index in the roles
	zones    [][]int        // storage nodes of each zone, sorted
	regions  [][]int        // zones of each region, sorted
	levels   []failureLevel // the zone level, and the region level if minRegions > 1
}

// failureLevel is one kind of failure domain, such as zones. It records the minimum number of domains per
// partition, the number of domains, and the domain of each storage node. Nodes form a level too, with the
// replica count as the minimum, but are handled separately because a partition may repeat a zone or region
// but never a node.
type failureLevel struct {
	minDomains, count int
	domainOf          []int
}

// newPlacementProblem indexes the storage nodes, zones and regions. The roles must be sorted and the parameters valid.
//
// Errors: ErrTooFewNodes, ErrTooFewZones.
func newPlacementProblem(roles []Role, params Params) (*placementProblem, error) {
	c := &placementProblem{
		partitions: params.Partitions,
		replicas:   params.Replicas,
		minZones:   params.MinZones,
		minRegions: max(1, params.MinRegions),
	}
	names, regions := domainNames(roles)
	c.zones, c.regions = make([][]int, len(names)), make([][]int, len(regions))
	regionOf := make([]int, len(names))
	for z, name := range names {
		regionOf[z], _ = slices.BinarySearch(regions, name.Region())
		c.regions[regionOf[z]] = append(c.regions[regionOf[z]], z)
	}

	for i, r := range roles {
		if !r.IsStorageNode() {
			continue
		}
		z, _ := slices.BinarySearch(names, r.Zone)
		c.zones[z] = append(c.zones[z], len(c.capacity))
		c.capacity = append(c.capacity, r.Capacity)
		c.zone = append(c.zone, z)
		c.region = append(c.region, regionOf[z])
		c.index = append(c.index, uint16(i))
	}

	if have := len(c.capacity); have < c.replicas {
		return nil, fmt.Errorf("layout: %d storage nodes, %d needed for %d replicas: %w; add nodes with "+
			"capacity, or lower the number of replicas", have, c.replicas, c.replicas, ErrTooFewNodes)
	}

	c.minZones = cmp.Or(c.minZones, min(c.replicas, len(names)))
	c.minZones = max(c.minZones, c.minRegions)
	if len(regions) < c.minRegions {
		return nil, fmt.Errorf("layout: %d regions with storage nodes %.200q, %d needed: %w; add a node in "+
			"another region (the part of the zone name before the slash), or lower the minimum number of "+
			"regions", len(regions), regions, c.minRegions, ErrTooFewZones)
	}
	if pairs := c.partitions * len(names); pairs > PairsMax {
		return nil, fmt.Errorf("layout: %d partitions in %d zones: their product must be at most %d: %w; use "+
			"fewer partitions, or larger zones", c.partitions, len(names), PairsMax, ErrParams)
	}

	c.levels = []failureLevel{{c.minZones, len(c.zones), c.zone}}
	if c.minRegions > 1 {
		c.levels = append(c.levels, failureLevel{c.minRegions, len(c.regions), c.region})
	}
	if len(names) < c.minZones {
		return nil, fmt.Errorf("layout: %d zones with storage nodes %.200q, %d needed: %w; add a node in "+
			"another zone, or lower the minimum number of zones", len(names), names, c.minZones, ErrTooFewZones)
	}
	return c, nil
}

// domainNames returns the sorted names of the zones and regions that contain storage nodes.
func domainNames(roles []Role) (zones []ZoneName, regions []string) {
	zones, regions = make([]ZoneName, 0, len(roles)), make([]string, 0, len(roles))
	for _, r := range roles {
		if r.IsStorageNode() {
			zones = append(zones, r.Zone)
			regions = append(regions, r.Zone.Region())
		}
	}
	slices.Sort(zones)
	slices.Sort(regions)
	return slices.Compact(zones), slices.Compact(regions)
}

// maxPartitions returns how many partitions of the given size node v can hold.
func (pp *placementProblem) maxPartitions(v int, size uint64) int {
	return int(min(uint64(pp.partitions), pp.capacity[v]/size))
}

// isFeasible reports whether the nodes can hold all replicas of partitions of the given size in enough zones
// and regions (Theorem 1 of DESIGN.md). Size zero is always feasible.
func (pp *placementProblem) isFeasible(size uint64) bool {
	if size == 0 {
		return true
	}
	all := 0
	for v := range pp.capacity {
		all += pp.maxPartitions(v, size)
	}

	if all < pp.replicas*pp.partitions {
		return false
	}
	for _, l := range pp.levels {
		inDomain, pairs := make([]int, l.count), 0
		for v, domain := range l.domainOf {
			inDomain[domain] += pp.maxPartitions(v, size)
		}
		for _, slots := range inDomain {
			pairs += min(pp.partitions, slots)
		}
		if pairs < l.minDomains*pp.partitions {
			return false
		}
	}
	return true
}

// optimalSize returns the largest feasible partition size in bytes, or zero if not even one byte per
// partition fits.
//
// Cost: 60 passes over the nodes.
func (pp *placementProblem) optimalSize() uint64 {
	low, high := uint64(0), uint64(CapacityMax) // low is feasible, high+1 is not
	for low < high {
		middle := low + (high-low+1)/2
		if pp.isFeasible(middle) {
			low = middle
		} else {
			high = middle - 1
		}
	}
	return low
}

// minToleratedSize returns the smallest partition size that the tolerance allows, given the optimal size
// best.
func minToleratedSize(best uint64, tolerance int) uint64 {
	hi, lo := bits.Mul64(best, uint64(tolerance))
	loss, _ := bits.Div64(hi, lo, 10000)
	return max(best-loss, 1)
}

// sizeForLoads returns the largest partition size at which every storage node can hold its load.
func (pp *placementProblem) sizeForLoads(loads []int) uint64 {
	size := uint64(math.MaxUint64)
	for v, load := range loads {
		if load > 0 {
			size = min(size, pp.capacity[v]/uint64(load))
		}
	}
	if size == math.MaxUint64 {
		rt.Break("layout: a table of %d partitions has no replicas", pp.partitions)
	}
	return size
}
