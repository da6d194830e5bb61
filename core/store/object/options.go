package object

import "granary/core/store/bucket"

// WriteOptions are the per-request parameters of a write. The zero value writes unconditionally, with the
// bucket's default retention and no legal hold.
type WriteOptions struct {
	// Condition must hold for the current object, or the write fails.
	Condition Condition
	// Lock is the retention and legal hold of the new version; its ComplianceEnd is ignored. If it has no
	// retention mode, the bucket's default retention applies.
	Lock LockState
	// Cause is reported in the change feed. Copy sets it itself.
	Cause Cause
	// Deduplicate allows Put not to send blocks that the bucket already holds. The time that this saves reveals
	// whether the bucket holds some content, so set it only for callers who may read the whole bucket.
	Deduplicate bool
}

// PartOptions are the per-request parameters of the upload of a part. The zero value sends every block.
type PartOptions struct {
	// Deduplicate is as in WriteOptions.
	Deduplicate bool
}

// objectWrite holds the destination and the resolved options of a write that creates an object.
type objectWrite struct {
	WriteOptions
	bucket     bucket.BucketID
	key        Key
	versioning bucket.Versioning
}

// newObjectWrite combines a request's options with the bucket's settings. A default retention starts now.
func (s *Store) newObjectWrite(b *bucket.Bucket, k Key, o WriteOptions) objectWrite {
	if d := b.ObjectLock; d != nil && d.Mode != bucket.NoRetention && o.Lock.Mode == bucket.NoRetention {
		o.Lock.Mode, o.Lock.Until = d.Mode, d.DefaultRetainUntil(s.clock.Estimate()).UnixMilli()
	}
	return objectWrite{WriteOptions: o, bucket: b.ID, key: k, versioning: b.Versioning}
}
