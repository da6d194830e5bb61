package check

import (
	"math"
	"testing"
	"time"
)

// TestLocked checks that a locked version may be neither deleted nor missing from a read or listing before
// its lock expires.
func TestLocked(t *testing.T) {
	held := VersionOp{Kind: Put, Key: "k", Version: "v", Value: 1, Until: time.Minute}
	for _, c := range []struct {
		name string
		op   VersionOp
		at   time.Duration
		ok   bool
	}{
		{"read", VersionOp{Kind: Get, Key: "k", Version: "v", Value: 1}, time.Second, true},
		{"gone", VersionOp{Kind: Get, Key: "k", Version: "v"}, time.Second, false},
		{"gone afterwards", VersionOp{Kind: Get, Key: "k", Version: "v"}, time.Minute, true},
		{"gone within the error of the clocks", VersionOp{Kind: Get, Key: "k", Version: "v"},
			time.Minute - time.Second, true},
		{"another version", VersionOp{Kind: Get, Key: "k", Version: "w"}, time.Second, true},
		{"deleted", VersionOp{Kind: Delete, Key: "k", Version: "v", ByID: true}, time.Second, false},
		{"not listed", VersionOp{Kind: List}, time.Second, false},
		{"listed", VersionOp{Kind: List, Listed: []ListedVersion{{Key: "k", Version: "v"}}}, time.Second,
			true},
	} {
		var h VersionHistory
		h.End(h.Begin(held), OK, 0)
		h.End(h.Begin(c.op), OK, c.at)
		if got := ObjectLocksHold(&h, time.Second); (len(got) == 0) != c.ok {
			t.Errorf("%s: %v", c.name, got)
		}
	}
	var h VersionHistory
	h.End(h.Begin(VersionOp{Kind: Lock, Key: "k", Version: "v", Until: math.MaxInt64}), OK, 0)
	h.End(h.Begin(VersionOp{Kind: Get, Key: "k", Version: "v"}), OK, 1000*time.Hour)
	if len(ObjectLocksHold(&h, 0)) != 1 {
		t.Error("a version on hold is gone, and nobody notices")
	}
}
