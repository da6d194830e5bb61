package importer

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
)

// This file handles the ways in which the versioning of versitygw 1.8 differs from that of S3.
// bench/findings/versitygw-null-versions.sh reproduces them.

// versitygwServer is the Server header of versitygw.
const versitygwServer = "VERSITYGW"

// nextVersionMarker returns the version ID with which a listing continues after a page. If that is an overwritten null
// version, versitygw never finds it, and omits the following keys. Without an ID, it lists the last key again instead.
// The plain listing is no substitute for this, because it lacks the deleted keys.
func (b *Bucket) nextVersionMarker(page s3client.ListPage) string {
	if b.isVersitygw && page.NextVersion == nullVersion {
		return ""
	}
	return page.NextVersion
}

// orderVersions is orderHistory for the task's source. versitygw lists all delete markers of a page before its other
// versions, but its version IDs are ULIDs, which sort by time.
func (t *BucketTask) orderVersions(ctx context.Context, listed []s3client.Version) ([]s3client.Version, error) {
	if t.remote.isVersitygw {
		// The null version comes first, from where orderHistory moves it to the place of its date.
		sortKey := func(v s3client.Version) string { return strings.TrimPrefix(v.VersionId, nullVersion) }
		listed = slices.SortedStableFunc(slices.Values(listed), func(a, b s3client.Version) int {
			return strings.Compare(sortKey(a), sortKey(b))
		})
	}
	return orderHistory(ctx, t.From, listed)
}

// headVersion returns the headers and the size of a listed version. While the null version of a key is current,
// versitygw answers HEAD for any of its version IDs with 404, so the headers then come from a GET.
func (b *Bucket) headVersion(ctx context.Context, v *s3client.Version) (http.Header, int64, error) {
	h, size, err := b.Head(ctx, v.Key, v.VersionId)
	if v.VersionId == "" || !s3client.IsNotFound(err) {
		return h, size, err
	}

	h, err = b.GetHeader(ctx, b.Prefix+v.Key, v.VersionId)
	if err == nil && v.VersionId == nullVersion {
		err = b.readByte(ctx, v, 0) // fails if the version has been overwritten since it was listed
	}
	return h, v.Size, err
}

// readSubresource calls read with the full key and the ID of a version. versitygw does not find the tags or the lock of
// a current null version by its ID, so these are then read without one.
func readSubresource[T any](ctx context.Context, b *Bucket, key, id string,
	read func(ctx context.Context, key, id string) (T, error)) (T, error) {
	key = b.Prefix + key
	value, errWithID := read(ctx, key, id)
	if id != nullVersion || !s3client.IsNotFound(errWithID) {
		return value, errWithID
	}
	value, err := read(ctx, key, "")
	if err != nil {
		return value, err
	}

	// The null version may really be gone, and the result then describes another one.
	h, _, err := b.Bucket.Head(ctx, key, "")
	if err == nil && cmp.Or(h.Get("X-Amz-Version-Id"), nullVersion) != nullVersion {
		return value, errWithID
	}
	return value, err
}
