package object

import (
	"cmp"
	"context"
	"errors"

	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// WithOptions returns a Store for the same objects that reads with the given options, and writes at their
// consistency level. It is cheap, and does not change s. The caller must not write at the level table.Eventual,
// because many writes depend on a read.
func (s *Store) WithOptions(o table.ReadOptions) *Store {
	if o == s.options {
		return s
	}
	return &Store{sharedState: s.sharedState, options: o}
}

// atLevel returns the Store for a step that needs a certain consistency level, whatever the request's level.
func (s *Store) atLevel(level table.Consistency) *Store {
	return s.WithOptions(table.ReadOptions{Consistency: level, Offline: s.options.Offline})
}

// withoutWriteBacks returns the Store for a step that promises no more than table.ReadAfterWrite at any level.
func (s *Store) withoutWriteBacks() *Store {
	if s.options.Consistency == table.Monotonic {
		return s.atLevel(table.ReadAfterWrite)
	}
	return s
}

// writeOne is table.Tables.WriteOne at the Store's consistency level.
func (s *Store) writeOne(ctx context.Context, w table.Write) (hlc.Stamp, error) {
	w.Consistency = s.options.Consistency
	return s.tables.WriteOne(ctx, w)
}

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
	// Modified is the object's modification date in Unix seconds. It is only displayed and used by lifecycle
	// rules, and never orders writes. Zero means the time of the write.
	Modified int64
	// IsReserved, if not nil, reports whether PutAtFreeKey must treat a key other than the last as taken. It is called
	// only after the whole body has been accepted.
	IsReserved func(Key) bool

	source sourceBlocks // set by a copy that streams its content
}

// UploadOptions are the parameters of a multipart upload.
type UploadOptions struct {
	// Lock and Modified are as in WriteOptions. A default retention starts when the upload is completed.
	Lock     LockState
	Modified int64
	// Request is stored with the upload but not with its object. The S3 API records in it the headers of the
	// creating request that bucket policies can test, encoded as a URL query.
	Request string
}

// PartOptions are the per-request parameters of the upload of a part. The zero value sends every block.
type PartOptions struct {
	// Deduplicate is as in WriteOptions.
	Deduplicate bool

	copied bool         // see model.PartRow.Copied
	source sourceBlocks // set by CopyPart
}

// objectWrite holds the destination and the resolved options of a write that creates an object.
type objectWrite struct {
	WriteOptions
	bucket      bucket.BucketID
	bucketName  string
	objectLock  *bucket.ObjectLock // the bucket's configuration, or nil
	key         Key
	versioning  bucket.Versioning
	nextKeys    []Key                 // tried in order if key is taken; see PutAtFreeKey
	former      []model.FormerVersion // the versions that the object replaces in a place with a trash
	uploadRead  hlc.Stamp             // in a completion, the result of stampReadOfUpload
	restoreMode RestoreMode           // empty unless the version comes from a backup
	original    *model.OriginalWrite  // see model.Version.Original
}

// newObjectWrite combines a request's options with the bucket's settings.
func newObjectWrite(b *bucket.Bucket, k Key, o WriteOptions) objectWrite {
	return objectWrite{
		WriteOptions: o,
		bucket:       b.ID,
		bucketName:   b.Name,
		objectLock:   b.ObjectLock,
		key:          k,
		versioning:   b.Versioning,
	}
}

// refreshSettings gives a write the bucket's settings at the time of its commit, which can be hours after its request
// began.
//
// Errors: those of Config.LookUpBucket, other than bucket.ErrNoSuchBucket.
func (s *Store) refreshSettings(ctx context.Context, w *objectWrite) error {
	if w.restoreMode == RestoreExact {
		return nil
	}
	current, err := s.config.LookUpBucket(ctx, w.bucketName)
	if err != nil && !errors.Is(err, bucket.ErrNoSuchBucket) {
		return err
	}
	if current.ID != w.bucket {
		return nil
	}

	// This node's copy of a new bucket may lack what the request has read from a quorum. Neither object lock nor
	// versioning is ever removed, so the missing setting is the older one.
	w.objectLock = cmp.Or(current.ObjectLock, w.objectLock)
	if w.restoreMode == "" {
		w.versioning = cmp.Or(current.Versioning, w.versioning)
	}
	return nil
}
