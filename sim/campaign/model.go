package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/model/generator"
	"granary/sim/world"
)

const (
	// modelTopic is the name of the topic whose requests are checked against the reference model.
	modelTopic = "model"
	// modelStream is the random stream of its cluster.
	modelStream = 62
	// modelBlockSize is the size of a block in its plans. It is small, so that objects with several blocks are cheap.
	modelBlockSize = 16 << 10
	// modelPartSizeMin is the minimum size of a part, which is small for the same reason.
	modelPartSizeMin = modelBlockSize / 2
)

// modelRareStates lists the rare states that the fixed seeds of the model topic must reach.
var modelRareStates = []string{"a newer layout interrupted a drop", "an offline disk returned",
	"an operator expedited garbage collection", "an operator finished an upgrade", "an operator reverted a layout",
	"a snapshot was restored", "rows had read errors", "a streamed copy referred to a block of its source"}

// drawModel fills in a plan in which generated requests meet faults and the steps of operators.
func (p *Plan) drawModel(stream func(uint64) *rand.Rand) {
	p.drawModelCluster(stream)
	p.Config.drawLongRequests(stream(longRequestsStream))
	p.drawDisturbances(stream(disturbanceStream))
	r, scale := stream(4), 1
	switch r.IntN(6) {
	case 0, 1, 2:
		// Late calls make a race between two requests likely to go wrong, so it pays to have more races. A step costs
		// much less than starting a cluster and letting it settle.
		p.Config.drawLateCalls(r)
		scale = 2
	case 3:
		p.Config.SlowNode, p.Config.SlowCommit = pick(r, p.Config.Nodes), time.Duration(1+r.IntN(300))*time.Millisecond
	}
	o := generator.Options{Steps: 160 * scale, Scale: scale}
	if p.Config.hasLongRequests() {
		o = generator.Options{Steps: 80, LongRequests: longRequestCount}
	}
	o.MultipartMoves = 3
	p.drawSteps(r, o)
	p.drawStalledUpload(r)
}

// drawStalledUpload adds an upload if the plan pauses a migration. It begins with the plan, so that garbage collection
// can overtake it, and ends during the pause.
func (p *Plan) drawStalledUpload(r *rand.Rand) {
	i := slices.IndexFunc(p.Faults, func(e fault.Event) bool { return e.Kind == fault.PauseRebalance })
	if i < 0 {
		return
	}
	id := len(p.Steps) + 1
	p.Steps = append(p.Steps, generator.Step{
		ID:     id,
		Lane:   id,
		Node:   r.IntN(len(p.Config.Nodes)),
		Kind:   model.PutObject,
		Bucket: p.Steps[0].Bucket,
		Key:    "stalled/a",
		Size:   3 * modelBlockSize,
		Stall:  p.Faults[i].At + p.Faults[i].For*3/4,
	})
}

// drawCalmModel fills in a plan of the model topic that has many requests and no faults. In half of these plans the
// requests run one at a time.
func (p *Plan) drawCalmModel(stream func(uint64) *rand.Rand) {
	p.drawModelCluster(stream)
	p.Config.Buggify, p.Config.TinyLimits = false, false // with tiny limits, this many keys take too long
	r := stream(4)
	p.drawSteps(r, generator.Options{Steps: 1000, Sequential: r.IntN(2) == 0})
}

func (p *Plan) drawModelCluster(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(modelStream)
	p.drawSmallCluster(r, stream)
	c.TinyLimits, c.SafetyOnly = r.IntN(3) > 0, r.IntN(2) == 0
	c.Level = pick(r, []check.ConsistencyLevel{"", "", "", "", check.Monotonic, check.ReadAfterWrite})
	if r.IntN(4) == 0 { // on a LAN, a client's next request can overtake the replication of a write
		c.Delay = time.Duration(100+r.IntN(400)) * time.Microsecond
		c.Jitter = time.Duration(r.Int64N(int64(c.Delay)))
	}
	if r.IntN(4) == 0 { // otherwise no upload may last as long as a change of a bucket's settings takes to spread
		c.GCAge = time.Minute
	}
}

// drawSteps draws the plan's steps, after it has added the cluster's timings to the options.
func (p *Plan) drawSteps(r *rand.Rand, o generator.Options) {
	c := &p.Config
	o.Span = c.Span
	o.RoundTrip = 2*c.Delay + c.CommitLatency
	o.BlockSize = modelBlockSize
	o.PartSizeMin = modelPartSizeMin
	p.Steps = generator.Draw(r, o)
}

// applyModelTo sets the options of a world that runs generated steps.
func (p *Plan) applyModelTo(o *world.Options) {
	if p.Config.Topic == modelTopic {
		o.BlockSize = modelBlockSize
		o.PartSizeMin = modelPartSizeMin
		o.LifecycleDay = shortDay
	}
}

