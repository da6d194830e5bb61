package testbed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/rt"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/internal/enumerate"
	"granary/sim/internal/trace"
	"granary/sim/machine"
)

const (
	scenarioKey = "key"
	// stepPause is the longest time for which a request delays the next step. It is also the time that a node gets to
	// reconnect, and that the last messages of a request get to arrive.
	stepPause = time.Second
	// scenarioTimeout bounds the virtual time of a scenario. Only waits can reach it, because requests time out.
	scenarioTimeout = 30 * 24 * time.Hour
)

// nodeVerbs are the steps whose argument is a node.
var nodeVerbs = []string{"get", "put", "delete", "crash", "isolate", "restart", "wipe"}

// ScenarioResult is the outcome of one scenario of an Enumeration.
type ScenarioResult struct {
	Scenario   string         // the text for Enumeration.Replay
	History    *check.History // includes the final requests
	Violations []check.Violation
	// Err is set if the enumeration or the scenario is invalid, if the message of a step never arrived, if the checker
	// reached no verdict, or if the store panicked or violated an rt.Env.Always.
	Err error

	messages []enumerate.Message // those at which a step can be placed
	end      time.Duration       // virtual time at which the run ended
}

// Failed reports whether the run ended with an error or a violation.
func (r *ScenarioResult) Failed() bool { return r.Err != nil || len(r.Violations) > 0 }

// String returns the scenario, followed by the error, the violations and the history.
func (r *ScenarioResult) String() string {
	lines := []string{r.Scenario, ""}
	if r.Err != nil {
		lines = append(lines, r.Err.Error())
	}
	for _, v := range r.Violations {
		lines = append(lines, v.String())
	}
	for _, op := range r.History.FormatKeyOps(scenarioKey) {
		lines = append(lines, "  "+op)
	}
	return strings.Join(lines, "\n")
}

func (e Enumeration) replay(text string, recorder *explore.Recorder) *ScenarioResult {
	e = e.withDefaults()
	s, err := enumerate.Parse(text)
	if err = cmp.Or(err, e.validate(), e.validateSteps(s.Steps)); err != nil {
		return &ScenarioResult{Scenario: text, History: &check.History{}, Err: err}
	}
	return e.run(s, recorder)
}

func (e Enumeration) validateSteps(steps []enumerate.Step) (err error) {
	for _, step := range steps {
		err = errors.Join(err, e.validateAction(step.Action))
	}
	return err
}

func (e Enumeration) validateAction(action string) error {
	switch verb, argument, _ := strings.Cut(action, " "); {
	case slices.Contains(nodeVerbs, verb):
		if !slices.ContainsFunc(e.Topology.Nodes, func(n netsim.Node) bool { return n.Name == argument }) {
			return fmt.Errorf("step %q: the topology has no node %q", action, argument)
		}
	case verb == "wait":
		if d, err := time.ParseDuration(argument); err != nil || d <= 0 {
			return fmt.Errorf("step %q: want a positive duration, such as 5s", action)
		}
	case action != "heal" && action != enumerate.Release && !needsMessage(action):
		return fmt.Errorf("there is no step %q; see testbed.Enumeration", action)
	}
	return nil
}

// run executes a scenario with valid steps. The enumeration must have its defaults.
func (e Enumeration) run(s enumerate.Scenario, recorder *explore.Recorder) *ScenarioResult {
	r := &ScenarioResult{Scenario: s.String(), History: &check.History{}}
	r.Err = e.simulate(s, recorder, r)
	return r
}

// simulate runs s and fills in r.
func (e Enumeration) simulate(s enumerate.Scenario, recorder *explore.Recorder, r *ScenarioResult) error {
	digits, hasSeed := strings.CutPrefix(s.Setup, "seed ")
	seed, err := strconv.ParseUint(digits, 10, 64)
	if !hasSeed || err != nil {
		return fmt.Errorf(`the scenario begins with %q; want a line such as "seed 0"`, s.Setup)
	}
	run := &scenarioRun{}
	run.Cluster, err = NewCluster(Config{
		Seed:      seed,
		Topology:  e.Topology,
		Recorder:  recorder,
		intercept: run.interceptCall,
	}, e.Open)
	if err != nil {
		return err
	}
	defer run.Close()
	run.player = enumerate.NewPlayer(run.Cluster.Cluster, s.Steps, run.perform)

	var healedAt int64
	err = run.Do(scenarioTimeout, func(ctx context.Context) error {
		run.sleep(ctx, e.Warmup)
		run.playSteps(ctx)
		run.heal()
		run.sleep(ctx, e.Recovery)
		healedAt = run.History.Tick()
		run.sendFinalRequests()
		return nil
	})
	*r.History = run.History
	r.messages = run.player.Messages()
	r.end = run.Sched.Now()
	if err != nil {
		return err
	}

	var undecided int
	if r.Violations, undecided, err = checkHistory(r.History, e.Check, healedAt); err == nil && undecided > 0 {
		err = errors.New("the checker reached no verdict")
	}
	// Otherwise a regression test would silently stop testing its fault when the protocol's messages change.
	for _, step := range (enumerate.Result{Scenario: s, Messages: r.messages}).Unreached() {
		err = errors.Join(err, fmt.Errorf("step %q did not happen, because its message never arrived", step))
	}
	return err
}

