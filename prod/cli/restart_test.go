package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"granary/core/api/admin"
)

// TestRollingRestart restarts three nodes that were started by init and join, and then verifies an object.
func TestRollingRestart(t *testing.T) {
	dir := t.TempDir()
	start := func(name string, args ...string) *process {
		p := startGranary(t, dir, append(args, "--zone", name, "--data", name, "--name", name, "--s3-listen",
			"127.0.0.1:0", "--advertise", freePort(t))...)
		p.awaitOutput("This process is the node")
		return p
	}
	ok := func(want string, args ...string) []string {
		t.Helper()
		code, text := startGranary(t, dir, append(args, "--data", "a")...).awaitExit()
		found := regexp.MustCompile(want).FindStringSubmatch(text)
		if code != 0 || found == nil {
			t.Fatalf("%q: exit %d: %s", args, code, text)
		}
		return found
	}
	first := start("a", "init", "--zones", "3")
	tokens := first.awaitOutput(`(?s)(granary-join-\S+).*(granary-join-\S+)`)
	all := []*process{first, start("b", "join", tokens[1]), start("c", "join", tokens[2])}
	for _, name := range []string{"a", "b", "c"} {
		awaitReady(t, dir, name)
	}
	key := ok(`key id   (\S+)\nsecret   (\S+)`, "key", "create", "ci")
	ok("", "bucket", "create", "photos", "--owner", "ci")
	putAndGet(t, awaitReady(t, dir, "a"), key[1], key[2], "photos")
	rolling := startGranary(t, dir, "node", "restart", "--rolling", "--data", "a")
	rolling.awaitOutput(`1 of 3`)
	rolling.awaitOutput(`2 of 3`)
	if code, text := rolling.awaitExit(); code != 0 || !strings.Contains(text, "restarted a (3 of 3)") {
		t.Fatalf("exit %d: %s", code, text)
	}
	for _, p := range all {
		p.awaitOutput(`granary \S+ is running in`)
	}
	ok("safe to stop", "node", "stop-check", "--dry-run", "--wait", testTimeout.String())
	report := ok(`(?s).*`, "verify", "--full", "--wait", "--json")[0]
	if err := os.WriteFile(filepath.Join(dir, "report"), []byte(report), 0o600); err != nil {
		t.Fatal(err)
	}
	ok(`(?s)1 with 3 replicas in 3 zones.*signature is valid`, "verify", "--check", "report")
}

func TestInitPromptsForZones(t *testing.T) {
	for typed, want := range map[string]int{"\n": 3, "5\n": 3, "2\n": 0, "many\n": -1, "0\n": -1, "": -1} {
		var said strings.Builder
		a := &app{Invocation: Invocation{In: strings.NewReader(typed), Err: &said}}
		zones, err := initCmd{Replicas: 3}.chooseMinZones(a, true)
		if err != nil {
			zones = -1
		}
		if zones != want || strings.Contains(said.String(), "can make the cluster unavailable") != (want == 0) {
			t.Errorf("%q: %d zones, %v, want %d: %s", typed, zones, err, want, &said)
		}
	}
}

func TestNextStepAfterJoin(t *testing.T) {
	for want, n := range map[string]admin.Node{
		"Next: granary key create":  {Self: true, Capacity: 1, Partitions: 1},
		"Next: granary layout plan": {Self: true, Capacity: 1},
		"Next: granary status":      {Self: true, Capacity: 1, Partitions: 1, Syncing: true},
	} {
		var said strings.Builder
		s := admin.Status{Ready: true, Nodes: []admin.Node{n}}
		if n.Syncing {
			s.Stored = &admin.TotalUsage{Buckets: 1}
		}
		a := &app{Invocation: Invocation{Out: &said}}
		if err := a.printNextStep(s); err != nil || !strings.Contains(said.String(), want) {
			t.Errorf("%v: %s; want %s", err, &said, want)
		}
	}
}

// TestDevStoreSurvivesFailedInit checks that a --dev store rejects node restart, and remains a --dev store
// after a rejected init.
func TestDevStoreSurvivesFailedInit(t *testing.T) {
	dir := t.TempDir()
	refuses := func(want string, args ...string) {
		t.Helper()
		if code, text := startGranary(t, dir, args...).awaitExit(); code != ExitFailed ||
			!strings.Contains(text, want) {
			t.Fatalf("%v: exit %d, want %q: %s", args, code, want, text)
		}
	}
	stop := func(p *process) { p.signal(syscall.SIGINT); p.awaitExit() }
	dev := []string{"server", "--dev", "--s3-listen", "127.0.0.1:0"}
	p := startGranary(t, dir, dev...)
	p.awaitOutput("granary is ready")
	refuses("would stop", "node", "restart")
	stop(p)
	grow := []string{"init", "--zone", "z", "--s3-listen", "127.0.0.1:0", "--advertise", freePort(t)}
	refuses("capacit", append(grow, "--capacity", "1")...)
	refuses("holds a --dev store", "server")
	p = startGranary(t, dir, grow...)
	p.awaitOutput("This process is the node")
	stop(p)
	refuses("belongs to a cluster node", dev...)
}