// runModel runs a plan of the model topic.
func (sim *simulation) runModel() error {
	c := &sim.plan.Config
	owner, err := sim.w.CreateOwner()
	if err != nil {
		return fmt.Errorf("create an access key: %w", err)
	}
	*sim.Model = checker.History{
		Level:         c.Level,
		RepeatsWrites: c.Operators.PreviousLevel,
		Replicas:      c.Replicas,
		Day:           shortDay.Duration(),
		GCDelay:       min(c.GCAge, time.Minute), // "gc --now" waits for a minute
		PartSizeMin:   modelPartSizeMin,
		ClockError:    sim.plan.clockErrorMax(),
		Faultless:     len(sim.plan.Faults) == 0 && !c.Buggify && c.SlowNode == "" && !c.delaysCalls(),
	}
	sim.Model.Destructive = slices.ContainsFunc(sim.plan.Faults,
		func(e fault.Event) bool { return e.Kind.Destructive() })
	clients := sim.w.NewClients()
	clients.Delay = min(clients.Delay, c.Delay)
	d := driver.New(clients, owner, sim.Model)
	d.WebhookURL = sim.serveModelWebhook()
	runPhase := func(phase func()) error {
		return sim.w.Do(2*phaseTimeout, func(context.Context) error { phase(); return nil })
	}
	if err := runPhase(func() { d.SetUp(sim.plan.Steps) }); err != nil {
		return fmt.Errorf("set up the buckets: %w", err)
	}

	held := world.HeldBy(sim.Model)
	watcher := sim.w.WatchDestruction(held)
	defer func() { sim.Violations = append(watcher.Violations, sim.Violations...) }() // usually the cause of others
	sim.startedAt, sim.faults = sim.w.Sched.Now(), sim.w.InjectFaults(sim.plan.Faults)
	sim.w.Sched.After(c.Span, sim.faults.HealTemporary)
	timeout, limit := clients.Timeout, c.Span+workloadGrace
	if sim.Model.Faultless {
		limit = phaseTimeout
	} else if c.ClientTimeout > 0 {
		clients.Timeout = c.ClientTimeout
	}
	clients.Silent = c.Silent > 0
	sim.slowDownCommits(c.SlowCommit)
	sim.calls.random = sim.w.Sched.Rand("late calls")
	if c.hasLongRequests() { // copies that are still running then finish before their clients give up
		sim.w.Sched.After(limit, func() { sim.calls.referenceDelayMax = 0 })
	}
	err = runPhase(func() { d.Run(sim.plan.Steps, limit) })
	sim.slowDownCommits(0)
	sim.calls.random = nil
	sim.Faults, clients.Timeout = sim.faults.Counts(), timeout
	if err != nil {
		return fmt.Errorf("workload: %w", err)
	}

	// The history is checked even if the cluster gets stuck, because a wrong response is the better clue.
	defer sim.checkAgainstModel()
	if c.SafetyOnly {
		sim.faults.HealAll()
		return runPhase(func() { clients.Sleep(restartTime); d.ReadBack() })
	}
	if err := sim.settleModel(held); err != nil {
		return err
	}
	var unanswered error
	err = runPhase(func() { unanswered = d.Verify() })
	if err != nil || unanswered != nil {
		return errors.Join(err, unanswered)
	}
	return sim.checkIntegrity()
}

// serveModelWebhook starts a flaky webhook that records events in the history, and returns its URL.
func (sim *simulation) serveModelWebhook() string {
	sim.Model.Events = check.EventLog{}
	sim.Model.LosesReplicas = slices.ContainsFunc(sim.plan.Faults, func(e fault.Event) bool {
		return destroysRows[e.Kind] || e.Kind == fault.RestoreSnapshot || e.Kind == fault.LayoutChange
	})
	sim.webhook = flakyWebhook{random: sim.w.Sched.Rand("webhook"), events: sim.Model.Events}
	sim.w.Outside[privateWebhookHost] = &sim.webhook
	return "http://" + privateWebhookHost + "/"
}

// workloadGrace is the time after the faults have healed in which lanes that were held up may still start steps.
const workloadGrace = 10 * time.Second

func (sim *simulation) slowDownCommits(delay time.Duration) {
	for _, m := range sim.w.Machines {
		if m.Name == sim.plan.Config.SlowNode {
			m.SyncDelay = delay
		}
	}
}

// clockErrorMax returns the largest error that the plan's faults give any clock, plus the ten seconds by which a node's
// timestamps may run ahead after a crash.
func (p *Plan) clockErrorMax() (worst time.Duration) {
	if len(p.Faults) == 0 {
		return time.Second // dates have no fractions
	}
	var paused time.Duration
	for _, e := range p.Faults {
		if e.Kind == fault.VMPause {
			paused += e.For
		}
		if e.Kind == fault.ClockSkew || e.Kind == fault.ClockJumps {
			worst = max(worst, time.Duration(e.Amount).Abs())
		}
	}
	return worst + paused + 10*time.Second
}

// settleModel ends the faults, and checks the replicas before any read can repair them.
func (sim *simulation) settleModel(held func() []world.HeldVersion) error {
	sim.webhook.healed = true
	if err := sim.healAll(); err != nil {
		return err
	}
	if sim.Model.Destructive {
		if err := scrubAndSettle(sim.w, sim.settleDuration()); err != nil {
			return err
		}
	}
	if sim.Faults[fault.ReadErrors] > 0 {
		if err := sim.w.Sched.Run(readErrorRecoveryTime); err != nil {
			return err
		}
	}
	left, err := sim.w.AwaitReplicas(held)
	sim.Violations = append(sim.Violations, left...)
	return err
}

func (sim *simulation) checkAgainstModel() {
	result := checker.Check(sim.Model)
	sim.Violations = append(sim.Violations, result.Violations...)
	sim.Unknown += result.Undecided
}
