package membership

import (
	"errors"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/crdt/crdttest"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

func someNode(i int) rt.NodeID { return rt.NodeID{byte(i)} }

func drawProgress(t *rapid.T) migration.NodeProgress {
	n := func(what string) uint64 { return uint64(rapid.IntRange(0, 2).Draw(t, what)) }
	return migration.NodeProgress{
		Generation:           n("generation"),
		Store:                rapid.SampledFrom([][]byte{nil, []byte("a"), []byte("b")}).Draw(t, "store"),
		Since:                n("since"),
		Synced:               n("synced"),
		RegistersTransferred: n("transferred"),
		ReadFenced:           n("fenced"),
		LostUpTo:             n("lost up to"),
		Lost:                 rapid.Bool().Draw(t, "lost"),
	}
}

func drawDocument(t *rapid.T) document {
	var d document
	if rapid.Bool().Draw(t, "founded") {
		d.ID, d.Founder = []byte("0123456789abcdef"), someNode(1)
		d.Origin = Origin{
			Run:        "run",
			Finished:   rapid.Bool().Draw(t, "finished"),
			Incomplete: rapid.Bool().Draw(t, "incomplete"),
			Confirmed:  rapid.Bool().Draw(t, "confirmed"),
		}
	}
	stamp := func() hlc.Stamp { return hlc.Stamp(rapid.IntRange(1, 4).Draw(t, "stamp")) }
	for range rapid.IntRange(0, 3).Draw(t, "members") {
		id := someNode(rapid.IntRange(1, 3).Draw(t, "member"))
		m := memberDelta(id, stamp(), MemberInfo{Addr: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "addr")},
			drawProgress(t))
		if rapid.Bool().Draw(t, "removed") {
			m = m.JoinKey(id, memberEntry{Removed: true})
		}
		d.Members = d.Members.Join(m)
	}
	for range rapid.IntRange(0, 2).Draw(t, "roles") {
		node := someNode(rapid.IntRange(1, 3).Draw(t, "node"))
		if rapid.Bool().Draw(t, "without") {
			d.Staged = d.Staged.WithoutRole(stamp(), node)
		} else {
			d.Staged = d.Staged.WithRole(stamp(), layout.Role{Node: node, Zone: "z", Capacity: 1})
		}
	}
	d.Stable = uint64(rapid.IntRange(0, 2).Draw(t, "stable"))
	return d
}

func TestDocumentLaws(t *testing.T) { crdttest.CheckLaws(t, rapid.Custom(drawDocument)) }

// TestRemovalSurvivesMerge checks that no merge restores a removed member or gives it a role, regardless of
// timestamps (invariant 2).
func TestRemovalSurvivesMerge(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := drawDocument(t), drawDocument(t)
		joined := a.Join(b)
		roles, _ := joined.effectiveStaged().DesiredRoles(nil)
		for _, d := range []document{a, b} {
			for id, m := range d.Members.All() {
				if !m.Removed {
					continue
				}
				if joined.isMember(id) || !joined.isRemoved(id) {
					t.Fatalf("%v came back", id)
				}
				for _, r := range roles {
					if r.Node == id {
						t.Fatalf("%v was removed and has a role", id)
					}
				}
			}
		}
		if s := joined.newestStamp(); s < a.newestStamp() || s < b.newestStamp() {
			t.Fatalf("stamp %d of the join of %d and %d", s, a.newestStamp(), b.newestStamp())
		}
	})
}

func TestMemberValidate(t *testing.T) {
	tests := []struct {
		m    MemberInfo
		want []string
	}{
		{m: MemberInfo{Addr: "a:1", Name: "a"}, want: nil},
		{m: MemberInfo{Addr: "a:1"}, want: nil},
		{m: MemberInfo{Addr: strings.Repeat("a", AddrMax), Name: strings.Repeat("a", NameMax)}, want: nil},
		{m: MemberInfo{}, want: []string{"address \"\""}},
		{
			m:    MemberInfo{Addr: strings.Repeat("a", AddrMax+1), Name: strings.Repeat("b", NameMax+1)},
			want: []string{"aaa", "bbb"},
		},
	}
	for _, tt := range tests {
		err := tt.m.Validate()
		if (err != nil) != (tt.want != nil) || (err != nil && !errors.Is(err, ErrBadMember)) {
			t.Errorf("%+v: %v", tt.m, err)
		}
		for _, want := range tt.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v lacks %q", err, want)
			}
		}
	}
}

func TestOriginCannotBeForged(t *testing.T) {
	for _, origin := range []Origin{{}, {Run: "a", Clusters: "a"}} {
		for _, forged := range []Origin{{Run: "b", Clusters: "a"}, {Run: "a", Clusters: "b"}} {
			ours := document{ID: []byte("id"), Origin: origin}
			accepted := new(gossipFilter).filterGossip(someNode(2), ours, document{Origin: forged})
			if got := ours.Join(accepted).Origin; got != origin {
				t.Errorf("gossip changed the origin from %+v to %+v", origin, got)
			}
		}
	}
}
