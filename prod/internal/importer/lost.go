package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	s3client "granary/core/s3/client"
)

// responseBufferMax bounds the bytes that a server may have read but not sent when it aborts a response.
const responseBufferMax = 64 << 10

// isDataLost reports whether err is granary's answer for content of which no node has a copy.
func isDataLost(err error) bool { return s3client.Classify(err) == s3client.Lost }

// GetRange implements Source. A store that meets a lost block after it has sent the status can only close the
// connection, so GetRange then asks for the following bytes, to tell a loss from a network failure.
func (b *Bucket) GetRange(ctx context.Context, v *s3client.Version, off, n int64, use func(io.Reader) error) error {
	rest := io.LimitedReader{N: n}
	err := b.Bucket.GetRange(ctx, b.withPrefix(*v), off, n, func(body io.Reader) error {
		rest.R = body
		return use(&rest)
	})
	if err == nil || rest.N == 0 || errors.As(err, new(*s3client.Error)) {
		return err
	}

	next := off + n - rest.N
	for _, at := range []int64{next, min(next+responseBufferMax, off+n-1)} {
		if cause := b.readByte(ctx, v, at); isDataLost(cause) {
			return cause
		}
	}
	return err
}

// readByte requests one byte of a version, or all of an empty one, and returns the error.
func (b *Bucket) readByte(ctx context.Context, v *s3client.Version, off int64) error {
	return b.Bucket.GetRange(ctx, b.withPrefix(*v), off, min(v.Size, 1), func(io.Reader) error { return nil })
}

// needsExplanation reports whether the error of a HEAD request may mean that the version is permanently unreadable.
func needsExplanation(err error) bool {
	e, ok := errors.AsType[*s3client.Error](err)
	return ok && (s3client.IsPermanentError(err) || e.Status == http.StatusInternalServerError)
}

// explainHeadError replaces the error of a HEAD request, whose response has no body, with that of a GET.
func (b *Bucket) explainHeadError(ctx context.Context, v *s3client.Version, err error) error {
	if needsExplanation(err) {
		return cmp.Or(b.readByte(ctx, v, 0), err)
	}
	return err
}

// versionName identifies a version in the destination. The ID is empty unless old versions are imported.
type versionName struct{ key, id string }

// isReadable reports whether a destination version, which matches a source version, still has its content. Its ETag
// does not show that, because it outlives the blocks. The pass that copies reads the version, and the others rely on
// the result.
func (k *keyMatcher) isReadable(ctx context.Context, v *s3client.Version) (bool, error) {
	name := versionName{v.Key, v.VersionId}
	if k.readBack != nil && !k.readBack[v.VersionId] && !v.IsDeleteMarker() {
		var err error
		if k.sums[v] == "" { // otherwise the comparison has just read it
			err = copyRange(ctx, io.Discard, k.m.job, k.m.To, v, 0, v.Size)
		}
		if err == nil {
			k.m.job.AddDone(v.Size + objectOverhead)
			k.m.unreadable.Delete(name)
		} else {
			k.m.unreadable.Store(name, err)
		}
		k.readBack[v.VersionId] = err == nil || isDataLost(err)
	}

	stored, failed := k.m.unreadable.Load(name)
	if !failed {
		return true, nil
	}
	err := stored.(error)
	switch {
	case isDataLost(err):
		return false, nil
	case k.readBack == nil: // another attempt would only find the same record
		err = permanentError{err}
	}
	return false, fmt.Errorf("the copy could not be read back: %w", err)
}
