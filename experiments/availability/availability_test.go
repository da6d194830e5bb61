package availability

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"granary/experiments/study"
)

// longestLatency runs a study on one system, and returns the latency of its slowest request in ms.
func longestLatency(t *testing.T, file, system string) float64 {
	t.Helper()
	summary, err := study.Run(t.Context(), file, study.Options{Out: t.TempDir(), Systems: []string{system}, Seeds: 1})
	if err != nil {
		t.Fatal(err)
	}
	if failed := summary.Where(study.Row{"phase": "all"}).Sum("failed"); failed > 0 {
		t.Errorf("%s: %v requests failed", system, failed)
	}
	return slices.Max(summary.Numbers("max_ms"))
}

// Without a leader, the failure of a zone neither fails nor stalls a request in another zone. A write through a node
// without a replica takes a second round trip meanwhile.
func TestZoneFailureStallsNoRequest(t *testing.T) {
	if ms := longestLatency(t, "study.toml", "granary"); ms > 250 {
		t.Errorf("a request took %v ms, want no more than two round trips", ms)
	}
}

// The Raft baseline stalls while it has no leader, and never stalls in a run without a failure.
func TestZoneFailureStallsRaft(t *testing.T) {
	text, err := os.ReadFile("study.toml")
	if err != nil {
		t.Fatal(err)
	}
	withoutFaults := filepath.Join(t.TempDir(), "calm.toml")
	if err := os.WriteFile(withoutFaults, regexp.MustCompile(`faults = .*`).ReplaceAll(text, nil), 0o600); err != nil {
		t.Fatal(err)
	}
	failing, calm := longestLatency(t, "study.toml", "raft"), longestLatency(t, withoutFaults, "raft")
	if failing < 1000 || calm > 300 {
		t.Errorf("the log took %v ms with the failure, and %v ms without", failing, calm)
	}
}

// The committed data supports the verdict in README.md.
func TestDataSupportsVerdict(t *testing.T) {
	runs, err := study.ReadTable("runs.csv")
	if err != nil {
		t.Fatal(err)
	}
	granary, raft := runs.Where(study.Row{"system": "granary"}), runs.Where(study.Row{"system": "raft"})
	if len(granary) < 10 || len(raft) != len(granary) || runs.Sum("failed") > 0 {
		t.Fatalf("%d and %d runs with %v failures, want at least 10 each without any", len(granary), len(raft),
			runs.Sum("failed"))
	}
	if slices.Max(granary.Numbers("max_ms")) > 250 || slices.Min(raft.Numbers("max_ms")) < 1000 {
		t.Errorf("longest latencies %v and %v: want two rounds, and an election", granary.Numbers("max_ms"),
			raft.Numbers("max_ms"))
	}

	timeline, err := study.ReadTable("timeline.csv")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range timeline {
		// The zone fails at 10 s, and an election may take a few attempts.
		isCalm := row.Number("start_s") < 9.5 || row.Number("start_s") > 14
		if isCalm && row.Number("max_ms") > 300 {
			t.Errorf("%v: too slow", row)
		}
	}
}
