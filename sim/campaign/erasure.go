package campaign

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/core/s3/auth"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/workload"
	"granary/sim/world"
)

const (
	// erasureStream is the random stream of the erasure topic.
	erasureStream = 23
	// codedSizeMin is the size in bytes from which blocks are coded. It is far below the production value,
	// because the cost of a run grows with the size of its blocks.
	codedSizeMin = 4 << 10
	// archiveBucket is the name of the bucket of Plan.Archive, and firstArchiveOpID the ID of its first operation.
	archiveBucket    = "archive"
	firstArchiveOpID = 1 << 25
	// transitionPrefix is the prefix of the keys to which the transition rule applies.
	transitionPrefix = "tail/"
)

// Erasure holds the settings of a plan that uses erasure coding. Such a plan runs with a world.BlockWatcher.
type Erasure struct {
	Code      string        `json:"code"`              // the code of the first layout
	Changes   []CodeChange  `json:"changes,omitempty"` // later codes
	BlockSize int           `json:"blocksize"`         // in bytes
	TrimDelay time.Duration `json:"trimdelay"`
	// ExtraDisks is the number of disks that each machine has besides the one that faults affect.
	ExtraDisks int `json:"extradisks,omitempty"`
	// Transition gives the main bucket a lifecycle rule that converts the objects under transitionPrefix.
	Transition bool `json:"transition,omitempty"`
	// Replacement is the zero value if the plan ends with a power failure of a zone instead.
	Replacement Replacement `json:"replacement,omitzero"`
}

// CodeChange is an operator's change of the layout's code, at a time after the start of the faults.
type CodeChange struct {
	At   time.Duration `json:"at"`
	Code string        `json:"code"`
}

func (e *Erasure) isEnabled() bool { return e.Code != "" }

// erasureRareStates lists the rare states that the fixed seeds of the erasure topic must reach.
// It omits "a fragment came from a former replica", "a migration waited for a destroyed node" and "a fragment did not
// replace an intact file", which too few seeds reach. Directed tests cover them.
var erasureRareStates = []string{
	"a code was changed under faults",
	"a block was decoded from fragments",
	"a block was stored as fragments",
	"a block's file was not what its record said",
	"a copy was trimmed to a fragment",
	"a destroyed node's fragments were rebuilt on its replacement",
	"a fragment moved to the new holder of its position",
	"a fragment was rebuilt",
	"a layout change misplaced a fragment",
	"a node was destroyed during a migration",
	"a read of fragments was hedged",
	"a reader that expected a copy got a fragment",
	"a repair replaced a fragment with a copy",
	"a replica held up a trim",
	"a replica learned the layout of a block write",
	"a replica was too slow for a fragment quorum",
	"a survey asked all members for fragments",
	"a trim was overtaken",
	"a write of fragments fell back to copies",
	"blocks shared a call",
	"coded blocks were read without a failure domain",
	"no object needed a block that cannot be restored",
}

// erasureCodes lists the codes for each number of zones. A code that is listed twice is drawn twice as often.
var erasureCodes = map[int][]string{
	3: {"2+1", "2+1", "2+1", "2+1", "2+1", noCode},
	4: {"2+1", "2+2", "2+2", "3+1", "3+1", noCode},
	5: {"2+1", "3+2", "3+2", "4+1"},
}

// noCode stands for three full copies.
const noCode = "none"

// drawErasure fills in a focused plan with a code in the layout. Two buckets have objects of several small
// blocks in both classes, some of which share blocks.
func (p *Plan) drawErasure(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(erasureStream)
	zones := pick(r, []int{1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 4, 5})
	atHome := zones == 3 && r.IntN(4) == 0
	kinds := drawFaultKinds(r, atHome)
	if r.IntN(3) > 0 {
		kinds = append(kinds, pick(r, blockKinds))
	}
	if r.IntN(4) == 0 {
		kinds = append(kinds, fault.LayoutChange)
	}
	c.drawNodes(stream(1), atHome)
	nodes := max(zones, 3)
	if zones < 5 && (slices.Contains(kinds, fault.LayoutChange) || r.IntN(4) == 0) {
		nodes++
	}
	c.Focused = true
	c.Zones = zones
	c.Nodes = nodeNames(nodes, zones)
	c.Gateways = nil
	if nodes > max(zones, 3) && r.IntN(3) == 0 {
		c.Gateways = c.Nodes[nodes-1:]
	}
	c.drawSimulatorSettings(stream(2))
	c.NoSync, c.PauseAntiEntropy = false, r.IntN(3) == 0
	if atHome {
		c.drawHomes(stream(homesStream))
	}
	c.Span, c.GCAge = time.Duration(12+r.IntN(25))*time.Second, time.Duration(5+r.IntN(5))*time.Second
	c.ClientTimeout = pick(r, []time.Duration{0, 3 * time.Second})
	c.drawTiming(r)
	c.SafetyOnly = r.IntN(2) == 0
	if c.Settle = reconnectTime; slices.Contains(kinds, fault.RowRot) {
		c.Settle = 2 * time.Minute
	}
	c.drawErasureSettings(r)
	c.drawReplacement(stream(replacementStream))
	p.drawErasureOps(stream(4))

	t, err := c.buildTopology()
	if err != nil {
		panic(err) // unreachable: the values are drawn within bounds
	}
	scope := fault.Constraints{Topology: t, Length: c.Span, Permanent: !c.SafetyOnly && r.IntN(3) == 0}
	victims := scope.DrawVictims(r)
	p.Faults = fault.DrawFocusedPlan(stream(3), scope, victims, kinds)
	if scope.Permanent {
		c.Victims = victims
	}
}

