package uplink

import (
	"flag"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/lib/golden"
	"granary/experiments/study"
)

var resultsDir = flag.String("results", "", "`directory` with a subdirectory of real results for each study")

// The object has 24 MiB. The bound is the time of one copy on an uplink of 20 Mbit/s.
const (
	objectMegabytes = 24 << 20 / 1e6
	boundMillis     = objectMegabytes * 8 / 20 * 1000
)

// The targets. Those named OfGarage and OfBefore are ratios to Garage and to an earlier build of granary.
const (
	putTimeMax          = 1.2 // in multiples of the bound
	putTimeOfGarageMax  = 0.7
	uplinkBytesMax      = 1.12 // per byte stored
	againBytesMax       = 0.05
	uploadPingMillisMax = 60
	smallPutMillisMax   = 75
	sourcesOfGarageMax  = 0.666
	spaceOfGarageMax    = 1.1
	repairPingMillisMax = 50
	putTimeOfBeforeMax  = 1.05
	// The target is no increase. The margin is for periodic messages that straddle the ends of the measurement.
	idleBytesOfBeforeMax = 1.02
)

func TestStudiesAreValid(t *testing.T) {
	for _, file := range golden.Must(filepath.Glob("*.toml")) {
		if file == "topology.toml" {
			continue
		}
		if err := study.Check(file, study.Options{Real: true}); err != nil {
			t.Error(err)
		}
	}
}

// results is a result file of a study.
type results struct {
	*testing.T
	rows study.Table
}

// loadResults reads a result file from the directory of -results. Without that flag, it simulates granary.
func loadResults(t *testing.T, name, file string) results {
	dir := filepath.Join(*resultsDir, name)
	if *resultsDir == "" {
		dir = t.TempDir()
		golden.Must(study.Run(t.Context(), name+".toml", study.Options{Out: dir, Systems: []string{"granary"}}))
	} else if _, err := os.Stat(dir); err != nil {
		t.Skip("the study was not selected")
	}
	return results{t, golden.Must(study.ReadTable(filepath.Join(dir, file)))}
}

// readValue returns the mean of a column over the rows of a system that match, or NaN if there is none.
func (r results) readValue(system, column string, where study.Row) float64 {
	rows := r.rows.Where(study.Row{"system": system}).Where(where)
	return rows.Sum(column) / float64(len(rows.Numbers(column)))
}

func (r results) checkAtMost(name string, value, limit float64) {
	r.Helper()
	if r.Logf("%s: %.3g; the target is at most %v", name, value, limit); !(value <= limit) {
		r.Errorf("%s: the target is missed", name)
	}
}

// checkRatio compares granary with another system, if that was measured.
func (r results) checkRatio(other, column string, where study.Row, limit float64) {
	r.Helper()
	if theirs := r.readValue(other, column, where); !math.IsNaN(theirs) {
		name := strings.TrimSpace(where["content"] + " " + column + " relative to " + other)
		r.checkAtMost(name, r.readValue("granary", column, where)/theirs, limit)
	}
}

// checkUpload checks the summary of the study "upload".
func (r results) checkUpload() {
	random := func(clients string) study.Row { return study.Row{"content": "random", "clients": clients} }
	large, sources := random("large"), study.Row{"content": "go-sources", "clients": "large"}
	r.checkAtMost("failed PUTs", r.readValue("granary", "failed", study.Row{"operation": "put"}), 0)
	r.checkAtMost("multiples of the bound", r.readValue("granary", "mean_ms", large)/boundMillis, putTimeMax)
	r.checkAtMost("bytes per byte", r.readValue("granary", "uplink_mb", large)/objectMegabytes, uplinkBytesMax)
	r.checkAtMost("median ping", r.readValue("granary", "p50_ms", random("ping")), uploadPingMillisMax)
	r.checkAtMost("median small PUT", r.readValue("granary", "p50_ms", random("small")), smallPutMillisMax)
	r.checkRatio("garage", "mean_ms", large, putTimeOfGarageMax)
	r.checkRatio("garage", "mean_ms", sources, sourcesOfGarageMax)
	r.checkRatio("garage", "stored_mb", sources, spaceOfGarageMax)
	r.checkRatio("before", "mean_ms", large, putTimeOfBeforeMax)
	r.checkRatio("before", "mean_ms", sources, putTimeOfBeforeMax)
}

func TestTargets(t *testing.T) {
	t.Run("upload", func(t *testing.T) { loadResults(t, "upload", "summary.csv").checkUpload() })
	t.Run("again", func(t *testing.T) {
		r := loadResults(t, "again", "summary.csv")
		once := r.readValue("granary", "uplink_mb", study.Row{"uploads": "1"})
		twice := r.readValue("granary", "uplink_mb", study.Row{"uploads": "2"})
		r.checkAtMost("bytes per known byte", (twice-once)/objectMegabytes, againBytesMax)
	})
	t.Run("repair", func(t *testing.T) {
		r := loadResults(t, "repair", "summary.csv")
		for _, clients := range []string{"ping-a", "ping-b"} {
			median := r.readValue("granary", "p50_ms", study.Row{"clients": clients, "phase": "during"})
			r.checkAtMost("median of "+clients, median, repairPingMillisMax)
		}
	})
	t.Run("idle", func(t *testing.T) {
		loadResults(t, "idle", "runs.csv").checkRatio("before", "zone_bytes", nil, idleBytesOfBeforeMax)
	})
}

func TestCommittedDataMeetsTargets(t *testing.T) {
	results{t, golden.Must(study.ReadTable("data/upload/summary.csv"))}.checkUpload()
}
