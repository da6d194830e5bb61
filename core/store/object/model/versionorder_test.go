package model

import (
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// genNullRow draws a state of a null version: one of a few plain and conditional writes, possibly amended.
func genNullRow(t *rapid.T) ObjectRow {
	root, successors := rapid.IntRange(1, 2).Draw(t, "root"), rapid.IntRange(0, 2).Draw(t, "successors")
	head := replica.Head{Stamp: hlc.Stamp(10 * root), ID: VersionID{byte(root)}}
	for n := range successors {
		head = head.Next(hlc.Stamp(30+10*n), VersionID{byte(root), byte(1 + n)})
	}
	v := Version{ID: head.ID, State: StateComplete, Versioning: bucket.Suspended}.WithHead(head)

	if n := rapid.IntRange(0, 3).Draw(t, "amendment"); n > 0 {
		purged := hlc.Stamp(25 * rapid.IntRange(0, 1).Draw(t, "purged"))
		id := VersionID{byte(root), byte(successors), byte(n), byte(purged)}
		v.Amended = replica.PaxosState{Head: head, Absent: true}.NextHead(purged, hlc.Stamp(25+10*n), id)
		v.LockChanged, v.Pending = n == 3, rapid.Bool().Draw(t, "pending")
	}
	return ObjectRow{Winner: v}
}

// TestJoinVersions: the join is a lattice, and picks the same write as the object row.
func TestJoinVersions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		join := (&Tables{}).JoinVersions
		a := genNullRow(t)
		b := genNullRow(t)
		c := genNullRow(t)
		if !reflect.DeepEqual(join(a, a), a) || !reflect.DeepEqual(join(a, b), join(b, a)) ||
			!reflect.DeepEqual(join(join(a, b), c), join(a, join(b, c))) {
			t.Fatal("the join is not idempotent, commutative and associative")
		}
		if a.Winner.LockChanged || b.Winner.LockChanged {
			return
		}

		x, y := a, b
		x.Winner.Amended, y.Winner.Amended = replica.Head{}, replica.Head{}
		if got, want := join(a, b).Winner.ID, x.Join(y).Winner.ID; got != want {
			t.Fatalf("version %v wins, want %v", got, want)
		}
	})
}

// TestRebuiltObjectRowLosesToOriginal: replicas agree if one has rebuilt an unversioned object from its null version.
func TestRebuiltObjectRowLosesToOriginal(t *testing.T) {
	original := ObjectRow{Winner: Version{ID: VersionID{1}, Stamp: 10, State: StateComplete}}
	rebuilt := ObjectRow{Winner: original.Winner.AsNullVersion()}
	for _, joined := range []ObjectRow{original.Join(rebuilt), rebuilt.Join(original)} {
		if !reflect.DeepEqual(joined, original) {
			t.Errorf("got %+v, want the original", joined)
		}
	}
}
