package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/s3/policy"
	"granary/core/store/table/replica"
)

// Limits on identities. They are checked against this node's copy, so concurrent changes through several nodes
// can exceed them slightly.
const (
	UsersMax = 10_000
	// GroupsMax is the maximum number of groups, and also of roles.
	GroupsMax = 1_000
	// MembershipsMax is the maximum number of groups of one user, role or access key.
	MembershipsMax = 32
	// TrustRulesMax is the maximum number of trust rules of one user, group or role.
	TrustRulesMax = 16
	// ChildrenMax is the maximum number of access keys and share links that have the same parent.
	ChildrenMax = 100
)

// Errors related to users, groups and roles.
var (
	ErrIdentityExists = errors.New("already exists")
	// ErrNoSuchIdentity accompanies ErrNoSuchKey if the missing row is a user, group or role.
	ErrNoSuchIdentity = errors.New("no such user, group or role")
	ErrTooMany        = errors.New("limit reached")
)

// Kind is the kind of a row in the table of access keys.
type Kind uint8

// The kinds of rows.
const (
	KindAccessKey Kind = iota
	KindShareLink
	KindUser
	KindRole
	KindGroup
)

// String returns the name of the kind. For users, roles and groups it is also the prefix of their IDs.
func (k Kind) String() string {
	return [...]string{"access key", "share link", "user", "role", "group"}[k]
}

// ID returns the ID of the user, role or group with the given name.
func (k Kind) ID(name string) KeyID { return KeyID(k.String() + "/" + name) }

// UserID returns the ID of the named user.
func UserID(name string) KeyID { return KindUser.ID(name) }

// RoleID returns the ID of the named role.
func RoleID(name string) KeyID { return KindRole.ID(name) }

// GroupID returns the ID of the named group.
func GroupID(name string) KeyID { return KindGroup.ID(name) }

// Name returns the name of a user, role or group, and any other ID unchanged.
func (k KeyID) Name() string { return string(k[strings.IndexByte(string(k), '/')+1:]) }

// Kind returns the kind of row that has the ID. It cannot tell share links from access keys; see Key.Kind.
func (k KeyID) Kind() Kind {
	if prefix, _, ok := strings.Cut(string(k), "/"); ok {
		for kind := KindUser; kind <= KindGroup; kind++ {
			if prefix == kind.String() {
				return kind
			}
		}
	}
	return KindAccessKey
}

// Kind returns the kind of the row.
func (k Key) Kind() Kind {
	if k.Share != nil {
		return KindShareLink
	}
	return k.ID.Kind()
}

// Describe names the row in messages, such as "key GK12" or "user/anna".
func (k Key) Describe() string {
	if k.Share != nil {
		return "share link " + string(k.ID)
	}
	return k.ID.Describe()
}

// Describe is like Key.Describe, but cannot recognize a share link.
func (k KeyID) Describe() string {
	if k.Kind() == KindAccessKey {
		return "key " + string(k)
	}
	return string(k)
}

// missingError is ErrNoSuchKey for a user, role or group.
type missingError struct{ id KeyID }

// Error names the missing identity.
func (e missingError) Error() string {
	return fmt.Sprintf("no such %s: %.70q", e.id.Kind(), e.id.Name())
}

// Unwrap returns ErrNoSuchKey and ErrNoSuchIdentity.
func (missingError) Unwrap() []error { return []error{ErrNoSuchKey, ErrNoSuchIdentity} }

// errMissing returns an error that matches ErrNoSuchKey.
func errMissing(id KeyID) error {
	if id.Kind() != KindAccessKey {
		return missingError{id}
	}
	return fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
}

