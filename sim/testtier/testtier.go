// Package testtier separates quick and slow tests. A slow test runs only if -run selects it:
//
//	go test ./...                            # the quick tests, as in make test
//	go test -run . ./...                     # all tests, as in make test ALL=1
//	go test -run TestSeeds ./sim/campaign    # one test, whether it is quick or slow
//
// The quick tests do the same work in both cases, so a run of all tests covers them.
//
// This package is not public API, and may change at any time.
package testtier

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
)

// SkipSlow marks the calling test or subtest as slow, and skips it unless go test was given -run. It also runs with
// -update, so that no golden file is left out. Benchmarks and fuzz targets are never skipped.
//
// A helper that makes all its callers slow, such as one that starts a cluster, can call SkipSlow on their behalf.
// quick names the top-level tests that run anyway.
func SkipSlow(t testing.TB, quick ...string) {
	t.Helper()
	test, _, _ := strings.Cut(t.Name(), "/")
	if !strings.HasPrefix(test, "Test") || slices.Contains(quick, test) || isSet("test.run") || isSet("update") {
		return
	}
	t.Skipf("slow; run it with go test -run '^%s$', or with make test ALL=1", test)
}

// isSet reports whether the test binary has the flag, and its value is not the default.
func isSet(name string) bool {
	f := flag.Lookup(name)
	return f != nil && f.Value.String() != f.DefValue
}

// Repetitions returns the number of seeds, random cases or samples with which a test repeats its check: long if the
// environment variable LONG_TESTS is set, as in make test-long, and otherwise usual.
func Repetitions(usual, long int) int {
	if os.Getenv("LONG_TESTS") != "" { //det:ok it selects how many runs a test makes, and affects none of them
		return long
	}
	return usual
}
