package bucket

import (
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
	"granary/core/store/table/replica"
)

// Key is an access key. Grants, policies and bucket ownership refer to its ID, which does not change when the
// secret is rotated.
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

// keyState is the state of an access key after its latest change. Times are in ms since the Unix epoch.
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
}

// keyRow is a row of the access key table. Its sort key is the key ID.
type keyRow struct {
	State crdt.LWW[keyState] `cbor:"1,keyasint"`
	// Generation counts the deletions of the key. Every other update keeps the generation that it read, and
	// so loses against a concurrent deletion regardless of timestamps.
	Generation uint64 `cbor:"2,keyasint,omitempty"`
}

// Join implements crdt.Lattice. The higher generation wins, and within one generation the later state.
func (k keyRow) Join(o keyRow) keyRow {
	switch {
	case k.Generation > o.Generation:
		return k
	case k.Generation < o.Generation:
		return o
	}
	return keyRow{State: k.State.Join(o.State), Generation: k.Generation}
}

func (k keyRow) maxStamp() hlc.Stamp { return k.State.Stamp }

func (k keyRow) toKey(id KeyID) (Key, bool) {
	s := k.State.Value
	if !s.Live {
		return Key{}, false
	}
	return Key{ID: id, Secret: s.Secret, Name: s.Name, CreateBuckets: s.CreateBuckets,
		Created: time.UnixMilli(s.Created).UTC(), Expires: fromMillis(s.Expires),
		PreviousSecret: s.PreviousSecret, PreviousSecretUntil: fromMillis(s.PreviousSecretUntil),
		QuotaBytes:       s.QuotaBytes,
		EnableObjectLock: s.ObjectLock, SetDates: s.SetDates}, true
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

// Key looks up an access key. The quorum confirmation of an unknown ID is rate limited, because the request
// is not authenticated yet.
//
// Errors: ErrKeyExpired, returned together with the key; ErrNoSuchKey; *quorum.Error.
func (s *Store) Key(ctx context.Context, id KeyID) (Key, error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return Key{}, fmt.Errorf("access key %.40q: %w", id, err)
	}
	row, err := s.keys.readLocal(s, s.rows.keys, string(id))
	if err != nil {
		return Key{}, err
	}
	k, ok := row.toKey(id)
	if !ok {
		if err := s.rateLimitLookupMiss(ctx, "access key", string(id)); err != nil {
			return Key{}, err
		}
		if row, err = readQuorum(ctx, s, s.rows.keys, "key", string(id)); err != nil {
			return Key{}, err
		}
		k, ok = row.toKey(id)
	}
	switch {
	case !ok:
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
	case hasExpired(k.Expires, s.env.Wall()):
		return k, fmt.Errorf("access key %.40q: %w", id, ErrKeyExpired)
	}
	return k, nil
}

// KeyWithValidSecrets looks up an access key, and also returns its currently valid secrets, newest first.
//
// Errors: the same as Store.Key.
func (s *Store) KeyWithValidSecrets(ctx context.Context, id KeyID) (Key, []string, error) {
	k, err := s.Key(ctx, id)
	if err != nil {
		return Key{}, nil, err
	}
	return k, k.validSecrets(s.env.Wall()), nil
}

// CreateKey creates an access key with a random id and secret.
func (s *Store) CreateKey(ctx context.Context, name string, createBuckets bool) (Key, error) {
	return s.PutKey(ctx, Key{Name: name, CreateBuckets: createBuckets})
}

// newSecret generates a random secret for an access key or a webhook.
func (s *Store) newSecret() string { return base64.RawURLEncoding.EncodeToString(s.env.Secret(30)) }

// PutKey creates or replaces an access key with the given ID and secret, for imported or preconfigured keys.
// If the ID is empty, a random ID and secret are generated.
func (s *Store) PutKey(ctx context.Context, k Key) (Key, error) {
	if k.ID == "" {
		k.ID, k.Secret = KeyID("GK"+hex.EncodeToString(s.env.Secret(12))), s.newSecret()
	}
	if err := k.Validate(); err != nil {
		return k, err
	}
	row, stamp, err := s.readKeyForChange(ctx, k.ID)
	if err != nil {
		return k, err
	}
	if k.Created.IsZero() {
		k.Created = stamp.Time()
	}
	return s.writeKey(ctx, k, row.Generation, stamp)
}

// readKeyForChange is like readForChange, but for an access key. The returned timestamp is at least a
// millisecond above the row's, even if the row is ahead of the clock, which leaves a gap for the timestamps
// of SetKeyQuota.
func (s *Store) readKeyForChange(ctx context.Context, id KeyID) (row keyRow, stamp hlc.Stamp, err error) {
	if row, err = readQuorum(ctx, s, s.rows.keys, "key", string(id)); err == nil {
		stamp, err = s.clock.NowAfter(ctx, row.maxStamp().Add(time.Millisecond))
	}
	return row, stamp, err
}

