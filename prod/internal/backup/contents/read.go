package contents

import (
	"context"
	"fmt"
	"io"
	"iter"

	"granary/core/api/admin"
	"granary/core/api/admin/contentapi"
)

// List returns the versions and delete markers under a prefix, by ascending Key and then descending Write. The first
// entry of a key is its current version. An error ends the sequence. A lost row yields an Entry.Lost.
//
// Objects that are only in the source of an unfinished import are not listed.
func (b Bucket) List(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return paginate(func(cursor string) ([]Entry, string, error) {
		var page contentapi.VersionsPage
		q := contentapi.VersionsQuery{Bucket: b.Name, BucketID: b.ID, Prefix: prefix, Cursor: cursor}
		err := b.retry(ctx, func() error { return admin.ExportVersions.Call(ctx, b.Client, q, &page) })
		return page.Versions, page.Next, err
	})
}

// Stat returns the present attributes of a listed write. Errors: ErrGone, ErrEncrypted, ErrLost, ErrNoSuchBucket.
func (b Bucket) Stat(ctx context.Context, e Entry) (Version, error) {
	v, content, err := b.read(ctx, contentapi.VersionQuery{Key: e.Key, ID: e.ID, Write: e.Write, NoContent: true})
	if err == nil {
		content.Close()
	}
	return v, err
}

// Read is like Stat, and also returns the content, which the caller must close. The reader resumes after a transient
// failure. Otherwise it returns one of the same errors, and never a truncated content.
func (b Bucket) Read(ctx context.Context, e Entry) (Version, io.ReadCloser, error) {
	return b.read(ctx, contentapi.VersionQuery{Key: e.Key, ID: e.ID, Write: e.Write})
}

// ReadCurrent is like Read for the current version of a key, which may be a delete marker.
func (b Bucket) ReadCurrent(ctx context.Context, key string) (Version, io.ReadCloser, error) {
	return b.read(ctx, contentapi.VersionQuery{Key: key})
}

func (b Bucket) read(ctx context.Context, q contentapi.VersionQuery) (v Version, _ io.ReadCloser, err error) {
	q.Bucket, q.BucketID = b.Name, b.ID
	r := &versionReader{ctx: ctx, bucket: b, query: q}
	err = b.retry(ctx, func() (err error) {
		v, err = r.connect()
		return err
	})
	if err != nil {
		return Version{}, nil, err
	}
	r.query.ID = v.ID
	r.query.Write = v.Write
	r.size = v.Size
	return v, r, nil
}

// versionReader reads the content of one write, with as many requests as it takes.
type versionReader struct {
	ctx      context.Context
	bucket   Bucket
	query    contentapi.VersionQuery // asks for the rest
	size     int64
	response io.ReadCloser // nil between two requests
	content  io.Reader     // the rest of the response
}

func (r *versionReader) connect() (v Version, err error) {
	if r.response, err = admin.ExportVersion.Open(r.ctx, r.bucket.Client, r.query); err != nil {
		return v, err
	}
	if v, r.content, err = contentapi.DecodeLine(r.response); err != nil {
		r.Close()
	}
	return v, err
}

// Read implements io.Reader.
func (r *versionReader) Read(p []byte) (n int, err error) {
	left := r.size - r.query.Offset
	if left == 0 {
		return 0, io.EOF
	}
	err = r.bucket.retry(r.ctx, func() (err error) {
		if r.response == nil {
			if _, err := r.connect(); err != nil {
				return err
			}
		}
		if n, err = r.content.Read(p[:min(int64(len(p)), left)]); err != nil {
			r.Close()
		}
		if n > 0 || err == nil {
			return nil
		}
		// The cause is not wrapped, because callers take io.EOF and io.ErrUnexpectedEOF for the end of the content.
		return fmt.Errorf("read object %q at byte %d of %d: %v", r.query.Key, r.query.Offset, r.size, err)
	})
	r.query.Offset += int64(n)
	return n, err
}

// Close implements io.Closer.
func (r *versionReader) Close() error {
	if r.response != nil {
		r.response.Close()
		r.response = nil
	}
	return nil
}

// Items returns the K2V items that have a value, ordered by partition key and sort key. An error ends the sequence.
//
// The nodes first bring the index of partition keys up to date.
func (b Bucket) Items(ctx context.Context) iter.Seq2[Item, error] {
	return paginate(func(cursor string) ([]Item, string, error) {
		var page contentapi.ItemsPage
		q := contentapi.ItemsQuery{Bucket: b.Name, BucketID: b.ID, Cursor: cursor}
		err := b.retry(ctx, func() error { return admin.ExportItems.Call(ctx, b.Client, q, &page) })
		return page.Items, page.Next, err
	})
}
