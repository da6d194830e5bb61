package bucket

import (
	"context"
	"errors"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// Saved is an access key with its secrets, or a bucket with its settings and grants, for a backup. One of Key
// and Bucket is set.
type Saved struct {
	Key    KeyID
	Bucket string
	Row    []byte // as it is stored
}

// ErrKeyExists means that there is an access key of that id, with another secret.
var ErrKeyExists = errors.New("access key exists with another secret")

// Save returns all access keys, and then all buckets, as this node knows them.
func (s *Store) Save(ctx context.Context) (all []Saved, err error) {
	if err := s.tables.Fresh(ctx); err != nil {
		return nil, err
	}
	err = s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		var failed error
		add := func(one Saved, kind codec.Kind, row any) bool {
			one.Row, failed = codec.Seal(kind, 1, row)
			all = append(all, one)
			return failed == nil
		}
		err := s.rows.keys.Scan(r, nil, nil, func(id []byte, row keyRow) bool {
			return !row.State.Value.Live || add(Saved{Key: KeyID(id)}, kindKey, row)
		})
		if err == nil && failed == nil {
			err = s.rows.buckets.Scan(r, nil, nil, func(name []byte, row bucketRow) bool {
				return !row.Incarnation.Value.Live || add(Saved{Bucket: string(name)}, kindBucket, row)
			})
		}
		return errors.Join(err, failed)
	})
	return all, err
}

// Load brings back an access key or a bucket, without its content. A bucket of the same name and owner gets
// the settings. It is copied to no other store, so that an empty bucket deletes nothing there. was is where
// it was copied to, or nil. Load may be repeated.
//
// Errors: ErrKeyExists; ErrBucketExists if it has another owner; those of codec.Load; *quorum.Error.
func (s *Store) Load(ctx context.Context, one Saved) (was *CopyTo, err error) {
	if one.Bucket == "" {
		return nil, s.loadKey(ctx, one)
	}
	row, err := codec.Load[bucketRow](one.Row, kindBucket)
	if err != nil {
		return nil, err
	}
	b, err := s.Create(ctx, one.Bucket, row.Incarnation.Value.Owner)
	if err != nil && !errors.Is(err, ErrBucketOwned) {
		return nil, err
	}
	if v := row.Versioning.Value; v != Unversioned && v != b.Versioning {
		if err := s.SetVersioning(ctx, b, v); err != nil {
			return nil, err
		}
	}
	if lock := row.ObjectLock.Value; lock != nil {
		if err := s.SetObjectLock(ctx, b, *lock); err != nil {
			return nil, err
		}
	}
	if err := s.changeBucket(ctx, b, row.restoreInto); err != nil {
		return nil, err
	}
	if n := row.Notification.Value; n != nil {
		if _, err := s.SetNotification(ctx, b, func(*Notification) *Notification { return n }); err != nil {
			return nil, err
		}
	}
	return row.CopyTo.Value, nil
}

// restoreInto copies the grants and the plain settings into delta, with a new timestamp.
func (b bucketRow) restoreInto(delta *bucketRow, stamp hlc.Stamp) {
	for key, g := range b.Grants.All() {
		delta.Grants = delta.Grants.With(key, crdt.LWW[uint8]{Stamp: stamp, Value: g.Value})
	}
	for _, s := range plainSettings {
		s.restore(delta, &b, stamp)
	}
}

func (s *Store) loadKey(ctx context.Context, one Saved) error {
	row, err := codec.Load[keyRow](one.Row, kindKey)
	if err != nil {
		return err
	}
	k, ok := row.key(one.Key)
	if !ok {
		return fmt.Errorf("access key %.40q: %w", one.Key, ErrNoSuchKey)
	}
	now, err := readQuorum(ctx, s, s.rows.keys, "key", string(one.Key))
	if err != nil {
		return err
	}
	if there, ok := now.key(one.Key); ok && there.Secret != k.Secret {
		return fmt.Errorf("access key %.40q: %w", one.Key, ErrKeyExists)
	}
	_, err = s.PutKey(ctx, k)
	return err
}
