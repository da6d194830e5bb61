package campaign

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/sim/fault"
	"granary/sim/world"
)

const (
	// disturbanceStream is the random stream of drawDisturbances.
	disturbanceStream = 61

	// expeditedSpanMin is the shortest span within which "gc --now" frees data that would otherwise stay, because it
	// still waits for the requests of the last minute.
	expeditedSpanMin = 100 * time.Second
	// expeditedGCAge is the Config.GCAge of plans in which only "gc --now" frees data while the clients run.
	expeditedGCAge = 3 * time.Minute
	// dropWaitMax is the time for which an operator waits for a drained node to drop its rows.
	dropWaitMax = 20 * time.Second
	// firstRoundTime is the time after which a GC round has usually closed the timestamps of a plan's first requests.
	firstRoundTime = 15 * time.Second
)

// Operators holds the settings of a cluster that operator steps need.
type Operators struct {
	// SecondDisk gives every machine another disk, which can go offline.
	SecondDisk bool `json:"seconddisk,omitempty"`
	// PreviousLevel forms the cluster at the feature level of the previous release.
	PreviousLevel bool `json:"previouslevel,omitempty"`
}

func (x Operators) applyTo(o *world.Options) {
	if x.SecondDisk {
		o.ExtraDisks = max(o.ExtraDisks, 1)
	}
	if x.PreviousLevel {
		o.FeatureLevel = membership.LevelMin
	}
}

// drawSmallCluster draws one to three replicas on one to five nodes, and the timings of a short run.
func (p *Plan) drawSmallCluster(r *rand.Rand, stream func(uint64) *rand.Rand) {
	c := &p.Config
	c.Focused = true
	c.drawNodes(stream(1), false)
	c.Replicas = pick(r, []int{1, 1, 2, 3, 3})
	nodes := c.Replicas + pick(r, []int{0, 1, 1, 1, 2})
	c.Zones = min(c.Zones, nodes)
	c.Nodes, c.Gateways = nodeNames(nodes, c.Zones), nil
	if nodes > c.Replicas && r.IntN(3) == 0 {
		c.Gateways = c.Nodes[nodes-1:]
	}

	c.drawSimulatorSettings(stream(2))
	c.NoSync, c.PauseAntiEntropy = false, false
	c.drawTiming(r)
	c.Span = time.Duration(10+r.IntN(30)) * time.Second
	if r.IntN(10) == 0 {
		c.Span += expeditedSpanMin
	}
	c.GCAge, c.Settle = time.Duration(5+r.IntN(5))*time.Second, reconnectTime
	c.ClientTimeout = pick(r, []time.Duration{0, 3 * time.Second})
}

// drawDisturbances draws Faults for the cluster and the Span of p.Config, which must be set. As in other focused plans,
// it uses only a few kinds of fault and of operator step.
//
// Every acknowledged write must survive the result, on any number of nodes and replicas. No fault is permanent, and
// only one node loses data, or none if there is a single replica. Requests may fail until healAll has returned.
//
// It sets Config.Operators. It may also raise Config.Settle and, if the span is at least expeditedSpanMin,
// Config.GCAge, so it must be called after those have been drawn.
func (p *Plan) drawDisturbances(r *rand.Rand) {
	d := disturbanceDrawer{r: r, c: &p.Config, replicas: cmp.Or(p.Config.Replicas, 3)}
	d.storage = slices.DeleteFunc(slices.Clone(d.c.Nodes), func(n string) bool {
		return slices.Contains(d.c.Gateways, n)
	})
	d.victim = pick(r, d.storage)

	if r.IntN(4) > 0 {
		d.drawFaults()
	}
	restores := r.IntN(3) == 0 && len(d.storage) > 1
	if restores {
		d.drawRestores()
	}
	if r.IntN(3) == 0 {
		d.drawOfflineDisks()
	}
	// A layout change would usually prevent the restore of a single replica.
	changesLayout := r.IntN(4) > 0 || d.c.hasLongRequests()
	if changesLayout && len(d.c.Nodes) > d.replicas && !(restores && d.replicas == 1) {
		d.drawLayoutChanges()
	}
	if r.IntN(2) == 0 {
		d.drawRepairPauses()
	}
	if r.IntN(4) == 0 || d.c.Span >= expeditedSpanMin {
		d.drawExpeditedGC()
	}
	if r.IntN(6) == 0 {
		d.c.Operators.PreviousLevel = true
		d.add(fault.Event{At: d.drawUpTo(d.c.Span), Kind: fault.FinishUpgrade, On: "*", For: time.Second})
	}

	slices.SortStableFunc(d.events, func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) })
	p.Faults = d.events
}

