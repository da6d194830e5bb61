package cli

import (
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/prod/internal/system/sched"
)

// imitateSuspensionOnSignal lets SIGUSR1 stand for an hour in which the machine was suspended.
func imitateSuspensionOnSignal() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	go func() {
		<-signals
		sched.SuspendForTest(time.Hour)
	}()
}

// suspendAndAwait imitates a suspension of the process's machine. It waits until the process has reported that and
// then printed pattern, and returns the submatches.
func (p *process) suspendAndAwait(pattern string) []string {
	p.t.Helper()
	p.signal(syscall.SIGUSR1)
	return p.awaitOutput(`(?s)this machine was suspended.*` + pattern)
}

func TestServerRestartsAfterSuspension(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ command, started, restarted string }{
		{"server --dev", "Press Ctrl-C", "Press Ctrl-C"},
		{"init --replicas 1 --zone home --set peers.listen=127.0.0.1:0", "This process is the node", "is running in"},
	} {
		dir := t.TempDir()
		const flags = " --s3-listen 127.0.0.1:0 --set jobs.pause_lifecycle=true"
		server := startGranary(t, dir, strings.Fields(c.command+flags)...)
		server.awaitOutput(c.started)
		if code, text := startGranary(t, dir, "key", "create", "photos").awaitExit(); code != 0 {
			t.Fatalf("key create: exit %d: %s", code, text)
		}

		server.suspendAndAwait(c.restarted)
		if strings.Contains(server.output(), "waiting for requests") {
			t.Errorf("%s: the requests from before the suspension were completed:\n%s", c.command, server.output())
		}
		if _, text := startGranary(t, dir, "key", "list").awaitExit(); !strings.Contains(text, "photos") {
			t.Errorf("%s: key list after the restart: %s", c.command, text)
		}
		_, jobs := startGranary(t, dir, "job", "list").awaitExit()
		if !regexp.MustCompile(`lifecycle .* paused`).MatchString(jobs) {
			t.Errorf("%s: lifecycle rules are not paused after the restart:\n%s", c.command, jobs)
		}
	}
}
