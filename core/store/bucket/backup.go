package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
)

// BackupEntry is an entry of a configuration backup: a row of the table of access keys, an admin token, an identity
// provider or a shared webhook with its secrets, a cluster setting, or a bucket with its settings and grants. Exactly
// one of the names is set.
type BackupEntry struct {
	Provider string // the issuer
	Key      identity.KeyID
	Token    string // the hash of the secret
	Webhook  string
	Bucket   string
	Setting  string // one of clusterSettings
	Row      []byte // the encoded table row
	// Deleted is set if Key was deleted, and the entry only keeps its name from being taken again by accident.
	Deleted bool
	// Prepare restores a bucket without the settings that would refuse or announce its restored contents.
	Prepare bool
}

// BackupConfig returns all cluster settings, identity providers, rows of the table of access keys, admin tokens,
// shared webhooks and buckets from this node's copy, in an order in which they can be restored.
func (s *Store) BackupConfig(ctx context.Context) (all []BackupEntry, err error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return nil, err
	}
	if all, err = s.cluster.backupClusterSettings(); err != nil {
		return nil, err
	}

	identities, err := s.identities.Backup.ListEntries()
	if err != nil {
		return nil, err
	}

	for _, e := range identities {
		all = append(all, BackupEntry{Provider: e.Provider, Key: e.Key, Token: e.Token, Row: e.Row, Deleted: e.Deleted})
	}
	var names []string
	var rows []bucketRow
	err = s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		var failed error
		add := func(one BackupEntry, kind codec.Kind, row any) bool {
			one.Row, failed = codec.Seal(kind, 1, row)
			all = append(all, one)
			return failed == nil
		}
		err := s.rows.webhooks.Scan(r, nil, nil, func(name []byte, row webhookRow) bool {
			return row.State.Value.URL == "" || add(BackupEntry{Webhook: string(name)}, kindWebhook, row)
		})
		if err == nil && failed == nil {
			err = s.rows.buckets.Scan(r, nil, nil, func(name []byte, row bucketRow) bool {
				if row.Incarnation.Value.Live {
					row.SavedAliases = listAliases(r, row.Incarnation.Value.bucketID())
					names, rows = append(names, string(name)), append(rows, row)
				}
				return true
			})
		}
		return errors.Join(err, failed)
	})

	for i := 0; i < len(rows) && err == nil; i++ {
		// The restored bucket is created by its present owner, which every version can do.
		rows[i].Incarnation.Value.Owner = rows[i].owner()
		ownerSetting.assign(&rows[i], 0, "")

		entry := BackupEntry{Bucket: names[i]}
		entry.Row, err = codec.Seal(kindBucket, 1, s.withoutObsoleteAccess(names[i], rows[i]))
		all = append(all, entry)
	}
	return all, err
}

// withoutObsoleteAccess returns a row without the access of former holders, because a restore grants by name.
func (s *Store) withoutObsoleteAccess(name string, row bucketRow) bucketRow {
	if b, _ := s.toBucket(row, name); len(b.PolicyBindings) > 0 {
		row.Policy.Value = s.EffectivePolicy(&b).Document()
	}
	row.Grants = row.Grants.FilterMap(func(key identity.KeyID, g grantEntry) (grantEntry, bool) {
		if s.identities.HasEnded(key, g.KeyEnd) {
			g.Value = 0
		}
		return g, true
	})
	return row
}

