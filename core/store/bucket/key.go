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

// Key is an access key. Grants, policies and owners of buckets name its id, so the id stays when the secret
// is rotated.
type Key struct {
	ID            KeyID
	Secret        string
	Name          string // for people
	CreateBuckets bool   // may create buckets
	Created       time.Time
	Expires       time.Time // zero: never
	// Former is the secret before the last rotation, which is valid until FormerUntil. Empty: none.
	Former      string
	FormerUntil time.Time
	// QuotaBytes bounds the content of all buckets that it owns together; 0: nothing does.
	QuotaBytes int64
	// EnableObjectLock is the right to enable object lock in a bucket, which cannot be undone.
	EnableObjectLock bool
}

// String returns the id, so that a Key in a log line does not reveal its secret.
func (k Key) String() string { return string(k.ID) }

// GoString returns the id, as String does.
func (k Key) GoString() string { return string(k.ID) }

// secrets returns the secrets that are valid at a time, the newest first.
func (k Key) secrets(now time.Time) []string {
	switch {
	case ended(k.Expires, now):
		return nil
	case k.Former != "" && now.Before(k.FormerUntil):
		return []string{k.Secret, k.Former}
	}
	return []string{k.Secret}
}

// ended reports whether something that expires has done so. Zero never does.
func ended(expires, now time.Time) bool { return !expires.IsZero() && !now.Before(expires) }

var kindKey = codec.Register(0x51, 1, "access key row")

// keyState is the state of an access key after its latest change. Times are in ms since the Unix epoch.
type keyState struct {
	Live          bool   `cbor:"1,keyasint,omitempty"`
	Secret        string `cbor:"2,keyasint,omitempty"`
	Name          string `cbor:"3,keyasint,omitempty"`
	CreateBuckets bool   `cbor:"4,keyasint,omitempty"`
	Created       int64  `cbor:"5,keyasint,omitempty"`
	Expires       int64  `cbor:"6,keyasint,omitempty"`
	Former        string `cbor:"7,keyasint,omitempty"`
	FormerUntil   int64  `cbor:"8,keyasint,omitempty"`
	QuotaBytes    int64  `cbor:"9,keyasint,omitempty"`
	ObjectLock    bool   `cbor:"10,keyasint,omitempty"`
}

// keyRow is stored under the key's id.
type keyRow struct {
	State crdt.LWW[keyState] `cbor:"1,keyasint"`
	// Generation counts the deletions of the key. Every other change keeps the generation that it read, so it
	// loses against a concurrent deletion whatever its stamp.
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

func (k keyRow) stamp() hlc.Stamp { return k.State.Stamp }

func (k keyRow) key(id KeyID) (Key, bool) {
	s := k.State.Value
	if !s.Live {
		return Key{}, false
	}
	return Key{ID: id, Secret: s.Secret, Name: s.Name, CreateBuckets: s.CreateBuckets,
		Created: time.UnixMilli(s.Created).UTC(), Expires: fromMillis(s.Expires),
		Former: s.Former, FormerUntil: fromMillis(s.FormerUntil), QuotaBytes: s.QuotaBytes,
		EnableObjectLock: s.ObjectLock}, true
}

// fromMillis returns a time from a row; 0 is the zero time.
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

// Key finds an access key. For an unknown id the rate limiter bounds the confirmations, since the request has
// proved no identity.
//
// Errors: ErrKeyEnded, with the key; ErrNoSuchKey; *quorum.Error.
func (s *Store) Key(ctx context.Context, id KeyID) (Key, error) {
	if err := s.tables.Fresh(ctx); err != nil {
		return Key{}, fmt.Errorf("access key %.40q: %w", id, err)
	}
	row, err := s.keys.local(s, s.rows.keys, string(id))
	if err != nil {
		return Key{}, err
	}
	k, ok := row.key(id)
	if !ok {
		if err := s.limitConfirmation(ctx, "access key", string(id)); err != nil {
			return Key{}, err
		}
		if row, err = readQuorum(ctx, s, s.rows.keys, "key", string(id)); err != nil {
			return Key{}, err
		}
		k, ok = row.key(id)
	}
	switch {
	case !ok:
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
	case ended(k.Expires, s.env.Wall()):
		return k, fmt.Errorf("access key %.40q: %w", id, ErrKeyEnded)
	}
	return k, nil
}

// Secrets finds an access key, and returns the secrets that may sign for it now, the newest first.
//
// Errors: as Key.
func (s *Store) Secrets(ctx context.Context, id KeyID) (Key, []string, error) {
	k, err := s.Key(ctx, id)
	if err != nil {
		return Key{}, nil, err
	}
	return k, k.secrets(s.env.Wall()), nil
}

// CreateKey creates an access key with a random id and secret.
func (s *Store) CreateKey(ctx context.Context, name string, createBuckets bool) (Key, error) {
	return s.PutKey(ctx, Key{Name: name, CreateBuckets: createBuckets})
}

// newSecret returns a random secret of an access key.
func (s *Store) newSecret() string { return base64.RawURLEncoding.EncodeToString(s.env.Secret(30)) }

// PutKey writes an access key as given: an imported one, or one that was agreed on beforehand. A key without
// an id gets a random id and secret.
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

// readKeyForChange is readForChange for an access key. Its stamp leaves room below it for those of
// SetKeyQuota, also if the row's stamp is ahead of the clock.
func (s *Store) readKeyForChange(ctx context.Context, id KeyID) (row keyRow, stamp hlc.Stamp, err error) {
	if row, err = readQuorum(ctx, s, s.rows.keys, "key", string(id)); err == nil {
		stamp, err = s.clock.After(ctx, row.stamp().Add(time.Millisecond))
	}
	return row, stamp, err
}

func (s *Store) writeKey(ctx context.Context, k Key, generation uint64, stamp hlc.Stamp) (Key, error) {
	row := keyRow{State: crdt.LWW[keyState]{Stamp: stamp, Value: keyState{Live: true, Secret: k.Secret,
		Name: k.Name, CreateBuckets: k.CreateBuckets, Created: k.Created.UnixMilli(),
		Expires: toMillis(k.Expires), Former: k.Former, FormerUntil: toMillis(k.FormerUntil),
		QuotaBytes: k.QuotaBytes, ObjectLock: k.EnableObjectLock}}}
	row.Generation = generation
	k, _ = row.key(k.ID)
	return k, write(ctx, s, s.rows.keys, string(k.ID), row)
}

// ErrRotating refuses a rotation with an overlap during another overlap. It would end the oldest secret,
// which programs may still use: perhaps nobody has seen the answer of the first rotation.
var ErrRotating = errors.New("its former secret is still valid")

// RotateKey gives an access key a new secret. The former one stays valid for overlap. Without an overlap, one
// from an earlier rotation ends too. Of two concurrent rotations one wins. A concurrent deletion always wins.
//
// Errors: ErrNoSuchKey, ErrKeyEnded, ErrRotating; *quorum.Error.
func (s *Store) RotateKey(ctx context.Context, id KeyID, overlap time.Duration) (Key, error) {
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return Key{}, err
	}
	k, ok := row.key(id)
	switch {
	case !ok:
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
	case ended(k.Expires, s.env.Wall()):
		return Key{}, fmt.Errorf("access key %.40q: %w", id, ErrKeyEnded)
	case overlap > 0 && len(k.secrets(s.env.Wall())) > 1:
		return Key{}, fmt.Errorf("access key %.40q: %w, until %s", id, ErrRotating,
			k.FormerUntil.Format(time.RFC3339))
	}
	k.Former, k.FormerUntil, k.Secret = "", time.Time{}, s.newSecret()
	if overlap > 0 {
		k.Former, k.FormerUntil = row.State.Value.Secret, s.env.Wall().Add(overlap)
	}
	return s.writeKey(ctx, k, row.Generation, stamp)
}

