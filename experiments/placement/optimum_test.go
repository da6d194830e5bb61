package main

import (
	"math"
	"testing"

	"granary/core/layout"
	"granary/sim/testtier"
)

// A table does not change when it becomes a layout version, and its size is that of the version.
func TestVersionOf(t *testing.T) {
	for seed := range uint64(6) {
		r := source(seed)
		c := randomCluster(r, seed, 12, 4).withoutNode(5)
		p := layoutParams(partitions, 0)
		v, err := assignLayout(c, p, nil)
		if err != nil {
			t.Fatal(err)
		}
		s := &placementState{c, fromLayoutVersion(c, v)}
		if got := toLayoutVersion(s, p); got.Hash() != v.Hash() {
			t.Errorf("seed %d: the version of the table of a version is another one", seed)
		}
		gb := float64(v.UsableCapacity()) / bytesPerGB
		if got := s.table.usableCapacity(c); math.Abs(got-gb) > 1e-3 {
			t.Errorf("seed %d: usable %v GB, the version says %v", seed, got, gb)
		}
		size, err := layout.OptimalPartitionSize(layoutRoles(c), p)
		if err != nil || size != v.Size {
			t.Errorf("seed %d: optimum of %d bytes (%v), the version has %d", seed, size, err, v.Size)
		}
	}
}

// The minimum number of moves lies between the nodes' total load increase and the method's actual moves.
func TestMinimumMoves(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(4) {
		r := source(seed)
		c := randomCluster(r, seed, 15, 5)
		for _, m := range allAlgorithms() {
			if m.rows > partitions {
				continue
			}
			before := &placementState{c, place(t, m, c, nil)}
			if least, err := minimumMoves(before, before, m.minZones); err != nil || least != 0 {
				t.Errorf("%s: %d moves (%v) to the same table", m.name, least, err)
			}
			for _, change := range randomChanges(r, c) {
				after := &placementState{change.after, place(t, m, change.after, before)}
				least, err := minimumMoves(before, after, m.minZones)
				if err != nil {
					t.Fatal(err)
				}
				gain, moves := totalLoadIncrease(before, after), after.table.countMoves(before.table)
				if least < gain || least > moves {
					t.Errorf("seed %d, %s, %s: %d moves at least, gained %d, moved %d", seed, m.name,
						change.name, least, gain, moves)
				}
			}
		}
	}
}

// Zones can require more moves than loads do. Node 2 gives up its only row, and node 1 gets one. But node 1
// cannot get the same row, since node 0 of its zone holds it: node 4 has to take it first.
func TestZonesForceExtraMoves(t *testing.T) {
	c := cluster{salt: 1}
	for _, zone := range []int{0, 0, 1, 2, 3, 4} {
		c = c.withNode("", zone, 1)
	}
	before := &placementState{c, placementTable{{0, 2, 3}, {4, 5, 3}}}
	after := &placementState{c, placementTable{{0, 4, 3}, {1, 5, 3}}}
	if got := totalLoadIncrease(before, after); got != 1 {
		t.Errorf("gained %d, want 1", got)
	}
	for minZones, want := range map[int]int{replicas: 2, 1: 1} {
		if got, err := minimumMoves(before, after, minZones); err != nil || got != want {
			t.Errorf("in %d zones: %d moves (%v), want %d", minZones, got, err, want)
		}
	}
}