// CreateIdentity creates the user, role or group k.ID for an operator, who may also take the name of an access
// key and, with k.ReuseName, a deleted name. The secret is generated, unless k has one. After a *quorum.Error, the name
// may be reserved for a repetition with the same settings, until DeleteKey releases it.
//
// Errors: ErrIdentityExists, ErrDeletedName, ErrInvalidKey, ErrTooMany, ErrNoSuchKey for an unknown group,
// ErrNoSuchProvider, policy.ErrMalformed; *quorum.Error.
func (s *Store) CreateIdentity(ctx context.Context, k Key) (Key, error) {
	if k.Secret == "" && k.Kind() != KindGroup {
		k.Secret = NewSecret(s.env)
	}
	if k.ID.Kind() == KindAccessKey {
		return k, fmt.Errorf("%.70q: %w: want user/NAME, role/NAME or group/NAME", k.ID, ErrInvalidKey)
	}
	k.Policy = policy.Compact(k.Policy)
	if err := k.validateIdentity(); err != nil {
		return k, err
	}

	row, stamp, err := s.keys.readKeyForChange(ctx, k.ID)
	if err != nil {
		return k, err
	}
	if row.State.Value.Live {
		return k, fmt.Errorf("%s: %w", k.ID, ErrIdentityExists)
	}

	if row.isTombstone() {
		// An interrupted deletion leaves access keys that no longer work, but still occupy their IDs.
		if err := s.deleteChildren(ctx, k.ID, row.Generation); err != nil {
			return k, err
		}
	}
	previous := row
	if err := s.prepareCreation(ctx, k, &row); err != nil {
		return k, err
	}
	if err := s.checkIdentityCount(k.Kind()); err != nil {
		return k, err
	}
	if row, err = s.applyAttributes(ctx, row, k, stamp); err != nil {
		return k, err
	}
	if err := s.claimForOperator(ctx, k, row.Generation); err != nil {
		return k, err
	}

	if k.Created.IsZero() {
		k.Created = stamp.Time()
	}
	if err = s.keys.reserveStamp(ctx, k.ID, previous, stamp); err == nil {
		k, err = s.keys.writeKey(ctx, k, row, stamp)
	}
	return k, quorum.WrapPartialFailure(string(k.ID), err) // the name has been claimed
}

// UpdateIdentity applies change to a row of any kind, as read from a quorum. It stores Name, Expires, Policy,
// Groups, Trust, Scope, Disabled, the permissions and the quota, and ignores changes to other fields. Only the fields,
// groups and rules that changed or are named get a new timestamp, so an update never undoes a concurrent
// revocation of another. Disabling or enabling a user also does what EndSessions does. So does removing the single
// sign-on of a user who has a password.
//
// Errors: the error from change; otherwise those of CreateIdentity, and ErrNoSuchKey.
func (s *Store) UpdateIdentity(ctx context.Context, id KeyID, change func(*Key) error, named ...Field) (Key, error) {
	row, stamp, err := s.keys.readKeyForChange(ctx, id)
	if err != nil {
		return Key{}, err
	}

	old, ok := s.keys.currentKey(id, row)
	if !ok {
		return Key{}, errMissing(id)
	}

	want, _ := s.keys.currentKey(id, row)
	if err := change(&want); err != nil {
		return Key{}, err
	}

	k := old
	k.Policy = policy.Compact(want.Policy)
	k.Groups = want.Groups
	k.Trust = want.Trust
	k.Scope = want.Scope
	k.Disabled = want.Disabled
	k.CreateBuckets = want.CreateBuckets
	k.EnableObjectLock = want.EnableObjectLock
	k.SetDates = want.SetDates
	k.Name = want.Name
	k.Expires = want.Expires
	k.QuotaBytes = want.QuotaBytes
	if err := k.validateIdentity(); err != nil {
		return Key{}, err
	}
	previous := row
	if row, err = s.applyAttributes(ctx, row, k, stamp); err != nil {
		return Key{}, err
	}
	row.stampFields(k, named, stamp)
	if k.Disabled { // this takes effect at the reachable nodes even if there is no write quorum
		previous.Disabled = row.Disabled
	}
	if err := s.keys.reserveStamp(ctx, id, previous, stamp); err != nil {
		return Key{}, err
	}

	// The sessions of a password were refused during single sign-on, and must not return with the password.
	if previous.usesProvider() && !row.usesProvider() && row.Credential.hasPassword() {
		s.keys.endSessionsIn(&k, &row, stamp)
	}

	// Enabling ends the sessions too, because the user may have been disabled below feature level 3.
	if k.Kind() == KindUser && k.Disabled != old.Disabled {
		s.keys.endSessionsIn(&k, &row, stamp)
	}
	updated, err := s.keys.writeKey(ctx, k, row, stamp)
	if k.Disabled {
		err = quorum.WrapPartialFailure(string(id), err)
	}
	return updated, err
}

