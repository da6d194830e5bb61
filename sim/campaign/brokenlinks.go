package campaign

import (
	"math/rand/v2"
	"slices"

	"granary/sim/wire"
	"granary/sim/world"
)

// brokenLinksStream is the random stream that draws Config.BrokenLinks.
const brokenLinksStream = 152

// drawBrokenLinks sets BrokenLinks in a quarter of the plans that have more than three nodes and no other ending. It
// leaves out NAT, because a relay can bridge a broken link.
func (c *Config) drawBrokenLinks(r *rand.Rand) {
	hasOtherEnding := c.SafetyOnly || c.Disaster.isEnabled() || c.Topic != "" || c.Mail || c.AddressChange != ""
	c.BrokenLinks = r.IntN(4) == 0 && len(c.Nodes) > 3 && !hasOtherEnding && !c.hasNAT()
}

// checkBrokenLinks checks what the clients of a load balancer need from a healthy cluster in which two nodes lose their
// link, and a third then stops. Neither fault is healed.
func (sim *simulation) checkBrokenLinks() error {
	order := sim.runningNodes()
	if !sim.plan.Config.BrokenLinks || len(order) < 3 {
		return nil
	}
	r := sim.w.Sched.Rand("broken links")
	r.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	first := sim.w.Machines[order[0]]
	second := sim.w.Machines[order[1]]
	third := sim.w.Machines[order[2]]

	if err := sim.w.CheckFragileCodeRefused(first); err != nil { // this too needs more than three nodes
		return err
	}

	// If Buggify fails this request, the deletion fails too, and the read is skipped.
	const name = "recreated"
	if _, err := sim.w.SendS3(order[1], sim.key, wire.Request{Method: "PUT", Target: "/" + name}); err != nil {
		return err
	}
	if err := sim.w.Net.Model().Cut(first.Name, second.Name); err != nil {
		return err
	}
	if _, err := sim.w.CheckRecreatedBucket(sim.key, name, order[0], order[1]); err != nil {
		return err
	}

	stopped := []*world.Machine{third}
	for _, i := range order[3:] {
		if m := sim.w.Machines[i]; slices.Contains(sim.plan.Config.Gateways, m.Name) {
			stopped = append(stopped, m)
		}
	}
	for _, m := range stopped {
		sim.w.Kill(m)
	}
	if err := sim.w.AwaitReadiness(); err != nil {
		return err
	}
	return sim.w.CheckOfflineReported(first, stopped[len(stopped)-1])
}
