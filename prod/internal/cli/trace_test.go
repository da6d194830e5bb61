package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"granary/core/api/tracing"
	"granary/sim/testtier"
)

// TestTraceAndSlowRequestLog checks that a real server reports a request under the same ID in the live trace, the
// slow-request log and the audit log. Its threshold makes every request slow.
func TestTraceAndSlowRequestLog(t *testing.T) {
	testtier.SkipSlow(t)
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