// disturbanceDrawer is the state of drawDisturbances.
type disturbanceDrawer struct {
	r        *rand.Rand
	c        *Config
	replicas int
	storage  []string // the storage nodes, if all layout changes drawn so far succeed
	victim   string   // the only node that may lose data
	events   []fault.Event
}

func (d *disturbanceDrawer) add(e fault.Event) { d.events = append(d.events, e) }

// drawUpTo draws a positive number of milliseconds up to limit.
func (d *disturbanceDrawer) drawUpTo(limit time.Duration) time.Duration {
	return time.Duration(1+d.r.Int64N(max(1, limit.Milliseconds()))) * time.Millisecond
}

// drawFaults draws the faults of a focused plan, without its layout changes. In most plans it keeps only some, because
// migrations and single replicas make little progress under all of them.
func (d *disturbanceDrawer) drawFaults() {
	kinds := drawFaultKinds(d.r, d.c.hasNAT())
	if d.r.IntN(4) == 0 {
		kinds = append(kinds, pick(d.r, blockKinds))
	}
	kinds = slices.DeleteFunc(kinds, func(k fault.Kind) bool {
		return k == fault.LayoutChange || (k.Destructive() && d.replicas == 1) || (k.CutsPower() && d.c.NoSync)
	})
	if len(kinds) == 0 {
		return
	}
	if slices.Contains(kinds, fault.RowRot) {
		d.c.Settle = max(d.c.Settle, 2*time.Minute) // a node repairs one row at a time
	}

	t, err := d.c.buildTopology()
	if err != nil {
		panic(err) // unreachable: the values are drawn within bounds
	}
	scope := fault.Constraints{Topology: t, Length: d.c.Span}
	keptPercent := pick(d.r, []int{25, 50, 100})
	if d.c.hasLongRequests() { // few of them would survive
		keptPercent /= 5
	}
	for _, e := range fault.DrawFocusedPlan(d.r, scope, []string{d.victim}, kinds) {
		if d.r.IntN(100) < keptPercent {
			d.add(e)
		}
	}
}

// drawRestores draws the restore of a snapshot. A single replica can be restored only if it stores no bucket, which is
// unknown until the run, so every storage node then gets a step.
func (d *disturbanceDrawer) drawRestores() {
	nodes := []string{d.victim}
	if d.replicas == 1 {
		nodes = d.storage
	}
	for _, node := range nodes {
		d.add(fault.Event{
			At:   d.drawUpTo(d.c.Span / 2),
			Kind: fault.RestoreSnapshot,
			On:   node,
			For:  d.drawUpTo(d.c.Span / 2),
		})
	}
}

// drawOfflineDisks takes a disk offline on some nodes, at different times.
func (d *disturbanceDrawer) drawOfflineDisks() {
	d.c.Operators.SecondDisk = true
	for range 1 + d.r.IntN(3) {
		d.add(fault.Event{
			At:    d.drawUpTo(d.c.Span),
			Kind:  fault.OfflineDisk,
			On:    pick(d.r, d.storage),
			For:   d.drawUpTo(d.c.Span),
			Aimed: d.r.IntN(4) == 0,
		})
	}
}

