package identity

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/s3/policy"
)

// KeyID is an access key ID, the public part of a key that appears in the Authorization header.
type KeyID string

// Compare orders key IDs bytewise.
func (k KeyID) Compare(o KeyID) int { return cmp.Compare(k, o) }

// Key is a row of the table of access keys: an access key, a share link, a user, a role or a group. Grants,
// policies and bucket ownership refer to its ID, which does not change when the secret is rotated. Only the secret
// of an access key is ever shown.
type Key struct {
	ID            KeyID
	Secret        string
	Name          string // human-readable description
	CreateBuckets bool   // permission to create buckets
	Created       time.Time
	Expires       time.Time // zero means no expiry
	// PreviousSecret is the secret from before the last rotation, or empty. It stays valid until
	// PreviousSecretUntil.
	PreviousSecret      string
	PreviousSecretUntil time.Time
	// QuotaBytes limits the total size of all buckets that the key owns. Zero means no limit.
	QuotaBytes int64
	// EnableObjectLock is the permission to enable object lock on a bucket, which is irreversible.
	EnableObjectLock bool
	// SetDates is the permission to give new objects an explicit modification date.
	SetDates bool

	// Parent is the principal that an access key or share link acts as, or empty. It never changes, and neither
	// do Limit and Share.
	Parent KeyID
	// Limit is a policy that narrows the rights of the parent for this access key, or empty.
	Limit string
	// Share is set for a share link.
	Share *Share
	// Policy is the identity policy, or empty.
	Policy string
	// Groups holds the groups that operators have assigned, sorted.
	Groups []KeyID
	// Claimed holds the groups whose trust rules a user matched at the sign-in recorded in SignedIn.
	Claimed  []KeyID
	SignedIn time.Time // accurate to a day; zero if the user has never signed in
	// HasPassword is set if a user has accepted their latest invitation. Until then, InvitedUntil is its expiry.
	HasPassword  bool
	InvitedUntil time.Time
	// Trust holds the trust rules, sorted by ID.
	Trust []TrustRule
	// Scope is the scope in the admin API that a group gives its members, or empty.
	Scope string
	// Disabled refuses all requests of the row, its sessions and its children.
	Disabled bool
	// SignedOut is the time of the latest EndSessions in Unix milliseconds, or 0. It only grows.
	SignedOut int64

	// ReuseName is never stored. It lets PutKey or CreateIdentity take a name that was deleted; see ErrDeletedName.
	ReuseName bool
}

// String returns the key ID, so that logging a Key does not reveal its secret.
func (k Key) String() string { return string(k.ID) }

// GoString returns the same as String, to keep the secret out of logs.
func (k Key) GoString() string { return string(k.ID) }

// validSecrets returns the secrets that are valid at the given time, newest first.
func (k Key) validSecrets(now time.Time) []string {
	switch {
	case hasExpired(k.Expires, now):
		return nil
	case k.PreviousSecret != "" && now.Before(k.PreviousSecretUntil):
		return []string{k.Secret, k.PreviousSecret}
	}
	return []string{k.Secret}
}

// hasExpired reports whether an expiry time has been reached. The zero time never expires.
func hasExpired(expires, now time.Time) bool { return !expires.IsZero() && !now.Before(expires) }

var kindKey = codec.Register(0x51, 1, "access key row")

// keyState holds the secrets of a row, and the settings with which it was created. Only a change of the secret rewrites
// it; see keySettings. Times are in ms since the Unix epoch.
type keyState struct {
	Live                bool   `cbor:"1,keyasint,omitempty"`
	Secret              string `cbor:"2,keyasint,omitempty"`
	Name                string `cbor:"3,keyasint,omitempty"`
	CreateBuckets       bool   `cbor:"4,keyasint,omitempty"`
	Created             int64  `cbor:"5,keyasint,omitempty"`
	Expires             int64  `cbor:"6,keyasint,omitempty"`
	PreviousSecret      string `cbor:"7,keyasint,omitempty"`
	PreviousSecretUntil int64  `cbor:"8,keyasint,omitempty"`
	QuotaBytes          int64  `cbor:"9,keyasint,omitempty"`
	ObjectLock          bool   `cbor:"10,keyasint,omitempty"`
	SetDates            bool   `cbor:"11,keyasint,omitempty"`

	Parent          KeyID     `cbor:"12,keyasint,omitempty"`
	ParentReference reference `cbor:"13,keyasint,omitzero"`
	Limit           string    `cbor:"14,keyasint,omitempty"`
	Share           *Share    `cbor:"15,keyasint,omitempty"`

	// PreviousStamp is the timestamp of the state that PreviousSecret was taken from, or 0 if it was imported.
	PreviousStamp hlc.Stamp `cbor:"16,keyasint,omitempty"`
}