// Field identifies a field of a Key that a request sets explicitly.
type Field uint8

// The fields that a call of UpdateIdentity can name.
const (
	FieldPolicy Field = iota
	FieldScope
	FieldDisabled
	FieldCreateBuckets
	FieldEnableObjectLock
	FieldSetDates
)

// stampFields writes the named fields of want even if they seem unchanged, because an earlier grant may have
// failed after reaching a node outside the quorum. A flag is written only if it denies access, so that repeating
// a grant cannot undo a concurrent revocation.
func (k *keyRow) stampFields(want Key, named []Field, stamp hlc.Stamp) {
	for _, field := range named {
		switch {
		case field == FieldPolicy:
			k.Policy = k.Policy.Set(stamp, want.Policy)
		case field == FieldScope:
			k.Scope = k.Scope.Set(stamp, want.Scope)
		case field == FieldDisabled && want.Disabled:
			k.Disabled = k.Disabled.Set(stamp, true)
		case field == FieldCreateBuckets && !want.CreateBuckets:
			k.Settings.CreateBuckets = k.Settings.CreateBuckets.Set(stamp, false)
		case field == FieldEnableObjectLock && !want.EnableObjectLock:
			k.Settings.ObjectLock = k.Settings.ObjectLock.Set(stamp, false)
		case field == FieldSetDates && !want.SetDates:
			k.Settings.SetDates = k.Settings.SetDates.Set(stamp, false)
		}
	}
}

// setIfChanged writes a value to a register unless it already has that value.
func setIfChanged[T comparable](r *crdt.LWW[T], stamp hlc.Stamp, value T) {
	if r.Value != value {
		*r = r.Set(stamp, value)
	}
}

// applyAttributes returns row with the policy, scope, status, groups and trust rules of k.
func (s *Store) applyAttributes(ctx context.Context, row keyRow, k Key, stamp hlc.Stamp) (keyRow, error) {
	setIfChanged(&row.Policy, stamp, k.Policy)
	setIfChanged(&row.Scope, stamp, k.Scope)
	setIfChanged(&row.Disabled, stamp, k.Disabled)
	for id, m := range row.Groups.All() {
		if m.Value != nil && !slices.Contains(k.Groups, id) {
			row.Groups = row.Groups.JoinKey(id, crdt.LWW[*reference]{Stamp: stamp})
		}
	}

	for _, id := range k.Groups {
		if m, _ := row.Groups.Get(id); m.Value != nil && !s.keys.isDeleted(id, *m.Value) {
			continue
		}
		group, err := s.keys.readQuorumRow(ctx, id)
		if err != nil {
			return row, err
		}
		if !group.State.Value.Live {
			return row, errMissing(id)
		}
		ref := group.reference()
		row.Groups = row.Groups.JoinKey(id, crdt.LWW[*reference]{Stamp: stamp, Value: &ref})
	}
	return s.applyTrust(ctx, row, k, stamp)
}

// namedRow is a row of the table of access keys with its ID.
type namedRow struct {
	id KeyID
	keyRow
}

// keyRange returns the range of sort keys of all users, roles or groups.
func (k Kind) keyRange() (start, end []byte) {
	return []byte(k.ID("")), kv.PrefixEnd([]byte(k.ID("")))
}

