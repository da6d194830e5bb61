package identity

import (
	"testing"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/password"
)

func TestLaterBackupRevokesGroup(t *testing.T) {
	id := GroupID("staff")
	entryOf := func(id KeyID, row keyRow) BackupEntry {
		row.State = row.State.Set(1, keyState{Live: true})
		sealed, err := codec.Seal(kindKey, 1, row)
		if err != nil {
			t.Fatal(err)
		}
		return BackupEntry{Key: id, Row: sealed}
	}
	groupWith := func(policy, scope string) BackupEntry {
		var row keyRow
		row.Policy, row.Scope = row.Policy.Set(1, policy), row.Scope.Set(1, scope)
		row.Trust = row.Trust.JoinKey("rule", crdt.LWW[*TrustRule]{Stamp: 1, Value: &TrustRule{Issuer: "issuer"}})
		return entryOf(id, row)
	}
	var assigned, claimed keyRow
	assigned.Groups = assigned.Groups.JoinKey(id, crdt.LWW[*reference]{Stamp: 1, Value: &reference{Generation: 1}})
	claimed.Claimed = claimed.Claimed.Set(1, signInRecord{Groups: []claimedGroup{{Group: id, Undecided: true}}})

	old := groupWith("wide", "admin")
	for name, c := range map[string]struct {
		later                   BackupEntry
		isRevoked, hasNewPolicy bool
	}{
		"unchanged":    {later: old},
		"other scope":  {later: groupWith("wide", ""), isRevoked: true},
		"other policy": {later: groupWith("narrow", "admin"), isRevoked: true, hasNewPolicy: true},
		"deleted":      {isRevoked: true, hasNewPolicy: true},
	} {
		groups := RevokedGroups{}
		if old.IsRevokedBy(c.later) {
			groups.Add(old, c.later)
		}
		revokes := func(row keyRow) bool { return groups.Revokes(entryOf(UserID("anna"), row)) }
		got := [...]bool{len(groups) > 0, revokes(claimed), revokes(assigned), revokes(keyRow{})}
		if want := [...]bool{c.isRevoked, c.isRevoked, c.hasNewPolicy, false}; got != want {
			t.Errorf("%s: revoked are %v, want %v", name, got, want)
		}
	}

	sealed, err := old.DisabledRow()
	row, _ := codec.Load[keyRow](sealed, kindKey)
	if k, _ := row.toKey(id); err != nil || k.Policy != "wide" || k.Scope != "" || len(k.Trust) > 0 || k.Disabled {
		t.Errorf("the group is restored as %+v, %v", row, err)
	}
}

func TestLaterBackupRevokesPassword(t *testing.T) {
	userWith := func(hash password.Hash, stamp hlc.Stamp) BackupEntry {
		var row keyRow
		row.State = row.State.Set(1, keyState{Live: true})
		row.Credential.Password = row.Credential.Password.Set(stamp, hash)
		sealed, err := codec.Seal(kindKey, 1, row)
		if err != nil {
			t.Fatal(err)
		}
		return BackupEntry{Key: UserID("anna"), Row: sealed}
	}
	for _, c := range []struct {
		old, later password.Hash
		want       bool
	}{{"a", "a", false}, {"a", "b", true}, {"a", "", true}, {"", "b", false}} {
		if got := userWith(c.old, 1).IsRevokedBy(userWith(c.later, 2)); got != c.want {
			t.Errorf("password %q, later %q: revoked is %t", c.old, c.later, got)
		}
	}

	sealed, err := userWith("a", 1).DisabledRow()
	if row, _ := codec.Load[keyRow](sealed, kindKey); err != nil || !row.Disabled.Value {
		t.Errorf("the user is restored as %+v, %v", row, err)
	}
}
