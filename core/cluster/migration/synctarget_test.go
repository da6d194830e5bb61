package migration

import (
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

// TestSyncTargetOfReplacementStore checks that a replacement store has copied enough exactly when its sources
// intersect every write quorum apart from the lost store, or when it has copied from all other replicas. It
// covers all small clusters, including those with quorums by zone.
func TestSyncTargetOfReplacementStore(t *testing.T) {
	for _, zones := range [][]int{{1}, {2}, {3}, {5}, {2, 2}, {1, 1, 1}, {2, 1, 1}, {2, 2, 1}, {3, 2, 1},
		{2, 2, 2}, {1, 1, 1, 1}, {2, 1, 1, 1}} {
		var roles []layout.Role
		for z, n := range zones {
			for range n {
				roles = append(roles, layout.Role{
					Node:     rt.NodeID{byte(len(roles))},
					Capacity: 1,
					Zone:     layout.ZoneName(rune('a' + z)),
				})
			}
		}
		set := layout.Voters(1, roles)
		v := View{Layout: 1, Live: []layout.QuorumSet{set}}
		for lost := range set.Nodes {
			g := PendingWork{Version: 1, Lost: true, Replaced: true}
			share, ok := g.SyncTargetFor(set.Nodes[lost], v)
			if !ok {
				t.Fatalf("zones %v: node %d has no share", zones, lost)
			}
			for from := range 1 << len(roles) {
				if from>>lost&1 == 1 {
					continue
				}
				got := share.HasEnoughSources(inMask(from))
				want := meetsAll(set, from) || from == 1<<len(roles)-1-1<<lost
				if got != want {
					t.Errorf("zones %v: node %d, taken from %b: done %v, want %v", zones, lost, from, got, want)
				}
			}
		}
	}
}

func inMask(mask int) func(rt.NodeID) bool {
	return func(id rt.NodeID) bool { return mask>>id[0]&1 == 1 }
}

// meetsAll reports whether every write quorum has a node of the mask.
func meetsAll(set layout.QuorumSet, mask int) bool {
	for q := range 1 << len(set.Nodes) {
		if set.HasWriteQuorum(inMask(q)) && q&mask == 0 {
			return false
		}
	}
	return true
}

// TestSyncTargetOfMember checks that a node in sync with the previous version counts itself as a source, that
// a new node in a readable set needs at least one other source, and that a gateway has no sync target.
func TestSyncTargetOfMember(t *testing.T) {
	ids := []rt.NodeID{{0}, {1}, {2}, {3}}
	before, newest := layout.MajorityQuorumSet(1, ids[:3]), layout.MajorityQuorumSet(2, ids[1:])
	for _, c := range []struct {
		name    string
		pending PendingWork
		self    int
		read    int
		need    int // of others, in any order; -1: no share
	}{
		{
			name:    "in sync with the set that is read",
			pending: PendingWork{Version: 2, Synced: 1},
			self:    1,
			read:    0,
			need:    1,
		},
		{name: "not in sync with it", pending: PendingWork{Version: 2}, self: 1, read: 0, need: 2},
		{
			name:    "new, and the set that is read is the old one",
			pending: PendingWork{Version: 2},
			self:    3,
			read:    0,
			need:    2,
		},
		{name: "new, and the new set is readable", pending: PendingWork{Version: 2}, self: 3, read: 1, need: 1},
		{
			name:    "lost, and the new set is readable",
			pending: PendingWork{Version: 2, Lost: true, Replaced: true},
			self:    3,
			read:    1,
			need:    2,
		},
		{
			name: "lost once, and in sync with the set before",
			pending: PendingWork{
				Version:  2,
				Synced:   1,
				Replaced: true,
			},
			self: 1,
			read: 0,
			need: 1,
		},
		{
			name:    "lost once, and the new set is readable",
			pending: PendingWork{Version: 2, Synced: 1, Replaced: true},
			self:    3,
			read:    1,
			need:    2,
		},
		{
			name:    "behind in the set that is read",
			pending: PendingWork{Version: 1, Newest: 2},
			self:    1,
			read:    0,
			need:    1,
		},
		{
			name:    "behind in a set that is read no more",
			pending: PendingWork{Version: 1, Newest: 2},
			self:    1,
			read:    1,
			need:    1,
		},
		{
			name:    "behind in a set that is read no more, not in the new one",
			pending: PendingWork{Version: 1, Newest: 2},
			self:    0,
			read:    1,
			need:    2,
		},
		{
			name:    "behind, and in the new set alone",
			pending: PendingWork{Version: 1, Newest: 2},
			self:    3,
			read:    0,
			need:    -1,
		},
		{name: "not in the new set", pending: PendingWork{Version: 2, Synced: 1}, self: 0, read: 0, need: -1},
		{name: "has it already", pending: PendingWork{Version: 2, Newest: 2, Step: 3}, self: 3, read: 1, need: 0},
		{
			name:    "has what comes before it",
			pending: PendingWork{Version: 2, Newest: 2, Step: 2},
			self:    3,
			read:    1,
			need:    1,
		},
		{
			name:    "has a part of another change",
			pending: PendingWork{Version: 3, Newest: 3, Step: 3},
			self:    3,
			read:    1,
			need:    -1,
		},
		{
			name:    "has it for the new set, and is behind",
			pending: PendingWork{Version: 1, Newest: 2, Step: 3},
			self:    1,
			read:    0,
			need:    1,
		},
	} {
		view := View{Layout: 2, Live: []layout.QuorumSet{before, newest}, Read: c.read, Step: 3}
		share, ok := c.pending.SyncTargetFor(ids[c.self], view)
		if ok != (c.need >= 0) {
			t.Errorf("%s: has a share: %v", c.name, ok)
		}
		others := slices.DeleteFunc(slices.Clone(share.Set.Nodes), func(id rt.NodeID) bool {
			return id == share.self
		})
		for n := 0; ok && n <= len(others); n++ {
			copied := func(id rt.NodeID) bool { return slices.Contains(others[:n], id) }
			if got := share.HasEnoughSources(copied); got != (n >= c.need) {
				t.Errorf("%s: taken from %d others: done %v, want %d", c.name, n, got, c.need)
			}
		}
	}
}
