package servercmd

import (
	"strings"
	"testing"

	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
)

// While three replicas become two, the migration does not need the offline node, whose role is already gone.
func TestRepeatedDepartureAdvisesNothingNeedless(t *testing.T) {
	f := newFakeNode(0)
	f.nodes[oldIndex].Draining = true
	f.migration = &diagnosis.MigrationProgress{Parts: 1}
	f.onWait = func() { f.migration = nil }
	err := f.runCommand(t, func(a *app.App) error { return RemoveNode(a, "old", true) })

	output := f.output.String()
	if err != nil || !strings.Contains(output, "taking over the data") || !f.nodes[oldIndex].Removed {
		t.Fatalf("got %v after:\n%s", err, output)
	}
	for _, command := range []string{"accept-loss", "layout remove"} {
		if strings.Contains(output, command) {
			t.Errorf("the output advises %s:\n%s", command, output)
		}
	}
}

func TestRemovalOfGatewayNamesItsServices(t *testing.T) {
	f := newFakeNode(0)
	f.nodes[oldIndex].Partitions, f.nodes[oldIndex].SoleServices = 0, []string{"websites"}
	err := f.runCommand(t, func(a *app.App) error { return RemoveNode(a, f.nodes[oldIndex].ID, false) })
	if output := f.output.String(); err != nil || !strings.Contains(output, "ONLY node for websites") {
		t.Errorf("got %v after:\n%s", err, output)
	}
}
