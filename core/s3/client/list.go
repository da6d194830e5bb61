package client

import (
	"context"
	"encoding/xml"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Version is an entry in a listing: an object, an object version or a delete marker.
type Version struct {
	XMLName      xml.Name
	Key          string
	VersionId    string // empty in a listing of objects
	IsLatest     bool   // false in a listing of objects
	LastModified time.Time
	ETag         string // without quotes
	Size         int64
	StorageClass string // may be empty

	// IsRenamed is set by granary for the delete marker of a rename in a place with a trash.
	IsRenamed bool
	// FormerVersions is set by granary for a file that such a place has renamed or restored, if the listing has no
	// prefix. Otherwise it is nil.
	FormerVersions *FormerVersions
}

// FormerVersions lists the removed versions of which a version is a copy, oldest first.
type FormerVersions struct {
	All []FormerVersion `xml:"FormerVersion"`
}

// FormerVersion describes a removed version as it used to be listed.
type FormerVersion struct {
	Key          string    `xml:"FormerKey"`
	VersionId    string    `xml:"FormerVersionId"`
	LastModified time.Time `xml:"FormerLastModified"`
}

// unescapeKeys decodes the key and the former keys of a listed version.
func (v *Version) unescapeKeys(unescape func(string) (string, error)) (err error) {
	if v.Key, err = unescape(v.Key); err != nil || v.FormerVersions == nil {
		return err
	}
	for i, former := range v.FormerVersions.All {
		if v.FormerVersions.All[i].Key, err = unescape(former.Key); err != nil {
			return err
		}
	}
	return nil
}

// IsDeleteMarker reports whether v is a delete marker.
func (v *Version) IsDeleteMarker() bool { return v.XMLName.Local == "DeleteMarker" }

// ListPage is one page of a listing. S3 sorts it by key and then from the newest version to the oldest, but
// some stores do not.
type ListPage struct {
	Versions []Version
	Prefixes []string // common prefixes, if a delimiter was given
	// NextKey and NextVersion are the markers for requesting the next page. They are empty on the last page.
	NextKey, NextVersion string
}

// ListVersions returns a page of the versions of all keys with a prefix, starting after the markers.
func (b *Bucket) ListVersions(ctx context.Context, prefix, keyMarker, versionMarker string) (ListPage, error) {
	q := url.Values{"versions": {""}, "prefix": {prefix}}
	if keyMarker != "" {
		q.Set("key-marker", keyMarker)
		q.Set("version-id-marker", versionMarker)
	}
	return b.listPage(ctx, q, "ListVersionsResult")
}

// List returns a page of the objects whose keys start with prefix. marker is the NextKey of the previous
// page.
func (b *Bucket) List(ctx context.Context, prefix, marker string) (ListPage, error) {
	return b.ListWithQuery(ctx, ListQuery{Prefix: prefix, Marker: marker})
}

// ListQuery holds the parameters of a ListObjectsV2 request.
type ListQuery struct {
	Prefix, Delimiter string
	After             string // list only keys after this key
	Marker            string // NextKey of the previous page
	Max               int    // maximum number of keys; 0 for the endpoint's default
}

// ListWithQuery returns the page of objects selected by a ListQuery.
func (b *Bucket) ListWithQuery(ctx context.Context, by ListQuery) (ListPage, error) {
	q := url.Values{"list-type": {"2"}, "prefix": {by.Prefix}}
	if by.Delimiter != "" {
		q.Set("delimiter", by.Delimiter)
	}
	if by.Marker != "" {
		q.Set("continuation-token", by.Marker)
	} else if by.After != "" {
		q.Set("start-after", by.After)
	}
	if by.Max > 0 {
		q.Set("max-keys", strconv.Itoa(by.Max))
	}
	return b.listPage(ctx, q, rootListing)
}

// ErrNoMarker means that a listing is truncated, but has no marker from which to continue.
var ErrNoMarker = errors.New("the listing is truncated, but has no marker for the next page")

func (b *Bucket) listPage(ctx context.Context, q url.Values, root string) (page ListPage, err error) {
	// XML cannot represent every character that a key may contain.
	q.Set("encoding-type", "url")
	var doc struct {
		EncodingType, NextKeyMarker, NextVersionIdMarker, NextContinuationToken string

		IsTruncated    bool
		CommonPrefixes []struct{ Prefix string }
		All            []Version `xml:",any"`
	}

	if err := b.getBucketXML(ctx, q, root, &doc); err != nil {
		return page, err
	}

	unescape := url.QueryUnescape
	if doc.EncodingType != "url" { // some stores ignore encoding-type
		unescape = func(s string) (string, error) { return s, nil }
	}

	for _, p := range doc.CommonPrefixes {
		if p.Prefix, err = unescape(p.Prefix); err != nil {
			return page, err
		}
		page.Prefixes = append(page.Prefixes, p.Prefix)
	}

	// Versions and delete markers have different element names. They are decoded as one list, which keeps
	// their order.
	isMarkerPlain := false
	for _, v := range doc.All {
		if kind := v.XMLName.Local; kind != "Version" && kind != "Contents" && !v.IsDeleteMarker() {
			continue
		}
		encoded := v.Key
		if err := v.unescapeKeys(unescape); err != nil {
			return page, err
		}
		isMarkerPlain = doc.NextKeyMarker == v.Key && doc.NextKeyMarker != encoded
		v.ETag = strings.Trim(v.ETag, `"`)
		page.Versions = append(page.Versions, v)
	}

	// A truncated page without a marker is an error, because the caller would take it for the end of the
	// listing.
	switch {
	case !doc.IsTruncated:
	case doc.NextContinuationToken != "":
		page.NextKey = doc.NextContinuationToken
	case isMarkerPlain: // Ceph 16 encodes the keys, but not the marker
		page.NextKey, page.NextVersion = doc.NextKeyMarker, doc.NextVersionIdMarker
	default:
		page.NextVersion = doc.NextVersionIdMarker
		if page.NextKey, err = unescape(doc.NextKeyMarker); err == nil && page.NextKey == "" {
			err = ErrNoMarker
		}
	}
	return page, err
}

// ListBuckets returns the names of the buckets visible to the access key. It ignores b.Name.
func (b *Bucket) ListBuckets(ctx context.Context) (names []string, err error) {
	all := *b
	all.Name = ""
	var doc struct {
		Name []string `xml:"Buckets>Bucket>Name"`
	}
	err = all.getBucketXML(ctx, nil, "ListAllMyBucketsResult", &doc)
	return doc.Name, err
}

// CreateBucket creates the bucket.
func (b *Bucket) CreateBucket(ctx context.Context) error {
	return b.doRequest(ctx, request{method: http.MethodPut}, nil)
}

// DeleteBucket deletes the bucket, which must be empty.
func (b *Bucket) DeleteBucket(ctx context.Context) error {
	return b.doRequest(ctx, request{method: http.MethodDelete}, nil)
}

// PutSubresource replaces the document of a bucket sub-resource and returns the response header.
func (b *Bucket) PutSubresource(ctx context.Context, name string, doc []byte) (http.Header, error) {
	return b.requestHeader(ctx, asDocumentPut(request{query: url.Values{name: {""}}}, doc))
}

// The statuses of a bucket whose versioning has been configured.
const (
	VersioningEnabled   = "Enabled"
	VersioningSuspended = "Suspended"
)

// VersioningStatus returns the bucket's versioning status: "Enabled", "Suspended", or "" if versioning was never
// enabled or is not supported.
func (b *Bucket) VersioningStatus(ctx context.Context) (string, error) {
	var doc struct{ Status string }
	err := b.getSetting(ctx, "versioning", &doc)
	if IsUnsupported(err) {
		err = nil
	}
	return doc.Status, err
}

// SetVersioning sets the bucket's versioning status to "Enabled" or "Suspended".
func (b *Bucket) SetVersioning(ctx context.Context, status string) error {
	doc := "<VersioningConfiguration><Status>" + status + "</Status></VersioningConfiguration>"
	_, err := b.PutSubresource(ctx, "versioning", []byte(doc))
	return err
}

// ObjectLockEnabled reports whether the bucket has Object Lock enabled.
func (b *Bucket) ObjectLockEnabled(ctx context.Context) (bool, error) {
	var doc struct{ ObjectLockEnabled string }
	err := b.getSetting(ctx, "object-lock", &doc)
	if IsAbsent(err) || IsUnsupported(err) {
		err = nil
	}
	return doc.ObjectLockEnabled == "Enabled", err
}
