package statuscmd

import (
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
)

func TestWrapLine(t *testing.T) {
	for line, want := range map[string]string{
		"health   degraded: node a is offline": "health   degraded: node\n         a is offline",
		" !! the metadata disk is full":        " !! the metadata disk is\n    full",
		"    - add a disk to the node":         "    - add a disk to the\n      node",
		"    Run `granary gc --now --yes`.":    "    Run\n    `granary gc --now --yes`.",
	} {
		if got := wrapLine(line, 24); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestNodeTableFitsTerminal(t *testing.T) {
	nodes := []diagnosis.Node{{ID: "aaaabbbb", Name: "attic", Zone: "paris", Address: "attic.example.org:3901"}}
	for width := 50; width < 100; width++ {
		var out strings.Builder
		a := new(app.App)
		a.Out = &out
		printNodeTable(a, formatNodeRows(nodes), width)
		heading, row, _ := strings.Cut(strings.TrimSpace(out.String()), "\n")
		if max(len(heading), len(row)) > width || !strings.Contains(row, "offline") {
			t.Fatalf("in %d columns:\n%s", width, &out)
		}
	}
}

func TestRemovedNodeShowsNoNodeTable(t *testing.T) {
	nodes := []diagnosis.Node{{ID: "aaaabbbb", Self: true, Removed: true}, {ID: "ccccdddd", Partitions: 1}}
	for _, withDetails := range []bool{false, true} {
		var out strings.Builder
		a := new(app.App)
		a.Out = &out
		printStatus(a, statusapi.Status{Cluster: &diagnosis.ClusterStatus{}, Nodes: nodes}, withDetails)
		if strings.Contains(out.String(), "offline") {
			t.Errorf("with details %v:\n%s", withDetails, &out)
		}
	}
}
