package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestEveryTargetDeclaresItsSource checks that every fuzz target in the repository has a //fuzz: directive.
func TestEveryTargetDeclaresItsSource(t *testing.T) {
	if targets, err := findTargets("../../.."); err != nil || len(targets) == 0 {
		t.Errorf("%d targets, %v", len(targets), err)
	}
}

// TestUndeclaredTargetIsRejected checks that a missing or unknown directive causes an error that names the
// target.
func TestUndeclaredTargetIsRejected(t *testing.T) {
	for _, directive := range []string{"", "//fuzz:nobody\n"} {
		folder := t.TempDir()
		text := "package p\n\n" + directive + "func FuzzIt(f *testing.F) {}\n"
		if err := os.WriteFile(filepath.Join(folder, "a_test.go"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if found, err := findTargets(folder); err == nil || !strings.Contains(err.Error(), "FuzzIt") {
			t.Errorf("%q: %v, %v", directive, found, err)
		}
	}
}

// TestNextTarget checks that the target furthest from its goal is chosen until all have reached their goals.
func TestNextTarget(t *testing.T) {
	a, b := &target{name: "a", source: strangers}, &target{name: "b", source: others}
	targets := []*target{a, b}
	a.spent, b.spent = 20*time.Minute, 3*time.Minute
	if got := leastFuzzedTarget(targets, 1); got != b {
		t.Errorf("next: %v, want b, which lacks more of its goal", got)
	}
	b.failed = true
	if got := leastFuzzedTarget(targets, 1); got != a {
		t.Errorf("next: %v, want a, since b has failed", got)
	}
	a.spent = a.timeGoal()
	if got := leastFuzzedTarget(targets, 1); got != nil {
		t.Errorf("next: %v after all goals", got)
	}
	if got := leastFuzzedTarget(targets, 2); got != a {
		t.Errorf("next: %v, want a, which has half of twice its goal", got)
	}
}

// TestLedgerRoundTrips checks that a run reads back the times written by the previous run.
func TestLedgerRoundTrips(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger")
	ran := &target{dir: "core/x", name: "FuzzX", source: strangers, spent: 90 * time.Second}
	if err := writeCPUTimes(path, []*target{ran}); err != nil {
		t.Fatal(err)
	}
	again, other := &target{dir: "core/x", name: "FuzzX"}, &target{dir: "core/y", name: "FuzzX"}
	if err := readCPUTimes(path, []*target{again, other}); err != nil || again.spent != ran.spent ||
		other.spent != 0 {
		t.Errorf("%v, %v, %v", again.spent, other.spent, err)
	}
}