// drawErasureSettings draws c.Erasure. At least one of the layouts has a code.
func (c *Config) drawErasureSettings(r *rand.Rand) {
	e, codes := &c.Erasure, erasureCodes[max(c.Zones, 3)]
	e.Code = pick(r, codes)
	changes := pick(r, []int{0, 0, 0, 1, 2})
	if e.Code == noCode {
		changes = max(changes, 1)
	}
	for last := e.Code; len(e.Changes) < changes; {
		if next := pick(r, codes); next != last {
			period := c.Span / time.Duration(changes)
			at := period*time.Duration(len(e.Changes)) + time.Duration(r.Int64N(int64(period)))
			e.Changes, last = append(e.Changes, CodeChange{At: at, Code: next}), next
		}
	}
	if e.BlockSize = pick(r, []int{15_001, 20 << 10, 40 << 10}); len(c.Homes) > 0 {
		e.BlockSize = 66 << 10 // smaller blocks are neither paced nor forwarded
	}
	e.TrimDelay = time.Duration(300+r.IntN(4000)) * time.Millisecond
	e.ExtraDisks = pick(r, []int{0, 0, 0, 1})
	e.Transition = e.Code != noCode && r.IntN(3) == 0
}

func (p *Plan) drawErasureOps(r *rand.Rand) {
	c := &p.Config
	o := workload.Options{
		Ops:     80,
		Nodes:   len(c.Nodes),
		Span:    c.Span,
		Large:   -1,
		Keys:    4 + r.IntN(12),
		SizeMin: 33 << 10,
		SizeMax: max(48<<10, int64(c.Erasure.BlockSize)*9/4),
	}
	draw := func(codedPercent int) []workload.Op {
		ops := workload.DrawPlan(r.Uint64(), o).Ops
		workload.DrawStorageClasses(r, ops, codedPercent)
		return ops
	}
	p.Ops = draw(pick(r, []int{30, 60, 90}))
	o.Ops = 24
	o.Clients = 2
	o.First = firstArchiveOpID
	p.Archive = draw(100)
	o.Ops = 12
	o.Span = 2 * time.Second
	o.Kinds = lateKinds
	o.First = firstLateOpID
	p.Late = draw(100)
}

// applyTo sets the options of the simulated cluster.
func (e *Erasure) applyTo(o *world.Options) {
	if !e.isEnabled() {
		return
	}
	o.Code, o.ExtraDisks = e.Code, e.ExtraDisks
	o.BlockSize = e.BlockSize
	o.CodedSizeMin = codedSizeMin
	o.TrimDelay = e.TrimDelay
	if e.Transition {
		o.LifecycleDay = shortDay
	}
}

// configureErasure starts the block watcher, and creates the archive bucket and the transition rule.
func (sim *simulation) configureErasure() (err error) {
	if !sim.plan.Config.Erasure.isEnabled() {
		return nil
	}
	sim.blocks = sim.w.WatchBlocks()
	if sim.archiveKey, err = sim.w.MakeBucket(archiveBucket); err != nil || !sim.plan.Config.Erasure.Transition {
		return err
	}
	return sim.w.Do(phaseTimeout, func(context.Context) error {
		return workload.NewBucketInspector(sim.clientConfig()).SetTransitionRule(transitionPrefix)
	})
}

