package campaign

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/store/table"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/workload"
	"granary/sim/internal/workload/items"
)

// lateKinds are the operation kinds of Plan.Late, which must succeed after healing. They exclude operations
// that the client cancels and operations that need an existing or sufficiently large object.
var lateKinds = []workload.Kind{workload.Put, workload.Get, workload.Head, workload.Delete,
	workload.DeleteMany, workload.List, workload.Multipart}

// firstLateOpID is the ID of the first operation in Plan.Late.
const firstLateOpID = 1 << 20

// firstConditionalOpID is the ID of the first operation of the conditional-write clients.
const firstConditionalOpID = 1 << 21

// firstVersionsOpID is the ID of the first operation in Plan.Versions.
const firstVersionsOpID = 1 << 22

// watchDisksStream is the random stream of Config.WatchDisks.
const watchDisksStream = 194

// sharedTickStream is the random stream of Config.SharedTick.
const sharedTickStream = 211

// DrawPlan generates the plan for a seed: the cluster topology, the kinds and times of faults, and the client
// operations. Half of the seeds check safety only. In the other half, the victims have permanent faults and
// the remaining nodes must serve requests without them; see [Run]. In a third of the seeds the zones are homes,
// and a sixth of those have no faults. With Options.Swarm, most seeds yield a focused plan instead.
func DrawPlan(seed uint64, o Options) *Plan {
	p := drawMainPhases(seed, o)
	p.drawBadLinks(o)
	p.drawSleeps(rand.New(rand.NewPCG(seed, sleepStream)), o)
	p.drawCongestion(rand.New(rand.NewPCG(seed, congestionStream)), o)
	p.drawReadErrors(rand.New(rand.NewPCG(seed, readErrorsStream)), o)
	p.Config.drawTinyLimits(rand.New(rand.NewPCG(seed, tinyLimitsStream)), o)
	p.Config.drawDisaster(rand.New(rand.NewPCG(seed, disasterStream)), o)
	p.Config.drawAddressChange(rand.New(rand.NewPCG(seed, addressStream)))
	p.Config.drawBrokenLinks(rand.New(rand.NewPCG(seed, brokenLinksStream)))
	p.Config.WatchDisks = rand.New(rand.NewPCG(seed, watchDisksStream)).IntN(4) == 0
	p.Config.SharedTick = o.Swarm && rand.New(rand.NewPCG(seed, sharedTickStream)).IntN(2) == 0
	return p
}

