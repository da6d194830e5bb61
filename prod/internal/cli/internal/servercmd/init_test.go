package servercmd

import (
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/prod/internal/cli/internal/app"
)

func TestInitPromptsForZones(t *testing.T) {
	for typed, want := range map[string]int{"\n": 3, "5\n": 3, "2\n": 0, "many\n": -1, "0\n": -1, "": -1} {
		var said strings.Builder
		a := &app.App{Invocation: app.Invocation{In: strings.NewReader(typed), Err: &said}}
		zones, err := Init{Replicas: 3}.chooseMinZones(a, true)
		if err != nil {
			zones = -1
		}
		if zones != want || strings.Contains(said.String(), "can make the cluster unavailable") != (want == 0) {
			t.Errorf("%q: %d zones, %v, want %d: %s", typed, zones, err, want, &said)
		}
	}
}

func TestNextStepAfterJoin(t *testing.T) {
	for want, n := range map[string]statusapi.Node{
		"Next: granary key create":  {Self: true, Capacity: 1, Partitions: 1},
		"Next: granary layout plan": {Self: true, Capacity: 1},
		"Next: granary status":      {Self: true, Capacity: 1, Partitions: 1, Syncing: true},
	} {
		var said strings.Builder
		s := statusapi.Status{Ready: true, Nodes: []statusapi.Node{n}}
		if n.Syncing {
			s.Stored = &statusapi.TotalUsage{Buckets: 1}
		}
		a := &app.App{Invocation: app.Invocation{Out: &said}}
		if err := printNextStep(a, s); err != nil || !strings.Contains(said.String(), want) {
			t.Errorf("%v: %s; want %s", err, &said, want)
		}
	}
}

// A node that has just joined must not report the members that it has yet to dial as a lack of fault tolerance.
func TestFaultToleranceAfterJoin(t *testing.T) {
	for connected, want := range map[bool]string{true: "reported", false: "not known yet; still connecting to lyon"} {
		s := statusapi.Status{FaultTolerance: &statusapi.FaultTolerance{Text: "reported"}, Nodes: []statusapi.Node{
			{Name: "lille", Partitions: 1, Connected: true}, {Name: "lyon", Partitions: 1, Connected: connected},
			{Name: "gateway"}}}
		if got := faultToleranceAfterJoin(s).Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
