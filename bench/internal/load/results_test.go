package load

import (
	"testing"

	"granary/bench/report"
	"granary/core/lib/golden"
)

func TestBenchLine(t *testing.T) {
	line := "BenchmarkQuorum/3dc-100ms-2  \t 3196\t 99163 events/cpu-s\t 4330 quorum-ops/cpu-s\n"
	name, metrics, ok := parseBenchLine(line)
	if name != "Quorum/3dc-100ms" || metrics != "99163 events/cpu-s, 4330 quorum-ops/cpu-s" || !ok {
		t.Errorf("benchLine: %q, %q, %v", name, metrics, ok)
	}
	for _, line := range []string{"", "PASS", "ok  \tgranary\t5.1s", "goos: linux", "Benchmark 1 2"} {
		if name, _, ok := parseBenchLine(line); ok {
			t.Errorf("benchLine(%q): %q", line, name)
		}
	}
}

func TestFormatPage(t *testing.T) {
	results := golden.Must(report.Load("testdata/load.csv"))
	golden.Check(t, "testdata/load.txt", formatPage(results, []int{1, 16}))
}
