package monitorcmd

import (
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/monitorapi"
	"granary/prod/internal/cli/internal/app"
)

func TestBusyJobsComeFirst(t *testing.T) {
	var out strings.Builder
	printJobs(&app.App{Invocation: app.Invocation{Out: &out}}, []monitorapi.Job{
		{Name: "finished", Done: 3, Total: 3},
		{Name: "running", Done: 1, Total: 3},
		{Name: "unused"},
		{Name: "paused", Paused: true},
		{Name: "blocked", Error: "no quorum"},
		{Name: "estimated", ETASeconds: 60},
	})

	var names []string
	for line := range strings.Lines(out.String()) {
		names = append(names, strings.Fields(line)[0])
	}
	want := []string{"JOB", "running", "paused", "blocked", "estimated", "finished", "unused"}
	if !slices.Equal(names, want) {
		t.Errorf("the order is %q, want %q", names, want)
	}
}
