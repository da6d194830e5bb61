//go:build !failpoints

package main

import (
	"runtime/debug"
	"strings"
	"testing"
)

// TestModules checks the modules linked into the program. Package failpoint must be absent, because an
// environment variable makes it open an unauthenticated port.
func TestModules(t *testing.T) {
	built, ok := debug.ReadBuildInfo()
	if !ok || len(built.Deps) < 5 {
		t.Fatal("no list of modules", built)
	}
	for _, m := range built.Deps {
		if strings.Contains(m.Path, "failpoint") {
			t.Error("the program has", m.Path)
		}
	}
}