// drawMainPhases draws all of a plan except its Disaster.
func drawMainPhases(seed uint64, o Options) *Plan {
	stream := func(part uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, part)) }
	p := &Plan{Seed: seed, Mutants: o.Mutants, Flags: o.commandFlags()}
	p.Config.drawScanLimits(stream(scanStream))
	if o.Focus != "" {
		p.Config.Topic = o.Focus
		if o.Focus == modelTopic && o.NoFaults {
			p.drawCalmModel(stream)
		} else {
			findTopic(o.Focus).draw(p, stream)
		}
		return p
	}
	if o.Mail {
		p.drawMail(stream, o)
		p.drawTimingAndBackgroundWork(stream(livenessStream), o)
		return p
	}
	if o.Replicas > 0 {
		p.Config.Replicas = o.Replicas
		p.drawFocused(stream(focusStream), stream)
		return p
	}
	if r := stream(focusStream); o.Swarm && r.IntN(broadPlanInterval) > 0 {
		p.drawFocused(r, stream)
		p.drawWrongClocks(stream(wrongClocksStream), p.Config.Span, o.Clocks)
		p.drawSmallDisks(stream(smallDisksStream), o)
		return p
	}
	homes := stream(homesStream)
	atHome := (homes.IntN(3) == 0 && !o.NoHomes) || o.Homes
	calm := (atHome && homes.IntN(6) == 0 && len(o.Always) == 0 && !o.Clocks) || o.NoFaults
	p.Config.drawNodes(stream(1), atHome)
	p.Config.drawSimulatorSettings(stream(2))
	if atHome {
		p.Config.drawHomes(homes)
		p.Config.Buggify = p.Config.Buggify && !calm
		p.Config.PauseAntiEntropy = p.Config.PauseAntiEntropy && !calm
	}
	p.Config.PauseAntiEntropy = p.Config.PauseAntiEntropy || o.PauseAntiEntropy
	p.Config.NoSync = p.Config.NoSync && !slices.ContainsFunc(o.Always, fault.Kind.CutsPower)
	p.Config.drawGCAge(stream(7), o.FastGC)
	t, err := p.Config.buildTopology()
	if err != nil {
		panic(err) // unreachable: the values are drawn within bounds
	}
	span := o.workloadSpan()
	if !calm {
		r := stream(3)
		scope := fault.Constraints{
			Topology:  t,
			Length:    span,
			NoSync:    p.Config.NoSync,
			Permanent: r.IntN(2) == 0,
			Always:    o.Always,
		}
		victims := scope.DrawVictims(r)
		p.Faults = fault.DrawPlan(r, scope, victims)
		p.drawWrongClocks(stream(wrongClocksStream), span, o.Clocks)
		if scope.Permanent {
			p.Config.Victims = victims
		}
	}
	r := stream(4)
	ops := o.Ops
	if ops == 0 {
		ops = 300 + r.IntN(151)
		if atHome {
			ops = ops * 2 / 3 // offsets the cost of the large upload and of relays
		}
	}
	if !o.Items {
		p.Ops = workload.DrawPlan(r.Uint64(), workload.Options{
			Ops:   ops,
			Nodes: len(p.Config.Nodes),
			Span:  span,
			Large: 2,
		}).Ops
		p.Late = workload.DrawPlan(r.Uint64(), workload.Options{
			Ops:   30,
			Nodes: len(p.Config.Nodes),
			Span:  5 * time.Second,
			Large: -1,
			Kinds: lateKinds,
			First: firstLateOpID,
		}).Ops
		clients := 0
		for _, op := range p.Ops {
			clients = max(clients, op.Client+1)
		}
		p.Ops = append(p.Ops, workload.DrawConditionalOps(stream(8), len(p.Config.Nodes), span, clients,
			firstConditionalOpID)...)
		if atHome {
			p.drawLargeUpload(homes, span, calm)
		}
	}
	if r := stream(9); !o.Items && (r.IntN(3) == 0 || o.Versions || o.Locks) {
		p.Versions = workload.DrawVersionOps(r, len(p.Config.Nodes), span, firstVersionsOpID, r.IntN(2) == 0 || o.Locks)
	}
	r = stream(6)
	levels := []check.ConsistencyLevel{"", "", "", "", check.Monotonic, check.ReadAfterWrite, check.Eventual}
	p.Config.Level = levels[r.IntN(len(levels))]
	workload.DrawReadConsistency(r, p.Ops)
	p.Items = items.DrawSteps(stream(5), o.k2vOpCount(ops), span)
	p.drawTimingAndBackgroundWork(stream(livenessStream), o)
	p.drawSmallDisks(stream(smallDisksStream), o)
	return p
}

// commandFlags returns the command-line flags of sim that correspond to these options.
func (o *Options) commandFlags() (s string) {
	for _, f := range []struct {
		on   bool
		text string
	}{{o.NoFaults, " -calm"}, {o.Items, " -items"}, {o.PauseAntiEntropy, " -resting"}, {o.FastGC, " -collect"},
		{o.Versions, " -versions"}, {o.Locks, " -locks"}, {o.Mail, " -mail"}, {o.Clocks, " -clocks"},
		{o.SmallDisks, " -small-disks"}, {o.Replicas > 0, fmt.Sprint(" -replicas ", o.Replicas)},
		{o.Background, " -background"}, {o.Replication, " -replication"}, {o.Homes, " -homes"},
		{o.Swarm, " -swarm"}, {o.Disaster, " -disaster"}, {o.TinyLimits, " -tiny-limits"},
		{o.Focus != "", " -focus " + o.Focus}} {
		if f.on {
			s += f.text
		}
	}
	for i, kind := range o.Always {
		s += []string{" -always ", ","}[min(i, 1)] + string(kind)
	}
	return s
}

