package study

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"

	"granary/sim/check"
)

const unsafeStudy = `topology = "3dc-100ms"
duration = "10s"
seeds = 1
systems = [{ type = "quorum", r = 1, w = 3, nodes = ["a1", "b1", "c1"] }]
clients = [{ prefix = "marker", at = ["a1", "c1"], rate = 10, mix = { get = 80, put = 20 }, keys = 1 }]
`

// isLinearizable checks the single key of a run with nothing but requests.csv and porcupine.
func isLinearizable(requests Table) bool {
	var ops []porcupine.Operation
	for _, row := range requests {
		call, ret := int64(row.Number("call_event")), int64(row.Number("return_event"))
		ops = append(ops, porcupine.Operation{Input: row, Call: call, Return: ret})
	}
	return porcupine.CheckOperations(porcupine.Model{
		Init: func() any { return "0" },
		Step: func(state, input, _ any) (bool, any) {
			row := input.(Row)
			return row["operation"] == put || row["value_id"] == state, row["value_id"]
		},
	}, ops)
}

func TestVerdictHasEvidence(t *testing.T) {
	var output strings.Builder
	r := mustRun(t, writeStudy(t, unsafeStudy), Options{Progress: &output, Systems: []string{"quorum", "raft"}})
	checkContains(t, output.String(), `quorum is not linearizable: seed 1, key "marker/1"`, "#3 saw v")
	if strings.Contains(output.String(), "#4 ") {
		t.Errorf("want two writes and two reads:\n%s", &output)
	}
	checkContains(t, r.readText(t, "report.html"), "marker/1", "<iframe")
	checkContains(t, r.readText(t, "violation-1.html"), "although")
	for system, want := range map[string]bool{"quorum": false, "raft": true} {
		if isLinearizable(r.readRows(t, "requests.csv", Row{"system": system})) != want {
			t.Errorf("another checker contradicts the verdict on %s", system)
		}
	}
}

// Without its deletion, the read that finds nothing would seem to be the violation.
func TestEvidenceKeepsTheSourcesOfReads(t *testing.T) {
	var h check.History
	for _, op := range []check.Op{
		{Kind: check.Put, Value: 1}, {Kind: check.Delete}, {Kind: check.Get, Absent: true},
		{Kind: check.Put, Value: 2}, {Kind: check.Get, Value: 2}, {Kind: check.Get, Absent: true},
	} {
		op.Key, op.Size = "k", -1
		h.End(0, h.Begin(0, op), check.OK)
	}
	if _, isFound := findViolation(linearizable, addSources([]check.Op{h.Ops[0], h.Ops[2]}, h.Ops)); isFound {
		t.Error("a legal part of the history has become a violation")
	}
	v, _ := findViolation(readAfterWrite, h.Ops)
	e := explainViolation(readAfterWrite, &h, v, 0)
	isStart := func(line, start string) bool { return strings.HasPrefix(line, start) }
	if !slices.EqualFunc(e.Operations, []string{"#0 put v2", "#1 get finds nothing"}, isStart) || e.Picture == nil {
		t.Errorf("got %q, and a picture of %d bytes", e.Operations, len(e.Picture))
	}
}

func TestExpectations(t *testing.T) {
	onlyWrites := strings.Replace(unsafeStudy, "get = 80, put = 20", "put = 100", 1)
	onlyReads := strings.Replace(unsafeStudy, "get = 80, put = 20", "get = 100", 1)
	for _, c := range []struct{ expect, text, verdict, want string }{
		{linearizable, unsafeStudy, "no", "quorum: expected linearizable, but a run has violated that"},
		{readAfterWrite, unsafeStudy, "no", ""},
		{notLinearizable, unsafeStudy, "no", ""},
		{linearizable, strings.Replace(unsafeStudy, "r = 1,", `r = 1, expect = "anything",`, 1), "no", ""},
		{linearizable, onlyReads, "yes", "nothing was checked"},
		{linearizable, onlyWrites, "", "nothing was checked"},
	} {
		file := writeStudy(t, fmt.Sprintf("expect = %q\n%s", c.expect, c.text))
		summary, err := Run(t.Context(), file, Options{})
		isUnexpected := errors.Is(err, ErrUnexpected)
		if isUnexpected != (c.want != "") || len(summary) == 0 || summary[0][linearizable] != c.verdict {
			t.Fatalf("expect = %q: got %v and %v", c.expect, err, summary)
		}
		checkContains(t, fmt.Sprint(err), c.want)
	}
}
