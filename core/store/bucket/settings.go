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
	"granary/core/store/table"
)

// The settings of a bucket. Merging rows, timestamps and restoring a backup are all derived from this table.
// To add a setting, give it a field in bucketRow and in Bucket, copy it in bucketRow.toBucket, and declare it
// here. TestEverySettingIsDeclared fails if a step is missing.
//
// Versioning is not listed: the bucket's Paxos register decides it, and its stamp is a counter.
var (
	corsSetting         = plain(func(r *bucketRow) *crdt.LWW[cors.Rules] { return &r.CORS })
	consistencySetting  = plain(func(r *bucketRow) *crdt.LWW[table.Consistency] { return &r.Consistency })
	policySetting       = plain(func(r *bucketRow) *crdt.LWW[string] { return &r.Policy })
	blockSetting        = plain(func(r *bucketRow) *crdt.LWW[*policy.PublicAccessBlock] { return &r.PublicAccessBlock })
	websiteSetting      = plain(func(r *bucketRow) *crdt.LWW[*website.Config] { return &r.Website })
	quotaSetting        = plain(func(r *bucketRow) *crdt.LWW[Quota] { return &r.Quota })
	tagsSetting         = plain(func(r *bucketRow) *crdt.LWW[tagging.Set] { return &r.Tags })
	lifecycleSetting    = plain(func(r *bucketRow) *crdt.LWW[lifecycle.Rules] { return &r.Lifecycle })
	maxRetentionSetting = plain(func(r *bucketRow) *crdt.LWW[int] { return &r.MaxRetention })

	// Object lock and notifications also change the bucket's write rules, so Restore calls their setters.
	// Replication and read-through are never restored.
	objectLockSetting   = special(func(r *bucketRow) *crdt.LWW[*ObjectLock] { return &r.ObjectLock })
	notificationSetting = special(func(r *bucketRow) *crdt.LWW[*Notification] { return &r.Notification })
	replicationSetting  = special(func(r *bucketRow) *crdt.LWW[*ReplicationTarget] { return &r.Replication })
	sourceSetting       = special(func(r *bucketRow) *crdt.LWW[*Source] { return &r.Source })
)

// allSettings and plainSettings are filled during package initialization, by the declarations above.
var allSettings, plainSettings []anySetting

// setting selects a last-writer-wins register of a bucket's row.
type setting[T any] func(*bucketRow) *crdt.LWW[T]

// anySetting is a setting of any value type.
type anySetting interface {
	join(dst, src *bucketRow)
	stamp(*bucketRow) hlc.Stamp
	restore(dst, src *bucketRow, stamp hlc.Stamp)
}

// plain declares a setting that Restore copies unchanged from a backup.
func plain[T any](field setting[T]) setting[T] {
	plainSettings = append(plainSettings, field)
	return special(field)
}

// special declares a setting that Restore does not copy.
func special[T any](field setting[T]) setting[T] {
	allSettings = append(allSettings, field)
	return field
}

func (f setting[T]) join(dst, src *bucketRow) { *f(dst) = f(dst).Join(*f(src)) }

func (f setting[T]) stamp(row *bucketRow) hlc.Stamp { return f(row).Stamp }

func (f setting[T]) restore(dst, src *bucketRow, stamp hlc.Stamp) { f.assign(dst, stamp, f(src).Value) }

func (f setting[T]) assign(row *bucketRow, stamp hlc.Stamp, v T) {
	*f(row) = crdt.LWW[T]{Stamp: stamp, Value: v}
}

// delta returns a row that changes only this setting when it is merged into row.
func (f setting[T]) delta(row bucketRow, stamp hlc.Stamp, v T) bucketRow {
	delta := bucketRow{Incarnation: row.Incarnation}
	f.assign(&delta, stamp, v)
	return delta
}

// set replaces the setting's value in a bucket. It takes two rounds; of two concurrent changes, one wins.
func (f setting[T]) set(ctx context.Context, s *Store, b Bucket, v T) error {
	return s.changeBucket(ctx, b, func(delta *bucketRow, stamp hlc.Stamp) { f.assign(delta, stamp, v) })
}
