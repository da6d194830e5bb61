package campaign

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/sim/fault"
	"granary/sim/internal/workload/messages"
)

// mailSpan is the virtual duration of the phase with mail clients and faults, and mailSteps is the number of
// client steps in it.
const (
	mailSpan  = 20 * time.Second
	mailSteps = 80
)

// mailAccessStream is the random stream that decides how mail servers reach the replicas: through a gateway, or
// through a proxy that repeats requests.
const mailAccessStream = 12

// mailFormatStream is the random stream that decides the format of the account.
const mailFormatStream = 13

// drawMailFormat gives half of the plans format 2, a quarter format 1, and the others an upgrade during the faults.
// A format other than 0 replaces that choice.
func (c *Config) drawMailFormat(r *rand.Rand, format int, span time.Duration) {
	const upgrade = -1
	format = cmp.Or(format, []int{1, upgrade, 2, 2}[r.IntN(4)])
	c.MailFormat2 = format != 1
	if format == upgrade {
		c.MailUpgradeAt = span/8 + time.Duration(r.Int64N(int64(span/2)))
	}
}

// drawMail draws a plan with three zones, a mail server on every node, and mail clients.
func (p *Plan) drawMail(stream func(uint64) *rand.Rand, o Options) {
	c, span := &p.Config, cmp.Or(o.Span, mailSpan)
	c.drawNodes(stream(1), false)
	c.drawSimulatorSettings(stream(2))
	c.drawGCAge(stream(7), o.FastGC)
	r := stream(10)
	c.Mail = true
	c.Zones = 3
	c.Nodes = []string{"a1", "b1", "c1"}
	c.Gateways = nil
	if r.IntN(6) == 0 {
		c.Nodes = append(c.Nodes, "a2")
	}
	// Unlike a storage node, a gateway survives the replica to which it has sent a write, and then tries another.
	access := stream(mailAccessStream)
	if access.IntN(3) == 0 {
		c.Nodes, c.Gateways = append(c.Nodes, "b2"), []string{"b2"}
	}
	c.drawMailFormat(stream(mailFormatStream), o.MailFormat, span)
	c.Buggify = r.IntN(3) > 0
	c.NoSync = false
	c.PauseAntiEntropy = o.PauseAntiEntropy
	p.Mail = messages.DrawSteps(stream(11), cmp.Or(o.Ops, mailSteps), len(c.Nodes), span)
	if o.NoFaults {
		return
	}
	t, err := c.buildTopology()
	if err != nil {
		panic(err) // unreachable: the values are drawn within bounds
	}
	c.MailFaults = []int{0, 5, 15, 40}[r.IntN(4)]
	c.MailRepeats = []int{0, 0, 50, 300}[access.IntN(4)]
	scope := fault.Constraints{Topology: t, Length: span, Always: o.Always}
	p.Faults = fault.DrawPlan(r, scope, scope.DrawVictims(r))
}

// runMail runs the mail clients of a plan one simulated day at a time, and then checks the final state of the
// mailboxes. The plan's faults occur on the first day.
func (sim *simulation) runMail() error {
	clients, err := messages.Start(messages.Config{
		World:       sim.w,
		Steps:       sim.plan.Mail,
		Faults:      sim.plan.Config.MailFaults,
		Repeats:     sim.plan.Config.MailRepeats,
		History:     sim.Mail,
		SlowCommits: sim.plan.Config.MailSlowCommits,
		Format2:     sim.plan.Config.MailFormat2,
		UpgradeAt:   sim.plan.Config.MailUpgradeAt,
	})
	if err != nil {
		return fmt.Errorf("add the user: %w", err)
	}
	sim.startedAt = sim.w.Sched.Now()
	sim.faults = sim.w.InjectFaults(sim.plan.Faults)
	sim.Faults = sim.faults.Counts()
	for _, day := range clients.Days() {
		if err := sim.pauseUntil(sim.startedAt + time.Duration(day)*24*time.Hour); err != nil {
			return err
		}
		if err := clients.RunDay(day); err != nil {
			return fmt.Errorf("workload of day %d: %w", day, err)
		}
		if err := sim.healAll(); err != nil {
			return err
		}
	}
	if sim.Faults[fault.RowRot] > 0 { // a node fails all requests while its copy of the access key is corrupted
		if err := scrubAndSettle(sim.w, settleTime); err != nil {
			return err
		}
	}
	if sim.Violations, err = clients.Verify(); err != nil {
		return fmt.Errorf("after everything was healed: %w", err)
	}
	return nil
}

// pauseUntil pauses all machines until the given virtual time, which is almost free to simulate. Their mail
// servers resume with long-outdated views and sessions.
func (sim *simulation) pauseUntil(until time.Duration) error {
	if until <= sim.w.Sched.Now() {
		return nil
	}
	return sim.w.SkipTime(until - sim.w.Sched.Now())
}
