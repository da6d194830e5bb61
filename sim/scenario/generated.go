package scenario

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/core/s3/lifecycle"
	"granary/sim/internal/enumerate"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/model/generator"
	"granary/sim/world"
)

const (
	// sendSteps is the action that runs generated steps.
	sendSteps = "send"
	// generatedBlockSize and generatedDay are small, so that objects have several blocks and expire within a run.
	generatedBlockSize = 16 << 10
	generatedDay       = lifecycle.DayLength(15 * time.Second)
	// generatedLists is the number of lists of steps from which the search Generated chooses.
	generatedLists = 3000
	// casesPerFault is the number of its cases for each kind of request and each fault.
	casesPerFault = 10
)

// generatedFaults lists what the search Generated places at a message. FROM and TO stand for the nodes of its call.
var generatedFaults = []enumerate.Fault{
	{"restart FROM"}, {enumerate.Drop}, {enumerate.Hold}, {"crash FROM"}, {"isolate FROM"}, {"restart TO"},
	{"wipe TO"}, {"restore TO"}, {"reload TO"}, {"drain TO"}, {"shrink TO", "grow TO"},
}

// target is a request at whose messages faults are placed, with the requests before and after it.
type target struct {
	steps []generator.Step
	index int
}

// searchGenerated returns a search in which each case places one fault at each message of one request in turn. The
// kinds of request take turns, so that a change of a bucket is interrupted as often as a PUT.
func searchGenerated(replicas int) enumerate.Search {
	kinds := drawTargets(replicas)
	return enumerate.Search{
		Size: len(kinds) * len(generatedFaults) * casesPerFault,
		Bounds: fmt.Sprintf("one of %d faults at each message of one of %d kinds of generated request",
			len(generatedFaults), len(kinds)),
		Case: func(number int, run enumerate.RunFunc) enumerate.Result {
			r := rand.New(rand.NewPCG(uint64(number), uint64(replicas)))
			s := Setup{Replicas: replicas, Subject: Model, State: Missing, ReadAfterWrite: r.IntN(6) == 0}
			fault := generatedFaults[number/len(kinds)%len(generatedFaults)]
			return s.interrupt(pick(r, kinds[number%len(kinds)]), fault, run)
		},
	}
}

// drawTargets draws short lists of steps, and groups all of their steps by kind. The rarest kinds come first, because
// campaigns are least likely to interrupt them.
func drawTargets(replicas int) (kinds [][]target) {
	r, positions := rand.New(rand.NewPCG(0, uint64(replicas))), map[string]int{}
	for range generatedLists {
		steps := drawShortList(r, replicas)
		for i, s := range steps {
			// These settings select different protocols for the same request.
			kind := fmt.Sprint(s.Kind, s.Settings.Versioning, s.Settings.ObjectLock.Enabled, s.Match != 0)
			if _, ok := positions[kind]; !ok {
				positions[kind], kinds = len(kinds), append(kinds, nil)
			}
			kinds[positions[kind]] = append(kinds[positions[kind]], target{steps, i})
		}
	}
	slices.SortStableFunc(kinds, func(a, b []target) int { return len(a) - len(b) })
	return kinds
}

// drawShortList returns the first three to eight steps of one lane, after the setup of its bucket.
func drawShortList(r *rand.Rand, replicas int) (list []generator.Step) {
	all := generator.Draw(r, generator.Options{
		Steps:     40,
		Span:      time.Second,
		RoundTrip: 2 * linkDelay,
		BlockSize: generatedBlockSize,
	})
	firstInLane := slices.IndexFunc(all, func(s generator.Step) bool { return s.Lane != generator.SetupLane })
	sample, left := pick(r, all[firstInLane:]), 3+r.IntN(6)
	for _, s := range all {
		s.Node %= replicas // faults cannot hit the spare
		switch {
		case s.Lane == generator.SetupLane && (s.Bucket == sample.Bucket || s.Bucket == ""):
			list = append(list, s)
		case s.Lane == sample.Lane && left > 0:
			list, left = append(list, s), left-1
		}
	}
	return list
}

