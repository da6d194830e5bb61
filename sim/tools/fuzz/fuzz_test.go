package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestTargets: every fuzz target of the tree says who sends what it parses.
func TestTargets(t *testing.T) {
	if targets, err := find("../../.."); err != nil || len(targets) == 0 {
		t.Errorf("%d targets, %v", len(targets), err)
	}
}

// TestUndeclared: a target without a directive, or with another one, is refused with its name.
func TestUndeclared(t *testing.T) {
	for _, directive := range []string{"", "//fuzz:nobody\n"} {
		folder := t.TempDir()
		text := "package p\n\n" + directive + "func FuzzIt(f *testing.F) {}\n"
		if err := os.WriteFile(filepath.Join(folder, "a_test.go"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if found, err := find(folder); err == nil || !strings.Contains(err.Error(), "FuzzIt") {
			t.Errorf("%q: %v, %v", directive, found, err)
		}
	}
}

// TestNext: the least share of its goal is next, until all have reached theirs.
func TestNext(t *testing.T) {
	a, b := &target{name: "a", source: strangers}, &target{name: "b", source: others}
	targets := []*target{a, b}
	a.spent, b.spent = 20*time.Minute, 3*time.Minute
	if got := next(targets, 1); got != b {
		t.Errorf("next: %v, want b, which lacks more of its goal", got)
	}
	b.failed = true
	if got := next(targets, 1); got != a {
		t.Errorf("next: %v, want a, since b has failed", got)
	}
	a.spent = a.goal()
	if got := next(targets, 1); got != nil {
		t.Errorf("next: %v after all goals", got)
	}
	if got := next(targets, 2); got != a {
		t.Errorf("next: %v, want a, which has half of twice its goal", got)
	}
}

// TestLedger: the next run reads what the last one wrote.
func TestLedger(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger")
	ran := &target{folder: "core/x", name: "FuzzX", source: strangers, spent: 90 * time.Second}
	if err := writeLedger(path, []*target{ran}); err != nil {
		t.Fatal(err)
	}
	again, other := &target{folder: "core/x", name: "FuzzX"}, &target{folder: "core/y", name: "FuzzX"}
	if err := readLedger(path, []*target{again, other}); err != nil || again.spent != ran.spent ||
		other.spent != 0 {
		t.Errorf("%v, %v, %v", again.spent, other.spent, err)
	}
}