// reference binds the ID of a parent or group to one incarnation of that row, so that a later row with the same
// name inherits nothing, even if the deletion of the first was interrupted.
type reference struct {
	Generation uint64    `cbor:"1,keyasint,omitempty"`
	Born       hlc.Stamp `cbor:"2,keyasint,omitempty"`
}

// keyRow is a row of the access key table. Its sort key is the key ID.
type keyRow struct {
	State crdt.LWW[keyState] `cbor:"1,keyasint"`
	// Generation grows with each deletion. Every other update keeps the generation that it read, and
	// so loses against a concurrent deletion regardless of timestamps.
	Generation uint64 `cbor:"2,keyasint,omitempty"`

	// These fields are merged separately, so that no change undoes a concurrent revocation in another field. A
	// nil value in a map marks a removed entry.
	Policy   crdt.LWW[string]                       `cbor:"3,keyasint,omitzero"`
	Groups   crdt.Map[KeyID, crdt.LWW[*reference]]  `cbor:"4,keyasint,omitzero"`
	Trust    crdt.Map[RuleID, crdt.LWW[*TrustRule]] `cbor:"5,keyasint,omitzero"`
	Claimed  crdt.LWW[signInRecord]                 `cbor:"6,keyasint,omitzero"`
	Scope    crdt.LWW[string]                       `cbor:"7,keyasint,omitzero"`
	Disabled crdt.LWW[bool]                         `cbor:"8,keyasint,omitzero"`

	SignedOut int64 `cbor:"9,keyasint,omitempty"` // see Key.SignedOut; the maximum wins

	Settings keySettings `cbor:"10,keyasint,omitzero"`
	// SecretRevoked is the timestamp of the latest State whose secret was replaced without an overlap. A concurrent
	// rotation with an overlap cannot keep that secret valid.
	SecretRevoked hlc.Stamp `cbor:"11,keyasint,omitempty"`
	// Born is the birth timestamp of a row with a generated ID, and of its tombstone; see replica.BirthHooks.
	// It is zero in all other rows, whose tombstones are kept.
	Born hlc.Stamp `cbor:"12,keyasint,omitempty"`

	Credential credential `cbor:"13,keyasint,omitzero"`
	// TokenEpoch grows each time that all admin tokens of a user are revoked; see TokenOwner. The maximum wins.
	TokenEpoch uint64 `cbor:"14,keyasint,omitempty"`

	Sessions sessionLog `cbor:"15,keyasint,omitzero"`
	// Reserved exceeds the timestamps of the changes that may still arrive; see reserveStamp. The maximum wins.
	Reserved hlc.Stamp `cbor:"16,keyasint,omitempty"`
	// NamesakeGeneration is the generation that the row's namesake had when the row was created; see Binding.
	NamesakeGeneration uint64 `cbor:"17,keyasint,omitempty"`
}

// Join implements crdt.Lattice. The higher generation wins, and within one generation the later of each field.
func (k keyRow) Join(o keyRow) keyRow {
	switch {
	case k.Generation > o.Generation:
		return k
	case k.Generation < o.Generation:
		return o
	}
	return keyRow{
		State:              k.State.Join(o.State),
		Generation:         k.Generation,
		Policy:             k.Policy.Join(o.Policy),
		Groups:             k.Groups.Join(o.Groups),
		Trust:              k.Trust.Join(o.Trust),
		Claimed:            k.Claimed.Join(o.Claimed),
		Scope:              k.Scope.Join(o.Scope),
		Disabled:           k.Disabled.Join(o.Disabled),
		SignedOut:          max(k.SignedOut, o.SignedOut),
		Settings:           k.Settings.Join(o.Settings),
		SecretRevoked:      max(k.SecretRevoked, o.SecretRevoked),
		Born:               max(k.Born, o.Born),
		Credential:         k.Credential.Join(o.Credential),
		TokenEpoch:         max(k.TokenEpoch, o.TokenEpoch),
		Sessions:           k.Sessions.Join(o.Sessions),
		Reserved:           max(k.Reserved, o.Reserved),
		NamesakeGeneration: max(k.NamesakeGeneration, o.NamesakeGeneration),
	}
}

