package object

import (
	"context"
	"slices"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// ACLPublicRead is the only value of HeaderACL. An object without that header is private.
const ACLPublicRead = "public-read"

// IsPublicRead reports whether an object with these headers has the canned ACL public-read. Whether that ACL
// is in effect depends on the bucket; see bucket.Bucket.Authorize.
func IsPublicRead(headers []Header) bool {
	return model.HeaderValue(headers, HeaderACL) == ACLPublicRead
}

// WithPublicRead returns the headers with the canned ACL public-read or private. It does not modify its
// argument.
func WithPublicRead(headers []Header, public bool) []Header {
	if IsPublicRead(headers) == public {
		return headers
	}
	headers = slices.DeleteFunc(slices.Clone(headers), func(h Header) bool { return h.Name == HeaderACL })
	if public {
		headers = append(headers, Header{Name: HeaderACL, Value: ACLPublicRead})
	}
	return headers
}

// SetPublicRead sets the canned ACL of an object, or of the version called name if name is not empty, to
// public-read or private. Errors and cost are as for SetTags.
func (s *Store) SetPublicRead(ctx context.Context, b *bucket.Bucket, k Key, name string, public bool) error {
	return s.amendMetadata(ctx, b.ID, k, name, b.Versioning != bucket.Unversioned, func(v *model.Version) {
		v.Headers, v.Cause = WithPublicRead(v.Headers, public), model.CauseACL
	})
}
