package statuscmd

import (
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
)

func TestPrintLinks(t *testing.T) {
	var out strings.Builder
	a := &app.App{Invocation: app.Invocation{Out: &out}}
	printLinks(a, statusapi.Status{
		Uplink: diagnosis.Uplink{
			Capacity:          2_400_000,
			QueueDelayMillis:  19.6,
			UploadLimit:       5_000_000,
			DownloadTimetable: "08:00,5Mbit/s 23:00,off",
		},
		Nodes: []diagnosis.Node{{Name: "idle"}, {Name: "b1", Link: diagnosis.Link{SaturatedRate: 1_250_000}},
			{Name: "c1", Link: diagnosis.Link{Rate: 2_300_000, QueueDelayMillis: 21, SaturatedRate: 2_350_000}}},
	})
	const want = `uplink   19.2 Mbit/s measured, queueing delay 20 ms
limit    upload 40.0 Mbit/s
limit    download off now, by the timetable 08:00,5Mbit/s 23:00,off
link     to b1: 10.0 Mbit/s when saturated
link     to c1: 18.4 Mbit/s now, queueing delay 21 ms; 18.8 Mbit/s when saturated
`
	if out.String() != want {
		t.Errorf("got:\n%swant:\n%s", &out, want)
	}
}
