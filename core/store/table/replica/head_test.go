package replica

import (
	"testing"

	"granary/core/lib/hlc"
)

// A conditional write's head is newer than the head it replaces, regardless of the writer's clock, and older
// than later plain writes.
func TestHeadNext(t *testing.T) {
	low, high := [16]byte{1}, [16]byte{2}
	for stamp := range hlc.Stamp(20) {
		h := Head{Stamp: 10, ID: [16]byte{3}}
		for _, id := range [][16]byte{low, high, low} {
			next := h.Next(stamp, id)
			if next.Compare(h) <= 0 || next.Replaced().Compare(h) != 0 {
				t.Errorf("stamp %d: %v follows %v", stamp, next.ownBallot(), h.ownBallot())
			}
			if plain := (Head{Stamp: 11}); next.Compare(plain) >= 0 {
				t.Errorf("stamp %d: %v is newer than a later plain write", stamp, next.ownBallot())
			}
			h = next
		}
	}
}

// TestOutcomeAcrossPurgeMarks checks the outcome that a proposer derives when it and later writers saw
// different purge marks.
func TestOutcomeAcrossPurgeMarks(t *testing.T) {
	var writes byte
	after := func(h Head, purged hlc.Stamp) Head { // a conditional write after the deletion h
		writes++
		return PaxosState{Head: h, Absent: true}.NextHead(purged, 100+hlc.Stamp(writes), [16]byte{writes})
	}
	later := func(h Head, n int) Head {
		for range n {
			h = after(h, 0)
		}
		return h
	}
	var missing Head
	oldTombstone, newTombstone := Head{Stamp: 15, ID: [16]byte{201}}, Head{Stamp: 150, ID: [16]byte{202}}
	oldChain := Head{Stamp: 1, ID: [16]byte{203}}
	for i := range byte(14) {
		oldChain = oldChain.Next(0, [16]byte{210 + i})
	}
	mine := after(missing, 10)
	second := later(mine, 1)
	afterLongChain := later(mine, 20)
	rebased := after(afterLongChain, 20)
	slowClock := PaxosState{Absent: true}.NextHead(10, 12, [16]byte{204})
	for _, tc := range []struct {
		name            string
		proposed, now   Head
		happened, known bool
	}{
		{"a rival with the same mark", mine, after(missing, 10), false, true},
		{"a rival with a later mark", mine, after(missing, 20), false, true},
		{"a rival with an earlier mark", mine, after(missing, 5), false, true},
		{"a rival that saw the tombstone", after(missing, 20), after(oldTombstone, 10), false, true},
		{"a rival that did not see it", after(oldTombstone, 10), after(missing, 20), false, true},
		{"a rival after an old chain", mine, after(oldChain, 20), false, true},
		{"decided, then a later mark", mine, after(mine, 20), true, true},
		{"decided, deleted, then a later mark", mine, later(after(second, 20), 3), true, true},
		{"a rival, then a later mark", later(mine, 1), after(second, 20), false, true},
		{"a rival in a long chain", rebased, after(later(afterLongChain, 1), 30), false, true},
		{"decided in a long chain", rebased, after(rebased, 30), true, true},
		{"too many writes later", mine, rebased, false, false},
		{"a plain write came between", mine, after(newTombstone, 20), false, false},
		{"decided with a stamp below the mark", slowClock, after(slowClock, 20), false, false},
	} {
		if happened, known := tc.now.ProposalOutcome(tc.proposed); happened != tc.happened || known != tc.known {
			t.Errorf("%s: happened %v, known %v; want %v, %v", tc.name, happened, known, tc.happened, tc.known)
		}
	}
}
