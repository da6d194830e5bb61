package readthrough

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"unicode"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Sources reaches the import sources of buckets.
type Sources struct {
	HTTP outbound.Client // required if any bucket has a source
}

// Client returns a client for the remote bucket that b is being imported from. It returns nil if
// there is no import or the request asks to ignore the source. The client is used only for reads, and asks
// the remote store to ignore its own import source, to prevent loops.
func (s *Sources) Client(r *request.Request, b *bucket.Bucket) *s3client.Bucket {
	source := b.Source
	if source == nil || r.BypassesReadThrough() {
		return nil
	}
	return &s3client.Bucket{
		Env:               r.Env,
		HTTP:              s.HTTP,
		Endpoint:          source.Endpoint,
		Name:              source.Bucket,
		Region:            source.Region,
		Key:               source.Key,
		Secret:            source.Secret,
		NoReadThrough:     true,
		RefuseDotSegments: !source.AllowDotSegments,
	}
}

// ErrSource returns the error for a request that failed because of the bucket's import source.
func ErrSource(cause error) error {
	if errors.Is(cause, s3client.ErrDotSegment) {
		return s3err.Wrap("InvalidRequest",
			"The bucket is being imported, and "+s3client.ErrDotSegment.Error()+".", cause)
	}
	return s3err.Wrap("ServiceUnavailable", "The bucket is being imported, and a request to its source failed.", cause)
}

// ErrNotImported returns the error for an operation that requires a local copy of an object that is only in
// the import source.
func ErrNotImported() error {
	return s3err.New("ServiceUnavailable",
		"The object has not been imported yet. Until then, it can only be read or overwritten.")
}

// LookUp returns the header and size of an object in the import source. found is false if the source lacks the key.
func LookUp(ctx context.Context, from *s3client.Bucket, key object.Key) (h http.Header, size int64, found bool,
	err error) {
	h, size, err = from.Head(ctx, string(key), "")
	if err == nil {
		return h, size, true, nil
	}
	if err := from.ConfirmAbsence(ctx, string(key), err); err != nil {
		return nil, 0, false, ErrSource(err)
	}
	return nil, 0, false, nil
}

// FailIfInSource returns ifPresent if the import source has the key, and nil if it does not.
func FailIfInSource(ctx context.Context, from *s3client.Bucket, key object.Key, ifPresent error) error {
	if _, _, found, err := LookUp(ctx, from, key); !found {
		return err
	}
	return ifPresent
}

// CheckImported rejects a conditional write to, or a copy of, an object that exists only in the import
// source.
func (s *Sources) CheckImported(r *request.Request, a *access.Authorization, b *bucket.Bucket, key object.Key) error {
	from := s.Client(r, b)
	if from == nil {
		return nil
	}
	if _, err := a.Objects.Head(r.Context, b.ID, key, ""); !errors.Is(err, object.ErrNoSuchKey) {
		return err
	}
	return FailIfInSource(r.Context, from, key, ErrNotImported())
}

// RestrictsDeletions reports whether CheckDeletion can refuse a request's deletions in a bucket.
func RestrictsDeletions(r *request.Request, b *bucket.Bucket) bool {
	return (b.Source != nil || importstate.IsRunning(b.Tags)) && !r.BypassesReadThrough()
}

// CheckDeletion rejects a deletion that an import could undo. With read-through, that concerns the keys that its
// source has. Without, the source is unknown, so it concerns all keys.
func (s *Sources) CheckDeletion(ctx context.Context, r *request.Request, b *bucket.Bucket, key object.Key) error {
	if !RestrictsDeletions(r, b) {
		return nil
	}
	if b.Source == nil {
		return s3err.New("InvalidBucketState", "The bucket is being imported, which could bring this object back: "+
			"delete it after the import. An operator can end an abandoned import with granary bucket end-import.")
	}
	return FailIfInSource(ctx, s.Client(r, b), key, s3err.New("InvalidBucketState",
		"The bucket is being imported, and this object exists in its source: delete it after the import."))
}

// emptyPagesMax limits the empty pages fetched from an import source for one page of a listing.
const emptyPagesMax = 100

// MergeListing merges the import source's objects into a page of local objects.
func (s *Sources) MergeListing(r *request.Request, a *access.Authorization, local object.ListPage,
	q object.ListQuery) (object.ListPage, error) {
	from := s.Client(r, &a.Bucket)
	if from == nil {
		return local, nil
	}

	// To continue after a common prefix, the source must also skip all keys below it.
	after, prefix, err := q.StartAfter()
	if err != nil {
		return local, err
	}
	query := s3client.ListQuery{Prefix: q.Prefix, Delimiter: q.Delimiter, After: after, Max: q.Max}
	if prefix {
		query.After += string(unicode.MaxRune)
	}

	// A source may return empty pages that are marked as truncated, which cannot be merged.
	for range emptyPagesMax {
		listed, err := from.ListWithQuery(r.Context, query)
		if err != nil {
			return local, ErrSource(err)
		}
		if prefix && len(listed.Prefixes) > 0 && listed.Prefixes[0] == after {
			listed.Prefixes = listed.Prefixes[1:]
		}
		if remote := convertPage(listed); remote.NextKey != "" || !remote.Truncated {
			return local.Merge(remote, q.Max), nil
		}
		query.Marker = listed.NextKey
	}
	return local, ErrSource(errors.New("the source's listing has only empty pages"))
}

// convertPage converts a listing page from an import source to an object.ListPage.
func convertPage(listed s3client.ListPage) object.ListPage {
	page := object.ListPage{Prefixes: listed.Prefixes, Truncated: listed.NextKey != ""}
	for _, v := range listed.Versions {
		page.Entries = append(page.Entries, object.ListEntry{
			Key:      object.Key(v.Key),
			Size:     v.Size,
			ETag:     v.ETag,
			Modified: v.LastModified,
			Class:    cmp.Or(v.StorageClass, object.ClassStandard),
		})
		page.NextKey = v.Key
	}
	for _, prefix := range listed.Prefixes {
		page.NextKey = max(page.NextKey, prefix)
	}
	return page
}
