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

// BackupEntry is an entry of a configuration backup: an access key or a shared webhook with its secrets, or a
// bucket with its settings and grants. Exactly one of Key, Webhook and Bucket is set.
type BackupEntry struct {
	Key     KeyID
	Webhook string
	Bucket  string
	Row     []byte // the encoded table row
}

// ErrKeyExists means that an access key with the same ID but a different secret already exists.
var ErrKeyExists = errors.New("access key exists with another secret")

// BackupConfig returns all access keys, shared webhooks and buckets, in this order, from this node's copy of the
// global tables.
func (s *Store) BackupConfig(ctx context.Context) (all []BackupEntry, err error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return nil, err
	}
	err = s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		var failed error
		add := func(one BackupEntry, kind codec.Kind, row any) bool {
			one.Row, failed = codec.Seal(kind, 1, row)
			all = append(all, one)
			return failed == nil
		}
		err := s.rows.keys.Scan(r, nil, nil, func(id []byte, row keyRow) bool {
			return !row.State.Value.Live || add(BackupEntry{Key: KeyID(id)}, kindKey, row)
		})
		if err == nil && failed == nil {
			err = s.rows.webhooks.Scan(r, nil, nil, func(name []byte, row webhookRow) bool {
				return row.State.Value.URL == "" || add(BackupEntry{Webhook: string(name)}, kindWebhook, row)
			})
		}
		if err == nil && failed == nil {
			err = s.rows.buckets.Scan(r, nil, nil, func(name []byte, row bucketRow) bool {
				return !row.Incarnation.Value.Live || add(BackupEntry{Bucket: string(name)}, kindBucket, row)
			})
		}
		return errors.Join(err, failed)
	})
	return all, err
}

// RestoreEntry recreates an access key, a shared webhook or a bucket (without objects) from a backup. If the bucket
// already exists with the same owner, its settings are updated. Bucket replication is not restored, because
// an empty bucket could delete objects at the destination; the saved target, if any, is returned instead.
// RestoreEntry is idempotent.
//
// Errors: ErrKeyExists; ErrBucketExists if the bucket has another owner; errors from codec.Load;
// *quorum.Error.
func (s *Store) RestoreEntry(ctx context.Context, entry BackupEntry) (target *ReplicationTarget, err error) {
	if entry.Webhook != "" {
		row, err := codec.Load[webhookRow](entry.Row, kindWebhook)
		if err == nil {
			_, err = s.SetWebhook(ctx, row.State.Value, false)
		}
		return nil, err
	}
	if entry.Bucket == "" {
		return nil, s.restoreKey(ctx, entry)
	}
	row, err := codec.Load[bucketRow](entry.Row, kindBucket)
	if err != nil {
		return nil, err
	}
	b, err := s.Create(ctx, entry.Bucket, row.Incarnation.Value.Owner)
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
	if err := s.changeSettings(ctx, b, row.restoreInto); err != nil {
		return nil, err
	}
	return row.Replication.Value, s.SyncNotificationFeeds(ctx, b)
}

// restoreInto copies the grants and the settings in plainSettings from a backed-up row into delta, with a new
// timestamp.
func (b bucketRow) restoreInto(delta *bucketRow, stamp hlc.Stamp) {
	for key, g := range b.Grants.All() {
		delta.Grants = delta.Grants.JoinKey(key, crdt.LWW[uint8]{Stamp: stamp, Value: g.Value})
	}
	for _, s := range plainSettings {
		s.restore(delta, &b, stamp)
	}
}

func (s *Store) restoreKey(ctx context.Context, entry BackupEntry) error {
	row, err := codec.Load[keyRow](entry.Row, kindKey)
	if err != nil {
		return err
	}
	k, ok := row.toKey(entry.Key)
	if !ok {
		return fmt.Errorf("access key %.40q: %w", entry.Key, ErrNoSuchKey)
	}
	now, err := readQuorum(ctx, s, s.rows.keys, "key", string(entry.Key))
	if err != nil {
		return err
	}
	if existing, ok := now.toKey(entry.Key); ok && existing.Secret != k.Secret {
		return fmt.Errorf("access key %.40q: %w", entry.Key, ErrKeyExists)
	}
	_, err = s.PutKey(ctx, k)
	return err
}
