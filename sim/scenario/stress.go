package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/sim/internal/enumerate"
)

// The size of the search Stress, and of each of its cases.
const (
	stressCases = 1000
	stressKeys  = 16
	// A case has either a few rounds with all kinds of faults, or many short ones with little else than noise.
	faultRounds = 3
	noiseRounds = 8
	// One in so many cases instead has requests that arrive after their rows have been purged.
	lateCaseInterval = 10
)

// The methods of the RPCs that noise affects together.
const (
	paxosMethods   = "table.paxos"
	writeMethods   = "table.write,k2v."
	requestMethods = "table.paxos,table.write,table.fetch,table.list,k2v."
	repairMethods  = "table.compare,table.offer,table.pull"
)

// stressPlan draws one case of the search Stress. A case has several rounds, each with a load, noise and faults. As in
// swarm testing, it uses only some kinds of each, so that those occur often and others do not hide their effects.
type stressPlan struct {
	Setup
	rand    *rand.Rand
	actions []string

	faults []string // the verbs of the faults that this case uses
	// victims are the only replicas that lose their stores, so that all acknowledged writes must survive.
	victims string
	wiped   bool
	drained string
	// replacing is set if a store has been replaced in the current round.
	replacing bool
}

func drawStressCase(number uint64, replicas int) enumerate.Scenario {
	r := rand.New(rand.NewPCG(number, uint64(replicas)<<32))
	s := Setup{
		Replicas:       replicas,
		MoreKeys:       stressKeys - 1,
		Seed:           number + 1,
		ReadAfterWrite: r.IntN(6) == 0,
		Subject:        pick(r, append([]Subject{Object, Object, Object}, subjects...)),
	}
	s.State = pick(r, s.Subject.states())
	if replicas == ReplicasMax {
		s.MoreKeys /= 2 // or these cases would take most of the time
	}
	p := &stressPlan{Setup: s, rand: r}
	p.victims = p.drawNodes(s.replicaNames(), 1+r.IntN(s.lossesMax()))
	p.faults = p.drawSome([]string{"restart", "crash", "isolate", "stall", "lag", "wipe", "restore", "drain"})

	// Replicas can disagree on a lock only if their clocks differ.
	if s.Subject == Locked {
		p.add("lag " + p.drawNodes(s.replicaNames(), 1))
	}

	switch {
	case number%lateCaseInterval == lateCaseInterval-1:
		p.drawLateRequests()
	case replicas > 2 && r.IntN(2) == 0: // with two, every write needs both, so noise alone seldom makes them differ
		p.drawNoiseRounds()
	default:
		p.drawFaultRounds()
	}
	if r.IntN(4) > 0 {
		p.add(heal)
	}
	return s.scenario(p.actions...)
}

func (p *stressPlan) add(actions ...string) { p.actions = append(p.actions, actions...) }

func (p *stressPlan) wait(d time.Duration) {
	p.add(fmt.Sprint("wait ", d.Truncate(time.Millisecond)+time.Millisecond))
}

// drawSome returns about half of the choices, and at least one.
func (p *stressPlan) drawSome(choices []string) []string {
	kept := pick(p.rand, choices)
	return slices.DeleteFunc(choices, func(c string) bool { return c != kept && p.rand.IntN(2) == 0 })
}

// drawNodes returns n of the nodes, in alphabetical order.
func (p *stressPlan) drawNodes(nodes string, n int) string {
	for len(nodes) > n {
		i := p.rand.IntN(len(nodes))
		nodes = nodes[:i] + nodes[i+1:]
	}
	return nodes
}

func (p *stressPlan) drawLoad(spanMin, spanMax time.Duration) load {
	requests := append(p.drawSome(p.allRequests()), create, create, remove, pick(p.rand, []string{put, del}))
	return load{requests: requests, span: logUniform(p.rand, spanMin, spanMax).Round(time.Millisecond)}
}

