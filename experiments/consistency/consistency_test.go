package consistency

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"granary/core/lib/golden"
	"granary/experiments/study"
	"granary/sim/testtier"
)

// runSlowestWriter runs the study with only its longest delay, and returns the summary.
func runSlowestWriter(t *testing.T, o study.Options) study.Table {
	t.Helper()
	o.Out, o.Seeds = t.TempDir(), 1
	file := filepath.Join(o.Out, "study.toml")
	shorterDelays := regexp.MustCompile(`(sweep.delay = \[).*, `)
	text := shorterDelays.ReplaceAll(golden.Must(os.ReadFile("study.toml")), []byte("$1"))
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	summary, err := study.Run(t.Context(), file, o)
	if err != nil {
		t.Fatal(err)
	}
	return summary
}

// The output of a run depends only on its seed.
func TestOutputIsDeterministic(t *testing.T) {
	testtier.SkipSlow(t)
	o := study.Options{Systems: []string{"monotonic"}}
	first, second := runSlowestWriter(t, o), runSlowestWriter(t, o)
	if !slices.EqualFunc(first, second, maps.Equal) {
		t.Errorf("two runs of a seed differ:\n%v\n%v", first, second)
	}
}

// With a slow writer, successive reads can go back in time at the talk's level. At the monotonic level they
// never do, and no read is stale.
func TestMonotonicReadsThroughS3(t *testing.T) {
	summary := runSlowestWriter(t, study.Options{})
	for level, goesBack := range map[string]bool{"eventual": true, "read-after-write": true, "monotonic": false} {
		rows := summary.Where(study.Row{"system": level})
		back, stale := rows.Sum("went_back"), rows.Sum("stale")
		failed := rows.Sum("failed")
		if len(rows) == 0 || failed > 0 || (back > 0) != goesBack || (level != "eventual" && stale > 0) {
			t.Errorf("%s: of %v requests, %v went back, %v were stale and %v failed", level, rows.Sum("requests"),
				back, stale, failed)
		}
	}
}

// The committed data supports the verdict in README.md.
func TestDataSupportsVerdict(t *testing.T) {
	summary := golden.Must(study.ReadTable("summary.csv"))
	quiet := summary.Where(study.Row{"clients": "quiet"})
	if len(quiet) != 3*6 || summary.Sum("failed") > 0 {
		t.Fatalf("%d variants with %v failures", len(quiet), summary.Sum("failed"))
	}
	for _, row := range quiet {
		level, ms := row["system"], row.Number("mean_ms")
		stale := summary.Where(study.Row{"system": level}).Sum("stale")
		isExpected := stale == 0 && 94 <= ms && ms <= 102
		if level == "eventual" {
			isExpected = ms < 1
		}
		if !isExpected {
			t.Errorf("%s with a delay of %s: %v stale, and %v ms without a write", level, row["delay"], stale, ms)
		}
		if level == "monotonic" && row["linearizable"] != "yes" {
			t.Errorf("monotonic with a delay of %s: linearizable: %s", row["delay"], row["linearizable"])
		}
	}
	back := func(level string) float64 { return summary.Where(study.Row{"system": level}).Sum("went_back") }
	if back("monotonic") > 0 || back("read-after-write") < 50 || back("eventual") < 500 {
		t.Errorf("went back: %v monotonic, %v read-after-write and %v eventual reads", back("monotonic"),
			back("read-after-write"), back("eventual"))
	}
}
