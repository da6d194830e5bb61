package s3

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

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

// authorizeReadThroughBypass checks a write to a bucket that is being imported, if the request asks to ignore
// the import source. Only bucket owners may do that, and never through a presigned URL, because such writes
// skip the import's checks.
func (c *request) authorizeReadThroughBypass() error {
	if c.bucket.Source == nil || !c.op.writes || c.importSourceClient(&c.bucket) != nil {
		return nil
	}
	if c.bucket.HasUnlimitedOwner(c.caller) && c.verified.PresignedSignature == "" {
		return nil
	}
	return newError("AccessDenied", "Only an access key with the owner permission may write with read-through off.")
}

// importSourceClient returns a client for the remote bucket that b is being imported from. It returns nil if
// there is no import or the request asks to ignore the source. The client is used only for reads, and asks
// the remote store to ignore its own import source, to prevent loops.
func (c *request) importSourceClient(b *bucket.Bucket) *s3client.Bucket {
	s := b.Source
	if s == nil || c.headers.Get(s3client.HeaderReadThrough) == "off" {
		return nil
	}
	return &s3client.Bucket{Env: c.h.env, HTTP: c.h.outbound, Endpoint: s.Endpoint, Name: s.Bucket,
		Region: s.Region, Key: s.Key, Secret: s.Secret, NoReadThrough: true,
		RefuseDotSegments: !s.AllowDotSegments}
}

// errImportSource returns the error for a request that failed because of the bucket's import source.
func errImportSource(cause error) error {
	if errors.Is(cause, s3client.ErrDotSegment) {
		return wrapError("InvalidRequest",
			"The bucket is being imported, and "+s3client.ErrDotSegment.Error()+".", cause)
	}
	return wrapError("ServiceUnavailable", "The bucket is being imported, and a request to its source failed.", cause)
}

// errNotImported returns the error for an operation that requires a local copy of an object that is only in
// the import source.
func errNotImported() error {
	return newError("ServiceUnavailable",
		"The object has not been imported yet. Until then, it can only be read or overwritten.")
}

// runWithImportFallback runs an operation on a bucket that is being imported, falling back to the source for missing
// objects. It never reports an object as missing if the source has it.
func (c *request) runWithImportFallback(from *s3client.Bucket) error {
	if c.opID == opDeleteObject {
		if err := checkNotInSource(c.ctx, from, c.key); err != nil {
			return err
		}
	}
	err := c.op.run(c)
	if !errors.Is(err, object.ErrNoSuchKey) || c.version != "" || c.at != atObject ||
		c.opID == opCopyObject || c.opID == opUploadPartCopy {
		return err
	}
	h, size, headErr := from.Head(c.ctx, string(c.key), "")
	switch {
	case s3client.IsNotFound(headErr):
		return err
	case headErr != nil || size < 0:
		return errImportSource(headErr)
	}
	if err := c.recordIfUnlisted(from); err != nil {
		return err
	}
	if c.opID != opGetObject && c.opID != opHeadObject {
		return errNotImported()
	}
	info, err := c.importSourceInfo(from, h, size)
	if err != nil {
		return errImportSource(err)
	}
	return c.serveFromImportSource(from, &info)
}

// recordIfUnlisted records the request's key, which exists in the import source, if the source's listing omits
// it. The import would otherwise leave behind an object that clients have read here. MinIO omits "docs/a" if
// "docs" exists, but may show it under a prefix, so this lists without one.
func (c *request) recordIfUnlisted(from *s3client.Bucket) error {
	key := string(c.key)
	if !strings.Contains(key, "/") {
		return nil
	}
	last, size := utf8.DecodeLastRuneInString(key)
	before := key[:len(key)-size]
	if last > 0 && utf8.ValidRune(last-1) {
		before += string(last-1) + string(unicode.MaxRune)
	}
	page, err := from.ListWithQuery(c.ctx, s3client.ListQuery{After: before, Max: 1})
	if err != nil {
		return errImportSource(err)
	}
	if len(page.Versions) > 0 && page.Versions[0].Key == key {
		return nil
	}
	if c.offline != nil {
		return c.offline.RecordUnlistedKey(c.bucket.ID, key)
	}
	return c.h.buckets.RecordUnlistedKey(c.ctx, c.bucket.ID, key)
}

// importSourceInfo returns the metadata of an object in the import source. It includes the tags only if the bucket
// policy needs them.
func (c *request) importSourceInfo(from *s3client.Bucket, h http.Header, size int64) (info object.Info, err error) {
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	if err != nil {
		return info, err
	}
	info = object.Info{Key: c.key, Size: size, ETag: unquoteETag(h.Get("Etag")), Stamp: hlc.At(modified)}
	if info.Headers, err = extractStoredHeaders(h); err != nil || !c.policyTags.loaded {
		return info, err
	}
	tags, err := from.Tags(c.ctx, string(c.key), "")
	if len(tags) > 0 {
		info.Headers = append(info.Headers, object.Header{Name: object.HeaderTagging, Value: tags.String()})
	}
	if s3client.IsUnsupported(err) {
		err = nil
	}
	return info, err
}

