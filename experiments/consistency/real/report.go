package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"

	"granary/bench/report"
	"granary/sim/check"
)

const legend = `
stale: reads that missed an acknowledged write      nonlinear: keys that are not linearizable
two-winners: conditions that two writes satisfied   nonlinear-cas: likewise, but with conditional writes
lost: objects missing at every node in the end      invalid: reads of bytes that no write explains
unreadable: keys whose final read failed at a node  undecided: keys on which porcupine gave up
`

// groupRuns returns the runs of each row of the table.
func groupRuns(results []result) [][]result {
	return groupBy(results, func(r result) string { return r.store.String() + " " + r.scenario })
}

// formatTable returns a row for each store and scenario. The reads, keys and conditions that were checked are totals,
// and the findings are listed for each run.
func formatTable(results []result) string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "store\tscenario\treads\tkeys\tconditions")
	for _, c := range columns {
		fmt.Fprintf(table, "\t%s", c)
	}
	for _, runs := range groupRuns(results) {
		var reads, keys, conditions int
		for _, r := range runs {
			for _, key := range r.keys {
				reads = reads + key.reads
				keys = keys + 1
				conditions = conditions + key.conditions
			}
		}
		fmt.Fprintf(table, "\n%s\t%s\t%d\t%d\t%d", runs[0].store, runs[0].scenario, reads, keys, conditions)
		for _, c := range columns {
			var counts []string
			for _, r := range runs {
				counts = append(counts, fmt.Sprint(r.count(c)))
			}
			fmt.Fprintf(table, "\t%s", strings.Join(counts, ","))
		}
	}
	table.Flush()
	return text.String() + "\n" + formatFailedReads(results) + legend
}

// formatFailedReads returns a warning for each run of no-faults in which reads failed. Failed requests violate nothing,
// so a store that was down until the final reads would otherwise look like a consistent one.
func formatFailedReads(results []result) (text string) {
	for _, r := range results {
		var sent, answered int
		for _, key := range r.keys {
			answered += key.reads
			for _, op := range key.ops {
				if op.Kind == check.Get {
					sent++
				}
			}
		}
		if r.scenario == noFaults && answered < sent {
			text += fmt.Sprintf("\nWarning: %d of %d reads failed in a run of %s on %s, and could not be checked.\n",
				sent-answered, sent, r.scenario, r.store)
		}
	}
	return text
}

// saveProofs returns a short proof for each cell of the table that has violations. For each, it writes porcupine's
// picture and the key's complete history to folder.
func saveProofs(folder string, results []result) (text string, err error) {
	for _, runs := range groupRuns(results) {
		for _, c := range columns {
			r, example := chooseExample(runs, c)
			if example == nil || c == undecided {
				continue
			}
			proof := r.checker.shrinkProof(*example, c)
			title := fmt.Sprintf("%s %s %s", r.store, r.scenario, c)
			name := strings.ReplaceAll(title, " ", "_")
			text += fmt.Sprintf("\n%s, %s: %s\n%s", r.store, r.scenario, c, formatRequests(proof.ops))

			page, renderErr := check.RenderKeyHistory(&check.History{Ops: example.ops}, example.ops[0].Key)
			if proof.picture != nil {
				page, renderErr = proof.picture.Render(title), nil
			}
			err = errors.Join(err, renderErr, os.WriteFile(filepath.Join(folder, name+".html"), page, 0o644),
				os.WriteFile(filepath.Join(folder, name+".txt"), []byte(formatRequests(example.ops)), 0o644))
		}
	}
	return text, err
}

// chooseExample returns the simplest key with a finding, or nil. It prefers keys with few stale reads, because those
// have their own proof, and would hide any subtler reason why a key is not linearizable.
func chooseExample(runs []result, c column) (run result, best *keyVerdict) {
	for _, r := range runs {
		for _, key := range r.keys {
			if key.counts[c] == 0 {
				continue
			}
			if best == nil || cmp.Or(key.counts[stale]-best.counts[stale], len(key.ops)-len(best.ops)) < 0 {
				run, best = r, &key
			}
		}
	}
	return run, best
}

// formatRequests returns a line for each request, with its times since the start of the scenario.
func formatRequests(ops []check.Op) string {
	var text strings.Builder
	for _, op := range ops {
		request := strings.ToUpper(op.Kind.String()) + " " + op.Key
		if op.Kind == check.Put {
			request += " " + op.Value.String()
		}
		if op.Condition != "" {
			request += " if " + op.Condition
		}

		response := "ok"
		switch {
		case op.Outcome != check.OK:
			response = op.Note
		case op.Absent:
			response = "NoSuchKey"
		case op.Kind == check.Get:
			response = cmp.Or(op.Mismatch, op.Value.String())
		}
		fmt.Fprintf(&text, "%10.2f to %8.2f ms  %s  %s: %s\n", report.Millis(op.CalledAt), report.Millis(op.ReturnedAt),
			op.Node, request, response)
	}
	return text.String()
}
