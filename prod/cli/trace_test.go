package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/core/api/audit"
	"granary/core/api/tracing"
	"granary/sim/testtier"
)

// TestTraceAndSlowRequestLog checks that a real server reports a request under the same ID in the live trace, the
// slow-request log and the audit log. Its threshold makes every request slow.
func TestTraceAndSlowRequestLog(t *testing.T) {
	testtier.SkipIfShort(t)
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0", "--set", "log.slow_request=1ns",
		"--set", "audit.file=audit")
	server.awaitOutput(`eval "\$\(granary env\)"`)
	_, text := startGranary(t, dir, "env").awaitExit()
	env := map[string]string{}
	for _, m := range regexp.MustCompile(`export (\w+)='(.*)'`).FindAllStringSubmatch(text, -1) {
		env[m[1]] = m[2]
	}
	trace := startGranary(t, dir, "trace", "--json", "--count", "1", "--operation", "GetObject", "--status", "2xx")
	trace.awaitOutput("Tracing requests")
	putAndGet(t, env["AWS_ENDPOINT_URL"], env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"], "demo")

	code, text := trace.awaitExit()
	_, line, _ := strings.Cut(text, "\n")
	var got tracing.TracedRequest
	if err := json.Unmarshal([]byte(line), &got); code != 0 || err != nil || got.Operation != "GetObject" ||
		got.Object != "x" || got.RequestID == "" || len(got.PhasesMillis) == 0 {
		t.Fatalf("exit %d, %v: %s", code, err, text)
	}
	server.awaitOutput(`msg="slow request" request_id=` + got.RequestID + ` .*operation=GetObject .*cause=\w+ `)
	server.signal(syscall.SIGINT)
	if _, log := server.awaitExit(); strings.Contains(log, "Signature") {
		t.Errorf("the log has a signature: %s", log)
	}
	entries, err := os.ReadFile(filepath.Join(dir, "audit"))
	if want := `"request_id":"` + got.RequestID + `","duration_ms":`; !strings.Contains(string(entries), want) {
		t.Errorf("no %s in the audit log (%v):\n%s", want, err, entries)
	}
}

func TestTraceLine(t *testing.T) {
	got := formatTracedRequest(tracing.TracedRequest{Time: time.Unix(3723, 4e6), Node: "oak",
		Entry: audit.Entry{Operation: "PutObject", Bucket: "b", Object: "a\x1b", Status: 200, Received: 2048,
			From: "192.0.2.1:5", RequestID: "ID", DurationMillis: 3200},
		PhasesMillis:   map[string]float64{"other": 1, "commit": 199, "blocks": 3000},
		SlowestReplica: "elm (zone x)", ReplicaWaitMillis: 2999})
	want := `01:02:03.004 oak 200    3.20s PutObject "b/a\x1b" ` + formatSize(int64(2048)) +
		` [blocks 3.00s, commit 199ms, slowest replica elm (zone x) 3.00s] 192.0.2.1:5 ID`
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestTraceReportsEachGapOnce(t *testing.T) {
	var notices strings.Builder
	a := &app{Invocation: Invocation{Err: &notices}}
	var failing []string
	for _, gaps := range [][]tracing.TraceGap{
		{{Node: "oak", Dropped: 7}, {Node: "elm", Error: "timeout"}},
		{{Node: "elm", Error: "refused"}},
		{{Node: "elm", Interrupted: true}},
		nil,
	} {
		failing = a.printTraceGaps(gaps, failing)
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
