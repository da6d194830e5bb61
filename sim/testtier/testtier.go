// Package testtier divides the tests into three tiers: go test -short skips the slow ones, go test runs all, and
// make test-long repeats the randomized ones more often.
//
// This package is not public API, and may change at any time.
package testtier

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// SkipIfShort skips the calling test under go test -short. A helper that makes all its callers slow, such as one
// that starts a cluster, can call it on their behalf. except names the top-level tests that run anyway, which
// include those of experiments/README.md.
func SkipIfShort(t testing.TB, except ...string) {
	t.Helper()
	if test, _, _ := strings.Cut(t.Name(), "/"); testing.Short() && !slices.Contains(except, test) {
		t.Skip("too slow for -short")
	}
}

// Repetitions returns the number of seeds, random cases or samples with which a test repeats its check: long if the
// environment variable LONG_TESTS is set, as in make test-long, and otherwise usual.
func Repetitions(usual, long int) int {
	if os.Getenv("LONG_TESTS") != "" { //det:ok it selects how many runs a test makes, and affects none of them
		return long
	}
	return usual
}
