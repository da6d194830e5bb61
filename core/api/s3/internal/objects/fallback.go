package objects

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/readthrough"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

const (
	// importDownloadsMax limits concurrent downloads from import sources, which slow clients can prolong
	// indefinitely. The rest of the node's 32 outbound connections stay available for short requests.
	importDownloadsMax = 24
	// importDownloadWait is how long a download waits for a free slot.
	importDownloadWait = 20 * time.Second
)

// Store records the state of imports. *bucket.Store implements it.
type Store interface {
	// RecordUnlistedKey records that a bucket's import source has an object that its listings omit.
	RecordUnlistedKey(ctx context.Context, b bucket.BucketID, key string) error
}

// importFallback serves the objects that an import has not copied yet.
type importFallback struct {
	imports   *readthrough.Sources
	buckets   Store
	downloads *limit.Semaphore
}

// NewImportFallback returns the interceptor for the operations on buckets that are being imported. It leaves all
// other requests to their handlers.
func NewImportFallback(env rt.Env, imports *readthrough.Sources, buckets Store) access.Interceptor {
	downloads := limit.NewSemaphore(env, importDownloadsMax).WithReserve(importDownloadsMax / 4)
	return (&importFallback{imports: imports, buckets: buckets, downloads: downloads}).serve
}

// serve runs an operation on a bucket that is being imported, falling back to the source for missing
// objects. It never reports an object as missing if the source has it.
func (f *importFallback) serve(w *response.Writer, r *request.Request, a *access.Authorization,
	next access.Handler) error {
	from := f.imports.Client(r, &a.Bucket)
	if from == nil {
		return next(w, r, a)
	}

	if r.Op == operation.DeleteBucket { // the check for emptiness sees only local objects
		return s3err.New("InvalidBucketState", "The bucket is being imported: delete it after the import.")
	}

	// The operation runs locally first. A missing key of a copy refers to its source, which has its own check.
	err := next(w, r, a)
	if !errors.Is(err, object.ErrNoSuchKey) || r.Version != "" || r.Level != operation.AtObject ||
		r.Op == operation.CopyObject || r.Op == operation.UploadPartCopy {
		return err
	}

	header, size, found, sourceErr := readthrough.LookUp(r.Context, from, r.Key)
	switch {
	case sourceErr != nil:
		return sourceErr
	case !found:
		return err
	case size < 0:
		return readthrough.ErrSource(s3client.ErrLength)
	}
	if err := f.recordIfUnlisted(r, a, from); err != nil {
		return err
	}

	if r.Op != operation.GetObject && r.Op != operation.HeadObject {
		return readthrough.ErrNotImported()
	}
	info, err := importSourceInfo(r, a, from, header, size)
	if err != nil {
		return readthrough.ErrSource(err)
	}
	return f.serveFromImportSource(w, r, a, from, &info)
}

// recordIfUnlisted records the request's key, which exists in the import source, if the source's listing omits
// it. The import would otherwise leave behind an object that clients have read here. MinIO omits "docs/a" if
// "docs" exists, but may show it under a prefix, so this lists without one.
func (f *importFallback) recordIfUnlisted(r *request.Request, a *access.Authorization, from *s3client.Bucket) error {
	key := string(r.Key)
	if !strings.Contains(key, "/") {
		return nil
	}

	// The listing starts after the greatest string that sorts before the key.
	last, size := utf8.DecodeLastRuneInString(key)
	before := key[:len(key)-size]
	if last > 0 && utf8.ValidRune(last-1) {
		before += string(last-1) + string(unicode.MaxRune)
	}
	page, err := from.ListWithQuery(r.Context, s3client.ListQuery{After: before, Max: 1})
	if err != nil {
		return readthrough.ErrSource(err)
	}

	if len(page.Versions) > 0 && page.Versions[0].Key == key {
		return nil
	}
	if r.Offline != nil {
		return r.Offline.RecordUnlistedKey(a.Bucket.ID, key)
	}
	return f.buckets.RecordUnlistedKey(r.Context, a.Bucket.ID, key)
}

// importSourceInfo returns the metadata of an object in the import source. It includes the tags only if the bucket
// policy needs them.
func importSourceInfo(r *request.Request, a *access.Authorization, from *s3client.Bucket, h http.Header,
	size int64) (info object.Info, err error) {
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	if err != nil {
		return info, err
	}
	info = object.Info{Key: r.Key, Size: size, ETag: request.UnquoteETag(h.Get("Etag")), Stamp: hlc.At(modified)}
	if info.Headers, err = request.ExtractStoredHeaders(h); err != nil {
		return info, err
	}
	if !a.Tags.Loaded {
		return info, nil
	}
	tags, err := from.Tags(r.Context, string(r.Key), "")
	if len(tags) > 0 {
		info.Headers = append(info.Headers, object.Header{Name: object.HeaderTagging, Value: tags.String()})
	}
	if s3client.IsUnsupported(err) {
		err = nil
	}
	return info, err
}

// serveFromImportSource serves GetObject or HeadObject from the import source.
func (f *importFallback) serveFromImportSource(w *response.Writer, r *request.Request, a *access.Authorization,
	from *s3client.Bucket, info *object.Info) error {
	s, err := r.ParseReadRange()
	if err != nil {
		return err
	}
	if s.Part > 0 || r.SSEC != nil {
		return readthrough.ErrNotImported()
	}
	e, err := checkConditionsAndResolveRange(w, r, a, nil, info, s)
	if err != nil {
		return err
	}

	if r.Op == operation.HeadObject || e.Length == 0 {
		sendObjectResponseHeader(w, r, a, info, s, e)
		return nil
	}

	wait, cancel := r.Env.WithTimeout(r.Context, importDownloadWait)
	defer cancel()
	if err := f.downloads.Acquire(wait, limit.ClientFrom(r.Context)); err != nil {
		return s3err.New("SlowDown", "The bucket is being imported, and too many downloads from its source are "+
			"in progress.")
	}
	defer f.downloads.Release(limit.ClientFrom(r.Context), 1)

	v := &s3client.Version{Key: string(r.Key), ETag: info.ETag}
	err = from.GetRange(r.Context, v, e.Off, e.Length, func(body io.Reader) error {
		sendObjectResponseHeader(w, r, a, info, s, e)
		return w.StreamBody(body, e.Length)
	})
	if err != nil && w.Status == 0 {
		return readthrough.ErrSource(err)
	}
	return err
}
