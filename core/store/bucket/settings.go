package bucket

import (
	"context"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/identity"
)

// The settings of a bucket. Merging rows, timestamps and restoring a backup are all derived from this table.
// To add a setting, give it a field in bucketRow and in Bucket, copy it in bucketRow.toBucket, and declare it
// here. TestEverySettingIsDeclared fails if a step is missing.
//
// Versioning is not listed: the bucket's Paxos register decides it, and its stamp is a counter.
var (
	corsSetting        = restoredSetting(func(r *bucketRow) *crdt.LWW[cors.Rules] { return &r.CORS })
	consistencySetting = restoredSetting(func(r *bucketRow) *crdt.LWW[consistencyChoice] { return &r.Consistency })
	policySetting      = restoredSetting(func(r *bucketRow) *crdt.LWW[string] { return &r.Policy })
	blockSetting       = restoredSetting(
		func(r *bucketRow) *crdt.LWW[*policy.PublicAccessBlock] { return &r.PublicAccessBlock })
	offlineReadsSetting = restoredSetting(func(r *bucketRow) *crdt.LWW[OfflineReads] { return &r.OfflineReads })
	websiteSetting      = restoredSetting(func(r *bucketRow) *crdt.LWW[*website.Config] { return &r.Website })
	quotaSetting        = restoredSetting(func(r *bucketRow) *crdt.LWW[Quota] { return &r.Quota })
	tagsSetting         = restoredSetting(func(r *bucketRow) *crdt.LWW[tagging.Set] { return &r.Tags })
	lifecycleSetting    = restoredSetting(func(r *bucketRow) *crdt.LWW[lifecycle.Rules] { return &r.Lifecycle })
	storageClassSetting = restoredSetting(func(r *bucketRow) *crdt.LWW[string] { return &r.StorageClass })
	maxRetentionSetting = restoredSetting(func(r *bucketRow) *crdt.LWW[int] { return &r.MaxRetention })

	ownershipSetting  = restoredSetting(func(r *bucketRow) *crdt.LWW[Ownership] { return &r.Ownership })
	publicReadSetting = restoredSetting(func(r *bucketRow) *crdt.LWW[bool] { return &r.PublicRead })
	encryptionSetting = restoredSetting(func(r *bucketRow) *crdt.LWW[Encryption] { return &r.Encryption })
	mfaDeleteSetting  = restoredSetting(func(r *bucketRow) *crdt.LWW[bool] { return &r.MFADeleteDisabled })

	privateWebhooksSetting   = restoredSetting(func(r *bucketRow) *crdt.LWW[ruleList] { return &r.PrivateWebhooks })
	notificationRulesSetting = restoredSetting(func(r *bucketRow) *crdt.LWW[ruleList] { return &r.NotificationRules })

	// Object lock and the trash also change the settings that replicas check on every write, so RestoreEntry calls
	// their setters.
	trashSetting      = nonRestoredSetting(func(r *bucketRow) *crdt.LWW[bool] { return &r.Trash })
	objectLockSetting = nonRestoredSetting(func(r *bucketRow) *crdt.LWW[*ObjectLock] { return &r.ObjectLock })

	replicationSetting = restoredSetting(func(r *bucketRow) *crdt.LWW[*ReplicationTarget] { return &r.Replication })
	sourceSetting      = restoredSetting(func(r *bucketRow) *crdt.LWW[*ImportSource] { return &r.Source })

	// A backup records the present owner as the bucket's creator.
	ownerSetting = nonRestoredSetting(func(r *bucketRow) *crdt.LWW[identity.KeyID] { return &r.Owner })

	// A restored policy is bound to the identities of the new cluster.
	policyBindingsSetting = nonRestoredSetting(
		func(r *bucketRow) *crdt.LWW[[]identity.Binding] { return &r.PolicyBindings })
)

// allSettings lists every bucket setting, and plainSettings the subset that RestoreEntry copies from a
// backup. Both are filled during package initialization, by the declarations above.
var allSettings, plainSettings []anySetting

// setting selects a last-writer-wins register of a bucket's row.
type setting[T any] func(*bucketRow) *crdt.LWW[T]

// anySetting is the type-independent interface of a bucket setting, used to merge and restore all settings in
// a loop.
type anySetting interface {
	join(dst, src *bucketRow)
	stamp(*bucketRow) hlc.Stamp
	restore(dst, src *bucketRow, stamp hlc.Stamp)
}

// restoredSetting declares a bucket setting that RestoreEntry copies unchanged from a backup.
func restoredSetting[T any](field setting[T]) setting[T] {
	plainSettings = append(plainSettings, field)
	return nonRestoredSetting(field)
}

// nonRestoredSetting declares a bucket setting that RestoreEntry does not copy directly from a backup.
func nonRestoredSetting[T any](field setting[T]) setting[T] {
	allSettings = append(allSettings, field)
	return field
}

func (st setting[T]) join(dst, src *bucketRow) { *st(dst) = st(dst).Join(*st(src)) }

func (st setting[T]) stamp(row *bucketRow) hlc.Stamp { return st(row).Stamp }

func (st setting[T]) restore(dst, src *bucketRow, stamp hlc.Stamp) {
	st.assign(dst, stamp, st(src).Value)
}

func (st setting[T]) assign(row *bucketRow, stamp hlc.Stamp, v T) {
	*st(row) = crdt.LWW[T]{Stamp: stamp, Value: v}
}

// set replaces the setting's value in a bucket.
func (st setting[T]) set(ctx context.Context, s *Store, b Bucket, v T) error {
	return s.changeSettings(ctx, b, func(delta *bucketRow, stamp hlc.Stamp) { st.assign(delta, stamp, v) })
}
