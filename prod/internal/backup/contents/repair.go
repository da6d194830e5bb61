package contents

import (
	"context"
	"io"
	"net/http"

	"granary/core/api/admin"
	"granary/core/api/admin/contentapi"
)

// IsReadable has the cluster read a listed write, and reports whether all of its content is there. If e.ID is empty,
// the write must be the current version of its key.
//
// Errors: ErrGone, ErrEncrypted, ErrNoSuchBucket; ErrLost if the version's metadata is lost.
func (b Bucket) IsReadable(ctx context.Context, e Entry) (bool, error) {
	q := b.newRepairQuery(e)
	q.DryRun = true
	var result contentapi.RepairedVersion
	err := b.retry(ctx, func() (err error) {
		result, err = admin.RepairVersion.Upload(ctx, b.Client, q, http.NoBody)
		return err
	})
	return result.Readable, err
}

// Repair puts content back into a listed write, without creating a version. The cluster verifies it against the hashes
// of that write. Repair calls open once for each attempt.
//
// Errors: ErrNotRepairable, ErrGone, ErrEncrypted, ErrLost, ErrNoSuchBucket; errors of open and of its reader.
func (b Bucket) Repair(ctx context.Context, e Entry, open func() (io.ReadCloser, error)) error {
	return b.retry(ctx, func() error {
		content, err := open()
		if err != nil {
			return finalError{error: err}
		}
		source := &contentSource{content: content}
		_, err = admin.RepairVersion.Upload(ctx, b.Client, b.newRepairQuery(e), source)
		if failure := source.finish(); failure != nil {
			return finalError{error: failure}
		}
		return err
	})
}

func (b Bucket) newRepairQuery(e Entry) contentapi.RepairVersionQuery {
	return contentapi.RepairVersionQuery{Bucket: b.Name, BucketID: b.ID, Key: e.Key, ID: e.ID, Write: e.Write}
}