// forgetTasks is how many buckets forget a deleted key at a time.
const forgetTasks = 8

// DeleteKey revokes an access key, and removes its grants and the statements of policies that are about it
// alone. No node accepts the key for longer than table.LeaseFor after that.
//
// Errors: ErrNoSuchKey, after it has removed what an interrupted call left; *quorum.Error. After the last,
// the key may be revoked while some of its grants are left: repeat the call.
func (s *Store) DeleteKey(ctx context.Context, id KeyID) error {
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	_, found := row.key(id)
	if found {
		revoked := keyRow{State: crdt.LWW[keyState]{Stamp: stamp}, Generation: row.Generation + 1}
		if err := write(ctx, s, s.rows.keys, string(id), revoked); err != nil {
			return err
		}
	}
	buckets, err := s.Visible(ctx, id)
	if err != nil {
		return err
	}
	err = rt.Each(ctx, s.env, "forget key", forgetTasks, len(buckets),
		func(ctx context.Context, i int) error { return s.forget(ctx, buckets[i].Name, id) })
	if err == nil && !found {
		err = fmt.Errorf("access key %.40q: %w", id, ErrNoSuchKey)
	}
	return err
}

// forget removes the permissions of a key in a bucket. It goes by the row that a quorum of the voters knows.
func (s *Store) forget(ctx context.Context, name string, id KeyID) error {
	row, stamp, err := s.readBucketForChange(ctx, name)
	if errors.Is(err, ErrNoSuchBucket) {
		return nil // it was deleted meanwhile
	}
	if err != nil {
		return err
	}
	b, _ := row.bucket(name, s.policies)
	p, err := b.Policy.WithoutKey(name, string(id))
	if err != nil {
		return err
	}
	delta := bucketRow{Incarnation: row.Incarnation}
	if _, ok := b.Grant(id); ok {
		delta.Grants = delta.Grants.With(id, crdt.LWW[uint8]{Stamp: stamp})
	}
	if p != b.Policy {
		delta.Policy = crdt.LWW[string]{Stamp: stamp, Value: p.Document()}
	}
	return write(ctx, s, s.rows.buckets, name, delta)
}

// Keys lists the access keys this node knows, ordered by id.
func (s *Store) Keys() (keys []Key, err error) {
	err = s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.keys.Scan(r, nil, nil, func(id []byte, row keyRow) bool {
			if k, ok := row.key(KeyID(id)); ok {
				keys = append(keys, k)
			}
			return true
		})
	})
	return keys, err
}
