package migration

import (
	"errors"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/layout"
	"granary/core/lib/crdt"
	"granary/core/lib/crdt/crdttest"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// versions has three layouts, each made from the one before.
var versions = func() (vs []*layout.Version) {
	roles := func(n int) (roles []layout.Role) {
		for i := range n {
			roles = append(roles, layout.Role{Node: rt.NodeID{byte(i + 1)}, Zone: "z", Capacity: 1 << 30})
		}
		return roles
	}
	params := layout.Params{Replicas: 1, Partitions: 4}
	for n := range 3 {
		var before *layout.Version
		if n > 0 {
			before = vs[n-1]
		}
		v, err := layout.Assign(roles(n+1), params, before)
		if err != nil {
			panic(err)
		}
		vs = append(vs, v)
	}
	return vs
}()

func drawLayouts(t *rapid.T) (l Layouts) {
	if i := rapid.IntRange(-1, len(versions)-1).Draw(t, "version"); i >= 0 {
		if l.Layout = versions[i]; i > 0 {
			l.Before = versions[i-1]
		}
	}
	l.Stable = uint64(rapid.IntRange(0, 2).Draw(t, "stable"))
	first := rapid.IntRange(1, 50).Draw(t, "oldest")
	for n := range rapid.IntRange(0, PastMax).Draw(t, "past") {
		made := crdt.LWW[HistoryEntry]{
			Stamp: hlc.Stamp(rapid.IntRange(1, 4).Draw(t, "stamp")),
			Value: HistoryEntry{Moves: rapid.IntRange(0, 2).Draw(t, "moves")},
		}
		l.Past = l.Past.JoinKey(crdt.UintKey(first+n), made)
	}
	return l
}

func TestLayoutsLaws(t *testing.T) { crdttest.CheckLaws(t, rapid.Custom(drawLayouts)) }

// TestHistoryOfAnotherChain checks that history entries outside the newest version's hash chain are not used.
func TestHistoryOfAnotherChain(t *testing.T) {
	l := Layouts{}.SuccessorDelta(versions[0], 1)
	if _, _, err := l.RolesAt(1); err != nil {
		t.Errorf("the live version: %v", err)
	}
	made, _ := l.Past.Get(1)
	made.Value.Hash[0]++
	l.Past = History{}.JoinKey(1, made)
	if _, _, err := l.RolesAt(1); !errors.Is(err, ErrNoVersion) {
		t.Errorf("got %v", err)
	}
	l.Past = History{}
	_, _, err := l.RolesAt(1)
	if !errors.Is(err, ErrNoVersion) || !strings.Contains(err.Error(), "it is empty") {
		t.Errorf("without history: %v", err)
	}
}
