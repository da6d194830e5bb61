package servercmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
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
	for want, n := range map[string]diagnosis.Node{
		"Next: granary key create":  {Self: true, Capacity: 1, Partitions: 1},
		"Next: granary layout plan": {Self: true, Capacity: 1},
		"Next: granary status":      {Self: true, Capacity: 1, Partitions: 1, Syncing: true},
	} {
		var said strings.Builder
		s := statusapi.Status{Ready: true, Nodes: []diagnosis.Node{n}}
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
		s := statusapi.Status{
			FaultTolerance: &diagnosis.FaultTolerance{Text: "reported"},
			Nodes: []diagnosis.Node{
				{Name: "lille", Partitions: 1, Connected: true}, {Name: "lyon", Partitions: 1, Connected: connected},
				{Name: "gateway"}},
		}
		if got := faultToleranceAfterJoin(s).Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestMinZonesThatRisksAQuorumNeedsConfirmation(t *testing.T) {
	for _, tt := range []struct {
		flags     Init
		isRefused bool
	}{
		{flags: Init{Replicas: 3}},
		{flags: Init{Replicas: 3, MinZones: 3}},
		{flags: Init{Replicas: 2, MinZones: 2}},
		{flags: Init{Replicas: 5, MinZones: 4}},
		{flags: Init{Replicas: 3, MinZones: 2, Confirm: []string{"fault_tolerance_reduced"}}},
		{flags: Init{Replicas: 3, MinZones: 2}, isRefused: true},
		{flags: Init{Replicas: 4, MinZones: 3}, isRefused: true},
		{flags: Init{Replicas: 1, MinZones: 2}, isRefused: true},
	} {
		if err := tt.flags.checkMinZones(tt.flags.Replicas); (err != nil) != tt.isRefused {
			t.Errorf("%d replicas in at least %d zones: %v", tt.flags.Replicas, tt.flags.MinZones, err)
		}
	}
}

func TestSingleNodeKeepsNoMinimumOfZones(t *testing.T) {
	if zones, err := (Init{Replicas: 1, Zones: 1}).chooseMinZones(&app.App{}, false); zones != 0 || err != nil {
		t.Errorf("got a minimum of %d zones, %v", zones, err)
	}
}

// A status can say that the node is ready, and still lack the first layout.
func TestInitAwaitsFirstLayout(t *testing.T) {
	statusWith := func(partitions int) statusapi.Status {
		return statusapi.Status{
			Ready:   true,
			Cluster: &diagnosis.ClusterStatus{Replicas: 1},
			Nodes:   []diagnosis.Node{{ID: "a1", Self: true, Connected: true, Capacity: 1, Partitions: partitions}},
		}
	}
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(statusWith(256))
	}))
	defer node.Close()

	s := awaitLayout(&app.App{Ctx: t.Context()}, &app.Client{HTTP: node.Client(), Base: node.URL}, statusWith(0))
	if s.Nodes[0].Partitions == 0 {
		t.Error("the wait has ended before the layout appeared")
	}
}