func (s *Store) writeKey(ctx context.Context, k Key, generation uint64, stamp hlc.Stamp) (Key, error) {
	row := keyRow{State: crdt.LWW[keyState]{Stamp: stamp, Value: keyState{Live: true, Secret: k.Secret,
		Name: k.Name, CreateBuckets: k.CreateBuckets, Created: k.Created.UnixMilli(),
		Expires: toMillis(k.Expires), PreviousSecret: k.PreviousSecret,
		PreviousSecretUntil: toMillis(k.PreviousSecretUntil),
		QuotaBytes:          k.QuotaBytes, ObjectLock: k.EnableObjectLock, SetDates: k.SetDates}}}
	row.Generation = generation
	k, _ = row.toKey(k.ID)
	return k, writeRow(ctx, s, s.rows.keys, string(k.ID), row)
}

// ErrRotating rejects a rotation with an overlap while the overlap of a previous rotation is still in effect.
// Such a rotation would invalidate the oldest secret, which clients may still be using, for example if the
// response to the first rotation was lost.
var ErrRotating = errors.New("its previous secret is still valid")

// RotateKey gives an access key a new secret. The previous secret stays valid for overlap. A zero overlap
// also invalidates the secret left from an earlier rotation. Only one of two concurrent rotations takes
// effect, and a concurrent deletion always wins.
//
// Errors: ErrNoSuchKey, ErrKeyExpired, ErrRotating; *quorum.Error.
func (s *Store) RotateKey(ctx context.Context, id KeyID, overlap time.Duration) (Key, error) {
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return Key{}, err
	}
	k, ok := row.toKey(id)
	switch {
	case !ok:
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
	case hasExpired(k.Expires, s.env.Wall()):
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrKeyExpired)
	case overlap > 0 && len(k.validSecrets(s.env.Wall())) > 1:
		return Key{}, fmt.Errorf("access key %.40q: %w, until %s", id, ErrRotating,
			k.PreviousSecretUntil.Format(time.RFC3339))
	}
	k.PreviousSecret, k.PreviousSecretUntil, k.Secret = "", time.Time{}, s.newSecret()
	if overlap > 0 {
		k.PreviousSecret, k.PreviousSecretUntil = row.State.Value.Secret, s.env.Wall().Add(overlap)
	}
	return s.writeKey(ctx, k, row.Generation, stamp)
}

// keyCleanupConcurrency is the number of buckets from which a deleted key's permissions are removed in
// parallel.
const keyCleanupConcurrency = 8

// DeleteKey revokes an access key, and removes its grants and the policy statements that apply only to it.
// Every node stops accepting the key within table.LeaseDuration.
//
// Errors: ErrNoSuchKey, after cleaning up anything left by an interrupted call; *quorum.Error, in which case
// the key may be revoked while some grants remain, and the call should be repeated.
func (s *Store) DeleteKey(ctx context.Context, id KeyID) error {
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	_, found := row.toKey(id)
	if found {
		revoked := keyRow{State: crdt.LWW[keyState]{Stamp: stamp}, Generation: row.Generation + 1}
		if err := writeRow(ctx, s, s.rows.keys, string(id), revoked); err != nil {
			return err
		}
	}
	buckets, err := s.BucketsVisibleTo(ctx, id)
	if err != nil {
		return err
	}
	err = rt.Each(ctx, s.env, "forget key", keyCleanupConcurrency, len(buckets),
		func(ctx context.Context, i int) error { return s.removeKeyAccess(ctx, buckets[i].Name, id) })
	if err == nil && !found {
		err = fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
	}
	return err
}

// removeKeyAccess removes a key's grant and policy statements from a bucket, based on a quorum read of the
// bucket's row.
func (s *Store) removeKeyAccess(ctx context.Context, name string, id KeyID) error {
	row, stamp, err := s.readBucketForChange(ctx, name)
	if errors.Is(err, ErrNoSuchBucket) {
		return nil // the bucket was deleted concurrently
	}
	if err != nil {
		return err
	}
	b, _ := row.toBucket(name, s.policies)
	p, err := b.Policy.WithoutAccessKey(name, string(id))
	if err != nil {
		return err
	}
	delta := bucketRow{Incarnation: row.Incarnation}
	if _, ok := b.Grant(id); ok {
		delta.Grants = delta.Grants.JoinKey(id, crdt.LWW[uint8]{Stamp: stamp})
	}
	if p != b.Policy {
		delta.Policy = crdt.LWW[string]{Stamp: stamp, Value: p.Document()}
	}
	return writeRow(ctx, s, s.rows.buckets, name, delta)
}

// Keys returns the access keys in this node's copy, sorted by ID.
func (s *Store) Keys() (keys []Key, err error) {
	err = s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.keys.Scan(r, nil, nil, func(id []byte, row keyRow) bool {
			if k, ok := row.toKey(KeyID(id)); ok {
				keys = append(keys, k)
			}
			return true
		})
	})
	return keys, err
}