// MaxStamp implements global.TimestampedRow.
func (k keyRow) MaxStamp() hlc.Stamp {
	newest := max(k.State.Stamp, k.Policy.Stamp, k.Claimed.Stamp, k.Scope.Stamp, k.Disabled.Stamp,
		k.Settings.MaxStamp(), k.Credential.MaxStamp(), k.Reserved)
	for _, m := range k.Groups.All() {
		newest = max(newest, m.Stamp)
	}
	for _, r := range k.Trust.All() {
		newest = max(newest, r.Stamp)
	}
	return newest
}

// precedes reports whether this copy of a row is older than the creation of the incarnation that ref names.
func (k keyRow) precedes(ref reference) bool {
	if k.Generation == ref.Generation {
		return !k.State.Value.Live
	}
	return k.Generation < ref.Generation
}

func (k keyRow) toKey(id KeyID) (Key, bool) {
	s := k.Settings.applyTo(k.State.Value)
	if !s.Live {
		return Key{}, false
	}
	if s.PreviousStamp != 0 && s.PreviousStamp <= k.SecretRevoked {
		s.PreviousSecret, s.PreviousSecretUntil = "", 0
	}

	out := Key{
		ID:                  id,
		Secret:              s.Secret,
		Name:                s.Name,
		CreateBuckets:       s.CreateBuckets,
		Created:             time.UnixMilli(s.Created).UTC(),
		Expires:             fromMillis(s.Expires),
		PreviousSecret:      s.PreviousSecret,
		PreviousSecretUntil: fromMillis(s.PreviousSecretUntil),
		QuotaBytes:          s.QuotaBytes,
		EnableObjectLock:    s.ObjectLock,
		SetDates:            s.SetDates,
		Parent:              s.Parent,
		Limit:               s.Limit,
		Share:               s.Share,
		Policy:              k.Policy.Value,
		SignedIn:            fromMillis(k.Claimed.Value.At),
		Scope:               k.Scope.Value,
		Disabled:            k.Disabled.Value,
		SignedOut:           k.SignedOut,
		HasPassword:         k.Credential.hasPassword(),
		InvitedUntil:        k.Credential.invitedUntil(),
	}
	for group, m := range k.Groups.All() {
		if m.Value != nil {
			out.Groups = append(out.Groups, group)
		}
	}

	for _, c := range k.Claimed.Value.Groups {
		if !c.Undecided {
			out.Claimed = append(out.Claimed, c.Group)
		}
	}

	for _, r := range k.Trust.All() {
		if r.Value != nil {
			out.Trust = append(out.Trust, *r.Value)
		}
	}
	return out, true
}

// fromMillis converts Unix milliseconds to a time, mapping 0 to the zero time.
func fromMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// toMillis is the inverse of fromMillis.
func toMillis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// Key looks up a row of any kind, even if it is disabled.
//
// Errors: ErrKeyExpired, returned together with the key; ErrNoSuchKey; *quorum.Error.
func (s *Store) Key(ctx context.Context, id KeyID) (Key, error) {
	row, err := s.keys.findKeyRow(ctx, id)
	if err != nil {
		return Key{}, err
	}
	k, _ := s.keys.currentKey(id, row)
	if hasExpired(k.Expires, s.env.Wall()) {
		return k, fmt.Errorf("access key %.40q: %w", id, ErrKeyExpired)
	}
	return k, nil
}

// CreateKey creates an access key with a random id and secret.
func (s *Store) CreateKey(ctx context.Context, name string, createBuckets bool) (Key, error) {
	return s.PutKey(ctx, Key{Name: name, CreateBuckets: createBuckets})
}

// NewSecret generates a random secret for an access key or a webhook.
func NewSecret(env rt.Env) string { return base64.RawURLEncoding.EncodeToString(env.Secret(30)) }