// drawNoiseRounds adds loads that follow each other closely, each under other noise.
func (p *stressPlan) drawNoiseRounds() {
	if p.rand.IntN(2) == 0 { // replicas that have missed a write stay behind
		p.add(noiseRule{
			loses:   true,
			percent: 100,
			kind:    "requests",
			methods: repairMethods,
			from:    p.allNames(),
			to:      p.allNames(),
		}.String())
	}
	base := slices.Clone(p.actions)
	for range noiseRounds {
		p.add(p.drawRequestNoise(false).String(), p.drawRequestNoise(true).String())
		if p.rand.IntN(2) == 0 {
			p.add(p.drawRequestNoise(p.rand.IntN(2) == 0).String())
		}
		l := p.drawLoad(200*time.Millisecond, time.Second)
		p.add(l.String())
		p.wait(l.span + requestPause)
		p.add(calm)
		p.add(base...)
	}
}

// drawLateRequests adds a load whose requests are in part delayed until all keys have been deleted and purged.
func (p *stressPlan) drawLateRequests() {
	// The method k2v.write is exempt, because a copy that is this late counts as another write; see the known limits in
	// core/store/k2v/DESIGN.md.
	late := noiseRule{
		percent: pick(p.rand, []int{20, 50}),
		kind:    "requests",
		delay:   lateDelayMax,
		methods: pick(p.rand, []string{paxosMethods, paxosMethods + ",table.write,k2v.merge",
			"table.,k2v.merge,cluster.gossip"}),
		from: p.allNames(),
		to:   p.drawNodes(p.replicaNames(), 1+p.rand.IntN(2)),
	}
	l := p.drawLoad(200*time.Millisecond, time.Second)
	p.add(late.String(), p.drawRequestNoise(false).String(), l.String())

	// The noise continues while the replicas recover the pending writes, so that their requests are delayed too.
	p.wait(l.span + logUniform(p.rand, requestPause, delayMax))
	p.add(heal, clearKeys, waitPurge)

	// The late requests find the rows missing or created again, and perhaps another store or layout.
	for range p.rand.IntN(3) {
		p.drawFault()
	}
	if p.rand.IntN(2) == 0 {
		p.add(p.drawLoad(time.Second, lateDelayMax).String())
	}
}

// drawFaultRounds adds loads with noise, and with faults before and during each load.
func (p *stressPlan) drawFaultRounds() {
	for round := range faultRounds {
		if round > 0 {
			p.drawInterlude()
		}
		if p.Subject != Item && p.rand.IntN(3) == 0 { // the changes must then survive the faults in the feed
			p.add(refuseEvents)
		}
		loss := p.drawRequestNoise(false)
		if loss.per == "link" && p.rand.IntN(2) == 0 {
			loss.spell = time.Minute // a partial partition
		}
		p.add(loss.String())
		for range p.rand.IntN(3) {
			p.add(p.drawNoise().String())
		}
		if p.rand.IntN(2) == 0 {
			p.drawFault()
		}

		// A short load puts all keys in the middle of a write at once. A long one covers the phases of a migration.
		l := p.drawLoad(20*time.Millisecond, 8*time.Second)
		p.add(l.String())
		p.wait(time.Duration(p.rand.Int64N(int64(min(l.span, time.Second) + 20*linkDelay))))
		if slices.Contains(p.faults, "restore") && p.rand.IntN(faultRounds) >= round {
			p.add("image " + p.victims)
		}
		for range p.rand.IntN(3) {
			p.drawFault()
		}
		p.wait(l.span + logUniform(p.rand, 200*time.Millisecond, delayMax))

		// A replaced store gets in sync some time later, and its first answers matter most.
		if p.replacing && p.rand.IntN(2) == 0 {
			p.add(load{requests: []string{p.singleRead()}, span: outageTime}.String())
			p.wait(outageTime)
		}
		p.replacing = false
	}
}

