package testbed

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/netsim"
	"granary/sim/explore"
	"granary/sim/internal/enumerate"
)

// Enumeration runs all small scenarios within given bounds, where a Campaign draws large plans at random. Only Open
// is required.
//
// A scenario is a seed and a few steps on a single key, separated by line breaks or semicolons:
//
//	seed 0
//	put a1
//	restart a1 at request 1 of abd.store a1>b1
//
// The steps are:
//
//	get N, put N, delete N  a request at node N; the next step begins when it returns, or after a second
//	crash N                 N loses power until the faults are healed
//	isolate N               N loses all packets until the faults are healed
//	restart N               N loses power for a second, and gets another second to reconnect
//	wipe N                  like restart, but N also loses its storage
//	heal                    boots the crashed nodes, and reconnects the isolated ones
//	wait D                  the duration D passes, such as 5s
//	drop at M               the message M is lost, and the connections between its two nodes break
//	hold at M               the message M is delayed until the step release, or until the end of the steps
//	release                 delivers the messages that are being held
//
// Any step can be placed at a message, which is "request K of METHOD FROM>TO" or "reply K of METHOD FROM>TO" for the
// Kth such call. It then happens just before or just after the handler runs, while all calls of FROM stand still.
// If FROM crashes, its requests that have not been delivered are lost. Puts write v1, v2 and so on.
//
// When all requests have ended, the faults are healed and the store gets time to recover. Then a get at each node
// and a put at the first must succeed, and the whole history must satisfy Check.
//
// A search is complete only with respect to its steps. Each scenario runs once, with the one schedule of messages and
// tasks that follows from Topology and Seed.
type Enumeration struct {
	Open OpenFunc
	// Topology has one machine per node. If it has no nodes, DefaultTopology is used.
	Topology netsim.Topology
	// Check is the guarantee of the store; nil means Linearizable.
	Check Checker
	// Requests and Faults are the steps that the searches combine. A step without its node, such as "crash", stands
	// for that step at each node. Empty lists mean get and put; and crash, isolate, restart, drop and hold.
	Requests, Faults []string
	// Seed determines the network's jitter and the nodes' random streams in all scenarios of a search.
	Seed uint64

	Warmup   time.Duration // time from the boot to the first step; 0 means 1 s
	Recovery time.Duration // time from the healing to the final requests; 0 means 15 s
}

// Summary is the outcome of a search of an Enumeration, which stops at its first failure.
type Summary struct {
	Bounds    string // describes the scenarios, in a few lines
	Scenarios int    // number of scenarios within the bounds
	Runs      int    // number of scenarios up to and including the first failure
	// Failure is the first scenario that failed, without the steps that the failure does not need. It is nil if all
	// passed.
	Failure *ScenarioResult
}

// String returns the bounds, the number of runs and the failure, if any.
func (s Summary) String() string {
	if s.Failure == nil {
		return fmt.Sprintf("%s\nall %d scenarios passed", s.Bounds, s.Runs)
	}
	return fmt.Sprintf("%s\nscenario %d of %d FAILED:\n\n%v", s.Bounds, s.Runs, s.Scenarios, s.Failure)
}

// scenariosMax bounds the size of a search, whose scenarios are all held in memory.
const scenariosMax = 2_000_000

// EveryOrder runs every sequence of 1 to requestsMax requests and up to faultsMax different faults, shortest first,
// on all processors. No step is placed at a message, so drop and hold do not occur.
//
// Errors: the enumeration is invalid, or the bounds are out of range or allow more than 2,000,000 scenarios. A
// failure of the store is reported in the Summary.
func (e Enumeration) EveryOrder(requestsMax, faultsMax int) (Summary, error) {
	e = e.withDefaults()
	if err := e.validate(); err != nil {
		return Summary{}, err
	}
	e.Faults = slices.DeleteFunc(slices.Clone(e.Faults), needsMessage)
	requests, faults := e.expandSteps(e.Requests), e.expandSteps(e.Faults)
	if requestsMax < 1 || faultsMax < 0 || hasTooManyOrders(len(requests), requestsMax, len(faults), faultsMax) {
		return Summary{}, fmt.Errorf("%d requests and %d faults: want at least 1 and 0, and at most %d scenarios",
			requestsMax, faultsMax, scenariosMax)
	}

	all := enumerate.EveryOrder(enumerate.Scenario{Setup: e.seedLine()}, requests, requestsMax, faults, faultsMax)
	slices.SortStableFunc(all, func(a, b enumerate.Scenario) int { return len(a.Steps) - len(b.Steps) })
	title := fmt.Sprintf("every order of steps; requests: 1 to %d, faults: 0 to %d", requestsMax, faultsMax)
	return e.search(title, all)
}

// hasTooManyOrders reports whether enumerate.EveryOrder would return more than scenariosMax scenarios.
func hasTooManyOrders(requests, requestsMax, faults, faultsMax int) bool {
	total, requestOrders := 0, 1
	for r := 1; r <= requestsMax && total <= scenariosMax; r++ {
		requestOrders *= requests
		orders := requestOrders
		for f := 0; f <= min(faults, faultsMax) && total <= scenariosMax; f++ {
			total += orders
			// Another fault is one of the unused ones, in one of r+f+1 positions. That counts each order f+1 times.
			orders = orders * (faults - f) * (r + f + 1) / (f + 1)
		}
	}
	return total > scenariosMax
}

