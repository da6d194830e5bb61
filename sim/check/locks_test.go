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
		{name: "read", op: VersionOp{Kind: Get, Key: "k", Version: "v", Value: 1}, at: time.Second, ok: true},
		{name: "gone", op: VersionOp{Kind: Get, Key: "k", Version: "v"}, at: time.Second},
		{name: "gone afterwards", op: VersionOp{Kind: Get, Key: "k", Version: "v"}, at: time.Minute, ok: true},
		{
			name: "gone within the error of the clocks",
			op:   VersionOp{Kind: Get, Key: "k", Version: "v"},
			at:   time.Minute - time.Second,
			ok:   true,
		},
		{name: "another version", op: VersionOp{Kind: Get, Key: "k", Version: "w"}, at: time.Second, ok: true},
		{name: "deleted", op: VersionOp{Kind: Delete, Key: "k", Version: "v", ByID: true}, at: time.Second},
		{name: "not listed", op: VersionOp{Kind: List}, at: time.Second},
		{
			name: "listed",
			op:   VersionOp{Kind: List, Listed: []ListedVersion{{Key: "k", Version: "v"}}},
			at:   time.Second,
			ok:   true,
		},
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