// serveFromImportSource serves GetObject or HeadObject from the import source.
func (c *request) serveFromImportSource(from *s3client.Bucket, info *object.Info) error {
	s, err := c.parseRequestedRange()
	if err != nil {
		return err
	}
	if s.part > 0 || c.ssec != nil {
		return errNotImported()
	}
	e, err := c.checkConditionsAndResolveRange(nil, info, s)
	if err != nil {
		return err
	}
	if c.opID == opHeadObject || e.length == 0 {
		c.sendObjectResponseHeader(info, s, e)
		return nil
	}
	wait, cancel := c.h.env.WithTimeout(c.ctx, importDownloadWait)
	defer cancel()
	if err := c.h.downloads.Acquire(wait, limit.ClientFrom(c.ctx)); err != nil {
		return newError("SlowDown", "The bucket is being imported, and too many downloads from its source are "+
			"in progress.")
	}
	defer c.h.downloads.Release(limit.ClientFrom(c.ctx), 1)
	v := &s3client.Version{Key: string(c.key), ETag: info.ETag}
	err = from.GetRange(c.ctx, v, e.off, e.length, func(body io.Reader) error {
		c.sendObjectResponseHeader(info, s, e)
		return c.streamBody(body, e.length)
	})
	if err != nil && c.status == 0 {
		return errImportSource(err)
	}
	return err
}

// failIfInSource returns ifPresent if the import source has the key, and nil if it does not.
func failIfInSource(ctx context.Context, from *s3client.Bucket, key object.Key, ifPresent error) error {
	switch _, _, err := from.Head(ctx, string(key), ""); {
	case s3client.IsNotFound(err):
		return nil
	case err != nil:
		return errImportSource(err)
	}
	return ifPresent
}

// checkImported rejects a conditional write to, or a copy of, an object that exists only in the import
// source.
func (c *request) checkImported(b *bucket.Bucket, key object.Key) error {
	from := c.importSourceClient(b)
	if from == nil {
		return nil
	}
	if _, err := c.objects.Head(c.ctx, b.ID, key, ""); !errors.Is(err, object.ErrNoSuchKey) {
		return err
	}
	return failIfInSource(c.ctx, from, key, errNotImported())
}

// checkNotInSource rejects the deletion of an object that exists in the import source, because the object
// would reappear.
func checkNotInSource(ctx context.Context, from *s3client.Bucket, key object.Key) error {
	return failIfInSource(ctx, from, key, newError("InvalidBucketState",
		"The bucket is being imported, and this object exists in its source: delete it after the import."))
}

// rejectObjectsInImportSource records a failure in results for each object to delete that still exists in the
// import source, and returns the indexes of the others.
func (c *request) rejectObjectsInImportSource(list *deleteObjectsRequest, indexes []int,
	results []deleteResult) (deletable []int) {
	from := c.importSourceClient(&c.bucket)
	if from == nil {
		return indexes
	}
	ctxErr := rt.Each(c.ctx, c.h.env, "ask the source", deleteConcurrency, len(indexes),
		func(ctx context.Context, n int) error {
			if err := checkNotInSource(ctx, from, object.Key(list.objects[indexes[n]].key)); err != nil {
				results[indexes[n]].failure = toAPIError(err, true)
			}
			return nil
		})
	for _, i := range indexes {
		if ctxErr != nil {
			results[i].failure = toAPIError(errImportSource(ctxErr), true)
		} else if results[i].failure == nil {
			deletable = append(deletable, i)
		}
	}
	return deletable
}

// emptyPagesMax limits the empty pages fetched from an import source for one page of a listing.
const emptyPagesMax = 100

// mergeImportSourceListing merges the import source's objects into a page of local objects.
func (c *request) mergeImportSourceListing(local object.ListPage, q object.ListQuery) (object.ListPage, error) {
	from := c.importSourceClient(&c.bucket)
	if from == nil {
		return local, nil
	}
	after, prefix, err := q.StartAfter()
	if err != nil {
		return local, err
	}
	query := s3client.ListQuery{Prefix: q.Prefix, Delimiter: q.Delimiter, After: after, Max: q.Max}
	if prefix {
		query.After += string(unicode.MaxRune)
	}
	for range emptyPagesMax {
		listed, err := from.ListWithQuery(c.ctx, query)
		if err != nil {
			return local, errImportSource(err)
		}
		if prefix && len(listed.Prefixes) > 0 && listed.Prefixes[0] == after {
			listed.Prefixes = listed.Prefixes[1:]
		}
		if remote := convertImportSourcePage(listed); remote.NextKey != "" || !remote.Truncated {
			return local.Merge(remote, q.Max), nil
		}
		query.Marker = listed.NextKey
	}
	return local, errImportSource(errors.New("the source's listing has only empty pages"))
}

// convertImportSourcePage converts a listing page from an import source to an object.ListPage.
func convertImportSourcePage(listed s3client.ListPage) object.ListPage {
	page := object.ListPage{Prefixes: listed.Prefixes, Truncated: listed.NextKey != ""}
	for _, v := range listed.Versions {
		page.Entries = append(page.Entries, object.ListEntry{Key: object.Key(v.Key), Size: v.Size, ETag: v.ETag,
			Modified: v.LastModified, Class: cmp.Or(v.StorageClass, object.ClassStandard)})
		page.NextKey = v.Key
	}
	for _, prefix := range listed.Prefixes {
		page.NextKey = max(page.NextKey, prefix)
	}
	return page
}
