package importer

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"io"
	"iter"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"

	"granary/core/lib/job"
	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
)

const (
	partMin  = 5 << 20  // S3 accepts no smaller part, but for the last one
	partSize = 64 << 20 // of objects that have no parts yet
	partsMax = 10_000
	putMax   = 5 << 30 // for one request
)

// Source is a bucket elsewhere, or a folder.
type Source interface {
	// KeepsVersions reports whether there may be old versions.
	KeepsVersions(context.Context) (bool, error)
	// All lists the objects in the order of their keys; with versions all of each, the newest first.
	All(ctx context.Context, versions bool) iter.Seq2[s3client.Version, error]
	// ETag returns the ETag of a copy that is equal.
	ETag(context.Context, *s3client.Version) (string, error)
	// Describe returns the headers of a copy, and the size of its parts; 0: it has none.
	Describe(context.Context, *s3client.Version) (h http.Header, part int64, err error)
	// Get gives n bytes from an offset on to use.
	Get(ctx context.Context, v *s3client.Version, off, n int64, use func(io.Reader) error) error
	// NoTags reports whether the tags of objects are unknown.
	NoTags() bool
}

// Bucket is a bucket of an S3 store.
type Bucket struct {
	s3client.Bucket
	noTags atomic.Bool
}

// KeepsVersions implements Source.
func (b *Bucket) KeepsVersions(ctx context.Context) (bool, error) {
	kept, err := b.Versioning(ctx)
	return kept != "", err
}

// All implements Source.
func (b *Bucket) All(ctx context.Context, versions bool) iter.Seq2[s3client.Version, error] {
	return b.list(ctx, "", versions)
}

// list lists what has a prefix.
func (b *Bucket) list(ctx context.Context, prefix string, versions bool) iter.Seq2[s3client.Version, error] {
	return func(yield func(s3client.Version, error) bool) {
		for key, id := "", ""; ; {
			var page s3client.Page
			if err := retry(ctx, b.Env, func() (err error) {
				if versions {
					page, err = b.ListVersions(ctx, prefix, key, id)
				} else {
					page, err = b.List(ctx, prefix, key)
				}
				return err
			}); err != nil {
				yield(s3client.Version{}, err)
				return
			}
			for _, v := range page.Versions {
				if !yield(v, nil) {
					return
				}
			}
			if key, id = page.NextKey, page.NextVersion; key == "" {
				return
			}
		}
	}
}

// ETag implements Source.
func (b *Bucket) ETag(_ context.Context, v *s3client.Version) (string, error) { return v.ETag, nil }

// NoTags implements Source.
func (b *Bucket) NoTags() bool { return b.noTags.Load() }

// kept are the headers that a copy has, beside metadata.
var kept = []string{"Content-Type", "Cache-Control", "Content-Disposition", "Content-Encoding",
	"Content-Language", "Expires", "X-Amz-Website-Redirect-Location"}

// Describe implements Source. The copy of an object with parts has the same ones, so that the ETag is equal,
// unless their sizes are uneven.
func (b *Bucket) Describe(ctx context.Context, v *s3client.Version) (http.Header, int64, error) {
	_, suffix, _ := strings.Cut(v.ETag, "-")
	parts, _ := strconv.ParseInt(suffix, 10, 64)
	look := b.Head
	if parts > 0 {
		look = b.HeadPart
	}
	all, size, err := look(ctx, v.Key, v.VersionId)
	if err != nil {
		return nil, 0, err
	}
	h := http.Header{}
	for _, name := range kept {
		if value := all.Get(name); value != "" && value != "aws-chunked" {
			h.Set(name, value)
		}
	}
	for name, values := range all {
		if strings.HasPrefix(name, "X-Amz-Meta-") {
			h[name] = values
		}
	}
	switch {
	case parts == 0 && v.Size <= putMax:
		size = 0
	case parts == 0 || size < partMin && parts > 1 || size <= 0 || (v.Size+size-1)/size != parts:
		size = partOf(v.Size)
	}
	return h, size, b.tag(ctx, v, h)
}

// tag adds the tags to the headers of a copy. Many stores do not say in an answer that an object has some.
func (b *Bucket) tag(ctx context.Context, v *s3client.Version, h http.Header) error {
	if b.noTags.Load() {
		return nil
	}
	tags, err := b.Tags(ctx, v.Key, v.VersionId)
	var refused *s3client.Error
	switch {
	case s3client.Unsupported(err) || errors.As(err, &refused) && refused.Status == http.StatusForbidden:
		b.noTags.Store(true)
		return nil
	case err == nil && len(tags) > 0:
		h.Set("X-Amz-Tagging", tags.String())
	}
	return err
}

// partOf returns the size of the parts of an object.
func partOf(size int64) int64 {
	return max(partSize, (size+partsMax-1)/partsMax)
}

// sum returns the MD5 of bytes of a version. It reads them as fast as a job may; nil: without a limit.
func sum(ctx context.Context, j *job.Job, s Source, v *s3client.Version, off, n int64) (string, error) {
	h := md5.New()
	err := s.Get(ctx, v, off, n, func(body io.Reader) error {
		if j != nil {
			body = transfer.Throttle(ctx, j, body)
		}
		_, err := io.Copy(h, body)
		return err
	})
	return hex.EncodeToString(h.Sum(nil)), err
}
