package enumerate

import (
	"math/rand/v2"
	"slices"
	"strings"

	"granary/sim/check"
	"granary/sim/explore"
)

// Result is the outcome of one run.
type Result struct {
	Scenario Scenario
	// Messages lists the messages of the run in order. The first StepMessages arrived before the last step ended, and
	// the others during the recovery.
	Messages     []Message
	StepMessages int
	Violations   []check.Violation
	Err          error // the scenario is invalid, or the run broke off
}

// Failed reports whether the run ended with an error or a violation.
func (r Result) Failed() bool { return r.Err != nil || len(r.Violations) > 0 }

// Unreached returns the steps that did not happen, because their message never arrived.
func (r Result) Unreached() []Step {
	return slices.DeleteFunc(slices.Clone(r.Scenario.Steps), func(s Step) bool {
		return !s.IsPlaced() || slices.Contains(r.Messages, s.At)
	})
}

// RunFunc runs a scenario. The result must be a pure function of the scenario, so that the messages before a newly
// placed step are those of the run without it.
type RunFunc func(Scenario) Result

// Fault is a list of actions. If it is placed at a message, the first happens there, and the others follow the
// scenario's last step.
type Fault []string

func (f Fault) canBePlacedAt(m Message) bool { return f[0] != Drop || m.From != m.To }

// EveryMessage returns the scenario of a recorded run, and that scenario with each fault at each message of its steps.
func EveryMessage(recorded Result, faults []Fault) []Scenario {
	all := []Scenario{recorded.Scenario}
	for _, m := range recorded.Messages[:recorded.StepMessages] {
		for _, f := range faults {
			if f.canBePlacedAt(m) {
				all = append(all, recorded.Scenario.With(m, f...))
			}
		}
	}
	return all
}

// EveryOrder returns all extensions of base by one to requestsMax requests and up to faultsMax faults, in any order. A
// request may occur repeatedly, and a fault only once.
func EveryOrder(base Scenario, requests []string, requestsMax int, faults []string, faultsMax int) (all []Scenario) {
	var extend func(s Scenario, requestCount int, used []string)
	extend = func(s Scenario, requestCount int, used []string) {
		if requestCount > 0 {
			all = append(all, s)
		}
		for _, request := range requests {
			if requestCount < requestsMax {
				extend(s.With(Message{}, request), requestCount+1, used)
			}
		}
		for _, f := range faults {
			if len(used) < faultsMax && !slices.Contains(used, f) {
				extend(s.With(Message{}, f), requestCount, append(slices.Clip(used), f))
			}
		}
	}
	extend(base, 0, nil)
	return all
}

// RandomPlan runs base, and then places n random faults at its messages, one per run. Each follows the previous one,
// and may hit the recovery from it. RandomPlan returns the first result that failed, or the last.
func RandomPlan(r *rand.Rand, base Scenario, faults []Fault, n int, run RunFunc) Result {
	result := run(base)
	for next := 0; n > 0 && !result.Failed() && next < len(result.Messages); n-- {
		// Background work sends far more messages than the steps do, so choose a method first.
		candidates := result.Messages[next:]
		if next < result.StepMessages && r.IntN(2) == 0 {
			candidates = result.Messages[next:result.StepMessages]
		} else {
			candidates = messagesOfRandomMethod(r, candidates)
		}
		m, f := candidates[r.IntN(len(candidates))], faults[r.IntN(len(faults))]

		// The further actions of a fault follow the last step, which would be before a message of the recovery.
		if i := slices.Index(result.Messages, m); f.canBePlacedAt(m) && (len(f) == 1 || i < result.StepMessages) {
			next = i + 1
			result = run(result.Scenario.With(m, f...))
		}
	}
	return result
}

func messagesOfRandomMethod(r *rand.Rand, messages []Message) []Message {
	var methods []string
	for _, m := range messages {
		if !slices.Contains(methods, m.Method) {
			methods = append(methods, m.Method)
		}
	}
	method := methods[r.IntN(len(methods))]
	return slices.DeleteFunc(slices.Clone(messages), func(m Message) bool { return m.Method != method })
}

// minimizeRunsMax bounds the runs of Minimize, which are few anyway.
const minimizeRunsMax = 60

// Minimize returns a scenario that fails like s, and from which no step can be removed.
//
// Errors: explore.ErrPlanPasses.
func Minimize(s Scenario, run RunFunc) (Scenario, error) {
	smallest, err := explore.Shrink(&s, explore.ShrinkOptions[*Scenario]{
		Runs:  minimizeRunsMax,
		Clone: func(s *Scenario) *Scenario { return &Scenario{Setup: s.Setup, Steps: slices.Clone(s.Steps)} },
		Run: func(s *Scenario) ([]check.Violation, error) {
			result := run(*s)
			return result.Violations, result.Err
		},
		Reduce: func(shrinker *explore.Shrinker[*Scenario]) {
			for i := len(shrinker.Best().Steps) - 1; i >= 0; i-- {
				shrinker.Try("steps", func(s *Scenario) bool {
					s.Steps = slices.Delete(s.Steps, i, i+1)
					return true
				})
			}
		},
	})
	if err != nil {
		return s, err
	}
	return *smallest, nil
}

// Search is a numbered set of cases, each of which takes one run or a few.
type Search struct {
	Bounds string // describes the cases, for reports
	Size   int
	// Case runs the case with the given number, from 0 to Size-1. It must be safe for concurrent use.
	Case func(number int, run RunFunc) Result
}

// ListSearch returns a search of the scenarios in the given lists, one list after the other. It numbers those of a list
// in a fixed random order, so that any range of numbers is a fair sample of it.
func ListSearch(bounds string, lists ...[]Scenario) Search {
	var all []Scenario
	for _, list := range lists {
		for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(len(list)) {
			all = append(all, list[i])
		}
	}
	return Search{
		Bounds: bounds,
		Size:   len(all),
		Case:   func(number int, run RunFunc) Result { return run(all[number]) },
	}
}

// Interleave returns a search of all cases of the given ones, which take turns until they are exhausted. Its Bounds has
// a line for each.
func Interleave(searches []Search) Search {
	type source struct{ search, number int }
	var bounds []string
	var sources []source
	for i, s := range searches {
		bounds = append(bounds, s.Bounds)
		for number := range s.Size {
			sources = append(sources, source{i, number})
		}
	}
	slices.SortStableFunc(sources, func(a, b source) int { return a.number - b.number })

	return Search{
		Bounds: strings.Join(bounds, "\n"),
		Size:   len(sources),
		Case: func(number int, run RunFunc) Result {
			from := sources[number]
			return searches[from.search].Case(from.number, run)
		},
	}
}
