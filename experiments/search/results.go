package main

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"strconv"
	"time"
)

// The halves of the mutants. Swarm testing was tuned on the first, and is judged on the second.
const (
	tuning   = "tuning"
	reported = "reported"
)

// mutants lists the bugs to find. Those at even indexes form the tuning half. The list was fixed before swarm
// testing was first run.
var mutants = []string{
	"revert: a copy deletes old item values",
	"revert: an unsynced replica makes a null version",
	"revert: a repaired conditional write has no event",
	"revert: an abandoned copy stops collection",
	"revert: a refusal hides an unknown outcome",
	"versions: readers do not finish a pending change",
	"conditional: a quorum decides a fast proposal",
	"conditional: reads ignore open proposals",
	"migration: no write fence",
	"migration: in sync without a copy",
	"table: superseded counts as newest",
	"monotonic: no write-back",
	"k2v: a syncing store counts",
	"listing: filters before merging",
	"speculative: rows do not wait",
	"gc: some replicas are enough",
}

// trial identifies one search for one mutant.
type trial struct {
	half, method string
	firstSeed    uint64
	mutant       string
}

// String returns the fields, separated by spaces.
func (t trial) String() string {
	return fmt.Sprintf("%s %s %d %s", t.half, t.method, t.firstSeed, t.mutant)
}

// allTrials returns the trials in the order in which they run, with the two methods alternating.
func allTrials() (all []trial) {
	for _, seed := range firstSeeds {
		for i, mutant := range mutants {
			half := []string{tuning, reported}[i%2]
			all = append(all, trial{half, broad, seed, mutant}, trial{half, swarm, seed, mutant})
		}
	}
	return all
}

// result is the outcome of a trial.
type result struct {
	cpu     time.Duration // until the first failure, or cpuLimit
	seeds   int
	failure string // the kind of violation; empty if none was found
}

type results map[trial]result

func formatCSV(rows [][]string) []byte {
	var b bytes.Buffer
	csv.NewWriter(&b).WriteAll(rows) // a bytes.Buffer cannot fail
	return b.Bytes()
}

func (rs results) dataCSV() []byte {
	rows := [][]string{{"half", "search", "first_seed", "mutant", "cpu_s", "seeds", "failure"}}
	for _, t := range allTrials() {
		if r, ok := rs[t]; ok {
			rows = append(rows, []string{t.half, t.method, fmt.Sprint(t.firstSeed), t.mutant,
				fmt.Sprintf("%.2f", r.cpu.Seconds()), fmt.Sprint(r.seeds), r.failure})
		}
	}
	return formatCSV(rows)
}

// readResults parses a file that dataCSV wrote. A missing file has no results.
func readResults(path string) (results, error) {
	all := results{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	} else if err != nil {
		return nil, err
	}
	reader := csv.NewReader(bytes.NewReader(text))
	reader.FieldsPerRecord = 7
	rows, err := reader.ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for i := 1; i < len(rows); i++ {
		row := rows[i]
		first, seedErr := strconv.ParseUint(row[2], 10, 64)
		cpu, cpuErr := time.ParseDuration(row[4] + "s")
		seeds, countErr := strconv.Atoi(row[5])
		if err := errors.Join(seedErr, cpuErr, countErr); err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, i+1, err)
		}
		all[trial{row[0], row[1], first, row[3]}] = result{cpu, seeds, row[6]}
	}
	return all, nil
}

// geometricMean returns the mean CPU seconds of the selected trials, their number, and how many of them found
// the mutant. A trial that gave up counts as cpuLimit.
func (rs results) geometricMean(selected func(trial) bool) (seconds float64, trials, found int) {
	sum := 0.0
	for _, t := range allTrials() {
		if r, ok := rs[t]; ok && selected(t) {
			sum += math.Log(r.cpu.Seconds())
			if trials++; r.failure != "" {
				found++
			}
		}
	}
	return math.Exp(sum / float64(trials)), trials, found
}

// meansCSV returns the geometric means for each mutant, and for each half under the name "all".
func (rs results) meansCSV() []byte {
	rows := [][]string{{"half", "number", "mutant", "search", "cpu_s", "trials", "found"}}
	for _, half := range []string{reported, tuning} {
		for i, mutant := range slices.Concat(mutants, []string{"all"}) {
			number := fmt.Sprint(i/2 + 1) // within the half
			if mutant == "all" {
				number = mutant
			}
			for _, method := range []string{broad, swarm} {
				seconds, trials, found := rs.geometricMean(func(t trial) bool {
					return t.half == half && t.method == method && (t.mutant == mutant || mutant == "all")
				})
				if trials > 0 {
					rows = append(rows, []string{half, number, mutant, method, fmt.Sprintf("%.1f", seconds),
						fmt.Sprint(trials), fmt.Sprint(found)})
				}
			}
		}
	}
	return formatCSV(rows)
}