// RestoreEntry recreates an entry of a backup, in the case of a bucket without its objects and aliases. If the
// bucket already exists with the same owner, its settings are updated. It returns the restored replication target, if
// any. RestoreEntry is idempotent. It undoes later revocations, so it is only for a cluster that is being restored.
//
// Errors: identity.ErrKeyExists; ErrBucketExists if the bucket has another owner; errors from codec.Load;
// *quorum.Error.
func (s *Store) RestoreEntry(ctx context.Context, entry BackupEntry) (target *ReplicationTarget, err error) {
	// BackupConfig puts the buckets last, so the keys and webhooks to which they refer are restored before
	// them.
	if entry.Setting != "" {
		return nil, s.cluster.restoreClusterSetting(ctx, entry)
	}
	if entry.Provider != "" {
		return nil, s.identities.Backup.RestoreProvider(ctx, entry.Row)
	}
	if entry.Token != "" {
		return nil, s.identities.Backup.RestoreToken(ctx, entry.Token, entry.Row)
	}
	if entry.Webhook != "" {
		row, err := codec.Load[webhookRow](entry.Row, kindWebhook)
		if err == nil {
			_, err = s.cluster.SetWebhook(ctx, row.State.Value, false)
		}
		return nil, err
	}
	if entry.Bucket == "" {
		return nil, s.identities.Backup.RestoreKey(ctx, entry.Key, entry.Row)
	}

	row, err := loadSavedRow(entry)
	if err != nil {
		return nil, err
	}

	if err := s.checkPolicySize(row.Policy.Value); err != nil {
		return nil, err
	}

	// The objects are restored between a call with Prepare and one without. Meanwhile no quota may refuse
	// them, and they must not be announced or replicated as new writes, or be looked up at the source of an
	// import.
	if entry.Prepare {
		row.Quota.Value = Quota{}
		row.Replication.Value = nil
		row.Source.Value = nil
		row.PrivateWebhooks.Value = ruleList{}
		row.NotificationRules.Value = ruleList{}
	}

	// The destination of replication may be newer than the backup. Restored protects it: it then receives
	// only objects that change, and no deletions. The departed nodes were those of the old cluster.
	if to := row.Replication.Value; to != nil {
		to.Restored = true
		to.DepartedNodes = ""
	}

	// The incarnation holds what is fixed when a bucket is created, such as its owner. Creation normally
	// grants the owner access, and the saved grants follow in a second step. An interruption in between must
	// not leave the owner with a permission that had been revoked, so the bucket is then created without that
	// grant.
	incarnation := row.Incarnation.Value
	grant, _ := row.Grants.Get(incarnation.Owner)
	incarnation.NoOwnerGrant = incarnation.NoOwnerGrant || incarnation.ownerPermissions()&^grant.Value != 0

	// The bucket keeps its creation time, by which the restored share links recognize it. ErrBucketOwned
	// means that it exists with this owner, as after an earlier call, so the settings are still applied.
	b, err := s.createBucket(ctx, entry.Bucket, nameRecord{Incarnation: incarnation})
	if errors.Is(err, ErrBucketOwned) && b.Place {
		// A place, the bucket for the files of a user or a group, may have had its trash turned on or off.
		// createBucket has returned only the state at its creation.
		b, err = s.ByNameFromQuorum(ctx, entry.Bucket)
	}
	if err != nil && !errors.Is(err, ErrBucketOwned) {
		return nil, err
	}
	if err := s.applySavedRow(ctx, b, row); err != nil {
		return nil, err
	}
	if row.Replication.Value == nil {
		return nil, nil
	}

	// Replication learns of writes from the bucket's change feed. It does not scan a restored bucket for
	// objects that it has missed, so the feed must exist before the first client writes.
	return row.Replication.Value, s.SetConsumers(ctx, b, func(c ChangeConsumers) ChangeConsumers {
		return c | Replicator
	})
}

// DecodeBucket returns the bucket of an entry as it was backed up.
//
// Errors: those of codec.Load.
func (e BackupEntry) DecodeBucket() (Bucket, error) {
	row, err := codec.Load[bucketRow](e.Row, kindBucket)
	b, _ := row.toBucket(e.Bucket, nil)
	return b, err
}

// RestoreAliases gives the restored bucket of an entry its aliases. refused has an error for each name that is taken,
// or that the cluster cannot store yet.
//
// Errors: ErrNoSuchBucket; those of codec.Load; *quorum.Error, after which the call can be repeated.
func (ns NameStore) RestoreAliases(ctx context.Context, entry BackupEntry) (refused []error, err error) {
	row, err := loadSavedRow(entry)
	if err != nil {
		return nil, err
	}
	for _, alias := range row.SavedAliases {
		b, err := ns.s.ByName(ctx, entry.Bucket)
		if err != nil {
			return nil, err
		}
		err = ns.AddAlias(ctx, b, alias)
		if errors.Is(err, ErrBucketExists) || (err != nil && !ns.s.features.Has(FeatureAliases)) {
			refused = append(refused, fmt.Errorf("alias %s: %w", alias, err))
		} else if err != nil {
			return nil, err
		}
	}
	return refused, nil
}

// loadSavedRow decodes the entry of a bucket.
func loadSavedRow(entry BackupEntry) (bucketRow, error) {
	row, err := codec.Load[bucketRow](entry.Row, kindBucket)
	saved, _ := row.toBucket(entry.Bucket, nil)
	row.Quota.Value = saved.Quota // a place may have it only in its incarnation
	return row, err
}

