package daemon

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/lib/job"
)

// A node runs exactly the declared jobs, and each of them gets the limit that the configuration accepts for it.
func TestConfiguredJobSpeeds(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	for _, name := range job.ListThrottleable() {
		opts.Config.Jobs.Speeds = append(opts.Config.Jobs.Speeds, name+"=7M")
	}

	var running []job.Spec
	for _, s := range start(t, opts).node.Jobs().States() {
		running = append(running, job.Spec{Name: s.Name, Unit: s.Unit, CanThrottle: s.Speed == 7e6})
	}
	declared := job.Declared()
	for i := range declared {
		declared[i].Speed = 0
	}
	if !slices.Equal(running, declared) {
		t.Errorf("the node has the jobs\n%+v, want\n%+v", running, declared)
	}
}

// The reference describes every job, and has a speed limit for exactly those that accept one.
func TestJobsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/jobs.md")
	if err != nil {
		t.Fatal(err)
	}
	purposes, _, _ := strings.Cut(string(page), "\n## ")
	_, limits, _ := strings.Cut(string(page), "\n## Speed limits")
	hasRow := func(section, name string) bool {
		return slices.ContainsFunc(strings.Split(section, "\n| ")[1:], func(row string) bool {
			firstCell, _, _ := strings.Cut(row, "|")
			return strings.Contains(firstCell, "`"+name+"`")
		})
	}

	for _, spec := range job.Declared() {
		if !hasRow(purposes, spec.Name) {
			t.Errorf("the table of jobs lacks %s", spec.Name)
		}
		if listed := hasRow(limits, spec.Name); listed != spec.CanThrottle {
			t.Errorf("%s is in the table of speed limits: %t, want %t", spec.Name, listed, spec.CanThrottle)
		}
	}
}
