package campaign

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/pace"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/internal/workload"
	"granary/sim/world"
)

// homesStream is the random stream that decides whether the zones are homes, and draws their connections.
const homesStream = 21

// Home describes the Internet connection of a zone.
type Home struct {
	Mbit  int           `json:"mbit"`  // rate of the uplink; the downlink is downlinkFactor times as fast
	Queue time.Duration `json:"queue"` // see netsim.Zone
	NAT   bool          `json:"nat,omitempty"`
}

const downlinkFactor = 5

// drawHomes gives each zone a slow connection with a long queue, and puts up to two zones behind NAT. The
// first zone always has an open port, because the other nodes join through it. Some plans also limit
// the bandwidth.
func (c *Config) drawHomes(r *rand.Rand) {
	behindNAT := []int{0, 1, 1, 2, 2}[r.IntN(5)]
	for zone := range c.Zones {
		c.Homes = append(c.Homes, Home{
			Mbit:  []int{10, 20, 20, 50, 100}[r.IntN(5)],
			Queue: time.Duration(100+r.IntN(301)) * time.Millisecond,
			NAT:   zone >= c.Zones-behindNAT,
		})
	}
	c.Jitter /= 8 // most of the variation on such a line comes from its queue
	c.UploadMbit, c.DownloadMbit = []int{0, 0, 0, 8, 16}[r.IntN(5)], []int{0, 0, 0, 0, 16}[r.IntN(5)]
}

// constantLimit returns a bandwidth limit of mbit Mbit/s at all times, or no limit for 0.
func constantLimit(mbit int) (pace.Timetable, error) {
	if mbit == 0 {
		return pace.Timetable{}, nil
	}
	return pace.ParseTimetable(fmt.Sprint(mbit, "Mbit/s"), time.UTC,
		func(string) (int64, error) { return int64(mbit) * 1_000_000 / 8, nil })
}

// largeOpID is the ID of the operation that drawLargeUpload adds.
const largeOpID = 1 << 24

// drawLargeUpload adds a client whose upload keeps an uplink busy for seconds, which the others rarely do. In
// a calm plan it also completes the uploads that clients would abandon.
func (p *Plan) drawLargeUpload(r *rand.Rand, span time.Duration, calm bool) {
	for i := range p.Ops {
		if op := &p.Ops[i]; calm && op.Kind == workload.Abandon {
			op.Kind, op.Offset = workload.Put, 0
		}
	}
	p.Ops = append(p.Ops, workload.Op{
		ID:     largeOpID,
		Client: newWorkloadPlan(p.Ops).Clients,
		Node:   r.IntN(len(p.Config.Nodes)),
		Pause:  time.Duration(r.Int64N(int64(span * 2 / 3))),
		Kind:   workload.Put,
		Key:    "large",
		Size:   5<<20 + r.Int64N(4<<20),
		Signed: "none",
	})
}

// applyHomes sets the connections of the topology's zones.
func (c *Config) applyHomes(t *netsim.Topology) error {
	if len(c.Homes) > 0 && len(c.Homes) != len(t.Zones) {
		return fmt.Errorf("%d homes for %d zones", len(c.Homes), len(t.Zones))
	}
	for _, change := range c.LinkChanges {
		if change.Home < 0 || change.Home >= len(c.Homes) {
			return fmt.Errorf("a link change names home %d of %d", change.Home, len(c.Homes))
		}
	}
	for i, h := range c.Homes {
		z, up := &t.Zones[i], netsim.BitRate(h.Mbit)*1_000_000
		z.Up = up
		z.Down = downlinkFactor * up
		z.Queue = h.Queue
		z.NAT = h.NAT
	}
	return nil
}

func (c *Config) hasNAT() bool {
	return slices.ContainsFunc(c.Homes, func(h Home) bool { return h.NAT })
}

// survivorsCanConnect reports whether the nodes other than the victims can all talk to each other. Nodes in
// different zones behind NAT need a relay with an open port.
func (sim *simulation) survivorsCanConnect() bool {
	t := sim.w.Net.Model().Topology()
	survivors := sim.plan.Config.nonVictimIndexes()
	return slices.ContainsFunc(survivors, func(relay int) bool {
		cannotDial := func(i int) bool { return !t.CanDial(t.Nodes[i].Name, t.Nodes[relay].Name) }
		return !slices.ContainsFunc(survivors, cannotDial)
	})
}