// archiveClientConfig returns the client configuration for the bucket of Plan.Archive.
func (sim *simulation) archiveClientConfig() workload.Config {
	c := sim.clientConfig()
	c.Bucket, c.Level = archiveBucket, ""
	c.Key = auth.KeyID(sim.archiveKey.ID)
	c.Secret = auth.Secret(sim.archiveKey.Secret)
	c.History = &sim.archive
	return c
}

// checkErasure checks the placement of all blocks, and then that the cluster survives the loss of a failure domain.
func (sim *simulation) checkErasure() error {
	if sim.blocks == nil {
		return nil
	}
	coded, err := sim.awaitPlacement()
	if err != nil || sim.plan.Config.Disaster.isEnabled() {
		return err
	}
	if sim.plan.Config.Erasure.Replacement.Lost != "" {
		return sim.checkReplacement()
	}
	sim.w.Env.Sometimes("coded blocks were read without a failure domain", coded > 0)
	return sim.checkWithoutLastDomain()
}

// awaitPlacement checks that transitions, trims and repairs finish, so that every node holds exactly what the
// layout assigns to it. It returns the number of blocks that are stored as fragments.
func (sim *simulation) awaitPlacement() (coded int, err error) {
	if err := sim.confirmRecovery(); err != nil { // a pause also stops transitions
		return 0, err
	}

	// A reference that reaches a former replica after it has dropped the partition stays until the next sweep.
	err = sim.pollUntilCleanWithin(2*livenessLimit, func() (left []check.Violation, err error) {
		left, coded = sim.blocks.CheckPlacement()
		unconverted, err := sim.findUnconverted()
		return append(left, unconverted...), err
	})
	return coded, err
}

// findUnconverted returns a violation for each reference that the transition rule has yet to mark as coded.
func (sim *simulation) findUnconverted() (left []check.Violation, err error) {
	if !sim.plan.Config.Erasure.Transition || !sim.w.Machines[0].Node.Blocks().CodeEnabled() {
		return nil, nil
	}
	var main bucket.BucketID
	err = sim.w.WithBucket(bucketName, func(_ context.Context, _ *bucket.Store, b bucket.Bucket) error {
		main = b.ID
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, m := range sim.w.Machines {
		for from, more := []byte(nil), !m.Down(); more; more = from != nil {
			var page []local.BlockRef
			if page, from, err = m.Node.Blocks().Local.Index.ListReferences(from, 1000); err != nil {
				return nil, err
			}
			for _, ref := range page {
				if !ref.Coded && strings.HasPrefix(ref.Key, transitionPrefix) && ref.Bucket == main {
					left = append(left, check.Violation{
						Kind: check.Misplaced,
						Op:   -1,
						By:   -1,
						Text: fmt.Sprintf(
							"%s has a standard reference of %q to block %v despite the transition rule",
							m.Name, ref.Key, ref.Hash),
					})
				}
			}
		}
	}
	return left, nil
}

// checkWithoutLastDomain cuts the power of the last zone, or of the last node if a zone has several replicas.
// All writes through the other nodes must then succeed, and all objects must be readable. The last zone has the
// fewest nodes, and is never the only one with an open port.
func (sim *simulation) checkWithoutLastDomain() error {
	config := &sim.plan.Config
	var survivors []int
	for i, m := range sim.w.Machines {
		if (config.Zones >= 3 && int(m.Zone[0]-'a') == config.Zones-1) ||
			(config.Zones < 3 && i == len(config.Nodes)-1) {
			sim.w.Crash(m)
		} else {
			survivors = append(survivors, i)
		}
	}
	if err := sim.w.Sched.Run(outageDetectionTime); err != nil {
		return err
	}
	return sim.checkAllServed(survivors)
}

// checkAllServed checks that all writes through the given nodes succeed, and that all objects are readable.
func (sim *simulation) checkAllServed(survivors []int) error {
	main, archive := sim.clientConfig(), sim.archiveClientConfig()
	main.Reachable, archive.Reachable = survivors, survivors
	return sim.w.Do(phaseTimeout, func(context.Context) error {
		workload.ReadBackAll(main)
		workload.Run(main, newWorkloadPlan(withNewIDs(sim.plan.Late)))
		workload.ReadBackAll(main) // runPhases requires all of these operations to succeed
		since, _ := workload.ReadBackAll(archive)
		sim.Violations = append(sim.Violations, check.Durable(&sim.archive, since)...)
		return nil
	})
}

// outageDetectionTime is the virtual time that nodes get to notice that their peers have lost power.
const outageDetectionTime = 15 * time.Second