// applySavedRow gives a bucket the grants and all settings of a backed-up row.
func (s *Store) applySavedRow(ctx context.Context, b Bucket, row bucketRow) (err error) {
	if b.Trash && !row.hasTrash() {
		if b, err = s.SetTrash(ctx, b, false); err != nil {
			return err
		}
	}
	// A bucket reads as versioned even if that change was interrupted, so enabling is always repeated.
	if v := row.Versioning.Value; v == Versioned || (v == Suspended && b.Versioning != Suspended) {
		if err := s.SetVersioning(ctx, b, v); err != nil {
			return err
		}
	}
	if lock := row.ObjectLock.Value; lock != nil {
		if err := s.SetObjectLock(ctx, b, *lock); err != nil {
			return err
		}
	}
	if err := s.restoreSettings(ctx, b, row); err != nil {
		return err
	}
	if row.hasTrash() && !b.Trash {
		b.Lifecycle = row.Lifecycle.Value
		if _, err := s.SetTrash(ctx, b, true); err != nil {
			return err
		}
	}
	return s.SyncNotificationFeeds(ctx, b)
}

// Recreate creates a deleted bucket from its entry, with only the settings that neither grant access nor delete or send
// data. It gets a new creation time, so that old share links do not open it.
//
// Errors: ErrRetentionTooLong; those of Create and codec.Load. After a
// *quorum.Error, an empty bucket may exist that lacks settings.
func (s *Store) Recreate(ctx context.Context, entry BackupEntry) error {
	saved, err := loadSavedRow(entry)
	if lock := saved.ObjectLock.Value; err == nil && lock != nil {
		err = s.checkRetentionDays(&Bucket{}, lock.retentionDays())
	}
	if err != nil {
		return err
	}
	row := bucketRow{
		Incarnation:       saved.Incarnation,
		Versioning:        saved.Versioning,
		Trash:             saved.Trash,
		Tags:              saved.Tags,
		CORS:              saved.CORS,
		Consistency:       saved.Consistency,
		StorageClass:      saved.StorageClass,
		PublicAccessBlock: saved.PublicAccessBlock,
		Encryption:        saved.Encryption,
		Quota:             saved.Quota,
		MFADeleteDisabled: saved.MFADeleteDisabled,
		MaxRetention:      saved.MaxRetention,
		ObjectLock:        saved.ObjectLock,
	}
	record := nameRecord{Incarnation: saved.Incarnation.Value, ObjectLock: saved.ObjectLock.Value != nil}
	record.Incarnation.Created = 0
	record.Incarnation.NoOwnerGrant = !slices.ContainsFunc(s.config.Reservations, func(r Reservation) bool {
		return r.Owner == record.Incarnation.Owner
	})

	// The former grants stay as revocations, or a repeated import would add them again; see AddInitialGrant.
	// KeyBorn is set only for keys that this cluster generated. No import names those, so they need no revocation.
	row.Grants = saved.Grants.FilterMap(func(key identity.KeyID, g grantEntry) (grantEntry, bool) {
		keepsGrant := key == record.Incarnation.Owner && !record.Incarnation.NoOwnerGrant
		return grantEntry{}, g.KeyBorn == 0 && !keepsGrant
	})
	b, err := s.createBucket(ctx, entry.Bucket, record)
	if err != nil {
		return err
	}
	return s.applySavedRow(ctx, b, row)
}

// restoreSettings writes the grants and settings of a backed-up row. The grants and the policy are bound to the keys
// that have their names in this cluster.
func (s *Store) restoreSettings(ctx context.Context, b Bucket, saved bucketRow) error {
	saved.Consistency.Value = s.storableChoice(saved.Consistency.Value)
	current, _, err := s.readSameBucketForChange(ctx, b)
	saved.Grants = saved.Grants.FilterMap(func(key identity.KeyID, g grantEntry) (grantEntry, bool) {
		var entry grantEntry
		if err == nil {
			entry, err = s.newGrantEntry(ctx, current, key)
		}
		entry.Value = g.Value
		return entry, true
	})
	if err != nil {
		return err
	}
	bindings, err := s.bindPolicy(ctx, s.policies.Load(b.Name, saved.Policy.Value), nil)
	if err != nil {
		return err
	}
	return s.changeSettings(ctx, b, func(delta *bucketRow, stamp hlc.Stamp) {
		saved.restoreInto(delta, stamp)
		if len(bindings) > 0 {
			policyBindingsSetting.assign(delta, stamp, bindings)
		}
	})
}

// restoreInto copies the grants and the settings in plainSettings from a backed-up row into delta, with a new
// timestamp.
func (b bucketRow) restoreInto(delta *bucketRow, stamp hlc.Stamp) {
	for key, g := range b.Grants.All() {
		g.Stamp = stamp
		delta.Grants = delta.Grants.JoinKey(key, g)
	}
	for _, s := range plainSettings {
		s.restore(delta, &b, stamp)
	}
}