// PutKey creates or replaces an access key or share link with the given ID and secret, for imported or
// preconfigured keys. If the ID is empty, a random ID and secret are generated. Policy, Groups and Disabled are
// stored only for a new key; see UpdateIdentity.
//
// Errors: ErrInvalidKey, also if the key exists with another Parent, Limit or Share; ErrKeyExists if k is a copy of the
// key from before a rotation; those of CreateIdentity.
func (s *Store) PutKey(ctx context.Context, k Key) (Key, error) {
	var createdMin int64 // a link must not seem older than its bucket, even if this node's clock is behind
	if k.Share != nil {
		createdMin = k.Share.BucketCreated
	}

	generated := k.ID == ""
	if generated {
		prefix := "GK"
		if k.Share != nil {
			prefix = "GL"
		}
		k.ID, k.Secret = KeyID(prefix+hex.EncodeToString(s.env.Secret(12))), NewSecret(s.env)
	}

	k.Policy, k.Limit = policy.Compact(k.Policy), policy.Compact(k.Limit)
	err := errors.Join(k.Validate(), k.validateIdentity())
	if k.Share != nil {
		err = errors.Join(err, s.config.CheckBucketName(k.Share.Bucket))
	}
	if err != nil {
		return k, err
	}

	row, stamp, err := s.keys.readKeyForChange(ctx, k.ID)
	if err != nil {
		return k, err
	}

	previous := row
	old, exists := row.toKey(k.ID)
	if !exists {
		if err := s.prepareCreation(ctx, k, &row); err != nil {
			return k, err
		}
		if !generated {
			row.Generation, row.Born = max(row.Generation, generationImported), 0
		}
		if row, err = s.applyAttributes(ctx, row, k, stamp); err == nil && k.Parent != "" {
			row.State.Value.ParentReference, err = s.attachToParent(ctx, k)
		}
	} else if old.Parent != k.Parent || old.Limit != k.Limit || old.Share.limit() != k.Share.limit() {
		err = invalidError(old.Describe() + " exists with another user or limit, which cannot change: delete it first")
	} else if k.Created.Equal(old.Created) && k.Secret != old.Secret {
		err = fmt.Errorf("access key %.40q: %w", k.ID, ErrKeyExists)
	}
	if err == nil && !generated && k.Secret != old.Secret {
		err = s.keys.reserveStamp(ctx, k.ID, previous, stamp)
	}
	if err != nil {
		return k, err
	}

	if k.Created.IsZero() {
		k.Created = fromMillis(max(stamp.Time().UnixMilli(), createdMin))
	}
	if !generated {
		return s.keys.writeKey(ctx, k, row, stamp)
	}

	err = s.tables.Store.CreateWithBirth(ctx, func(born hlc.Stamp) (err error) {
		row.Born = born
		k, err = s.keys.writeKey(ctx, k, row, stamp)
		return err
	})
	return k, err
}

// ErrRotating rejects a rotation with an overlap while the overlap of a previous rotation is still in effect.
// Such a rotation would invalidate the oldest secret, which clients may still be using, for example if the
// response to the first rotation was lost.
var ErrRotating = errors.New("its previous secret is still valid")

// RotateKey gives a row a new secret, which ends its sessions. The previous secret stays valid for overlap. A
// zero overlap also invalidates the secret left from an earlier rotation. Only one of two concurrent rotations
// provides the new secret, but the old one ends if either has no overlap. A concurrent deletion always wins.
//
// Errors: ErrNoSuchKey, ErrKeyExpired, ErrRotating; *quorum.Error.
func (s *Store) RotateKey(ctx context.Context, id KeyID, overlap time.Duration) (Key, error) {
	return s.replaceSecret(ctx, id, "", overlap, false)
}

// EndSessions is RotateKey without an overlap. In the same write, it also ends the sessions that were obtained
// with a user's access keys. The keys themselves stay valid.
//
// Errors: those of RotateKey.
func (s *Store) EndSessions(ctx context.Context, id KeyID) error {
	_, err := s.replaceSecret(ctx, id, "", 0, id.Kind() == KindUser)
	return err
}

// SetSecret is RotateKey without an overlap, to a secret that the caller has chosen and validated.
//
// Errors: those of RotateKey.
func (s *Store) SetSecret(ctx context.Context, id KeyID, secret string) error {
	_, err := s.replaceSecret(ctx, id, secret, 0, false)
	return err
}

// replaceSecret generates the secret if it is empty.
func (s *Store) replaceSecret(ctx context.Context, id KeyID, secret string, overlap time.Duration, signOut bool) (Key,
	error) {
	row, stamp, err := s.keys.readKeyForChange(ctx, id)
	if err != nil {
		return Key{}, err
	}

	k, ok := row.toKey(id)
	switch {
	case !ok:
		return Key{}, errMissing(id)
	case k.Kind() == KindGroup:
		return Key{}, invalidError("a group has no secret")
	case hasExpired(k.Expires, s.env.Wall()):
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrKeyExpired)
	case overlap > 0 && len(k.validSecrets(s.env.Wall())) > 1:
		return Key{}, fmt.Errorf("access key %.40q: %w, until %s", id, ErrRotating,
			k.PreviousSecretUntil.Format(time.RFC3339))
	}
	if err := s.keys.reserveStamp(ctx, id, row, stamp); err != nil {
		return Key{}, err
	}

	k.PreviousSecret = ""
	k.PreviousSecretUntil = time.Time{}
	k.Secret = cmp.Or(secret, NewSecret(s.env))
	if overlap > 0 {
		k.PreviousSecret, k.PreviousSecretUntil = row.State.Value.Secret, s.env.Wall().Add(overlap)
	} else {
		row.SecretRevoked = row.State.Stamp
	}
	if signOut {
		k.SignedOut = max(stamp.Time().UnixMilli(), k.SignedOut+1)
	}
	return s.keys.writeKey(ctx, k, row, stamp)
}

