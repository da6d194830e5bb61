package campaign

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/workload"
	"granary/sim/internal/workload/items"
)

const (
	// focusStream is the random stream that decides whether a plan is focused, and draws its features.
	focusStream = 22
	// broadPlanInterval is the mean number of seeds per broad plan in swarm testing. A broad plan costs about
	// as much as three focused ones, so broad plans get about a sixth of the CPU time.
	broadPlanInterval = 16
	// restartTime is the virtual time between healing and the final reads of a run that checks safety only.
	restartTime = 3 * time.Second
)

// workloadSet selects the workloads of a focused plan.
type workloadSet struct {
	objects     bool // plain writes, reads and listings
	blocks      bool // the objects are stored in blocks, and are also copied and uploaded in parts
	conditional bool
	versions    bool // versions, and possibly object lock
	items       bool // K2V
}

// drawWorkloadSet enables each workload with the given probability, and at least one.
func drawWorkloadSet(r *rand.Rand, percent int) (w workloadSet) {
	draw := func() bool { return r.IntN(100) < percent }
	for w == (workloadSet{}) {
		w = workloadSet{objects: draw(), conditional: draw(), versions: draw(), items: draw()}
	}
	w.blocks = w.objects && r.IntN(2) == 0
	return w
}

// Fault kinds of focused plans, by family. A kind that is listed twice is drawn twice as often.
var (
	// outageKinds make a replica miss messages.
	outageKinds = []fault.Kind{fault.Kill, fault.Kill, fault.Crash, fault.Crash, fault.Restarts, fault.ZoneLoss,
		fault.StoreFailure}
	// delayKinds reorder messages between replicas, and lose them if they last long enough.
	delayKinds = []fault.Kind{fault.Pause, fault.Isolate, fault.Partition, fault.OneWay, fault.OneWay, fault.Flap,
		fault.Latency, fault.PacketLoss}
	clockKinds = []fault.Kind{fault.ClockSkew, fault.ClockJumps}
	// resyncKinds make a replica copy rows from the others.
	resyncKinds = []fault.Kind{fault.LayoutChange, fault.LayoutChange, fault.LayoutChange, fault.LostStore,
		fault.LostStore, fault.LostStore, fault.Rollback, fault.RowRot}
	blockKinds = []fault.Kind{fault.TornWrite, fault.SyncFailure, fault.SlowDisk, fault.DeadDisk, fault.FullDisk,
		fault.BitRot, fault.BadSector, fault.MisdirectedWrite, fault.LostBlocks}
	natKinds = []fault.Kind{fault.NATTimeout, fault.Renumber}
)

// drawFocused fills in a focused plan: a few workloads with much contention and a few kinds of fault, in a short
// run on a small cluster. The idea is swarm testing (Groce et al., ISSTA 2012): features that are left out
// neither cost time nor hide the effect of the others.
func (p *Plan) drawFocused(r *rand.Rand, stream func(uint64) *rand.Rand) {
	c := &p.Config
	c.Focused = true
	atHome := r.IntN(3) == 0
	kinds := drawFaultKinds(r, atHome)
	resyncs := slices.ContainsFunc(kinds, func(k fault.Kind) bool { return slices.Contains(resyncKinds, k) })
	c.drawNodes(stream(1), atHome)
	c.keepFewNodes(r, slices.Contains(kinds, fault.LayoutChange))
	c.drawSimulatorSettings(stream(2))
	c.NoSync, c.PauseAntiEntropy = false, r.IntN(2) == 0
	if atHome {
		c.drawHomes(stream(homesStream))
	}
	// Most runs are over before a tombstone has been collected. The others have the same number of operations,
	// spread over enough time for several GC rounds, which interact with replicas that copy rows. They enable more
	// workloads, to share the cost of the idle time.
	w := drawWorkloadSet(r, 50)
	if c.Span = time.Duration(6+r.IntN(15)) * time.Second; r.IntN(8) == 0 || (resyncs && r.IntN(3) == 0) {
		c.Span, w = time.Duration(35+r.IntN(25))*time.Second, drawWorkloadSet(r, 75)
	}
	if c.Replicas > 0 { // the sizes of quorums matter most while a replica syncs
		c.Span = 40 * time.Second
		w.conditional = true
		w.blocks = false
		kinds = append(kinds, fault.LostStore)
	}
	if w.blocks && r.IntN(2) == 0 {
		kinds = append(kinds, pick(r, blockKinds))
	}
	c.GCAge = time.Duration(5+r.IntN(5)) * time.Second
	c.ClientTimeout = pick(r, []time.Duration{0, 3 * time.Second})
	c.drawTiming(r)
	if w.objects && r.IntN(6) == 0 {
		c.Level = check.ReadAfterWrite
	}
	c.SafetyOnly = r.IntN(3) > 0
	c.Webhook = !c.SafetyOnly && r.IntN(3) > 0
	if c.Settle = reconnectTime; slices.Contains(kinds, fault.RowRot) {
		c.Settle = 2 * time.Minute // dozens of rows are corrupt, and a node repairs one at a time
	}
	p.drawFocusedOps(stream(4), w)

	t, err := c.buildTopology()
	if err != nil {
		panic(err) // unreachable: the values are drawn within bounds
	}
	scope := fault.Constraints{Topology: t, Length: c.Span, Permanent: !c.SafetyOnly && r.IntN(3) == 0}
	scope.Permanent = scope.Permanent && c.Replicas == 0 // other counts may need the victims for a write quorum
	victims := scope.DrawVictims(r)
	p.Faults = fault.DrawFocusedPlan(stream(3), scope, victims, kinds)
	if scope.Permanent {
		c.Victims = victims
	} else if w.objects && r.IntN(6) == 0 { // an upgrade cannot be finished without the victims
		c.Operators.PreviousLevel = true
		at := time.Duration(r.Int64N(int64(c.Span)))
		p.Faults = append(p.Faults, fault.Event{At: at, Kind: fault.FinishUpgrade, On: "*", For: time.Second})
		slices.SortStableFunc(p.Faults, func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) })
	}
}

