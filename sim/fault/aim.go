package fault

import (
	"slices"

	"granary/netsim"
	"granary/sim/sched"
)

// aimedOccurrencesMax is the number of times that a state counts as rare within a run. Later occurrences
// trigger no fault, so aimed faults move on to the states that the run has reached least.
const aimedOccurrencesMax = 3

// schedule calls begin when the fault is due, relative to the current virtual time. An aimed fault waits from
// then on until a node reaches a rare state, and is redirected to that node.
func (e Event) schedule(s *sched.Sched, t netsim.Topology, begin func(Event)) {
	if !e.Aimed {
		s.After(e.At, func() { begin(e) })
		return
	}
	s.After(e.At, func() {
		s.OnRareState(func(node string, occurrences int) bool {
			isNode := slices.ContainsFunc(t.Nodes, func(n netsim.Node) bool { return n.Name == node })
			if !isNode || occurrences > aimedOccurrencesMax {
				return false
			}
			s.After(0, func() { begin(e.aimedAt(t, node)) })
			return true
		})
	})
}

// aimedAt returns the fault with the given node, or its zone, as the target. Destructive faults and layout
// changes keep their target, because the plan chose it so that the cluster can tolerate them.
func (e Event) aimedAt(t netsim.Topology, name string) Event {
	f, _ := e.Kind.lookupInfo()
	switch own := t.ZoneOf(name).Name; {
	case f.Destructive || e.Kind == LayoutChange || e.Kind == RevertLayout:
	case f.target == node:
		e.On = name
	case f.target == zone, f.target == zonePair && e.To != own:
		e.On = own
	}
	return e
}
