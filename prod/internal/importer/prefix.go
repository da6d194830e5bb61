package importer

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
)

// The importer sees the keys of a source without its Bucket.Prefix. Listings remove the prefix, and each request that
// reads an object adds it.

// trimPrefix removes b.Prefix from the key of a listed version. ok is false if the version is to be ignored.
func (b *Bucket) trimPrefix(v *s3client.Version) (ok bool, err error) {
	v.Key, ok = strings.CutPrefix(v.Key, b.Prefix)
	if ok && v.Key == "" && v.Size > 0 { // an empty object with that key only marks the folder
		return false, permanentError{fmt.Errorf("the object %q would have no key without the prefix", b.Prefix)}
	}
	return ok && v.Key != "", nil
}

// Head returns the headers and the size of a version.
func (b *Bucket) Head(ctx context.Context, key, id string) (http.Header, int64, error) {
	return b.Bucket.Head(ctx, b.Prefix+key, id)
}

// Tags returns the tags of a version.
func (b *Bucket) Tags(ctx context.Context, key, id string) (tagging.Set, error) {
	return readSubresource(ctx, b, key, id, b.Bucket.Tags)
}

// ReadLock returns the retention and the legal hold of a version.
func (b *Bucket) ReadLock(ctx context.Context, key, id string) (s3client.VersionLock, error) {
	return readSubresource(ctx, b, key, id, b.Bucket.ReadLock)
}

// withPrefix returns a copy of a version that has its full key.
func (b *Bucket) withPrefix(v s3client.Version) *s3client.Version {
	v.Key = b.Prefix + v.Key
	return &v
}
