package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/sim/campaign"
	"granary/sim/check"
	"granary/sim/scenario"
)

// pastDefects lists the mutants that bring back eleven defects, which campaigns had found late.
var pastDefects = []string{
	"conditional: a new replica rules out a fast proposal",
	"conditional: recovery waits for replacements",
	"revert: a ballot needs votes",
	"revert: a restored store keeps its acceptors",
	"revert: a ballot forgets the purge mark",
	"revert: an empty decision is indexed",
	"revert: a ballot has an event",
	"revert: a repaired conditional write has no event",
	"revert: a refusal hides an unknown outcome",
	"revert: a purge mark hides the outcome",
	"conditional: a newer row blocks recovery",
}

// firstBlindMutants were written by somebody who had not read the generator. It was improved with them afterwards.
var firstBlindMutants = []string{
	"blind: recovery takes the first proposal",
	"blind: prepare joins unsynced rows",
	"blind: spreading the state closes the ballot",
	"blind: only the read set learns",
	"blind: an overwritten accept counts as undecided",
}

// secondBlindMutants were written in the same way, and led to one more improvement.
var secondBlindMutants = []string{
	"blind 3: a replica that is behind records the ballot",
	"blind 3: a merge drops a promise without a proposal",
	"blind 3: a purged row accepts old ballots",
	"blind 3: a read adds up acceptances of different ballots",
	"blind 3: the read set alone makes a read monotonic",
}

// blindMutants were written in the same way, after the last change to the generator.
var blindMutants = []string{
	"blind 4: a copy ignores a promise without a proposal",
	"blind 4: an accept makes no promise",
	"blind 4: only prepare checks the write fence",
	"blind 4: a ballot keeps a purged row alive",
	"blind 4: a repaired change of a version has no event",
}

// caseFunc runs the case with the given number under the mutants. It returns the kind of its failure, or "".
type caseFunc func(number int, mutants []string) string

// method is a way to generate cases, and the mutants on which it is measured.
type method struct {
	name    string
	mutants []string
	limit   time.Duration // CPU time
	// prepare returns the function that runs the cases. Its time counts too.
	prepare func() (caseFunc, error)
}

var makeExplore = smallCases(scenario.DefaultSearches...)

var methods = []method{
	{name: "explore", mutants: pastDefects, limit: 10 * time.Minute, prepare: makeExplore},
	{name: "blind", mutants: blindMutants, limit: 10 * time.Minute, prepare: makeExplore},
	{name: "first-blind", mutants: firstBlindMutants, limit: 10 * time.Minute, prepare: makeExplore},
	{name: "second-blind", mutants: secondBlindMutants, limit: 10 * time.Minute, prepare: makeExplore},
	{name: "random-plans", mutants: pastDefects, limit: 2 * time.Minute, prepare: smallCases(scenario.Random)},
	{name: broad, mutants: pastDefects, limit: 2 * time.Minute, prepare: campaignSeeds(false)},
	{name: swarm, mutants: pastDefects, limit: 2 * time.Minute, prepare: campaignSeeds(true)},
}

func smallCases(searches ...string) func() (caseFunc, error) {
	return func() (caseFunc, error) {
		search, err := scenario.NewSearch(searches, scenario.DefaultReplicas, scenario.Options{}.Run)
		return func(number int, mutants []string) string {
			result := search.Case(number, scenario.Options{Mutants: mutants}.Run)
			if result.Failed() && len(mutants) <= 1 {
				fmt.Println(strings.ReplaceAll(result.Scenario.String(), "\n", "; "))
			}
			return failureKind(result.Failed(), result.Violations)
		}, err
	}
}

func campaignSeeds(swarm bool) func() (caseFunc, error) {
	return func() (caseFunc, error) {
		return func(number int, mutants []string) string {
			run := campaign.RunSeed(firstSeeds[0]+uint64(number), campaign.Options{Swarm: swarm, Mutants: mutants})
			return failureKind(run.Failed(), run.Violations)
		}, nil
	}
}

// failureKind returns the kind of a run's first violation, "error" if it failed without one, and "" if it passed.
func failureKind(failed bool, violations []check.Violation) string {
	switch {
	case len(violations) > 0:
		return string(violations[0].Kind)
	case failed:
		return "error"
	}
	return ""
}

func compareOnDefects(dir, only string) error {
	for _, m := range methods {
		if !strings.HasPrefix(m.name, only) {
			continue
		}
		found, err := m.findAll(m.mutants, processCPUTime)
		if err != nil {
			return err
		}

		rows := [][]string{{"number", "mutant", "cpu_s", "cases", "failure"}}
		for i, r := range found {
			rows = append(rows, []string{fmt.Sprint(i + 1), m.mutants[i], fmt.Sprintf("%.1f", r.cpu.Seconds()),
				fmt.Sprint(r.seeds), r.failure})
		}
		if err := os.WriteFile(filepath.Join(dir, "defects-"+m.name+".csv"), formatCSV(rows), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// findAll returns, for each mutant, the CPU time until the first case that fails with that mutant alone, and passes
// without it. One pass serves all mutants: each case runs with all that are still missing, and only a case that fails
// is repeated with each of them. The repetitions are not counted.
func (m method) findAll(mutants []string, cpuTime func() time.Duration) ([]result, error) {
	began := cpuTime()
	run, err := m.prepare()
	if err != nil {
		return nil, err
	}

	results, missing := make([]result, len(mutants)), slices.Clone(mutants)
	for number, spent := 0, cpuTime()-began; len(missing) > 0; number++ {
		began = cpuTime()
		failed := run(number, missing) != ""
		if spent += cpuTime() - began; spent > m.limit {
			for _, name := range missing {
				results[slices.Index(mutants, name)] = result{cpu: m.limit, seeds: number}
			}
			break
		}
		if !failed {
			continue
		}
		if run(number, nil) != "" {
			fmt.Printf("%s: case %d also fails without a mutant\n", m.name, number)
			continue
		}

		missing = slices.DeleteFunc(missing, func(name string) bool {
			r := result{cpu: spent, seeds: number + 1, failure: run(number, []string{name})}
			if r.failure != "" {
				fmt.Printf("%s: %s: %.1f s, case %d, %s\n", m.name, name, spent.Seconds(), number, r.failure)
				results[slices.Index(mutants, name)] = r
			}
			return r.failure != ""
		})
	}
	return results, nil
}
