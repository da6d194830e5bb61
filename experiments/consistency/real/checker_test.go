package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"granary/bench/report"
	"granary/sim/check"
)

func putOp(value check.ValueID, condition string, outcome check.Outcome) check.Op {
	return check.Op{Kind: check.Put, Value: value, ETag: value.String(), Condition: condition, Outcome: outcome}
}

// getOp returns a read of a value, or of a missing object for 0.
func getOp(value check.ValueID) check.Op {
	if value == 0 {
		return check.Op{Kind: check.Get, Absent: true, Outcome: check.OK}
	}
	return check.Op{Kind: check.Get, Value: value, ETag: value.String(), Outcome: check.OK}
}

// checkSequence checks consecutive requests, which alternate between two nodes. The last two are the final reads.
func checkSequence(t *testing.T, budget int, ops []check.Op) result {
	t.Helper()
	h, c := &check.History{}, checker{nodes: 2, budget: budget}
	for i, op := range ops {
		if i == len(ops)-2 {
			c.finalReadsBegin = h.Tick()
		}
		op.Key, op.Node = "k", []string{"n1", "n2"}[i%2]
		h.End(0, h.Begin(0, op), op.Outcome)
	}
	r, err := c.checkHistory(h)
	if err != nil {
		t.Fatal(err)
	}
	r.store, r.scenario = store{system: "S3"}, "test"
	return r
}

func TestEveryColumnCountsItsFinding(t *testing.T) {
	first := putOp(1, "", check.OK)
	second := putOp(2, "", check.OK)
	abandoned := putOp(2, "", check.Unknown)
	create, deletion := putOp(1, check.WasAbsent, check.OK), check.Op{Kind: check.Delete, Outcome: check.OK}
	corrupt := getOp(1)
	corrupt.Mismatch = "wrong bytes"
	refused := putOp(3, "v1", check.Failed)
	refused.ConditionFailed = true

	type counts = map[column]int
	covered := counts{}
	for _, c := range []struct {
		name   string
		ops    []check.Op
		budget int
		want   counts
	}{
		{name: "late effect of a failed write", ops: []check.Op{first, abandoned, getOp(1), getOp(2)}},
		{name: "deletion", ops: []check.Op{first, deletion, getOp(0), getOp(0)}},
		{name: "deletion that may have failed", ops: []check.Op{first, {Kind: check.Delete}, getOp(0), getOp(0)}},
		{name: "old value", ops: []check.Op{first, second, getOp(1), getOp(1)}, want: counts{stale: 2, nonlinear: 1}},
		{name: "read goes back", ops: []check.Op{first, abandoned, getOp(2), getOp(1)}, want: counts{nonlinear: 1}},
		{
			name: "two creations",
			ops:  []check.Op{create, putOp(2, check.WasAbsent, check.OK), getOp(2), getOp(2)},
			want: counts{twoWinners: 1, nonlinearCAS: 1},
		},
		{
			name: "refusal without a reason",
			ops:  []check.Op{create, refused, getOp(1), getOp(1)},
			want: counts{nonlinearCAS: 1},
		},
		{
			name: "missing everywhere",
			ops:  []check.Op{first, abandoned, getOp(0), getOp(0)},
			want: counts{lost: 1, stale: 2, nonlinear: 1},
		},
		{
			name: "missing for a while",
			ops:  []check.Op{first, getOp(0), getOp(0), getOp(1)},
			want: counts{stale: 2, nonlinear: 1},
		},
		{name: "wrong bytes", ops: []check.Op{first, getOp(1), corrupt}, want: counts{invalid: 1}},
		{
			name: "final read fails",
			ops:  []check.Op{first, getOp(1), getOp(1), {Kind: check.Get}},
			want: counts{unreadable: 1},
		},
		{name: "small budget", ops: []check.Op{first, getOp(1), getOp(1)}, budget: 1, want: counts{undecided: 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			results, folder := []result{checkSequence(t, c.budget, c.ops)}, t.TempDir()
			if _, err := saveProofs(folder, results); err != nil {
				t.Fatal(err)
			}
			for _, column := range columns {
				if got := readCell(t, formatTable(results), column); got != c.want[column] {
					t.Errorf("%s is %d, want %d", column, got, c.want[column])
				}
				page, _ := os.ReadFile(filepath.Join(folder, "S3_test_"+string(column)+".html"))
				want := c.want[column] > 0 && column != undecided
				if got := strings.Contains(string(page), "<html"); got != want {
					t.Errorf("%s has a picture: %v, want %v", column, got, want)
				}
			}
		})
		maps.Copy(covered, c.want)
	}
	if len(covered) != len(columns) {
		t.Errorf("the cases cover only %v", covered)
	}
}

