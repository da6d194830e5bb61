package rebalance

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"granary/core/lib/golden"
	"granary/experiments/study"
	"granary/sim/sched"
)

// With the full protocol, no read is stale and no write is lost. Reads are stale if new nodes serve
// immediately, or if a gateway uses an outdated layout indefinitely. Steps can be disabled only in a build
// with mutants.
func TestReadAfterWriteDuringLayoutChangeUnderLoad(t *testing.T) {
	for _, c := range []struct {
		system, harmfulMutant string
		seeds                 int
	}{
		{"all", "", 1},
		{"no fences or lease", "global lease: endless", 3}, // the anomaly has a window of a few round trips
		{"at once", "migration: a syncing store votes", 3},
	} {
		if !sched.MutantRunsInThisBuild(c.harmfulMutant) {
			continue
		}
		o := study.Options{Out: t.TempDir(), Systems: []string{c.system}, Seeds: c.seeds}
		summary := golden.Must(study.Run(t.Context(), "study.toml", o))
		reads := summary.Where(study.Row{"operation": "get", "phase": "all"})[0]
		isCorrect := reads["stale"] == "0" && reads["read_after_write"] == "yes"
		if reads.Number("ok_per_s") < 30 || isCorrect != (c.harmfulMutant == "") {
			t.Errorf("%s: %s reads a second, %s stale; read-after-write: %s", c.system, reads["ok_per_s"],
				reads["stale"], reads["read_after_write"])
		}
	}
}

// The committed data matches the table and the verdict in README.md, and timeline.csv adds up to runs.csv.
func TestReadmeTable(t *testing.T) {
	page := string(golden.Must(os.ReadFile("README.md")))
	runs, timeline := golden.Must(study.ReadTable("runs.csv")), golden.Must(study.ReadTable("timeline.csv"))
	table := "| steps | reads | stale | not answered | settled after |\n|---|---|---|---|---|\n"
	for _, system := range []string{"all", "no fences", "no fences or lease", "at once"} {
		own := runs.Where(study.Row{"system": system})
		gets := timeline.Where(study.Row{"system": system, "operation": "get"})
		reads, stale := groupDigits(gets.Sum("requests")-gets.Sum("failed")), groupDigits(own.Sum("stale"))
		table += fmt.Sprintf("| %s | %s | %s | %s | %.1f s |\n", system, reads, stale, groupDigits(own.Sum("failed")),
			own.Sum("migration_s")/float64(len(own)))
		if gets.Sum("stale") != own.Sum("stale") || len(own.Numbers("migration_s")) != len(own) {
			t.Errorf("%s: timeline.csv has %v stale reads, and runs.csv has %v", system, gets.Sum("stale"), own)
		}
		verdict := fmt.Sprintf("*%s*: %s of %s reads are stale", system, stale, reads)
		if !strings.Contains(page, verdict) {
			t.Errorf("the verdict does not say %q", verdict)
		}
	}
	if !strings.Contains(page, table) {
		t.Errorf("README.md lacks the table of its data:\n%s", table)
	}
}

// groupDigits writes a count below a million with a comma before the thousands.
func groupDigits(count float64) string {
	if n := int(count); n >= 1000 {
		return fmt.Sprintf("%d,%03d", n/1000, n%1000)
	}
	return fmt.Sprint(count)
}