// keyRanges returns the starts and ends of the ranges in which rows of the kind lie, in order. Access keys and
// share links lie around the other kinds.
func (k Kind) keyRanges() (ranges [][2][]byte) {
	if k >= KindUser {
		start, end := k.keyRange()
		return [][2][]byte{{start, end}}
	}
	var from []byte
	for _, other := range [...]Kind{KindGroup, KindRole, KindUser} {
		start, end := other.keyRange()
		ranges, from = append(ranges, [2][]byte{from, start}), end
	}
	return append(ranges, [2][]byte{from, nil})
}

// Identities returns the rows of one kind in this node's copy, sorted by ID.
func (s *Store) Identities(kind Kind) (keys []Key, err error) {
	idKind := kind
	if kind == KindShareLink {
		idKind = KindAccessKey
	}
	rows, err := s.keys.scanKeys(idKind, "")
	for _, row := range rows {
		if k, _ := s.keys.currentKey(row.id, row.keyRow); k.Kind() == kind {
			keys = append(keys, k)
		}
	}
	return keys, err
}

// Children returns the access keys and share links of a parent in this node's copy, sorted by ID.
func (s *Store) Children(parent KeyID) (keys []Key, err error) {
	rows, err := s.keys.scanKeys(KindAccessKey, string(parent))
	for _, row := range rows {
		if k, _ := row.toKey(row.id); k.Parent == parent && !s.keys.isDeleted(parent, row.State.Value.ParentReference) {
			keys = append(keys, k)
		}
	}
	return keys, err
}

// checkIdentityCount returns ErrTooMany if no further user, role or group may be created.
func (s *Store) checkIdentityCount(kind Kind) error {
	most, count := GroupsMax, 0
	if kind == KindUser {
		most = UsersMax
	}
	start, end := kind.keyRange()
	err := s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		count = len(s.keys.table.SortKeys(r, start, end))
		return nil
	})
	if err != nil {
		return err
	}
	if count < most {
		return nil
	}
	live, err := s.keys.scanKeys(kind, "") // the count included deleted rows
	if err == nil && len(live) >= most {
		err = fmt.Errorf("%w: a cluster can have at most %d %ss", ErrTooMany, most, kind)
	}
	return err
}

// attachToParent checks that k.Parent exists and can have another key or link, and returns a reference to it. If
// necessary, it makes room by deleting the link that expired first.
func (s *Store) attachToParent(ctx context.Context, k Key) (reference, error) {
	row, err := s.keys.readQuorumRow(ctx, k.Parent)
	if err != nil {
		return reference{}, err
	}

	parent, ok := row.toKey(k.Parent)
	switch {
	case !ok:
		return reference{}, errMissing(k.Parent)
	case parent.Kind() != KindUser && (k.Share == nil || parent.Kind() != KindAccessKey || parent.Parent != ""):
		return reference{}, fmt.Errorf("%w: an access key can belong only to a user, and a share link to a user "+
			"or to an access key that has none", ErrInvalidKey)
	}

	children, err := s.Children(k.Parent)
	if err != nil || len(children) < ChildrenMax {
		return row.reference(), err
	}

	isExpiredLink := func(k Key) bool { return k.Share != nil && hasExpired(k.Expires, s.clock.Confirmed()) }
	expired := slices.DeleteFunc(children, func(k Key) bool { return !isExpiredLink(k) })
	if len(expired) == 0 {
		return reference{}, fmt.Errorf("%w: %s has %d access keys and valid share links; delete one first", ErrTooMany,
			parent.Describe(), len(children))
	}
	oldest := slices.MinFunc(expired, func(a, b Key) int { return a.Expires.Compare(b.Expires) })
	return row.reference(), s.deleteKeyIf(ctx, oldest.ID, func(current keyRow) bool {
		k, _ := current.toKey(oldest.ID) // this node's copy may be out of date
		return isExpiredLink(k)
	})
}
