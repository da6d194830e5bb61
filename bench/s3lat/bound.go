package s3lat

import (
	"fmt"
	"math"
	"time"

	"granary/netsim"
)

// NearestZoneRTT returns the round-trip time, without jitter, between a node and the nearest other zone, or 0
// if there is no other zone.
//
// Errors: netsim.ErrTopology, netsim.ErrUnknownName.
func NearestZoneRTT(t netsim.Topology, node string) (time.Duration, error) {
	trips, err := remoteRoundTrips(t, node)
	if err != nil || len(trips) == 0 {
		return 0, err
	}
	least := trips[0].mean
	for _, s := range trips {
		least = min(least, s.mean)
	}
	return time.Duration(math.Round(least)), nil
}

// QuorumLatencyBound returns the mean time until need zones have replied to one message each from a node, on an idle
// network. The node's own zone counts as one and replies immediately, so the result is the mean of the
// (need-1)-th fastest jittered round trip to the other zones. Loss and bandwidth are ignored, which makes it
// a lower bound.
//
// A round trip with two uniform jitters has a trapezoidal density. The mean of the order statistic is
// integrated numerically, to about a microsecond.
//
// Errors: netsim.ErrTopology, netsim.ErrUnknownName, or an error if need is below 1 or exceeds the number of
// zones.
func QuorumLatencyBound(t netsim.Topology, node string, need int) (time.Duration, error) {
	trips, err := remoteRoundTrips(t, node)
	if err != nil {
		return 0, err
	}
	if need < 1 || need > len(trips)+1 {
		return 0, fmt.Errorf("cannot wait for %d zones: the topology has %d", need, len(trips)+1)
	}
	if need == 1 {
		return 0, nil
	}
	least, most := math.Inf(1), 0.0
	for _, s := range trips {
		least, most = min(least, s.mean-s.wide-s.narrow), max(most, s.mean+s.wide+s.narrow)
	}
	const steps = 20_000
	width := (most - least) / steps
	mean := least
	for i := range steps {
		mean += width * (1 - probAtLeast(need-1, trips, least+(float64(i)+0.5)*width))
	}
	return time.Duration(math.Round(mean)), nil
}

// rttDistribution is the distribution of a round-trip time, in ns: the mean plus two independent uniform
// jitters, of ± wide and ± narrow.
type rttDistribution struct{ mean, wide, narrow float64 }

// remoteRoundTrips returns, for each other zone, the distribution of the round-trip time from node to the
// nearest node in that zone.
func remoteRoundTrips(t netsim.Topology, node string) ([]rttDistribution, error) {
	m, err := netsim.NewModel(t)
	if err != nil {
		return nil, err
	}
	best := map[string]rttDistribution{}
	var order []string
	own := ""
	for _, n := range t.Nodes {
		if n.Name == node {
			own = n.Zone
		}
	}
	for _, n := range t.Nodes {
		out, err := m.Path(node, n.Name)
		if err != nil {
			return nil, err
		}
		if n.Zone == own {
			continue
		}
		back, err := m.Path(n.Name, node)
		if err != nil {
			return nil, err
		}
		r := rttDistribution{
			mean:   float64(out.Delay + back.Delay),
			wide:   float64(max(out.Jitter, back.Jitter)),
			narrow: float64(min(out.Jitter, back.Jitter)),
		}
		old, seen := best[n.Zone]
		if !seen {
			order = append(order, n.Zone)
		}
		if !seen || r.mean < old.mean {
			best[n.Zone] = r
		}
	}
	var trips []rttDistribution
	for _, zone := range order {
		trips = append(trips, best[zone])
	}
	return trips, nil
}

// cdf returns the probability that the round trip takes at most x.
func (r rttDistribution) cdf(x float64) float64 {
	x -= r.mean
	// area is the integral of the distribution function of the wide jitter, from -infinity to y.
	area := func(y float64) float64 {
		switch {
		case y <= -r.wide:
			return 0
		case y >= r.wide:
			return y
		}
		return (y + r.wide) * (y + r.wide) / (4 * r.wide)
	}
	switch {
	case x < -r.wide-r.narrow:
		return 0
	case x >= r.wide+r.narrow:
		return 1
	case r.narrow == 0:
		return (x + r.wide) / (2 * r.wide)
	}
	return (area(x+r.narrow) - area(x-r.narrow)) / (2 * r.narrow)
}

// probAtLeast returns the probability that k or more of the round trips take at most x.
func probAtLeast(k int, trips []rttDistribution, x float64) float64 {
	exactly := make([]float64, len(trips)+1) // exactly[n] is the probability that exactly n round trips take at most x
	exactly[0] = 1
	for i, s := range trips {
		p := s.cdf(x)
		for n := i + 1; n > 0; n-- {
			exactly[n] = exactly[n]*(1-p) + exactly[n-1]*p
		}
		exactly[0] *= 1 - p
	}
	sum := 0.0
	for _, p := range exactly[k:] {
		sum += p
	}
	return sum
}