// EveryMessage runs a script, such as "put a1; get b1", and records the messages from its first step until a second
// after its last request. It then runs the script once for each message and each of the Faults and Requests, with
// that step placed at that message. It uses all processors.
//
// Errors: the enumeration or the script is invalid, or the script places a step itself. A failure of the store is
// reported in the Summary.
func (e Enumeration) EveryMessage(script string) (Summary, error) {
	e = e.withDefaults()
	base, err := enumerate.Parse(e.seedLine() + "\n" + script)
	if err = cmp.Or(err, e.validate(), e.validateSteps(base.Steps)); err != nil {
		return Summary{}, err
	}
	if len(base.Steps) == 0 || slices.ContainsFunc(base.Steps, enumerate.Step.IsPlaced) {
		return Summary{}, fmt.Errorf("script %q: want at least one step, and none at a message", script)
	}

	var extraSteps []enumerate.Fault
	for _, action := range e.expandSteps(slices.Concat(e.Faults, e.Requests)) {
		extraSteps = append(extraSteps, enumerate.Fault{action})
	}
	recorded := e.runForSearch(base)
	return e.search(fmt.Sprintf("one fault or request at each of the %d messages of %q", recorded.StepMessages, script),
		enumerate.EveryMessage(recorded, extraSteps))
}

// search runs scenarios until one fails, and minimizes that one.
func (e Enumeration) search(title string, all []enumerate.Scenario) (Summary, error) {
	requests, faults := strings.Join(e.Requests, ", "), cmp.Or(strings.Join(e.Faults, ", "), "none")
	s := Summary{
		Scenarios: len(all),
		Bounds: fmt.Sprintf("%s\n  %d nodes, one key, %s; requests: %s; faults: %s",
			title, len(e.Topology.Nodes), e.seedLine(), requests, faults),
	}

	runNumber := func(i uint64) enumerate.Result { return e.runForSearch(all[i]) }
	for result := range explore.RunSeeds(explore.SeedRange(0, uint64(len(all))), 0, runNumber) {
		if s.Runs++; !result.Failed() {
			continue
		}
		small, err := enumerate.Minimize(result.Scenario, e.runForSearch)
		if s.Failure = e.run(small, nil); err != nil || !s.Failure.Failed() {
			return Summary{}, fmt.Errorf("the store is not deterministic: this failed only at first:\n%v", small)
		}
		break
	}
	return s, nil
}

// runForSearch implements enumerate.RunFunc.
func (e Enumeration) runForSearch(s enumerate.Scenario) enumerate.Result {
	r := e.run(s, nil)
	return enumerate.Result{
		Scenario:     s,
		Messages:     r.messages,
		StepMessages: len(r.messages),
		Violations:   r.Violations,
		Err:          r.Err,
	}
}

// Replay runs the text of one scenario, such as that of a failure. The result is a pure function of the enumeration
// and the text, whose seed overrides Seed.
func (e Enumeration) Replay(scenario string) *ScenarioResult { return e.replay(scenario, nil) }

// Report replays a scenario while recording it, and returns the result (report.txt) and the files of
// explore.Recorder, which include the nodes' log (nodes.log) and the space-time diagram (space-time.svg).
func (e Enumeration) Report(scenario string) explore.Files {
	recorder := explore.NewRecorder(topologyOrDefault(e.Topology).Nodes)
	r := e.replay(scenario, recorder)
	files := recorder.Files(&explore.Report{End: r.end, Violations: r.Violations, History: r.History})
	files["report.txt"] = []byte(r.String())
	return files
}

func (e Enumeration) seedLine() string { return fmt.Sprint("seed ", e.Seed) }

func (e Enumeration) withDefaults() Enumeration {
	e.Topology = topologyOrDefault(e.Topology)
	e.Warmup, e.Recovery = cmp.Or(e.Warmup, time.Second), cmp.Or(e.Recovery, defaultRecovery)
	if e.Check == nil {
		e.Check = Linearizable
	}
	if len(e.Requests) == 0 {
		e.Requests = []string{"get", "put"}
	}
	if len(e.Faults) == 0 {
		e.Faults = []string{"crash", "isolate", "restart", enumerate.Drop, enumerate.Hold}
	}
	return e
}

// validate reports all problems of an enumeration that has its defaults.
func (e Enumeration) validate() error {
	errs := []error{e.Topology.Validate()}
	if e.Open == nil {
		errs = append(errs, errors.New("the enumeration has no Open function"))
	}
	if min(e.Warmup, e.Recovery) < 0 {
		errs = append(errs, fmt.Errorf("warm-up %v and recovery %v: want no negative duration", e.Warmup, e.Recovery))
	}
	actions := e.expandSteps(slices.Concat(e.Requests, e.Faults))
	for i, action := range actions {
		if slices.Contains(actions[:i], action) {
			errs = append(errs, fmt.Errorf("step %q occurs twice in Requests and Faults", action))
		}
		errs = append(errs, e.validateAction(action))
	}
	if slices.ContainsFunc(e.Requests, needsMessage) {
		errs = append(errs, errors.New("drop and hold belong in Faults, not in Requests"))
	}
	return errors.Join(errs...)
}

// expandSteps replaces each step that lacks its node with that step at every node.
func (e Enumeration) expandSteps(steps []string) (actions []string) {
	for _, step := range steps {
		if !slices.Contains(nodeVerbs, step) {
			actions = append(actions, step)
			continue
		}
		for _, n := range e.Topology.Nodes {
			actions = append(actions, step+" "+n.Name)
		}
	}
	return actions
}

func needsMessage(action string) bool { return action == enumerate.Drop || action == enumerate.Hold }
