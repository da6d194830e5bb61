package layout

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"

	"granary/core/rt"
)

// smallClusters returns all ways to distribute up to most nodes over up to five zones.
func smallClusters(most int) (all [][]int) {
	var grow func(list []int, left int)
	grow = func(list []int, left int) {
		if len(list) > 0 {
			all = append(all, slices.Clone(list))
		}
		if len(list) == 5 {
			return
		}
		for n := 1; n <= left && (len(list) == 0 || n <= list[len(list)-1]); n++ {
			grow(append(list, n), left-n)
		}
	}
	grow(nil, most)
	return all
}

// votersOf returns the voters of a list of zones. zoneOf has the zone of each.
func votersOf(list []int) (s QuorumSet, zoneOf []int) {
	var roles []Role
	for z, n := range list {
		for range n {
			roles = append(roles, Role{
				Node:     rt.NodeID{byte(len(roles) + 1)},
				Zone:     ZoneName(rune('a' + z)),
				Capacity: 1,
			})
			zoneOf = append(zoneOf, z)
		}
	}
	return Voters(1, roles), zoneOf
}

// these returns a predicate: whether a node is in a mask.
func these(mask int) func(rt.NodeID) bool {
	return func(id rt.NodeID) bool { return mask>>(id[0]-1)&1 == 1 }
}

// TestVoterQuorumsIntersect enumerates all small clusters. It checks that write quorums intersect each other
// and all read quorums, that any set intersecting every write quorum is a read quorum, and that a superset of
// a quorum is a quorum.
func TestVoterQuorumsIntersect(t *testing.T) {
	for _, list := range smallClusters(8) {
		s, zoneOf := votersOf(list)
		all := 1<<len(zoneOf) - 1
		for mask := range all + 1 {
			writes, reads := s.HasWriteQuorum(these(mask)), s.HasReadQuorum(these(mask))
			rest := all &^ mask
			if (writes && (s.HasWriteQuorum(these(rest)) || s.HasReadQuorum(these(rest)))) || (writes && !reads) {
				t.Fatalf("zones %v: %b and %b are both quorums, or it writes and does not read", list, mask, rest)
			}
			if !reads && !s.HasWriteQuorum(these(rest)) {
				t.Fatalf("zones %v: %b does not meet every write quorum, and %b is none", list, mask, rest)
			}
			for n := range zoneOf {
				if more := mask | 1<<n; writes && !s.HasWriteQuorum(these(more)) {
					t.Fatalf("zones %v: %b writes, and %b does not", list, mask, more)
				}
			}
		}
	}
}

// TestVotersSurvive checks that the voters keep a quorum after losing any one of three or more zones, or any
// one of three or more nodes.
func TestVotersSurvive(t *testing.T) {
	for _, list := range smallClusters(8) {
		s, zoneOf := votersOf(list)
		all := 1<<len(zoneOf) - 1
		for n := range zoneOf {
			if len(zoneOf) >= 3 && !s.HasWriteQuorum(these(all&^(1<<n))) {
				t.Errorf("zones %v: without node %d nothing is decided", list, n)
			}
		}
		for z := range list {
			left := all
			for n, at := range zoneOf {
				if at == z {
					left &^= 1 << n
				}
			}
			if len(list) >= zonesMin && !s.HasWriteQuorum(these(left)) {
				t.Errorf("zones %v: without zone %d nothing is decided", list, z)
			}
		}
	}
}

// TestVotersWithout checks that after a permanent loss of nodes the remaining voters have a quorum, and that
// their quorums intersect each other. They also intersect earlier quorums, unless too few nodes remain to
// recall every decision.
func TestVotersWithout(t *testing.T) {
	for _, list := range smallClusters(6) {
		s, zoneOf := votersOf(list)
		all := 1<<len(zoneOf) - 1
		for gone := 1; gone < all; gone++ {
			after := s.WithoutLostNodes(these(gone))
			if !after.HasWriteQuorum(these(all &^ gone)) {
				t.Fatalf("zones %v without %b: the others do not decide", list, gone)
			}
			for mask := range all + 1 {
				if mask&gone != 0 || !after.HasWriteQuorum(these(mask)) {
					continue
				}
				rest := all &^ gone &^ mask
				if after.HasWriteQuorum(these(rest)) && after.HasReadQuorum(these(mask)) {
					t.Fatalf("zones %v without %b: %b and %b both decide", list, gone, mask, rest)
				}
				if s.HasReadQuorum(these(all&^gone)) && s.HasWriteQuorum(these(rest|gone)) {
					t.Fatalf("zones %v without %b: %b decides, and %b did before", list, gone, mask, rest|gone)
				}
			}
		}
	}
}

// TestVotersByZone covers the cluster that motivates counting quorums by zone.
func TestVotersByZone(t *testing.T) {
	s, _ := votersOf([]int{2, 1, 1})
	for mask, want := range map[int]bool{
		0b1100: true,
		0b0111: true,
		0b1011: true,
		0b0101: false,
		0b0011: false,
		0b1001: false,
	} {
		if got := s.HasWriteQuorum(these(mask)); got != want {
			t.Errorf("%0*b writes: %v", bits.Len(15), mask, got)
		}
	}
	want := "zone a (1 of 2 nodes, 2 needed); zone c (0 of 1 nodes, 1 needed)"
	if got := strings.Join(s.ZonesBelowQuorum(these(0b0101)), "; "); got != want {
		t.Errorf("lacking %q, want %q", got, want)
	}
	if two, _ := votersOf([]int{2, 1}); two.Zones != nil || fmt.Sprint(two.Write, two.Read) != "2 2" {
		t.Errorf("two zones: %+v", two)
	}
}
