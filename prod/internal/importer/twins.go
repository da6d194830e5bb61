package importer

import (
	"context"
	"maps"
	"mime"
	"net/http"
	"strings"

	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
)

// twinKey holds the listed properties by which a version is matched. Twins are versions of a key, in one store,
// that have the same twinKey. Only their headers can tell them apart.
type twinKey struct {
	size int64
	date int64  // the kept date in Unix seconds, or 0 in a match without dates
	etag string // empty in a match by date, because encryption can give equal content different ETags
}

func newTwinKey(v *s3client.Version, byDate bool) twinKey {
	if byDate {
		return twinKey{size: v.Size, date: keptDate(v).Unix()}
	}
	return twinKey{size: v.Size, etag: v.ETag}
}

// countTwins counts the versions that have each twinKey. It returns nil for a single version.
func countTwins(all []s3client.Version) map[twinKey]int {
	if len(all) < 2 {
		return nil
	}
	counts := map[twinKey]int{}
	for n := range all {
		if v := &all[n]; !v.IsDeleteMarker() {
			counts[newTwinKey(v, true)]++
			counts[newTwinKey(v, false)]++
		}
	}
	return counts
}

// hasTwin reports whether another version in either store could be mistaken for one of this pair.
func (k *keyMatcher) hasTwin(from, to *s3client.Version) bool {
	byDate := k.m.dates && keptDate(from).Equal(keptDate(to))
	return k.sourceTwins[newTwinKey(from, byDate)] > 1 || k.destinationTwins[newTwinKey(to, byDate)] > 1
}

// hasSameHeaders reports whether a destination version has the headers and metadata of a source version.
func (k *keyMatcher) hasSameHeaders(ctx context.Context, from, to *s3client.Version) (bool, error) {
	want, err := k.readHeaders(ctx, k.m.From, from)
	if err != nil {
		return false, err
	}
	have, err := k.readHeaders(ctx, k.m.To, to)
	return err == nil && maps.Equal(want, have), err
}

func (k *keyMatcher) readHeaders(ctx context.Context, in Source, v *s3client.Version) (map[string]string, error) {
	if k.headers[v] == nil {
		h, _, err := in.CopyParams(ctx, v)
		if err != nil {
			return nil, err
		}
		k.headers[v] = normalizeHeaders(h)
	}
	return k.headers[v], nil
}

// normalizeHeaders removes the differences that a faithful copy can have, which would otherwise make every run
// copy the version again. The storage class is reported separately.
func normalizeHeaders(h http.Header) map[string]string {
	normal := map[string]string{}
	for name, values := range h {
		value := strings.Join(values, ",")
		if decoded, err := new(mime.WordDecoder).DecodeHeader(value); err == nil {
			value = decoded
		}
		if name == "Content-Encoding" {
			value = auth.StripChunkedEncoding(value)
		}
		isDefaultType := name == "Content-Type" &&
			(value == "binary/octet-stream" || value == "application/octet-stream")
		isReplicaRecord := name == s3client.HeaderOriginalDate || name == s3client.HeaderSourceVersion
		if value != "" && name != headerClass && name != headerTagCount && !isReplicaRecord && !isDefaultType {
			normal[name] = value
		}
	}
	return normal
}
