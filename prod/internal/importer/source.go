package importer

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strconv"
	"strings"

	"granary/core/lib/job"
	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
)

const (
	partMin  = 5 << 20  // S3's minimum for every part except the last
	partSize = 64 << 20 // for objects that were not multipart uploads in the source
	partsMax = 10_000
	putMax   = 5 << 30 // maximum size of a single PUT
)

// Source is the origin of an import: a remote bucket or a local directory.
type Source interface {
	// ListObjects lists the objects, or all their versions, in any order of keys. The versions of a key should
	// be listed newest first.
	ListObjects(ctx context.Context, versions bool) iter.Seq2[s3client.Version, error]
	// Current returns the current version of a key without listing it, or nil if there is none.
	Current(ctx context.Context, key string) (*s3client.Version, error)
	// ETag returns the ETag that an identical copy of the version would have.
	ETag(context.Context, *s3client.Version) (string, error)
	// CopyParams returns the headers for a copy of the version, and its part size, which is 0 for a single PUT.
	CopyParams(context.Context, *s3client.Version) (h http.Header, part int64, err error)
	// GetRange calls use with a reader of n bytes of the version, starting at off.
	GetRange(ctx context.Context, v *s3client.Version, off, n int64, use func(io.Reader) error) error
}

// Bucket is a bucket in an S3 store, used as a source or destination.
type Bucket struct {
	s3client.Bucket
	// Prefix selects the keys of a source that start with it, and is removed from them. A destination has none.
	Prefix string

	isVersitygw bool // set before the first listing
}

// ListObjects implements Source.
func (b *Bucket) ListObjects(ctx context.Context, versions bool) iter.Seq2[s3client.Version, error] {
	return b.list(ctx, "", versions)
}

// list lists the objects or versions whose keys have the given prefix.
func (b *Bucket) list(ctx context.Context, prefix string, versions bool) iter.Seq2[s3client.Version, error] {
	return func(yield func(s3client.Version, error) bool) {
		seenMarkers := map[[2]string]bool{}
		for key, id := "", ""; ; {
			var page s3client.ListPage
			if err := retry(ctx, b.Env, func() (err error) {
				if versions {
					page, err = b.ListVersions(ctx, b.Prefix+prefix, key, id)
				} else {
					page, err = b.List(ctx, b.Prefix+prefix, key)
				}
				if err == nil && seenMarkers[[2]string{page.NextKey, page.NextVersion}] {
					return permanentError{errors.New("the listing repeats a page without advancing")}
				}
				return err
			}); err != nil {
				yield(s3client.Version{}, err)
				return
			}

			for _, v := range page.Versions {
				ok, err := b.trimPrefix(&v)
				if err != nil {
					yield(s3client.Version{}, err)
					return
				}
				if ok && !yield(v, nil) {
					return
				}
			}

			seenMarkers[[2]string{page.NextKey, page.NextVersion}] = true
			key, id = page.NextKey, b.nextVersionMarker(page)
			if key == "" {
				return
			}
		}
	}
}

// ETag implements Source.
func (b *Bucket) ETag(_ context.Context, v *s3client.Version) (string, error) { return v.ETag, nil }

// Current implements Source. The result has no version ID if the store reports none.
func (b *Bucket) Current(ctx context.Context, key string) (*s3client.Version, error) {
	h, size, err := b.Head(ctx, key, "")
	if err != nil {
		return nil, b.ConfirmAbsence(ctx, b.Prefix+key, err)
	}
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	if err != nil || size < 0 {
		return nil, permanentError{fmt.Errorf("HEAD %q: the response lacks a valid date or length", key)}
	}
	return &s3client.Version{
		Key:          key,
		VersionId:    h.Get("X-Amz-Version-Id"),
		IsLatest:     true,
		LastModified: modified,
		ETag:         strings.Trim(h.Get("Etag"), `"`),
		Size:         size,
		StorageClass: h.Get(headerClass),
	}, nil
}

// copiedHeaders lists the headers that CopyParams returns in addition to user metadata.
var copiedHeaders = []string{"Content-Type", "Cache-Control", "Content-Disposition", "Content-Encoding",
	"Content-Language", "Expires", "X-Amz-Website-Redirect-Location", headerClass, headerTagCount}

// CopyParams implements Source. A multipart object keeps its part size, so that the copy has the same ETag,
// unless its parts differ in size or it has no part 1.
func (b *Bucket) CopyParams(ctx context.Context, v *s3client.Version) (http.Header, int64, error) {
	_, suffix, _ := strings.Cut(v.ETag, "-")
	parts, _ := strconv.ParseInt(suffix, 10, 64)
	all, size, err := b.headForCopy(ctx, v, parts > 0)
	if err != nil {
		return nil, 0, err
	}
	if parts > 1 && size == v.Size {
		if size, err = b.FirstPartSize(ctx, b.Prefix+v.Key, v.VersionId); err != nil && !IsPermanentError(err) {
			return nil, 0, err
		}
	}

	if parts > 1 && size == v.Size { // Ceph 16 ignores part numbers altogether
		size = guessPartSize(v.Size, parts)
	}

	h := http.Header{}
	for _, name := range copiedHeaders {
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
	case parts == 0 || (size < partMin && parts > 1) || size <= 0 || (v.Size+size-1)/size != parts:
		size = partSizeFor(v.Size)
	}
	return h, size, nil
}

// guessPartSize returns a part size that common clients use, and that splits an object into the given number of parts,
// or 0. A wrong guess only gives the copy another ETag.
func guessPartSize(size, parts int64) int64 {
	for _, mebibytes := range []int64{8, 5, 16, 15, 10, 32, 50, 64, 100, 128} {
		if part := mebibytes << 20; (size+part-1)/part == parts {
			return part
		}
	}
	return 0
}

// headForCopy returns the headers of a version, and the size of its part 1 or, if it has none, its total size.
func (b *Bucket) headForCopy(ctx context.Context, v *s3client.Version, multipart bool) (h http.Header, size int64,
	err error) {
	if multipart {
		if h, size, err = b.HeadFirstPart(ctx, b.Prefix+v.Key, v.VersionId); !needsExplanation(err) {
			return h, size, err
		}
	}
	h, size, err = b.headVersion(ctx, v)
	return h, size, b.explainHeadError(ctx, v, err)
}

// partSizeFor returns the part size for an object of the given size.
func partSizeFor(size int64) int64 {
	return max(partSize, (size+partsMax-1)/partsMax)
}

// md5Range returns the hexadecimal MD5 of a byte range of a version.
func md5Range(ctx context.Context, s Source, v *s3client.Version, off, n int64) (string, error) {
	h := md5.New()
	err := copyRange(ctx, h, nil, s, v, off, n)
	return hex.EncodeToString(h.Sum(nil)), err
}

// copyRange writes a byte range of a version to w. Reads are throttled by j unless it is nil.
func copyRange(ctx context.Context, w io.Writer, j *job.Job, s Source, v *s3client.Version, off, n int64) error {
	return s.GetRange(ctx, v, off, n, func(body io.Reader) error {
		if j != nil {
			body = transfer.Throttle(ctx, j, body)
		}
		// The wrapper hides the ReadFrom method of io.Discard, whose buffer has only 8 KiB.
		_, err := io.CopyBuffer(struct{ io.Writer }{w}, body, make([]byte, min(n+1, 256<<10)))
		return err
	})
}