// actions returns the actions that run the target's list, and the index of the one that sends the target.
func (t target) actions() (actions []string, index int) {
	for i, s := range t.steps {
		if i > 0 && s.Lane != t.steps[i-1].Lane {
			actions = append(actions, fmt.Sprint("wait ", checker.SettingsDelay+time.Second))
		}
		if !s.Races || i == 0 {
			actions = append(actions, sendSteps)
		}
		text, _ := json.Marshal(s) // a step is plain data
		actions[len(actions)-1] += " " + string(text)
		if i == t.index {
			index = len(actions) - 1
		}
	}
	return actions, index
}

// interrupt runs the target's list once for each of the target's messages, with a fault at that message. It returns
// the first result that failed, or the last.
func (s Setup) interrupt(t target, fault enumerate.Fault, run enumerate.RunFunc) enumerate.Result {
	// Runs are deterministic, so two prefixes of the list show which messages belong to the target.
	actions, index := t.actions()
	before := run(s.scenario(actions[:index]...))
	if before.Failed() {
		return before
	}
	result := run(s.scenario(actions[:index+1]...))
	if result.Failed() {
		return result
	}

	for _, m := range result.Messages[before.StepMessages:result.StepMessages] {
		if placed, ok := s.faultAt(m, fault); ok && !result.Failed() {
			result = run(s.scenario(actions...).With(m, placed...))
		}
	}
	return result
}

// faultAt returns the actions of one of generatedFaults at a message, and whether it can be placed there.
func (s Setup) faultAt(m enumerate.Message, fault enumerate.Fault) (actions []string, ok bool) {
	names := strings.NewReplacer("FROM", m.From, "TO", m.To)
	for _, action := range fault {
		actions = append(actions, names.Replace(action))
	}
	hitsSpare := strings.HasSuffix(actions[0], " "+s.spareName())
	return actions, !hitsSpare && (fault[0] != enumerate.Drop || m.From != m.To)
}

// parseSend returns the function that runs the steps of the action sendSteps, and waits for their end.
func (r *run) parseSend(text string) (func(context.Context), error) {
	var steps []generator.Step
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	for len(steps) == 0 || decoder.More() {
		var s generator.Step
		if err := decoder.Decode(&s); err != nil {
			return nil, fmt.Errorf("want generated steps in JSON: %w", err)
		}
		s.Lane = 0 // the driver would skip the setup
		steps = append(steps, s)
	}
	return func(ctx context.Context) {
		r.driver.Run(steps, phaseTimeout)
		r.sleep(ctx, deliveryPause) // for the messages that follow the response
	}, nil
}

// runModelPhases runs a scenario of the subject Model.
func (r *run) runModelPhases() error {
	if err := r.w.FormCluster(); err != nil {
		return fmt.Errorf("set up the cluster: %w", err)
	}
	owner, err := r.w.CreateOwner()
	if err != nil {
		return fmt.Errorf("create an access key: %w", err)
	}
	// After a crash, a node's timestamps may run ahead by ten seconds.
	r.history = &checker.History{
		Level:       r.level(),
		Replicas:    r.Replicas,
		Day:         generatedDay.Duration(),
		ClockError:  10 * time.Second,
		Destructive: true,
	}
	r.driver = driver.New(r.w.NewClients(), owner, r.history)

	err = r.w.Do(phaseTimeout, func(ctx context.Context) error {
		r.sleep(ctx, 2*time.Second) // until all nodes have the key and a lease
		r.takeImages(ctx, r.w.Machines[:r.Replicas])
		return r.playAndRecover(ctx)
	})
	if err != nil || r.Failed() || r.writesLost {
		return err
	}
	return r.verifyAgainstModel()
}

// verifyAgainstModel checks the replicas of a cluster that has recovered, reads its state, and checks the history.
func (r *run) verifyAgainstModel() (err error) {
	r.Violations, err = r.w.AwaitReplicas(world.HeldBy(r.history))
	if err != nil {
		return fmt.Errorf("compare the replicas: %w", err)
	}
	var unanswered error
	err = r.w.Do(2*phaseTimeout, func(context.Context) error { unanswered = r.driver.Verify(); return nil })
	if err != nil {
		return err
	}
	result := checker.Check(r.history)
	r.Violations = append(r.Violations, result.Violations...)
	if result.Undecided > 0 {
		err = errors.New("the comparison with the model ran out of its budget")
	}
	return errors.Join(err, unanswered)
}
