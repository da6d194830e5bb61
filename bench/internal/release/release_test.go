//go:build linux

package release

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// shellCheck returns a check that appends its name to bin/ran, and then runs a script.
func shellCheck(name, script string, requirements ...string) check {
	return newCheck(name, "echo "+name+" >>bin/ran; "+script, requirements...)
}

// newRunner changes into a new repository with one commit.
func newRunner(t *testing.T, checks ...check) runner {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	const script = `git init -q && mkdir bin && echo /bin >.gitignore && touch main.go && git add . &&
		git config maintenance.auto false && # it would run in the background while the directory is removed
		git config user.name Test && git config user.email test@example.org && git commit -qm first`
	if err := runCommand(t.Context(), script, os.Stderr); err != nil {
		t.Fatal(err)
	}
	return runner{table{"bench/results/releases/1.0.0.md", checks}, "bin/logs", io.Discard}
}

// expectOutcomes compares the outcome and the reason of each row.
func expectOutcomes(t *testing.T, r runner, want ...string) {
	t.Helper()
	results, err := r.table.read()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, c := range r.table.checks {
		got = append(got, strings.TrimSuffix(results[c.name].outcome+": "+results[c.name].reason, ": "))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("outcomes (-want +got):\n%s", diff)
	}
}

func TestOnlyCompleteChecksPass(t *testing.T) {
	t.Setenv("ONLY", "something")
	r := newRunner(t,
		shellCheck("broken", "echo not checked: a part; exit 3"),
		shellCheck("no-tool", "true", "sh", "granary-absent-tool"),
		shellCheck("partial", "echo 'not checked: a | b'; echo not checked: c >&2"),
		shellCheck("skipping", "echo '--- PASS: TestDev (9.00s)'; echo '    --- SKIP: TestDev/aws (0.00s)'"),
		shellCheck("whole", `test -z "$ONLY" && touch bench/results/report.md`))
	err := r.run(t.Context(), "", "")
	if err == nil || !strings.Contains(err.Error(), "not passed: broken, no-tool, partial, skipping;") {
		t.Errorf("the run returned %v", err)
	}
	expectOutcomes(t, r, "failed: exit status 3", "not checked: needs granary-absent-tool", "not checked: a / b; c",
		"not checked: skipped TestDev/aws", "passed")
}

func TestRunResumes(t *testing.T) {
	r := newRunner(t, shellCheck("a", "true"), shellCheck("group/1", "true"),
		shellCheck("group/2", "test -e bin/fixed || { touch bin/fixed; false; }"))
	expectRun := func(only, again, wantRan string, wantSuccess bool) {
		t.Helper()
		_ = os.Remove("bin/ran")
		err := r.run(t.Context(), only, again)
		ran, _ := os.ReadFile("bin/ran")
		if got := strings.Join(strings.Fields(string(ran)), " "); got != wantRan || (err == nil) != wantSuccess {
			t.Fatalf("only %q, again %q: ran %q, want %q; error: %v", only, again, got, wantRan, err)
		}
	}
	expectRun("group", "", "group/1 group/2", false)
	expectOutcomes(t, r, "pending", "passed", "failed: exit status 1")
	expectRun("", "", "a group/2", true)
	expectRun("", "", "", true)
	expectRun("typo", "a", "", false)
	expectRun("group/1", "group", "group/1", true)
	expectRun("", "", "group/2", true)

	r.table.checks[0] = shellCheck("a", "true with more seeds")
	expectRun("", "", "a", true)
}

func TestEveryCheckNeedsResultOfItsCommand(t *testing.T) {
	r := newRunner(t, shellCheck("changed", "true"), shellCheck("whole", "true"),
		shellCheck("partial", "echo not checked: a part"))
	_ = r.run(t.Context(), "", "")
	if err := r.table.verify(); err != nil {
		t.Fatal(err)
	}

	r.table.checks[0] = shellCheck("changed", "true with more seeds")
	r.table.checks = append(r.table.checks, shellCheck("added", "true"))
	if err := r.table.verify(); err == nil || !strings.Contains(err.Error(), ": changed, added;") {
		t.Errorf("the verification returned %v", err)
	}
}

func TestChangedSourcesGiveNoResult(t *testing.T) {
	for _, script := range []string{"echo >main.go", "touch new.go", "echo >main.go; git commit -qam second"} {
		r := newRunner(t, shellCheck("a", script))
		if err := r.run(t.Context(), "", ""); err == nil || !strings.Contains(err.Error(), "differ from commit") {
			t.Errorf("%s: the run returned %v", script, err)
		}
		expectOutcomes(t, r, "pending")
	}
}

func TestInterruptedCheckStaysPending(t *testing.T) {
	// The second check reads a pipe, which is closed only after the interruption, and exits with success.
	r := newRunner(t, shellCheck("a", "true"), shellCheck("b", "trap 'exit 0' INT; cat bin/pipe"))
	if err := syscall.Mkfifo("bin/pipe", 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		pipe, _ := os.OpenFile("bin/pipe", os.O_WRONLY, 0)
		cancel()
		pipe.Close()
	}()
	if err := r.run(ctx, "", ""); !errors.Is(err, context.Canceled) {
		t.Errorf("the run returned %v", err)
	}
	expectOutcomes(t, r, "passed", "pending")
}

func TestChecksHaveDistinctNames(t *testing.T) {
	seen := map[string]bool{}
	for _, c := range allChecks("1.0.0") {
		if seen[c.name] {
			t.Errorf("two checks are named %s", c.name)
		}
		seen[c.name] = true
	}
}
