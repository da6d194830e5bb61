package testbed

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/check"
	"granary/sim/fault"
)

// DefaultFaults returns the kinds of faults that destroy no synced data and need no fault.Extension: crashes,
// pauses, partitions, packet loss, wrong clocks, and slow or failing disks.
func DefaultFaults() (kinds []fault.Kind) {
	for _, f := range fault.Kinds() {
		if !f.Destructive && !f.NeedsExtension {
			kinds = append(kinds, f.Kind)
		}
	}
	return kinds
}

// lateInterval is the time between two requests of Plan.Late.
const lateInterval = time.Second

// DrawPlan generates the plan of a seed: the settings of the machines, the faults, and the requests. Most requests
// have a random time and node, but each fault is preceded by a write at an affected node, so that the fault can
// interrupt it. After the recovery, every node reads every key and writes one. If the campaign is invalid, the
// plan is empty and Run reports why.
func (c Campaign) DrawPlan(seed uint64) *Plan {
	p := &Plan{Seed: seed}
	if c = c.withDefaults(); c.validate() != nil {
		return p
	}
	stream := func(part uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, part)) }
	r := stream(1)
	p.Settings = Settings{
		Shuffle:       r.IntN(2) == 0,
		YieldPerMille: []int{0, 1, 20, 100}[r.IntN(4)],
		Buggify:       r.IntN(2) == 0,
		CommitLatency: time.Duration(r.IntN(6)) * time.Millisecond,
		ClockStartMax: time.Duration(r.IntN(2)) * time.Hour,
	}
	if !c.NoFaults {
		p.Faults = c.drawFaults(stream(2))
	}
	p.Ops = c.drawOps(stream(3), p.Faults)
	addLate := func(op Op) {
		op.At = time.Duration(len(p.Late)) * lateInterval
		p.Late = append(p.Late, op)
	}
	for key := range c.Workload.Keys {
		for _, n := range c.Topology.Nodes {
			addLate(Op{Node: n.Name, Kind: check.Get, Key: keyName(key)})
		}
	}
	for i, n := range c.Topology.Nodes {
		addLate(Op{Node: n.Name, Kind: check.Put, Key: keyName(0), Value: check.ValueID(len(p.Ops) + 1 + i)})
	}
	return p
}

func keyName(i int) string { return fmt.Sprintf("key-%d", i) }

// drawFaults enables about a third of the campaign's kinds, and draws faults of those.
func (c Campaign) drawFaults(r *rand.Rand) []fault.Event {
	enabled := []fault.Kind{c.Faults[r.IntN(len(c.Faults))]}
	for _, kind := range c.Faults {
		if r.IntN(3) == 0 {
			enabled = append(enabled, kind)
		}
	}
	scope := fault.Constraints{Topology: c.Topology, Length: c.Workload.Span, Always: enabled}
	plan := slices.DeleteFunc(fault.DrawPlan(r, scope, scope.DrawVictims(r)),
		func(e fault.Event) bool { return !slices.Contains(enabled, e.Kind) })
	for i := range plan {
		plan[i].At = plan[i].At.Round(time.Millisecond)
	}
	return plan
}

func (c Campaign) drawOps(r *rand.Rand, faults []fault.Event) []Op {
	w, nodes := c.Workload, c.Topology.Nodes
	putPercent := cmp.Or(w.PutPercent, min([]int{2, 10, 40}[r.IntN(3)], 100-w.DeletePercent))
	ops := make([]Op, w.Ops)
	for i := range ops {
		op := Op{
			At:   time.Duration(r.Int64N(int64(w.Span))).Round(time.Millisecond),
			Node: nodes[r.IntN(len(nodes))].Name,
			Kind: check.Get,
			Key:  keyName(r.IntN(w.Keys)),
		}
		switch n := r.IntN(100); {
		case i < min(len(faults), w.Ops/2):
			c.aimAtFault(r, &op, faults[i])
		case n < putPercent:
			op.Kind = check.Put
		case n < putPercent+w.DeletePercent:
			op.Kind = check.Delete
		}
		ops[i] = op
	}
	slices.SortStableFunc(ops, func(a, b Op) int { return cmp.Compare(a.At, b.At) })
	for i := range ops {
		if ops[i].Kind == check.Put {
			ops[i].Value = check.ValueID(i + 1)
		}
	}
	return ops
}

// aimAtFault makes op a write at a node that e affects, which starts at most two round trips before e.
func (c Campaign) aimAtFault(r *rand.Rand, op *Op, e fault.Event) {
	t := &c.Topology
	for _, i := range r.Perm(len(t.Nodes)) {
		if n := t.Nodes[i]; n.Name == e.On || n.Zone == e.On {
			op.Node = n.Name
		}
	}
	step := max(t.Between.Delay, t.Inside.Delay) / 50
	op.Kind, op.At = check.Put, max(e.At-step*time.Duration(r.IntN(200)), 0)
}
