// Package testtier keeps slow tests out of the quick tier, go test -short.
//
// This package is not public API, and may change at any time.
package testtier

import (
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