// DeleteKey revokes a row of any kind. It also deletes the row's access keys, share links, admin tokens and grants,
// and removes it from bucket policies. Every node stops accepting the row and its children within
// table.LeaseDuration.
//
// Errors: ErrNoSuchKey, after cleaning up anything left by an interrupted call; *quorum.Error, in which case
// the row may be revoked while some grants remain, and the call should be repeated.
func (s *Store) DeleteKey(ctx context.Context, id KeyID) error {
	return s.deleteKeyIf(ctx, id, func(keyRow) bool { return true })
}

// deleteKeyIf is DeleteKey, but does nothing unless the row, as read from a quorum, meets a condition.
func (s *Store) deleteKeyIf(ctx context.Context, id KeyID, condition func(keyRow) bool) error {
	row, stamp, err := s.keys.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if !condition(row) {
		return nil
	}

	found, previous := row.State.Value.Live, row
	if !found && id.Kind() == KindAccessKey && row.Reserved != 0 { // a failed import may still arrive
		found = true
		row.Generation = max(row.Generation, generationImported)
		row.Born = 0
	}
	var errClaim error // must not keep a repeated deletion from writing its tombstone
	if !found {
		found, errClaim = s.isNameClaimed(ctx, id, row.Generation)
	}

	// The tombstone is written first, because it alone revokes the key, and with it the keys and links that depend
	// on it. If the cleanup came first, a crash would leave a key that still works, and that can create further
	// ones. The cleanup also runs for a key that is already deleted, so repeating the call finishes an interrupted
	// one.
	if found {
		row = keyRow{State: crdt.LWW[keyState]{Stamp: stamp}, Generation: row.Generation + 1, Born: row.Born}
	}
	if row.Generation > 0 { // an interrupted deletion may not have reached a quorum
		if err := s.keys.writeRow(ctx, id, row); err != nil {
			return err
		}
	}
	if errClaim != nil {
		return errClaim
	}

	s.Invitations.eraseClaimedHash(ctx, id, previous)
	if err := s.deleteChildren(ctx, id, row.Generation); err != nil {
		return err
	}
	if err := s.AdminTokens.deleteOwnedBy(ctx, id, row.Generation); err != nil {
		return err
	}
	if err = s.removeAccess(ctx, id); err == nil && !found {
		err = errMissing(id)
	}
	return err
}

// deleteChildren deletes the keys and links of the incarnations of a parent before the given generation.
func (s *Store) deleteChildren(ctx context.Context, parent KeyID, generation uint64) error {
	rows, err := s.keys.scanKeys(KindAccessKey, string(parent))
	for i := 0; i < len(rows) && err == nil; i++ {
		if state := rows[i].State.Value; state.Parent == parent &&
			(state.ParentReference.Generation < generation || s.keys.isDeleted(parent, state.ParentReference)) {
			if err = s.DeleteKey(ctx, rows[i].id); errors.Is(err, ErrNoSuchKey) {
				err = nil
			}
		}
	}
	return err
}

// Keys returns the access keys in this node's copy, sorted by ID.
func (s *Store) Keys() ([]Key, error) { return s.Identities(KindAccessKey) }

// LocalKey returns a row from this node's copy, without waiting for the lease. A missing row is the zero Key.
func (s *Store) LocalKey(id KeyID) (Key, error) {
	row, err := s.keys.readCachedRow(id)
	k, _ := row.toKey(id)
	return k, err
}

// KeyName returns the name of an access key in this node's copy, for display. It returns "" if the key has no
// name, is unknown or cannot be read.
func (s *Store) KeyName(id KeyID) string {
	k, _ := s.LocalKey(id)
	return k.Name
}

// SetQuotaBytes sets Key.QuotaBytes.
//
// Errors: ErrInvalidKey, ErrNoSuchKey; *quorum.Error.
func (s *Store) SetQuotaBytes(ctx context.Context, id KeyID, bytes int64) (Key, error) {
	row, stamp, err := s.keys.readKeyForChange(ctx, id)
	if err != nil {
		return Key{}, err
	}
	k, ok := row.toKey(id)
	if !ok {
		return Key{}, errMissing(id)
	}
	k.QuotaBytes = bytes
	if err := k.validateIdentity(); err != nil {
		return Key{}, err
	}
	return s.keys.writeKey(ctx, k, row, stamp)
}
