package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// BackupEntry is an entry of a configuration backup: a row of the table of access keys, an identity provider or a
// shared webhook with its secrets, or a bucket with its settings and grants. Exactly one of the names is set.
type BackupEntry struct {
	Provider string // the issuer
	Key      KeyID
	Webhook  string
	Bucket   string
	Row      []byte // the encoded table row
	// Deleted is set if Key was deleted, and the entry only keeps sign-ins from taking its name.
	Deleted bool
}

// ErrKeyExists means that an access key with the same ID but a different secret already exists.
var ErrKeyExists = errors.New("access key exists with another secret")

// BackupConfig returns all identity providers, rows of the table of access keys, shared webhooks and buckets from this
// node's copy, in an order in which they can be restored.
func (s *Store) BackupConfig(ctx context.Context) (all []BackupEntry, err error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return nil, err
	}
	keys, err := s.keysInRestoreOrder()
	if err != nil {
		return nil, err
	}
	err = s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		var failed error
		add := func(one BackupEntry, kind codec.Kind, row any) bool {
			one.Row, failed = codec.Seal(kind, 1, row)
			all = append(all, one)
			return failed == nil
		}
		// Deleted names come first, because people can sign in as soon as the provider and a group are restored.
		err := s.rows.keys.Scan(r, nil, nil, func(id []byte, row keyRow) bool {
			return row.State.Value.Live || !KeyID(id).reservesUserName() ||
				add(BackupEntry{Key: KeyID(id), Deleted: true}, kindKey, row)
		})
		if err == nil && failed == nil {
			err = s.rows.providers.Scan(r, nil, nil, func(issuer []byte, row providerRow) bool {
				return row.State.Value == nil || add(BackupEntry{Provider: string(issuer)}, kindProvider, row)
			})
		}
		for i := 0; i < len(keys) && err == nil && failed == nil; i++ {
			add(BackupEntry{Key: keys[i].id}, kindKey, keys[i].keyRow)
		}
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

// keysInRestoreOrder returns the live rows of the table of access keys, each after the rows that it refers to. A
// restore resolves references by name, so those to deleted rows and removed providers are left out.
func (s *Store) keysInRestoreOrder() ([]namedRow, error) {
	providers, err := s.Providers()
	if err != nil {
		return nil, err
	}
	var all, children []namedRow
	for _, kind := range [...]Kind{KindGroup, KindRole, KindUser, KindAccessKey} {
		rows, err := s.scanKeys(kind, "")
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			row.Groups = row.Groups.FilterMap(func(id KeyID, m crdt.LWW[*reference]) (crdt.LWW[*reference], bool) {
				return m, m.Value != nil && !s.isDeleted(id, *m.Value)
			})
			row.Trust = row.Trust.FilterMap(func(_ RuleID, r crdt.LWW[*TrustRule]) (crdt.LWW[*TrustRule], bool) {
				return r, r.Value != nil &&
					slices.ContainsFunc(providers, func(p Provider) bool { return p.Issuer == r.Value.Issuer })
			})
			claimed := &row.Claimed.Value.Groups
			*claimed = slices.DeleteFunc(*claimed,
				func(c claimedGroup) bool { return s.isDeleted(c.Group, c.Reference) })
			if state := row.State.Value; state.Parent == "" {
				all = append(all, row)
			} else if !s.isDeleted(state.Parent, state.ParentReference) {
				children = append(children, row)
			}
		}
	}
	return append(all, children...), nil
}

// RestoreEntry recreates an entry of a backup, in the case of a bucket without its objects. If the bucket
// already exists with the same owner, its settings are updated. Bucket replication is not restored, because
// an empty bucket could delete objects at the destination; the saved target, if any, is returned instead.
// RestoreEntry is idempotent.
//
// Errors: ErrKeyExists; ErrBucketExists if the bucket has another owner; errors from codec.Load;
// *quorum.Error.
func (s *Store) RestoreEntry(ctx context.Context, entry BackupEntry) (target *ReplicationTarget, err error) {
	if entry.Provider != "" {
		row, err := codec.Load[providerRow](entry.Row, kindProvider)
		if err != nil || row.State.Value == nil {
			return nil, cmp.Or(err, ErrInvalidProvider)
		}
		return nil, s.PutProvider(ctx, *row.State.Value)
	}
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
		return s.restoreDeletedName(ctx, entry.Key)
	}
	now, err := readQuorum(ctx, s, s.rows.keys, "key", string(entry.Key))
	if err != nil {
		return err
	}
	if existing, ok := now.toKey(entry.Key); ok && existing.Secret != k.Secret {
		return fmt.Errorf("access key %.40q: %w", entry.Key, ErrKeyExists)
	}
	if k.Kind() < KindUser {
		_, err = s.PutKey(ctx, k)
		return err
	}
	if _, err = s.CreateIdentity(ctx, k); err != nil && !errors.Is(err, ErrIdentityExists) {
		return err
	}
	return s.restoreSignIn(ctx, k.ID, row.Claimed.Value)
}

// reservesUserName reports whether a row with the ID, even a deleted one, keeps sign-ins from taking a name. The
// generated IDs of access keys and share links do not, because they contain capital letters.
func (k KeyID) reservesUserName() bool {
	return (k.Kind() == KindUser || k.Kind() == KindAccessKey) && CheckIdentityName(k.Name()) == nil
}

// restoreDeletedName records that a user or access key once existed, unless the cluster has a row with its ID.
func (s *Store) restoreDeletedName(ctx context.Context, id KeyID) error {
	if !id.reservesUserName() {
		return errMissing(id)
	}
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if row.State.Stamp == 0 {
		row = keyRow{State: crdt.LWW[keyState]{Stamp: stamp}, Generation: 1}
	}
	return writeRow(ctx, s, s.rows.keys, string(id), row) // an earlier attempt may not have reached a quorum
}

// restoreSignIn restores the groups of a user's last sign-in, whose policies may restrict the user's keys. It
// keeps the record of a later sign-in.
func (s *Store) restoreSignIn(ctx context.Context, id KeyID, record signInRecord) error {
	if record.At == 0 {
		return nil
	}
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil || !row.State.Value.Live || row.Claimed.Stamp != 0 {
		return err
	}
	for i, claimed := range record.Groups {
		group, err := readQuorum(ctx, s, s.rows.keys, "key", string(claimed.Group))
		if err != nil || !group.State.Value.Live {
			return cmp.Or(err, errMissing(claimed.Group))
		}
		record.Groups[i].Reference = reference{group.Generation}
	}
	row.Claimed = row.Claimed.Set(stamp, record)
	return writeRow(ctx, s, s.rows.keys, string(id), row)
}
