package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"granary/core/api/admin"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/testtier"
)

// TestRollingRestart restarts three nodes that were started by init and join, and then verifies an object. No node
// stops while one has an invalid configuration, and an edit of the configuration replaces the flags of join.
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
	file, moved := filepath.Join(dir, "b", "granary.toml"), freePort(t)
	saved, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	configure := func(suffix string) {
		edited := regexp.MustCompile(`advertise = .*`).ReplaceAllString(string(saved), `advertise = "`+moved+`"`)
		if err := os.WriteFile(file, []byte(edited+suffix), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	configure("[audit]\nfile = \"missing/audit.log\"\n")
	code, text := startGranary(t, dir, "node", "restart", "--rolling", "--data", "a").awaitExit()
	if code != ExitFailed || !regexp.MustCompile(`no node was restarted:\nb: .*audit.file`).MatchString(text) {
		t.Fatalf("with an invalid configuration: exit %d: %s", code, text)
	}
	var nodes []diagnosis.Node
	server := app.NewSocketClient(filepath.Join(dir, "b"))
	if err := admin.ListNodes.Call(t.Context(), server, nil, &nodes); err != nil {
		t.Fatal(err)
	}
	self := nodes[slices.IndexFunc(nodes, func(n diagnosis.Node) bool { return n.Self })]
	if err := admin.RestartNode.For(self.ID).Call(t.Context(), server, nil, nil); err == nil ||
		!strings.Contains(err.Error(), "audit.file") {
		t.Fatalf("a node must repeat the check before it stops: %v", err)
	}
	configure("")
	rolling := startGranary(t, dir, "node", "restart", "--rolling", "--data", "a")
	rolling.awaitOutput(`1 of 3`)
	rolling.awaitOutput(`2 of 3`)
	if code, text := rolling.awaitExit(); code != 0 || !strings.Contains(text, "restarted a (3 of 3)") {
		t.Fatalf("exit %d: %s", code, text)
	}
	for _, p := range all {
		p.awaitOutput(`granary \S+ is running in`)
	}
	ok(regexp.QuoteMeta(moved), "node", "list")
	ok("safe to stop", "node", "ok-to-stop", "--dry-run", "--wait", testTimeout.String())
	report := ok(`(?s).*`, "verify", "--full", "--wait", "--json")[0]
	if err := os.WriteFile(filepath.Join(dir, "report"), []byte(report), 0o600); err != nil {
		t.Fatal(err)
	}
	ok(`(?s)1 with 3 replicas in 3 zones.*signature is valid`, "verify", "--check", "report")

	ok(`2.5 ?MB?/s`, "job", "throttle", "verify", "20Mbit/s")
	ok("", "job", "pause", "verify")
	ok("granary job resume verify", "verify", "--full")
}

// TestCapacityAboveDisks checks that init and layout apply need a confirmation for a capacity far above the disks.
func TestCapacityAboveDisks(t *testing.T) {
	testtier.SkipSlow(t)
	dir := t.TempDir()
	run := func(wantCode int, want string, args ...string) {
		t.Helper()
		if code, text := startGranary(t, dir, args...).awaitExit(); code != wantCode || !strings.Contains(text, want) {
			t.Fatalf("%v: exit %d, want %q: %s", args, code, want, text)
		}
	}
	const confirm = "--confirm capacity_above_disks"
	create := []string{"init", "--replicas", "1", "--zone", "z", "--name", "a", "--capacity", "800P", "--s3-listen",
		"127.0.0.1:0", "--advertise", freePort(t)}
	run(ExitFailed, confirm, create...)
	startGranary(t, dir, append(create, strings.Fields(confirm)...)...).awaitOutput("This process is the node")
	run(0, "Warning: the capacity of a is 900 PB, but its disks hold only",
		"layout", "assign", "a", "--capacity", "900P")
	run(ExitFailed, confirm, "layout", "apply")
	run(0, "is live", "layout", "apply", "--confirm", "capacity_above_disks")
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
	refuses("capacity_above_disks", append(grow, "--capacity", "900P")...)
	refuses("holds a --dev store", "server")
	p = startGranary(t, dir, grow...)
	p.awaitOutput("This process is the node")
	stop(p)
	refuses("belongs to a cluster node", dev...)
}
