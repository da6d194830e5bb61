package replication

import (
	"mime"
	"net/http"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
)

const (
	metadataPrefix = "X-Amz-Meta-"
	// sourceVersionIDMax is the maximum length of a sourceVersionID.
	sourceVersionIDMax = 43
	// defaultContentType is the type with which S3 serves an object that was stored without one.
	defaultContentType = "binary/octet-stream"
)

// standardHeaders lists the headers other than user metadata that are replicated. Storage classes and ACLs are
// not, because they have other meanings at the destination.
var standardHeaders = []string{"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language",
	"Content-Type", "Expires", "X-Amz-Website-Redirect-Location"}

// isReplicatedHeader reports whether a header, given by its canonical name, must be equal on both sides.
func isReplicatedHeader(name string) bool {
	return isUserMetadata(name) || slices.Contains(standardHeaders, name)
}

// isUserMetadata reports whether a header is a metadata field other than those that replication adds.
func isUserMetadata(name string) bool {
	return strings.HasPrefix(name, metadataPrefix) && name != s3client.HeaderSourceVersion &&
		name != s3client.HeaderOriginalDate
}

// sourceVersionID returns the string that identifies a source version in the metadata of its replica.
// Successive null versions share one version ID, so their internal ID is appended.
func sourceVersionID(name string, id object.VersionID) string {
	if name == object.NullVersion || name == "" {
		return object.NullVersion + "." + id.String()
	}
	return name
}

// replicatedHeaders returns the headers that an object should have at the destination, excluding its tags and
// lock. It always has a Content-Type, so that the destination does not guess one.
func replicatedHeaders(info *object.Info) http.Header {
	h := http.Header{"Content-Type": {defaultContentType}}
	for _, header := range info.Headers {
		if isReplicatedHeader(http.CanonicalHeaderKey(header.Name)) {
			h.Set(header.Name, header.Value)
		}
	}
	return h
}

// hasRoomForSourceVersion reports whether the source version can be added to the user metadata in h without
// exceeding S3's limit.
func hasRoomForSourceVersion(h http.Header) bool { return spareMetadataBytes(h) >= 0 }

// spareMetadataBytes returns the room that is left beside the user metadata in h and the source version. The names
// count with their prefix, as in the strictest stores.
func spareMetadataBytes(h http.Header) int {
	size := len(s3client.HeaderSourceVersion) + sourceVersionIDMax
	for name := range h { //det:ok sums
		if isUserMetadata(name) {
			size += len(name) + len(h.Get(name))
		}
	}
	return object.MetaMax - size
}

// recordSourceVersion adds the source version to the headers of a new replica, if the replica could not be
// recognized by its ETag alone and its metadata has room.
func (d *destination) recordSourceVersion(h http.Header, info *object.Info) {
	if (d.versions || d.Traits.OpaqueETags.Load()) && hasRoomForSourceVersion(h) {
		h.Set(s3client.HeaderSourceVersion, sourceVersionID(info.VersionName, info.Version))
	}
}

// recordDate adds a modification date to the headers of a new replica. If the destination does not accept dates, it
// is recorded as metadata, provided that there is room. So is checksum, as its fraction of a second.
func (d *destination) recordDate(h http.Header, modified time.Time, checksum time.Duration) {
	modified = time.Unix(max(modified.Unix(), 1), 0).UTC() // the range that granary accepts
	if d.setsDates {
		h.Set(s3client.HeaderModified, modified.Format(http.TimeFormat))
	} else if spareMetadataBytes(h) >= len(s3client.HeaderOriginalDate)+len(checksumLayout) {
		h.Set(s3client.HeaderOriginalDate, modified.Add(checksum).Format(checksumLayout))
	} else if hasRoomForDate(h) {
		h.Set(s3client.HeaderOriginalDate, modified.Format(time.RFC3339))
	}
}

// hasRoomForDate reports whether a date can be added to the user metadata in h, beside the source version.
func hasRoomForDate(h http.Header) bool {
	return spareMetadataBytes(h) >= len(s3client.HeaderOriginalDate)+len("2006-01-02T15:04:05Z")
}

// hasSameContent reports whether a destination object with headers h and the given size is known to have the
// content of the source object, by its ETag or by the source version that it records, or because the source object
// was imported from it.
func hasSameContent(info *object.Info, h http.Header, size int64) bool {
	recorded := h.Get(s3client.HeaderSourceVersion)
	return size == info.Size && (strings.Trim(h.Get("Etag"), `"`) == info.ETag ||
		recorded == sourceVersionID(info.VersionName, info.Version) || (recorded != "" && isImportedFrom(info, h)))
}

// hasSameHeaders reports whether a destination object with headers h has the replicated headers of the source
// object, and no others but those that the destination adds by itself.
func (d *destination) hasSameHeaders(info *object.Info, h http.Header) bool {
	want := replicatedHeaders(info)
	for name := range want { //det:ok each is compared
		if !isSameValue(h.Get(name), want.Get(name)) {
			return false
		}
	}
	for name := range h { //det:ok each is compared
		if isReplicatedHeader(name) && want[name] == nil && !d.Traits.IsDefaultHeader(name, h.Get(name)) {
			return false
		}
	}
	return true
}

// isSameValue compares header values. S3 returns metadata that is not ASCII in the encoding of RFC 2047.
func isSameValue(got, want string) bool {
	decoded, err := new(mime.WordDecoder).DecodeHeader(got)
	return got == want || (err == nil && decoded == want)
}

// matchesSource reports whether a destination object with headers h and the given size has the same content
// and headers as the source object.
func (d *destination) matchesSource(info *object.Info, h http.Header, size int64) bool {
	return hasSameContent(info, h, size) && d.hasSameHeaders(info, h)
}