// drawLayoutChanges draws one or two layout changes, and reverts most of them.
func (d *disturbanceDrawer) drawLayoutChanges() {
	at := d.c.Span/8 + d.drawUpTo(d.c.Span*5/8)
	if d.c.hasLongRequests() { // the migration should end before they do
		at = d.c.Span/4 + d.drawUpTo(d.c.Span/4)
	}
	for n := 0; n < 2 && at < d.c.Span; n++ {
		before, staging := slices.Clone(d.storage), 200*time.Millisecond+d.drawUpTo(time.Second)
		shrunk := d.drawLayoutChange(at, staging)
		if d.c.Operators.SecondDisk && d.r.IntN(2) == 0 {
			d.add(fault.Event{
				At:   at,
				Kind: fault.OfflineDisk,
				On:   shrunk,
				For:  pick(d.r, []time.Duration{d.c.Span, d.drawUpTo(d.c.Span)}),
			})
		}
		if d.r.IntN(8) == 0 || (at > firstRoundTime && d.r.IntN(2) == 0) {
			d.drawMigrationPause(at, shrunk)
		}

		// The reversal comes while the change is staged, at any time of the migration or after it, or in the drop.
		revert := fault.Event{At: at + staging, Kind: fault.RevertLayout, On: shrunk, For: time.Second}
		choices := 10
		if d.c.hasLongRequests() { // they should mostly end on other replicas than they began on
			choices = 30
		}
		switch choice := d.r.IntN(choices); {
		case choice == 0:
			revert.At = at + d.drawUpTo(staging)
		case choice < 3:
			revert.At += d.drawUpTo(d.c.Span / 3)
		case choice < 7:
			revert.Amount, revert.For = 1+d.r.Int64N(90), dropWaitMax
		default:
			at += staging + d.drawUpTo(d.c.Span)
			continue
		}
		d.add(revert)
		d.storage = before
		at = revert.At + d.c.Span/4 + d.drawUpTo(d.c.Span)
	}
}

// drawLayoutChange draws a change that is staged at the given time and applied after staging, and returns a node that
// loses partitions by it. The change adds a gateway to the storage nodes, drains or shrinks one, or does both. If
// there are enough gateways, it usually replaces all storage nodes instead.
func (d *disturbanceDrawer) drawLayoutChange(at, staging time.Duration) (shrunk string) {
	const fullGiB, smallGiB = 1024, 128
	assign := func(node string, capacity int64) {
		d.add(fault.Event{At: at, Kind: fault.LayoutChange, On: node, Amount: capacity, For: staging})
	}
	shrunk = pick(d.r, d.storage)
	gateways := slices.DeleteFunc(slices.Clone(d.c.Nodes), func(n string) bool { return slices.Contains(d.storage, n) })

	if len(gateways) > 1 && len(gateways) >= len(d.storage) && d.r.IntN(4) > 0 {
		for _, node := range gateways {
			assign(node, fullGiB)
		}
		for _, node := range d.storage {
			assign(node, 0)
		}
		d.storage = gateways
		return shrunk
	}

	grows := len(gateways) > 0 && (len(d.storage) == d.replicas || d.r.IntN(2) == 0)
	if grows {
		added := pick(d.r, gateways)
		assign(added, fullGiB)
		d.storage = append(d.storage, added)
	}
	switch {
	case d.r.IntN(4) > 0:
		assign(shrunk, 0)
		d.storage = slices.DeleteFunc(d.storage, func(n string) bool { return n == shrunk })
	case !grows:
		assign(shrunk, smallGiB)
	}
	return shrunk
}

// drawMigrationPause keeps the nodes that gain partitions from copying them for a while, as if they had many others to
// copy first.
func (d *disturbanceDrawer) drawMigrationPause(at time.Duration, shrunk string) {
	length := 2*time.Second + d.drawUpTo(d.c.Span-at)
	for _, node := range d.storage {
		if node != shrunk {
			d.add(fault.Event{At: at, Kind: fault.PauseRebalance, On: node, For: length})
		}
	}
}

// drawRepairPauses pauses anti-entropy on one node or on all, in half of the plans until they heal.
func (d *disturbanceDrawer) drawRepairPauses() {
	nodes := d.c.Nodes
	if d.r.IntN(3) == 0 {
		nodes = []string{pick(d.r, d.storage)}
	}
	at, length := d.drawUpTo(d.c.Span/4), pick(d.r, []time.Duration{d.c.Span, d.drawUpTo(d.c.Span)})
	for _, node := range nodes {
		d.add(fault.Event{At: at, Kind: fault.PauseRepair, On: node, For: length})
	}
}

// drawExpeditedGC draws "gc --now". In a short plan, it wakes the collectors and makes the orphan scan check every
// reference. In a long one, it also shortens the delays while requests rely on them.
func (d *disturbanceDrawer) drawExpeditedGC() {
	if d.c.Span >= expeditedSpanMin {
		d.c.GCAge = max(d.c.GCAge, expeditedGCAge)
	}
	for range 1 + d.r.IntN(2) {
		d.add(fault.Event{
			At:    d.drawUpTo(d.c.Span * 3 / 4),
			Kind:  fault.ExpediteGC,
			On:    "*",
			For:   time.Second,
			Aimed: d.r.IntN(4) == 0,
		})
	}
}
