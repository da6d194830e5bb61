package fault

import (
	"fmt"
	"slices"

	"granary/netsim"
)

// Validate reports whether a hand-written event can happen in a topology. An Injector does not require it: it
// skips events whose target is missing, as in a shrunk plan.
func (e Event) Validate(t netsim.Topology) error {
	info, known := e.Kind.lookupInfo()
	isZone := func(name string) bool {
		return slices.ContainsFunc(t.Zones, func(z netsim.Zone) bool { return z.Name == name })
	}
	problem := ""
	switch {
	case !known:
		problem = "there is no such kind"
	case e.At < 0 || e.For < 0 || (e.Amount < 0 && e.Kind != ClockSkew):
		problem = "a time or the amount is negative"
	case info.target == node && t.ZoneOf(e.On).Name == "":
		problem = "the target must be a node of the topology"
	case info.target == zone && !isZone(e.On), info.target == zonePair && !(isZone(e.On) && isZone(e.To)):
		problem = "the target must be a zone of the topology"
	case info.target == natZone && !slices.Contains(Constraints{Topology: t}.natZones(), e.On):
		problem = "the target must be a zone behind NAT"
	case info.target == wholeCluster && e.On != "*":
		problem = "the target must be *"
	default:
		return nil
	}
	return fmt.Errorf("fault %v: %s", e, problem)
}
