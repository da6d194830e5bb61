package study

import (
	"slices"

	"granary/netsim"
	"granary/sim/fault"
)

// realFaults are the kinds of faults that real processes support.
var realFaults = []fault.Kind{fault.Crash, fault.Kill, fault.Pause, fault.ZoneLoss, fault.Isolate, fault.Partition,
	fault.LostBlocks, fault.LayoutChange}

// garageConsistency maps granary's consistency levels to Garage's modes with the same quorums. The empty level is
// the default.
var garageConsistency = map[string]string{"": "consistent", "read-after-write": "consistent", "eventual": "degraded"}

// checkRealSystem checks what real processes need beyond the simulator.
func (s *study) checkRealSystem(v *variant, path string) {
	sys, t := v.System, v.topology
	if sys.Type == granary && len(t.Nodes) > 0 {
		s.require(sys.Replicas > 1, path+".replicas", "real processes need at least two replicas")
		s.require(!t.ZoneOf(t.Nodes[0].Name).NAT, "topology",
			"the others join the first node, so it needs an open port")
	} else if sys.Type == garage || sys.Type == minio {
		s.require(!slices.ContainsFunc(t.Nodes, func(n netsim.Node) bool { return t.ZoneOf(n.Name).NAT }), path,
			"%s needs an open port in every zone; set nat = false in [network]", sys.Type)
		s.require(sys.Type != garage || garageConsistency[sys.Consistency] != "", path+".consistency",
			"garage has no consistency level %q", sys.Consistency)
	}
}

// checkRealFault checks that real processes can carry out a fault.
func (s *study) checkRealFault(v *variant, e fault.Event, path string) {
	s.require(slices.Contains(realFaults, e.Kind), path, "real processes support only the faults %v", realFaults)
	s.require(e.Kind != fault.LostBlocks || (v.System.Type != minio && v.open == nil), path,
		"%s does not apply to %s", e.Kind, v.System.Type)

	// These faults cut only the paths between the system's nodes, so pings would fare better than in the simulator.
	isCut := e.Kind.CutsPower() || e.Kind == fault.Isolate || e.Kind == fault.Partition
	hasPings := slices.ContainsFunc(v.Clients, func(g clientGroup) bool { return g.Ping != "" })
	s.require(!isCut || !hasPings, path, "real processes cannot combine %s with pings", e.Kind)
}