// drawInterlude adds repairs between two rounds, and sometimes lets all that has been written be deleted and purged.
func (p *stressPlan) drawInterlude() {
	switch p.rand.IntN(7) {
	case 0:
		p.add(calm)
	case 1:
		p.add(heal)
	case 2:
		p.add(calm, waitPurge, heal)
	case 3: // one replica fails when the others are about to purge, and keeps its tombstones
		p.add(heal, clearKeys)
		p.wait(3 * gcConfig.WriteMax)
		p.add("crash " + p.drawNodes(p.replicaNames(), 1))
		p.wait(gcConfig.ReadMax + 2*gcConfig.Interval)
	default:
		p.add(heal, clearKeys, waitPurge)
		if !slices.Contains(p.faults, "restore") || p.rand.IntN(3) == 0 {
			return
		}

		// An image now differs most from the present. After an outage, all of a node's background jobs are due at once.
		p.drawRestore()
		if p.rand.IntN(2) == 0 {
			p.add("isolate " + p.victims)
			p.wait(outageTime)
			p.add(heal)
			p.wait(logUniform(p.rand, time.Second, outageTime))
		}
	}
}

func (p *stressPlan) drawRestore() {
	p.replacing = true
	p.add(pick(p.rand, []string{"restore ", "restore ", "reload "}) + p.victims)
}

func (p *stressPlan) drawFault() {
	switch verb, node := pick(p.rand, p.faults), p.drawNodes(p.replicaNames(), 1); {
	case verb == "restore":
		p.drawRestore()
	case verb == "wipe" && p.wiped:
		p.add("restart " + p.victims)
	case verb == "wipe":
		p.wiped, p.replacing = true, true
		p.add("wipe " + p.victims)
	case verb == "drain" && p.drained != "":
		p.add("grow " + p.drained)
	case verb == "drain":
		p.drained = node
		p.add(pick(p.rand, []string{"drain ", "shrink "}) + node)
	default:
		p.add(verb + " " + node)
	}
}

// drawRequestNoise returns a rule that loses or delays some messages of requests, so that most quorums still form.
func (p *stressPlan) drawRequestNoise(delays bool) noiseRule {
	r := p.rand
	n := noiseRule{
		percent: pick(r, []int{20, 30, 40}),
		kind:    pick(r, []string{"requests", "replies", "messages"}),
		methods: pick(r, []string{paxosMethods, paxosMethods + "," + writeMethods, requestMethods}),
		from:    p.allNames(),
		to:      p.allNames(),
		loses:   !delays,
	}
	if n.kind == "messages" {
		n.percent = n.percent * 2 / 3 // a call has two
	}
	if delays || r.IntN(2) == 0 {
		n.delay = pick(r, []time.Duration{50 * time.Millisecond, 300 * time.Millisecond, time.Second, time.Second,
			delayMax})
	}

	// Independent faults seldom hide all phases of one write from a replica, or stop a coordinator for a while.
	if r.IntN(3) > 0 {
		n.per, n.spell = pick(r, spellScopes), logUniform(r, 4*linkDelay, time.Second).Round(time.Millisecond)
	}
	if n.per == "caller" && !delays {
		n.per = "link"
	}
	return n
}

// drawNoise returns a rule for requests, or one that obstructs the background work of one node or of all.
func (p *stressPlan) drawNoise() noiseRule {
	r := p.rand
	n := p.drawRequestNoise(r.IntN(2) == 0)
	if r.IntN(3) == 0 {
		return n
	}

	n.percent = pick(r, []int{50, 80, 100})
	n.per = ""
	n.spell = 0
	n.methods = pick(r, []string{writeMethods, repairMethods, "table.gc_,table.resolve_pending", "cluster.gossip",
		"table.,k2v."})
	switch {
	case r.IntN(3) == 0:
		n.from = p.drawNodes(n.from, 1)
	case r.IntN(2) == 0 || strings.Contains(n.methods, "k2v."):
		n.to = p.drawNodes(n.to, 1)
	}
	return n
}