// workloadSpan returns the virtual duration of the phase with clients and faults.
func (o *Options) workloadSpan() time.Duration {
	if o.Span > 0 {
		return o.Span
	}
	return time.Minute
}

func (o *Options) k2vOpCount(ops int) int {
	switch {
	case o.Items:
		return ops
	case o.Ops > 0:
		return max(ops/4, 6)
	}
	return 100
}

// drawGCAge draws how old a tombstone must be before it can be garbage-collected. In most seeds that is
// shorter than the fault phase, so that tombstones are collected under faults.
func (c *Config) drawGCAge(r *rand.Rand, always bool) {
	if r.IntN(3) > 0 || always {
		c.GCAge = time.Duration(5+r.IntN(20)) * time.Second
	}
}

// drawNodes draws 3 to 7 nodes in at most as many zones as there are replicas, and the latencies between
// them. Homes always have three zones.
func (c *Config) drawNodes(r *rand.Rand, homes bool) {
	c.Zones = 3
	if r.IntN(5) == 0 && !homes {
		c.Zones = 1 + r.IntN(2)
	}
	c.Delay = time.Duration(1+r.IntN(80)) * time.Millisecond
	c.Jitter = time.Duration(r.Int64N(int64(c.Delay)))
	c.IntraZoneDelay = time.Duration(100+r.IntN(400)) * time.Microsecond
	nodes := max(c.Zones, 3) + r.IntN(8-max(c.Zones, 3))
	c.Nodes = nodeNames(nodes, c.Zones)
	if nodes > 4 && r.IntN(3) == 0 {
		c.Gateways = c.Nodes[nodes-1:]
	}
}

// nodeNames returns the names of n nodes that are spread evenly over the zones.
func nodeNames(n, zones int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%c%d", 'a'+i%zones, 1+i/zones))
	}
	return names
}

// scanStream is the random stream of drawScanLimits.
const scanStream = 36

// drawScanLimits gives half of the plans tiny scan budgets, with which a few deleted keys lead to digests and
// empty pages.
func (c *Config) drawScanLimits(r *rand.Rand) {
	if r.IntN(2) == 0 {
		c.Scan = table.ScanLimits{Rounds: []int{1, 1, 2, 5}[r.IntN(4)], RunRows: []int{1, 1, 2, 3}[r.IntN(4)]}
	}
}

// tinyLimitsStream is the random stream of drawTinyLimits.
const tinyLimitsStream = 37

// drawTinyLimits gives a third of the plans of swarm testing tiny limits. A topic decides for itself.
func (c *Config) drawTinyLimits(r *rand.Rand, o Options) {
	if o.TinyLimits || (o.Swarm && o.Focus == "" && r.IntN(3) == 0) {
		c.TinyLimits = true
	}
}

// drawSimulatorSettings draws the behavior of the scheduler, the disks and the network.
func (c *Config) drawSimulatorSettings(r *rand.Rand) {
	c.Shuffle = r.IntN(2) == 0
	c.Yield = []int{0, 1, 20, 100}[r.IntN(4)]
	c.Buggify = r.IntN(2) == 0
	c.CommitLatency = time.Duration(r.IntN(5_000)) * time.Microsecond
	c.SSD = r.IntN(2) == 0
	c.NoSync = r.IntN(8) == 0
	c.Compress = r.IntN(3) == 0
	c.EncodeSelf = r.IntN(4) == 0
	c.Silent = []int{0, 200, 1000}[r.IntN(3)]
	c.PauseAntiEntropy = r.IntN(8) == 0
}
