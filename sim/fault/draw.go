package fault

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"granary/netsim"
)

// Constraints describe the cluster and the time span for which a fault plan is generated, and which faults it
// must or must not contain.
type Constraints struct {
	Topology netsim.Topology
	Length   time.Duration // duration of the plan
	// NoSync indicates that disk syncs have no effect, which rules out power cuts.
	NoSync bool
	// Permanent adds permanent faults on the victims.
	Permanent bool
	// Always lists kinds that are enabled, with extra weight, in every plan whose scope permits them.
	Always []Kind
}

// DrawVictims picks the nodes that may suffer destructive or permanent faults.
func (c Constraints) DrawVictims(r *rand.Rand) (names []string) {
	t := c.Topology
	zone := t.Zones[r.IntN(len(t.Zones))].Name
	lone := t.Nodes[r.IntN(len(t.Nodes))].Name
	for _, n := range t.Nodes {
		if (len(t.Zones) >= 3 && n.Zone == zone) || (len(t.Zones) < 3 && n.Name == lone) {
			names = append(names, n.Name)
		}
	}
	return names
}

// DrawPlan generates a random fault plan, sorted by time.
func DrawPlan(r *rand.Rand, s Constraints, victims []string) []Event {
	var allowed []KindInfo
	for _, f := range kinds {
		if f.target == natZone && len(s.natZones()) == 0 {
			continue
		}
		drawn := r.IntN(3) == 0
		if slices.Contains(s.Always, f.Kind) {
			allowed = append(allowed, f, f)
			drawn = true
		}
		if drawn && !(f.CutsPower && s.NoSync) {
			allowed = append(allowed, f)
		}
	}
	if len(allowed) == 0 {
		f, _ := Kill.lookupInfo()
		allowed = append(allowed, f)
	}
	var plan []Event
	if r.IntN(6) == 0 {
		plan = s.drawStaggeredIsolations(r)
	}
	drained := s.drawDrainableNodes(r, victims)
	pause := time.Duration(1+r.IntN(8)) * time.Second
	for at := jitter(r, pause); at < s.Length; at += jitter(r, pause) {
		f := allowed[r.IntN(len(allowed))]
		e := Event{At: at, Kind: f.Kind, For: time.Duration(1+r.IntN(12_000)) * time.Millisecond}
		s.drawTarget(r, &e, f, victims)
		if e.Kind == LayoutChange && r.IntN(2) == 0 && len(drained) > 0 {
			gone := e
			gone.On, gone.Amount = drained[r.IntN(len(drained))], 0
			if plan = append(plan, gone); gone.On == e.On || r.IntN(2) == 0 {
				continue
			} // otherwise e.On replaces the drained node
		}
		plan = append(plan, e)
	}
	if s.Permanent {
		plan = append(plan, s.drawPermanentFaults(r, victims)...)
	}
	slices.SortStableFunc(plan, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	return plan
}

// drawDrainableNodes picks the nodes that may be drained temporarily. At least one node per zone, and at least
// three in total, remain storage nodes. If victims can fail permanently, the remaining storage nodes include
// more non-victims than there are victims.
func (c Constraints) drawDrainableNodes(r *rand.Rand, victims []string) (names []string) {
	steady := 0
	others := 0
	zones := map[string]bool{}
	for _, i := range r.Perm(len(c.Topology.Nodes)) {
		n := c.Topology.Nodes[i]
		victim := slices.Contains(victims, n.Name)
		if !zones[n.Zone] || steady < 3 || (c.Permanent && !victim && others <= len(victims)) {
			zones[n.Zone] = true
			if steady++; !victim {
				others++
			}
			continue
		}
		names = append(names, n.Name)
	}
	return names
}

func jitter(r *rand.Rand, mean time.Duration) time.Duration {
	return mean/2 + time.Duration(r.Int64N(int64(mean)))
}

// drawTarget picks the target and the amount of a fault.
func (c Constraints) drawTarget(r *rand.Rand, e *Event, f KindInfo, victims []string) {
	t := c.Topology
	a, b := r.IntN(len(t.Zones)), 1+r.IntN(max(1, len(t.Zones)-1))
	machine, victim := t.Nodes[r.IntN(len(t.Nodes))].Name, victims[r.IntN(len(victims))]
	switch {
	case f.target == wholeCluster:
		e.On = "*"
	case f.target == zone:
		e.On = t.Zones[a].Name
	case f.target == natZone:
		zones := c.natZones()
		e.On = zones[r.IntN(len(zones))]
	case f.target == zonePair:
		e.On, e.To = t.Zones[a].Name, t.Zones[(a+b)%len(t.Zones)].Name
	case f.Destructive:
		e.On = victim
	default:
		e.On = machine
	}
	if amount := 1 + r.Int64N(max(1, f.amountMax)); f.amount != none {
		e.Amount = amount
	}
	if e.Kind == ClockSkew && r.IntN(2) == 0 {
		e.Amount = -e.Amount
	}
}

// drawStaggeredIsolations generates events that isolate machines one by one and reconnect them in a different order.
func (c Constraints) drawStaggeredIsolations(r *rand.Rand) (plan []Event) {
	at, end := jitter(r, c.Length/2), time.Duration(0)
	for _, i := range r.Perm(len(c.Topology.Nodes))[:1+r.IntN(len(c.Topology.Nodes))] {
		plan = append(plan, Event{At: at, Kind: Isolate, On: c.Topology.Nodes[i].Name})
		at += time.Duration(r.IntN(2_000)) * time.Millisecond
	}
	end = at
	for _, i := range r.Perm(len(plan)) {
		end += time.Duration(1+r.IntN(2_000)) * time.Millisecond
		plan[i].For = end - plan[i].At
	}
	return plan
}

// drawPermanentFaults generates permanent faults on the victims, which the store must tolerate.
func (c Constraints) drawPermanentFaults(r *rand.Rand, victims []string) (plan []Event) {
	lasting := []Kind{Crash, Kill, Pause, Isolate, DeadDisk, FullDisk, SlowDisk, ClockSkew}
	if c.NoSync {
		lasting = lasting[1:]
	}
	add := func(k Kind, on, to string) {
		f, _ := k.lookupInfo()
		e := Event{At: time.Duration(r.Int64N(int64(c.Length))), Kind: k, On: on, To: to}
		if f.amount != none {
			e.Amount = 1 + r.Int64N(f.amountMax)
		}
		plan = append(plan, e)
	}
	for _, v := range victims {
		if r.IntN(3) > 0 {
			add(lasting[r.IntN(len(lasting))], v, "")
		}
	}
	if len(c.Topology.Zones) >= 3 && r.IntN(2) == 0 {
		mine, other := c.zoneOf(victims[0]), c.Topology.Zones[r.IntN(len(c.Topology.Zones))].Name
		switch {
		case other == mine:
			add(Partition, mine, "")
		case r.IntN(2) == 0:
			add(OneWay, mine, other)
		default:
			add(OneWay, other, mine)
		}
	}
	return plan
}

func (c Constraints) zoneOf(node string) string { return c.Topology.ZoneOf(node).Name }

func (c Constraints) natZones() (names []string) {
	for _, z := range c.Topology.Zones {
		if z.NAT {
			names = append(names, z.Name)
		}
	}
	return names
}