func pick[T any](r *rand.Rand, list []T) T { return list[r.IntN(len(list))] }

// drawFaultKinds draws at most one kind from each family, and at least one that disturbs messages.
func drawFaultKinds(r *rand.Rand, atHome bool) (kinds []fault.Kind) {
	add := func(enabled bool, family []fault.Kind) {
		if enabled {
			kinds = append(kinds, pick(r, family))
		}
	}
	messages := r.IntN(4)
	add(messages != 0, outageKinds)
	add(messages != 1, delayKinds)
	add(r.IntN(4) == 0, clockKinds)
	add(r.IntN(2) == 0, resyncKinds)
	add(atHome && r.IntN(4) == 0, natKinds)
	return kinds
}

// keepFewNodes reduces the cluster to three nodes in most plans, because the cost of an idle cluster grows
// with the square of its size. A layout change needs more nodes than replicas to move anything.
func (c *Config) keepFewNodes(r *rand.Rand, changesLayout bool) {
	n := pick(r, []int{3, 3, 3, 4})
	if changesLayout {
		n = pick(r, []int{4, 4, 4, 5})
	}
	extra := max(c.Replicas-3, 0)
	n += extra
	c.Nodes, c.Gateways = nodeNames(n, c.Zones), nil
	if n > 3+extra && r.IntN(3) == 0 {
		c.Gateways = c.Nodes[n-1:]
	}
}

// drawFocusedOps draws the operations of the selected workloads.
func (p *Plan) drawFocusedOps(r *rand.Rand, w workloadSet) {
	nodes, span := len(p.Config.Nodes), p.Config.Span
	const batches = 2 // each has its own number of clients and keys
	if w.objects {
		o := workload.Options{
			Ops:     200,
			Nodes:   nodes,
			Span:    span,
			Large:   -1,
			Keys:    2 + r.IntN(8),
			SizeMax: 200,
			Kinds: []workload.Kind{workload.Put, workload.Get, workload.Head, workload.Delete, workload.DeleteMany,
				workload.List},
		}
		if w.blocks {
			o.Ops = 120
			o.Kinds = nil
			o.SizeMin = 32 << 10
			o.SizeMax = 48 << 10
		}
		p.Ops = workload.DrawPlan(r.Uint64(), o).Ops
		p.Late = workload.DrawPlan(r.Uint64(), workload.Options{
			Ops:     15,
			Nodes:   nodes,
			Span:    2 * time.Second,
			Large:   -1,
			Keys:    o.Keys,
			SizeMax: o.SizeMax,
			Kinds:   lateKinds,
			First:   firstLateOpID,
		}).Ops
		workload.DrawReadConsistency(r, p.Ops)
	}
	firstClient, locks := 0, r.IntN(2) == 0
	for _, op := range p.Ops {
		firstClient = max(firstClient, op.Client+1)
	}
	for i := range uint64(batches) {
		if w.conditional {
			ops := workload.DrawConditionalOps(r, nodes, span/batches, firstClient, firstConditionalOpID+i<<10)
			for j := range ops {
				if op := &ops[j]; op.Kind == workload.Head && r.IntN(2) == 0 {
					op.Kind = workload.List
					op.Key = ""
					op.Max = 1000
				}
			}
			p.Ops = append(p.Ops, ops...)
		}
		if w.versions {
			p.Versions = append(p.Versions,
				workload.DrawVersionOps(r, nodes, span/batches, firstVersionsOpID+i<<10, locks)...)
		}
	}
	if w.items {
		p.Items = items.DrawSteps(r, 100, span)
	}
}

// checkSafetyOnly ends a run without waiting for the cluster to converge. It reads all data right after healing,
// before anti-entropy can hide a write that too few replicas have stored. These reads may fail.
func (sim *simulation) checkSafetyOnly() error {
	sim.faults.HealAll()
	if err := sim.w.Sched.Run(restartTime); err != nil {
		return err
	}
	err := sim.w.Do(phaseTimeout, func(context.Context) error {
		g := rt.NewGroup(sim.w.Env, sim.w.Env.Background())
		readBack := func(enabled bool, read func()) {
			if enabled {
				g.Go("read back", func(context.Context) error { read(); return nil })
			}
		}
		readBack(len(sim.plan.Ops) > 0, func() { workload.ReadBackAll(sim.clientConfig()) })
		readBack(len(sim.plan.Versions) > 0,
			func() { workload.ReadBackVersions(sim.versionsClientConfig(), sim.Versions) })
		readBack(sim.items != nil, func() { sim.items.ReadBack() })
		return g.Wait()
	})
	if err != nil {
		return fmt.Errorf("after everything was healed: %w", err)
	}
	sim.Violations = slices.Concat(sim.Violations, check.VersionLifetimes(sim.Versions, check.Never),
		check.ObjectLocksHold(sim.Versions, sim.plan.medianClockErrorMax()))
	return sim.checkHistory()
}
