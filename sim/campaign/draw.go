package campaign

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/workload"
	"granary/sim/workload/items"
)

// lateKinds are the operations that must succeed after everything is healed. They exclude operations that a
// client cancels, and those that may find no object, or too few.
var lateKinds = []workload.Kind{workload.Put, workload.Get, workload.Head, workload.Delete,
	workload.DeleteMany, workload.List, workload.Multipart}

// lateID is the id of the first late operation.
const lateID = 1 << 20

// conditionalID is the id of the first operation of the clients that write under conditions.
const conditionalID = 1 << 21

// versionsID is the id of the first operation on versions.
const versionsID = 1 << 22

// Draw draws the plan of a seed: the shape of the cluster, the kinds and times of faults, and the operations
// of the clients. Half of the seeds check safety only. In the other half, some faults of the victims stay
// when the others heal, and the other nodes must work without the victims: see [Run].
func Draw(seed uint64, o Options) *Plan {
	stream := func(part uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, part)) }
	p := &Plan{Seed: seed, Mutants: o.Mutants, Flags: o.flags()}
	if o.Mail {
		p.drawMail(stream, o)
		p.drawLiveness(stream(livenessStream), o)
		return p
	}
	p.Config.drawNodes(stream(1))
	p.Config.draw(stream(2))
	p.Config.Resting = p.Config.Resting || o.Resting
	p.Config.NoSync = p.Config.NoSync && !slices.ContainsFunc(o.Always, fault.Kind.Cuts)
	p.Config.drawKeep(stream(7), o.Collect)
	t, err := p.Config.topology()
	if err != nil {
		panic(err) // drawn within bounds
	}
	span := o.span()
	if !o.Calm {
		r := stream(3)
		scope := fault.Scope{Topology: t, Length: span, NoSync: p.Config.NoSync,
			Forever: r.IntN(2) == 0, Always: o.Always}
		victims := scope.Victims(r)
		p.Faults = fault.Draw(r, scope, victims)
		if scope.Forever {
			p.Config.Victims = victims
		}
	}
	r := stream(4)
	ops := o.Ops
	if ops == 0 {
		ops = 300 + r.IntN(151)
	}
	if !o.Items {
		p.Ops = workload.New(r.Uint64(), workload.Options{Ops: ops, Nodes: len(p.Config.Nodes), Span: span,
			Large: 2}).Ops
		p.Late = workload.New(r.Uint64(), workload.Options{Ops: 30, Nodes: len(p.Config.Nodes),
			Span: 5 * time.Second, Large: -1, Kinds: lateKinds, First: lateID}).Ops
		clients := 0
		for _, op := range p.Ops {
			clients = max(clients, op.Client+1)
		}
		p.Ops = append(p.Ops, workload.Conditional(stream(8), len(p.Config.Nodes), span, clients,
			conditionalID)...)
	}
	if r := stream(9); !o.Items && (r.IntN(3) == 0 || o.Versions || o.Locks) {
		p.Versions = workload.Versions(r, len(p.Config.Nodes), span, versionsID, r.IntN(2) == 0 || o.Locks)
	}
	r = stream(6)
	levels := []check.Level{"", "", "", "", check.Monotonic, check.Monotonic, check.Eventual}
	p.Config.Level = levels[r.IntN(len(levels))]
	workload.DrawLevels(r, p.Ops)
	p.Items = items.Draw(stream(5), o.itemOps(ops), span)
	p.drawLiveness(stream(livenessStream), o)
	return p
}

// flags returns the flags of the command that draws with these options.
func (o *Options) flags() (s string) {
	for _, f := range []struct {
		on   bool
		text string
	}{{o.Calm, " -calm"}, {o.Items, " -items"}, {o.Resting, " -resting"}, {o.Collect, " -collect"},
		{o.Versions, " -versions"}, {o.Locks, " -locks"}, {o.Mail, " -mail"},
		{o.Background, " -background"}} {
		if f.on {
			s += f.text
		}
	}
	for i, kind := range o.Always {
		s += []string{" -always ", ","}[min(i, 1)] + string(kind)
	}
	return s
}

// span returns the virtual time in which clients work and faults happen.
func (o *Options) span() time.Duration {
	if o.Span > 0 {
		return o.Span
	}
	return time.Minute
}

func (o *Options) itemOps(ops int) int {
	switch {
	case o.Items:
		return ops
	case o.Ops > 0:
		return max(ops/4, 6)
	}
	return 100
}

// drawKeep draws the least age of closed timestamps: in most seeds less than the faults last.
func (c *Config) drawKeep(r *rand.Rand, always bool) {
	if r.IntN(3) > 0 || always {
		c.Keep = time.Duration(5+r.IntN(20)) * time.Second
	}
}

// drawNodes draws 3 to 7 nodes, in at most as many zones as there are replicas, and the distances between
// them.
func (c *Config) drawNodes(r *rand.Rand) {
	c.Zones = 3
	if r.IntN(5) == 0 {
		c.Zones = 1 + r.IntN(2)
	}
	c.Delay = time.Duration(1+r.IntN(80)) * time.Millisecond
	c.Jitter = time.Duration(r.Int64N(int64(c.Delay)))
	c.Inside = time.Duration(100+r.IntN(400)) * time.Microsecond
	nodes := max(c.Zones, 3) + r.IntN(8-max(c.Zones, 3))
	for i := range nodes {
		c.Nodes = append(c.Nodes, fmt.Sprintf("%c%d", 'a'+i%c.Zones, 1+i/c.Zones))
	}
	if nodes > 4 && r.IntN(3) == 0 {
		c.Gateways = c.Nodes[nodes-1:]
	}
}

// draw draws the behaviour of the runtime, the disks and the network.
func (c *Config) draw(r *rand.Rand) {
	c.Shuffle = r.IntN(2) == 0
	c.Yield = []int{0, 1, 20, 100}[r.IntN(4)]
	c.Buggify = r.IntN(2) == 0
	c.Commit = time.Duration(r.IntN(5_000)) * time.Microsecond
	c.SSD = r.IntN(2) == 0
	c.NoSync = r.IntN(8) == 0
	c.Compress = r.IntN(3) == 0
	c.EncodeSelf = r.IntN(4) == 0
	c.Silent = []int{0, 200, 1000}[r.IntN(3)]
	c.Resting = r.IntN(8) == 0
}
