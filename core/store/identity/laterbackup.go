package identity

import (
	"reflect"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
)

// noSigningKeys is a key set with which no token can be verified.
const noSigningKeys = `{"keys":[]}`

// IsRevokedBy reports whether a later backup has removed the credential of the entry, or has changed its secrets or its
// rights. later is the same entry in that backup, or zero if it has none.
func (e BackupEntry) IsRevokedBy(later BackupEntry) bool {
	if kind, _ := e.DescribeCredential(); kind == "" {
		return false
	}
	if later.Row == nil {
		return true
	}
	if e.Token != "" {
		return false // a token never changes
	}

	// The restore reports a row that cannot be decoded. In the later backup, such a row counts as a change.
	if e.Provider != "" {
		old, _ := codec.Load[providerRow](e.Row, kindProvider)
		now, _ := codec.Load[providerRow](later.Row, kindProvider)
		return !reflect.DeepEqual(old.State.Value, now.State.Value)
	}
	old, _ := codec.Load[keyRow](e.Row, kindKey)
	now, _ := codec.Load[keyRow](later.Row, kindKey)
	return !reflect.DeepEqual(old.describeAccess(), now.describeAccess()) || now.Credential.revokes(old.Credential)
}

// RevokedGroups holds the groups that later backups lack or have changed. A value is set if the policy has changed.
type RevokedGroups map[KeyID]bool

// Add records an entry that later revokes, if it is a group.
func (g RevokedGroups) Add(e, later BackupEntry) {
	if e.Key.Kind() == KindGroup {
		old, _ := codec.Load[keyRow](e.Row, kindKey)
		now, _ := codec.Load[keyRow](later.Row, kindKey) // a missing or undecodable row has no policy
		g[e.Key] = g[e.Key] || old.Policy.Value != now.Policy.Value
	}
}

// Revokes reports whether an entry must be disabled because of its groups. A member would get an outdated policy, which
// cannot be dropped because it may deny something. A member by a trust rule would escape every Deny for the group,
// which is restored without its rules.
func (g RevokedGroups) Revokes(e BackupEntry) bool {
	row, _ := codec.Load[keyRow](e.Row, kindKey) // other kinds of rows have no groups
	k, _ := row.toKey(e.Key)
	return slices.ContainsFunc(k.Groups, func(id KeyID) bool { return g[id] }) ||
		slices.ContainsFunc(row.Claimed.Value.Groups, func(c claimedGroup) bool {
			_, isRevoked := g[c.Group]
			return isRevoked
		})
}

// describeAccess returns the key of a row, without the fields that decide nothing about its access.
func (k keyRow) describeAccess() Key {
	key, _ := k.toKey("")
	key.Name, key.QuotaBytes = "", 0
	key.Created, key.SignedIn = time.Time{}, time.Time{}
	key.HasPassword, key.InvitedUntil = false, time.Time{}
	return key
}

// revokes reports whether c lacks the password or a passkey of an earlier credential.
func (c credential) revokes(earlier credential) bool {
	for id, passkey := range earlier.Passkeys.All() {
		if now, ok := c.Passkeys.Get(id); !passkey.Deleted && (!ok || now.Deleted) {
			return true
		}
	}
	return earlier.hasPassword() && c.Password.Value != earlier.Password.Value
}

// DisabledRow returns the entry's Row with its credential disabled. An identity provider keeps its trust rules, but has
// no signing keys until it is set again. A group loses its scope and its trust rules. The result is nil for an admin
// token or a share link, which nobody could enable again.
//
// Errors: those of codec.Load.
func (e BackupEntry) DisabledRow() ([]byte, error) {
	if e.Token != "" {
		return nil, nil
	}
	if e.Provider != "" {
		row, err := codec.Load[providerRow](e.Row, kindProvider)
		if err != nil {
			return nil, err
		}
		if row.State.Value == nil {
			return nil, ErrInvalidProvider
		}
		row.State.Value.JWKS = noSigningKeys
		return codec.Seal(kindProvider, 1, row)
	}

	row, err := codec.Load[keyRow](e.Row, kindKey)
	if err != nil {
		return nil, err
	}
	if row.State.Value.Share != nil {
		return nil, nil
	}
	if e.Key.Kind() == KindGroup {
		row.Scope, row.Trust = crdt.LWW[string]{}, crdt.Map[RuleID, crdt.LWW[*TrustRule]]{}
	} else {
		row.Disabled = row.Disabled.Set(row.MaxStamp()+1, true)
	}
	return codec.Seal(kindKey, 1, row)
}
