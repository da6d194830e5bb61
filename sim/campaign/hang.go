package campaign

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/lib/stall"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/workload"
	"granary/sim/world"
)

const (
	// hangTopic is the topic of the plans in which disks hang.
	hangTopic = "hang"
	// hangStream is the random stream of drawHangs.
	hangStream = 94
)

var hangRareStates = []string{"disk: a call hung", "a commit hung", "a hung disk returned", "waited for a block buffer",
	"requests succeeded despite a hung block disk", "requests succeeded despite a hung metadata disk"}

// drawHangs fills in a plan whose disks hang, both briefly and for longer than the nodes wait, among other faults. A
// third of the plans have an erasure code, with which a late write can differ from the file that it replaces.
func (p *Plan) drawHangs(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(hangStream)
	span := 2*stall.Timeout + time.Duration(r.IntN(20))*time.Second
	if r.IntN(3) == 0 {
		p.drawErasure(stream)
		p.Faults = slices.DeleteFunc(p.Faults, func(e fault.Event) bool { return e.For == 0 || r.IntN(2) == 0 })
		c.Span = span
		c.Victims = nil
		c.SafetyOnly = false
		p.drawErasureOps(stream(4))
	} else {
		p.drawSmallCluster(r, stream)
		c.Span = span
		p.drawFocusedOps(stream(4), workloadSet{objects: true, blocks: true})
		if r.IntN(2) == 0 {
			p.drawDisturbances(stream(disturbanceStream))
		}
		c.Operators.SecondDisk = c.Operators.SecondDisk || r.IntN(2) == 0
	}

	d := disturbanceDrawer{r: r, events: p.Faults}
	for range 1 + r.IntN(3) {
		d.add(fault.Event{
			At:    d.drawUpTo(span / 3),
			Kind:  pick(r, fault.Hangs()).Kind,
			On:    pick(r, c.Nodes),
			For:   stall.Timeout/2 + d.drawUpTo(stall.Timeout*3/2),
			Aimed: r.IntN(4) == 0,
		})
	}
	slices.SortStableFunc(d.events, func(a, b fault.Event) int { return cmp.Compare(a.At, b.At) })
	p.Faults = d.events
}

// checkLastingHang makes one disk of a healed cluster hang. Within a minute, every status must name it, and all
// requests that have an alternative must succeed. The disk must then return without a restart.
func (sim *simulation) checkLastingHang() error {
	if sim.plan.Config.Topic != hangTopic {
		return nil
	}
	r, c := sim.w.Sched.Rand("lasting hang"), sim.clientConfig()
	m, isMetadata := pick(r, sim.w.Machines), r.IntN(2) == 0
	name, isHung := m.DiskName(), &m.Disk.Hung
	if isMetadata {
		name, isHung = world.DataDir, &m.StoreHung
	}
	*isHung = true
	if err := scrubAndSettle(sim.w, time.Minute); err != nil { // an idle node would not commit anything
		return err
	}
	if err := sim.w.CheckHangReported(m, name); err != nil {
		return err
	}

	hasAlternative := cmp.Or(sim.plan.Config.Replicas, 3) >= 3
	if err := m.Node.CheckServing(); (isMetadata && err == nil) || (!isMetadata && hasAlternative && err != nil) {
		return fmt.Errorf("the readiness of %s while %s hangs: %v", m.Name, name, err)
	}
	if hasAlternative {
		for i, other := range sim.w.Machines {
			if other != m || !isMetadata {
				c.Reachable = append(c.Reachable, i)
			}
		}
		since := sim.History.Tick()
		err := sim.w.Do(phaseTimeout, func(context.Context) error {
			workload.Run(c, newWorkloadPlan(sim.plan.Late))
			return nil
		})
		if err != nil {
			return err
		}
		sim.Violations = append(sim.Violations, check.OpsSucceed(sim.History, since)...)
		sim.w.Env.Sometimes("requests succeeded despite a hung block disk", !isMetadata)
		sim.w.Env.Sometimes("requests succeeded despite a hung metadata disk", isMetadata)
	}

	*isHung = false
	if err := sim.w.Sched.Run(settleTime); err != nil {
		return err
	}
	return sim.w.CheckHangReported(m, "")
}
