package daemon

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/template"

	"granary/core/lib/golden"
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

// TestJobsPage generates the reference of the jobs. Its template must describe each declared job once, and what the
// speed limit counts for exactly those that accept one.
func TestJobsPage(t *testing.T) {
	undescribed, uncounted := map[string]job.Spec{}, map[string]job.Spec{}
	for _, spec := range job.Declared() {
		undescribed[spec.Name] = spec
		if spec.CanThrottle {
			uncounted[spec.Name] = spec
		}
	}
	take := func(specs map[string]job.Spec, name string) job.Spec {
		spec, ok := specs[name]
		if !ok {
			t.Errorf("jobs.md.tmpl has a row too many for %s", name)
		}
		delete(specs, name)
		return spec
	}
	rows := template.FuncMap{
		"job": func(name, purpose string) string {
			return fmt.Sprintf("| `%s` | %s | %s |", name, purpose, take(undescribed, name).Unit)
		},
		"limit": func(name, counts string) string {
			return fmt.Sprintf("| `%s` | %s | %s |", name, formatSpeed(take(uncounted, name).Speed), counts)
		},
	}

	var page strings.Builder
	parsed := template.Must(template.New("jobs.md.tmpl").Funcs(rows).ParseFiles("testdata/jobs.md.tmpl"))
	if err := parsed.Execute(&page, nil); err != nil {
		t.Fatal(err)
	}
	for name := range undescribed {
		t.Errorf("jobs.md.tmpl lacks the purpose of %s", name)
	}
	for name := range uncounted {
		t.Errorf("jobs.md.tmpl lacks the speed limit of %s", name)
	}
	golden.Check(t, "../../../docs/reference/jobs.md", page.String())
}

func formatSpeed(bytesPerSecond int64) string {
	switch {
	case bytesPerSecond == 0:
		return "unlimited"
	case bytesPerSecond < 1<<20:
		return fmt.Sprintf("%g KiB/s", float64(bytesPerSecond)/(1<<10))
	}
	return fmt.Sprintf("%g MiB/s", float64(bytesPerSecond)/(1<<20))
}
