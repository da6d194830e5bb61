package plan

import (
	"slices"

	"granary/core/layout"
)

// MeasureDispersion measures how evenly the nodes of a layout share partitions. The expected number of partitions
// shared by two nodes is proportional to the product of their loads, normalized over all pairs that can
// share. Nodes in the same zone cannot share if every replica must be in a different zone. An expected number
// below one is rounded up to one.
func MeasureDispersion(v *layout.Version) *Dispersion {
	s := newSharingStats(v)
	d := &Dispersion{Partners: 1}
	scale := s.expectationFactor()
	for u := range s.partitionsOf {
		s.measureNode(u, scale, d)
	}
	return d
}

// sharingStats counts the partitions that nodes share. Nodes are identified by their index in the version's
// roles.
type sharingStats struct {
	*layout.Version
	partitionsOf [][]layout.Partition // indexed by node
	distinct     bool                 // whether every replica of a partition is in a different zone
	shared       []int                // per peer: partitions shared with the current node
	sends        []int                // per peer: partitions it must send if the current node is lost
}

func newSharingStats(v *layout.Version) *sharingStats {
	s := &sharingStats{
		Version:      v,
		partitionsOf: make([][]layout.Partition, len(v.Roles)),
		distinct:     minZones(v.Roles, v.Params) == v.Params.Replicas,
		shared:       make([]int, len(v.Roles)),
		sends:        make([]int, len(v.Roles)),
	}
	for p := range layout.Partition(v.Params.Partitions) {
		for _, n := range v.ReplicaIndices(p) {
			s.partitionsOf[n] = append(s.partitionsOf[n], p)
		}
	}
	return s
}

// canShare reports whether the zone constraint allows two nodes to hold the same partition.
func (s *sharingStats) canShare(u, v int) bool {
	return u != v && !(s.distinct && s.Roles[u].Zone == s.Roles[v].Zone)
}

// expectationFactor returns the factor that converts the product of two nodes' loads into their expected
// number of shared partitions.
func (s *sharingStats) expectationFactor() float64 {
	sum, squares := 0.0, 0.0 // sum of all node loads, and of their squares
	inZone := map[layout.ZoneName]float64{}
	for u, held := range s.partitionsOf {
		n := float64(len(held))
		sum += n
		squares += n * n
		inZone[s.Roles[u].Zone] += n
	}

	forbidden := squares
	if s.distinct {
		forbidden = 0
		for u, held := range s.partitionsOf {
			forbidden += float64(len(held)) * inZone[s.Roles[u].Zone]
		}
	}

	replicas := s.Params.Replicas
	pairs := float64(s.Params.Partitions) * float64(replicas*(replicas-1)) // ordered pairs
	return ratio(pairs, sum*sum-forbidden)
}

// measureNode updates d with the sharing statistics of node u.
func (s *sharingStats) measureNode(u int, scale float64, d *Dispersion) {
	held := len(s.partitionsOf[u])
	if held == 0 || s.Params.Replicas < 2 {
		return
	}

	clear(s.shared)
	clear(s.sends)
	rebuild, peers := 0, []int(nil)
	for _, p := range s.partitionsOf[u] {
		peers = peers[:0]
		for _, n := range s.ReplicaIndices(p) {
			if v := int(n); v != u {
				s.shared[v]++
				peers = append(peers, v)
			}
		}
		// A copy is read from the least busy peer, and a fragment is computed from the k least busy ones.
		slices.SortStableFunc(peers, func(a, b int) int { return s.sends[a] - s.sends[b] })
		for _, from := range peers[:max(1, s.Params.Data)] {
			s.sends[from]++
			rebuild = max(rebuild, s.sends[from])
		}
	}

	partners, possible := 0, 0
	for v, n := range s.shared {
		if s.canShare(u, v) && len(s.partitionsOf[v]) > 0 {
			possible++
		}
		if n == 0 {
			continue
		}
		partners++
		expected := max(1, scale*float64(held)*float64(len(s.partitionsOf[v])))
		d.Excess = max(d.Excess, float64(n)/expected)
		d.MaxPair = max(d.MaxPair, n)
		d.WorstPartner = max(d.WorstPartner, ratio(float64(n), float64(held)))
	}

	possible = min(possible, held*(s.Params.Replicas-1))
	d.Partners = min(d.Partners, ratio(float64(partners), float64(possible)))
	d.Rebuild = max(d.Rebuild, ratio(float64(rebuild), float64(held)))
}

// clumpedThreshold is the ratio of shared to expected partitions, for any pair of nodes, above which the
// report recommends a rebalance.
const clumpedThreshold = 2

// fillDispersion records how evenly pairs of nodes share partitions in the new and the previous layout, and
// warns if rebuilding a lost node would burden only a few peers.
func (rb *reportBuilder) fillDispersion() {
	rb.Dispersion = MeasureDispersion(rb.Next)
	if rb.in.Previous != nil {
		rb.DispersionBefore = MeasureDispersion(rb.in.Previous)
	}
	if d := rb.Dispersion; d.Excess > clumpedThreshold {
		rb.addWarning(LowDispersion, "run a rebalance",
			"two nodes share %s times the expected number of partitions; if a node is lost, a single peer "+
				"must send up to %s of its data",
			formatNumber(d.Excess), formatPercent(d.Rebuild))
	}
}