// readCell returns a count from the first row of the table in a report.
func readCell(t *testing.T, text string, c column) int {
	t.Helper()
	_, table, _ := strings.Cut("\n"+text, "\nstore")
	lines := strings.Split("store"+table, "\n")
	count, err := strconv.Atoi(strings.Fields(lines[1])[slices.Index(strings.Fields(lines[0]), string(c))])
	if err != nil {
		t.Fatal(err)
	}
	return count
}

func TestProofIsShortAndKeepsItsWrites(t *testing.T) {
	var ops []check.Op
	for value := check.ValueID(1); value < 20; value++ {
		ops = append(ops, putOp(value, "", check.OK), getOp(value))
	}
	r := checkSequence(t, 0, append(ops, putOp(20, "", check.Unknown), getOp(20), getOp(19)))
	proof := r.checker.shrinkProof(r.keys[0], nonlinear)
	text := formatRequests(proof.ops)
	for _, want := range []string{"PUT k v19: ok", "PUT k v20", "GET k: v20", "GET k: v19"} {
		if len(proof.ops) > proofLength || !strings.Contains(text, want) {
			t.Errorf("want a short proof with %q, got:\n%s", want, text)
		}
	}
}

func TestHistoryWithoutPutsIsAnError(t *testing.T) {
	h := &check.History{Ops: []check.Op{putOp(1, "", check.Unknown), {Kind: check.Delete, Outcome: check.OK}}}
	if _, err := (checker{nodes: 1}).checkHistory(h); err == nil {
		t.Error("a store that fails every PUT has passed")
	}
}

func TestFailedReadsAreReported(t *testing.T) {
	for _, read := range []check.Op{getOp(1), {Kind: check.Get, Outcome: check.Unknown}} {
		r := checkSequence(t, 0, []check.Op{putOp(1, "", check.OK), read, getOp(1), getOp(1)})
		r.scenario = noFaults
		table := formatTable([]result{r})
		if want := read.Outcome != check.OK; strings.Contains(table, "of 3 reads failed") != want {
			t.Errorf("want a warning: %v, got:\n%s", want, table)
		}
	}
}

func TestOnlyGranaryAndControlsFailTheCommand(t *testing.T) {
	forbidden := map[string][]column{
		"read-after-write": {stale, twoWinners, nonlinearCAS, lost, invalid, unreadable},
		"monotonic":        {stale, nonlinear, twoWinners, nonlinearCAS, lost, invalid, unreadable},
		"eventual":         {twoWinners, lost, invalid, unreadable},
	}
	for _, s := range stores {
		for _, c := range columns {
			r := result{store: s, scenario: noFaults, keys: []keyVerdict{{counts: map[column]int{c: 1}}}}
			wantError := s.system == report.Current && slices.Contains(forbidden[s.level], c)
			if err := checkPromises([]result{r}); (err != nil) != wantError {
				t.Errorf("%s with one %s: %v", s, c, err)
			}
		}
		wantError := s.level == "eventual" || s.level == "degraded"
		if err := checkPromises([]result{{store: s, scenario: slowLinks}}); (err != nil) != wantError {
			t.Errorf("%s without stale reads: %v", s, err)
		}
	}
}
