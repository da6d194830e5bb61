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
		{name: "a rival with the same mark", proposed: mine, now: after(missing, 10), known: true},
		{name: "a rival with a later mark", proposed: mine, now: after(missing, 20), known: true},
		{name: "a rival with an earlier mark", proposed: mine, now: after(missing, 5), known: true},
		{
			name:     "a rival that saw the tombstone",
			proposed: after(missing, 20),
			now:      after(oldTombstone, 10),
			known:    true,
		},
		{name: "a rival that did not see it", proposed: after(oldTombstone, 10), now: after(missing, 20), known: true},
		{name: "a rival after an old chain", proposed: mine, now: after(oldChain, 20), known: true},
		{name: "decided, then a later mark", proposed: mine, now: after(mine, 20), happened: true, known: true},
		{
			name:     "decided, deleted, then a later mark",
			proposed: mine,
			now:      later(after(second, 20), 3),
			happened: true,
			known:    true,
		},
		{name: "a rival, then a later mark", proposed: later(mine, 1), now: after(second, 20), known: true},
		{name: "a rival in a long chain", proposed: rebased, now: after(later(afterLongChain, 1), 30), known: true},
		{name: "decided in a long chain", proposed: rebased, now: after(rebased, 30), happened: true, known: true},
		{name: "too many writes later", proposed: mine, now: rebased},
		{name: "a plain write came between", proposed: mine, now: after(newTombstone, 20)},
		{name: "decided with a stamp below the mark", proposed: slowClock, now: after(slowClock, 20)},
	} {
		if happened, known := tc.now.ProposalOutcome(tc.proposed); happened != tc.happened || known != tc.known {
			t.Errorf("%s: happened %v, known %v; want %v, %v", tc.name, happened, known, tc.happened, tc.known)
		}
	}
}
