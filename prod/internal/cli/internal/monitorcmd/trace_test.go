package monitorcmd

import (
	"strings"
	"testing"
	"time"

	"granary/core/api/audit"
	"granary/core/api/tracing"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

func TestTraceLine(t *testing.T) {
	got := formatTracedRequest(tracing.TracedRequest{
		Time: time.Unix(3723, 4e6),
		Node: "oak",
		Entry: audit.Entry{
			Operation:      "PutObject",
			Bucket:         "b",
			Object:         "a\x1b",
			Status:         200,
			Received:       2048,
			From:           "192.0.2.1:5",
			RequestID:      "ID",
			DurationMillis: 3200,
		},
		PhasesMillis:      map[string]float64{"other": 1, "commit": 199, "blocks": 3000},
		SlowestReplica:    "elm (zone x)",
		ReplicaWaitMillis: 2999,
	})
	want := `01:02:03.004 oak 200    3.20s PutObject "b/a\x1b" ` + display.Size(int64(2048)) +
		` [blocks 3.00s, commit 199ms, slowest replica elm (zone x) 3.00s] 192.0.2.1:5 ID`
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestTraceReportsEachGapOnce(t *testing.T) {
	var notices strings.Builder
	a := &app.App{Invocation: app.Invocation{Err: &notices}}
	var failing []string
	for _, gaps := range [][]tracing.TraceGap{
		{{Node: "oak", Dropped: 7}, {Node: "elm", Error: "timeout"}},
		{{Node: "elm", Error: "refused"}},
		{{Node: "elm", Interrupted: true}},
		nil,
	} {
		failing = printTraceGaps(a, gaps, failing)
	}
	want := `granary: dropped 7 requests of oak, because they were not read in time: use a filter
granary: cannot trace elm: timeout
granary: requests of elm may be missing: it restarted or was not read for a while
granary: tracing elm again
`
	if notices.String() != want {
		t.Errorf("got:\n%swant:\n%s", &notices, want)
	}
}