// scenarioRun is the state of one execution of a scenario.
type scenarioRun struct {
	*Cluster
	player    *enumerate.Player // nil while the cluster boots
	lastValue check.ValueID
	pending   int // requests in progress
}

func (r *scenarioRun) interceptCall(ctx context.Context, from, to *machine.Machine, method string,
	handle func(context.Context) error) error {
	if r.player == nil || method == trace.KeepAliveMethod {
		return handle(ctx)
	}
	return r.player.Intercept(ctx, from, to, method, handle)
}

// playSteps performs the steps, and returns when they and their requests have ended.
func (r *scenarioRun) playSteps(ctx context.Context) {
	r.player.Play(ctx)
	r.awaitRequests(ctx)

	// Messages that follow the last response are still in flight, and a step may be placed at one of them.
	r.sleep(ctx, stepPause)
	r.awaitRequests(ctx)
	r.player.Stop()
}

// awaitRequests waits until no request and no placed step is in progress.
func (r *scenarioRun) awaitRequests(ctx context.Context) {
	for r.player.AwaitPlacedSteps(); r.pending > 0; r.player.AwaitPlacedSteps() {
		r.sleep(ctx, stepPause/10)
	}
}

// perform executes an action that validateAction has accepted.
func (r *scenarioRun) perform(ctx context.Context, action string) {
	verb, argument, _ := strings.Cut(action, " ")
	m := r.MachineNamed(argument)
	r.Env.Info("step: " + action)
	switch verb {
	case "get":
		r.startRequest(ctx, func() { r.Get(m.Name, scenarioKey) })
	case "put":
		r.startRequest(ctx, func() { r.putNextValue(m) })
	case "delete":
		r.startRequest(ctx, func() { r.Delete(m.Name, scenarioKey) })
	case "crash":
		r.crash(ctx, m)
	case "isolate":
		r.Sched.Fail(r.Net.Model().Isolate(m.Name))
	case "restart", "wipe":
		r.crash(ctx, m)
		if verb == "wipe" {
			r.LoseStore(m)
		}
		r.BootIfDown(m)
		r.sleep(ctx, stepPause)
	case "heal":
		r.heal()
		r.sleep(ctx, stepPause)
	case "wait":
		d, _ := time.ParseDuration(argument)
		r.sleep(ctx, d)
	}
}

// startRequest runs send in its own task, and waits until it returns or for at most stepPause. A request that a fault
// blocks therefore overlaps the next steps.
func (r *scenarioRun) startRequest(ctx context.Context, send func()) {
	done := rt.NewFuture[empty](r.Env)
	r.pending++
	r.Env.Go("client", func() {
		send()
		r.pending--
		done.Set(empty{}, nil)
	})
	ctx, cancel := r.Env.WithTimeout(ctx, stepPause)
	defer cancel()
	_, _ = done.Get(ctx) // the history records the outcome
}

func (r *scenarioRun) putNextValue(m *machine.Machine) {
	r.lastValue++
	r.Put(m.Name, scenarioKey, r.lastValue)
}

// crash cuts the power of a machine, and waits for its requests in flight. If the step is placed at one of its calls,
// the player discards those that arrive meanwhile, so the crash interrupts a broadcast at exactly that point.
func (r *scenarioRun) crash(ctx context.Context, m *machine.Machine) {
	r.Crash(m)
	r.sleep(ctx, stepPause)
}

func (r *scenarioRun) heal() {
	for _, m := range r.Machines {
		r.Sched.Fail(r.Net.Model().EndIsolation(m.Name))
		r.BootIfDown(m)
	}
}

// sendFinalRequests reveals the state that the steps have left at each node, and whether the key is still writable.
func (r *scenarioRun) sendFinalRequests() {
	for _, m := range r.Machines {
		r.Get(m.Name, scenarioKey)
	}
	r.putNextValue(r.Machines[0])
}

// sleep lets virtual time pass in a task outside the cluster, whose context never ends.
func (r *scenarioRun) sleep(ctx context.Context, d time.Duration) { _ = r.Env.Sleep(ctx, d) }
