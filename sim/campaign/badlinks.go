package campaign

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/netsim"
	"granary/sim/check"
	"granary/sim/internal/workload"
)

// A bad link is slow, lossy or shared, but alive. That is ordinary use and not a fault, so a plan without faults
// demands that every operation succeeds within workload.AttemptsMax attempts.

const (
	// linksTopic is the topic of the plans that have bad links and no faults.
	linksTopic = "links"
	// badLinksStream is the random stream of drawBadLinks and drawLinksTopic.
	badLinksStream = 1952
	// badLinksInterval is the mean number of plans with homes per plan of linksTopic. Among the focused plans with
	// homes, as many again have both bad links and faults.
	badLinksInterval = 8
	// badQueueMax is the most time that a round trip spends in the queues of links that count as alive.
	badQueueMax = 2 * time.Second
	// badLossMax is the highest loss of a link that counts as alive. Its queue may drop further packets.
	badLossMax = netsim.TotalLoss * 2 / 100
)

var linksRareStates = []string{"rpc: a slow link outlasted the usual silence"}

// LinkChange sets the state of a home's connection until its next change, or until the clients have finished.
type LinkChange struct {
	At   time.Duration   `json:"at"`   // from the start of the clients
	Home int             `json:"home"` // index into Config.Homes
	Kbit int             `json:"kbit"` // rate of the uplink
	Loss netsim.LossRate `json:"loss,omitempty"`
	// Uploads is the number of TCP uploads of other devices, which fill the queue.
	Uploads int `json:"uploads,omitempty"`
}

// drawBadLinks replaces some of the plans with homes by one of linksTopic, and adds bad links to some of the others.
func (p *Plan) drawBadLinks(o Options) {
	stream := func(part uint64) *rand.Rand { return rand.New(rand.NewPCG(p.Seed, part)) }
	// Other options ask for particular workloads or faults, which linksTopic lacks.
	flags := o.commandFlags()
	isWanted := flags == " -swarm" || flags == " -homes" || flags == " -homes -swarm"
	if !isWanted || len(p.Config.Homes) == 0 {
		return
	}

	r := stream(badLinksStream + 1)
	switch choice := r.IntN(badLinksInterval); {
	case choice == 0:
		*p = Plan{Seed: p.Seed, Mutants: p.Mutants, Flags: p.Flags, Config: Config{Topic: linksTopic}}
		p.drawLinksTopic(stream)
	case choice == 1 && p.Config.Focused:
		p.Config.drawLinkChanges(r)
	}
}

// drawLinksTopic fills in a plan with bad links, and with no more requests than the slowest of them can carry.
func (p *Plan) drawLinksTopic(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(badLinksStream)
	c.Focused, c.SafetyOnly = true, true
	c.drawNodes(stream(1), true)
	c.keepFewNodes(r, false)
	c.drawSimulatorSettings(stream(2))
	c.Buggify = false
	c.drawHomes(stream(homesStream))
	c.drawTiming(r)
	c.Span, c.ClientTimeout = time.Duration(60+r.IntN(60))*time.Second, time.Minute
	c.drawLinkChanges(r)

	const clients = 4
	p.Ops = workload.DrawPlan(r.Uint64(), workload.Options{
		Clients: clients,
		Ops:     60,
		Nodes:   len(c.Nodes),
		Span:    c.Span,
		Large:   -1,
		Keys:    8,
		SizeMax: pick(r, []int64{1 << 10, 8 << 10, 128 << 10}),
		Kinds:   append([]workload.Kind{workload.Range, workload.Copy}, lateKinds...),
	}).Ops
	if r.IntN(3) == 0 {
		p.Ops = append(p.Ops, workload.DrawConditionalOps(r, len(c.Nodes), c.Span, clients, firstConditionalOpID)...)
	}
}

// drawLinkChanges gives one home, or sometimes two, a long queue and a connection that keeps changing. The rates are
// low, which also makes the other uploads cheap to simulate.
func (c *Config) drawLinkChanges(r *rand.Rand) {
	homes := r.Perm(len(c.Homes))[:pick(r, []int{1, 1, 1, 2})]
	queues := len(homes) // on the longest round trip, which passes a relay twice
	if c.Homes[1].NAT && c.Homes[2].NAT && slices.Contains(homes, 0) {
		queues++
	}

	for _, home := range homes {
		c.Homes[home].Queue = badQueueMax / time.Duration(max(queues, pick(r, []int{1, 1, 1, 2, 3})))
		loss := pick(r, []netsim.LossRate{0, badLossMax / 4, badLossMax / 2, badLossMax})
		for at := time.Duration(0); at < c.Span; at += time.Second + time.Duration(r.Int64N(int64(c.Span/2))) {
			c.LinkChanges = append(c.LinkChanges, LinkChange{
				At:      at,
				Home:    home,
				Kbit:    pick(r, []int{1000, 1000, 2000, 5000}),
				Loss:    loss,
				Uploads: pick(r, []int{0, 1, 1, 1}),
			})
		}
	}
	slices.SortStableFunc(c.LinkChanges, func(a, b LinkChange) int { return cmp.Compare(a.At, b.At) })
}

// scheduleLinkChanges applies the plan's changes at their times, until the returned function restores all homes.
func (sim *simulation) scheduleLinkChanges() (restore func()) {
	c := &sim.plan.Config
	if len(c.LinkChanges) == 0 {
		return func() {}
	}
	states, isRestored := make([]LinkChange, len(c.Homes)), false
	for _, change := range c.LinkChanges {
		sim.w.Sched.After(change.At, func() {
			if !isRestored {
				sim.applyLinkChange(states, change)
			}
		})
	}
	return func() {
		isRestored = true
		for i, home := range c.Homes {
			sim.applyLinkChange(states, LinkChange{Home: i, Kbit: 1000 * home.Mbit})
		}
	}
}

// applyLinkChange applies a change to the network, and records it in states, which has an entry for each home.
func (sim *simulation) applyLinkChange(states []LinkChange, change LinkChange) {
	model, now := sim.w.Net.Model(), sim.w.Sched.Now()
	topology := model.Topology()
	zone := topology.Zones[change.Home]
	states[change.Home] = change

	// The uploads start afresh. The queue is a time, so it shrinks with the rate, unlike a modem's. The window of a
	// running upload would then overflow it for many round trips, with far more loss than badLossMax.
	err := errors.Join(model.SetCrossTraffic(now, zone.Name, netsim.CrossTraffic{Uploads: change.Uploads}),
		model.SetZoneRates(zone.Name, netsim.BitRate(change.Kbit)*1000, zone.Down))
	for i, other := range topology.Zones {
		if i == change.Home {
			continue
		}
		path := topology.Between
		path.Loss = max(change.Loss, states[i].Loss)
		err = errors.Join(err, model.SetLink(netsim.Link{From: zone.Name, To: other.Name, Path: path}),
			model.SetLink(netsim.Link{From: other.Name, To: zone.Name, Path: path}))
	}
	if err != nil {
		sim.w.Sched.Fail(err)
	}
}

// reportGiveUp implements workload.Config.OnGiveUp for the plans of linksTopic.
func (sim *simulation) reportGiveUp(op workload.Op, failures []string) {
	sim.report(check.FailedOnLivingLink, "operation %d (%d bytes) through %s, at %v: %s", op.ID, op.Size,
		sim.plan.Config.Nodes[op.Node], sim.w.Sched.Now()-sim.startedAt, strings.Join(failures, ", "))
}