// isCalm reports whether the plan has no faults, and hence no layout migration. An abandoned upload counts as
// a fault, because it can leave a reference on a replica that never receives the block. A plan with
// erasure coding is never calm, because its uploads share blocks, and neither is one with bad links, on which an
// attempt to upload may fail.
func (p *Plan) isCalm() bool {
	abandons := slices.ContainsFunc(p.Ops, func(op workload.Op) bool { return op.Kind == workload.Abandon })
	return len(p.Faults) == 0 && !p.Config.Buggify && !p.Config.Mail && !abandons && !p.Config.Erasure.isEnabled() &&
		p.Config.SmallDisks.Capacity == 0 && p.Config.Topic != ledgerTopic && p.Config.Topic != spaceTopic &&
		len(p.Config.LinkChanges) == 0
}

// missingCopyInterval is the interval at which a calm run asks every node for missing blocks.
const missingCopyInterval = 250 * time.Millisecond

// watchMissingCopies asks every node of a calm run for the missing and lost blocks that it would report to
// "granary status", until the returned function is called. It records a violation for the first report.
func (sim *simulation) watchMissingCopies() (stop func()) {
	stopped := !sim.plan.isCalm()
	for _, m := range sim.w.Machines {
		if stopped {
			break
		}
		env := m.Env
		blocks := m.Node.Blocks()
		repairs := m.Node.BlockRepair()
		env.Go("watch missing copies", func() {
			for !stopped && env.Sleep(env.Background(), missingCopyInterval) == nil {
				if sim.reportMissingCopies(m, blocks, repairs) {
					return
				}
			}
		})
	}
	return func() { stopped = true }
}

func (sim *simulation) reportMissingCopies(m *world.Machine, blocks *block.Store, repairs *repair.Service) bool {
	missing, _, _, err := blocks.Local.Index.Repairs.HasMissing(0, ^layout.Prefix(0))
	lost, lostErr := repairs.CountUnavailable()
	if err = errors.Join(err, lostErr); err != nil {
		sim.w.Sched.Fail(fmt.Errorf("missing blocks of %s: %w", m.Name, err))
	}
	if !missing && lost == 0 {
		return false
	}
	if sim.lacksOnlyRefusedBlocks(blocks.Local.Index) {
		return false
	}
	sim.Violations = append(sim.Violations, check.Violation{
		Kind: check.FalseAlarm,
		Op:   -1,
		By:   -1,
		Key:  "store of " + m.Name,
		Text: fmt.Sprintf("reports missing blocks (%d of them lost) at %v, without any fault", lost,
			sim.w.Sched.Now()),
	})
	return true
}

// lacksOnlyRefusedBlocks reports whether the blocks that a node reports as missing belong to uploads whose lock was
// refused. A new cluster refuses a retention until it knows its clocks, which ends an upload like an abandoned one.
func (sim *simulation) lacksOnlyRefusedBlocks(index *local.Index) bool {
	isRefused := func(ref local.Ref) bool {
		return slices.ContainsFunc(sim.Versions.Ops, func(op check.VersionOp) bool {
			return op.Kind == check.Put && op.Outcome == check.Failed && len(op.Locks) > 0 && op.Key == ref.Key
		})
	}
	queued, err := index.Repairs.ListAfter(nil, math.MaxInt)
	var refused int64
	for _, h := range queued {
		refs, refsErr := index.LiveRefs(h)
		if err = errors.Join(err, refsErr); slices.ContainsFunc(refs, isRefused) {
			refused++
		}
	}
	missing, countErr := index.Repairs.CountMissing(0, ^layout.Prefix(0))
	return err == nil && countErr == nil && refused > 0 && missing <= refused
}

// checkNoDuplicates records a violation if replicas received more blocks that they already had than hedged
// writes explain, in a calm run. No two uploads of a plan have a block in common.
func (sim *simulation) checkNoDuplicates() {
	if !sim.plan.isCalm() {
		return
	}
	sim.w.Env.Sometimes("a reference overtook its block without faults",
		sim.w.Sched.RareStateCounts()["resync left a block to its sender"] > 0)
	duplicates, hedges := sim.w.Sched.Counter("block_duplicates_total"), sim.w.Sched.Counter("block_write_hedges_total")
	if duplicates > hedges {
		sim.Violations = append(sim.Violations, check.Violation{
			Kind: check.DuplicateBlock,
			Op:   -1,
			By:   -1,
			Text: fmt.Sprintf("replicas received %v blocks twice, with %v hedged writes", duplicates, hedges),
		})
	}
}
