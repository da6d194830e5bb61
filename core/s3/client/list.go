package client

import (
	"context"
	"encoding/xml"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Version is a version of an object in a listing, or a delete marker.
type Version struct {
	XMLName      xml.Name
	Key          string
	VersionId    string // empty in a listing of objects
	IsLatest     bool   // false in a listing of objects
	LastModified time.Time
	ETag         string // no quotes
	Size         int64
}

// Marker reports whether it is a delete marker.
func (v *Version) Marker() bool { return v.XMLName.Local == "DeleteMarker" }

// Page is a page of a listing, ordered by key, the newest version first.
type Page struct {
	Versions []Version
	Prefixes []string // common prefixes, if a delimiter was given
	// NextKey and NextVersion are the markers of the next page; empty at the end.
	NextKey, NextVersion string
}

// get reads a document about the bucket.
func (b *Bucket) get(ctx context.Context, query url.Values, doc any) error {
	return b.do(ctx, request{method: http.MethodGet, query: query},
		func(answer *http.Response) error { return document(answer, doc) })
}

// ListVersions returns a page of the versions of all keys with a prefix, behind the markers.
func (b *Bucket) ListVersions(ctx context.Context, prefix, keyMarker, versionMarker string) (Page, error) {
	q := url.Values{"versions": {""}, "prefix": {prefix}}
	if keyMarker != "" {
		q.Set("key-marker", keyMarker)
		q.Set("version-id-marker", versionMarker)
	}
	return b.list(ctx, q)
}

// List returns a page of the objects whose keys have a prefix. marker is NextKey of the page before.
func (b *Bucket) List(ctx context.Context, prefix, marker string) (Page, error) {
	return b.ListBy(ctx, Query{Prefix: prefix, Marker: marker})
}

// Query asks for a page of a listing of objects.
type Query struct {
	Prefix, Delimiter string
	After             string // only keys behind this one
	Marker            string // NextKey of the page before
	Max               int    // 0: as many as the store likes
}

// ListBy returns the page that a query asks for.
func (b *Bucket) ListBy(ctx context.Context, by Query) (Page, error) {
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
	return b.list(ctx, q)
}

func (b *Bucket) list(ctx context.Context, q url.Values) (page Page, err error) {
	q.Set("encoding-type", "url")
	var doc struct {
		EncodingType, NextKeyMarker, NextVersionIdMarker, NextContinuationToken string

		IsTruncated    bool
		CommonPrefixes []struct{ Prefix string }
		All            []Version `xml:",any"`
	}
	if err := b.get(ctx, q, &doc); err != nil {
		return page, err
	}
	unescape := url.QueryUnescape
	if doc.EncodingType != "url" { // some stores do not know it
		unescape = func(s string) (string, error) { return s, nil }
	}
	for _, p := range doc.CommonPrefixes {
		if p.Prefix, err = unescape(p.Prefix); err != nil {
			return page, err
		}
		page.Prefixes = append(page.Prefixes, p.Prefix)
	}
	for _, v := range doc.All {
		if kind := v.XMLName.Local; kind != "Version" && kind != "Contents" && !v.Marker() {
			continue
		}
		if v.Key, err = unescape(v.Key); err != nil {
			return page, err
		}
		v.ETag = strings.Trim(v.ETag, `"`)
		page.Versions = append(page.Versions, v)
	}
	switch {
	case !doc.IsTruncated:
	case doc.NextContinuationToken != "":
		page.NextKey = doc.NextContinuationToken
	default:
		page.NextVersion = doc.NextVersionIdMarker
		page.NextKey, err = unescape(doc.NextKeyMarker)
	}
	return page, err
}

// Buckets returns the names of the buckets that the key may see. The bucket's own name does not matter.
func (b *Bucket) Buckets(ctx context.Context) (names []string, err error) {
	all := *b
	all.Name = ""
	var doc struct {
		Name []string `xml:"Buckets>Bucket>Name"`
	}
	err = all.get(ctx, nil, &doc)
	return doc.Name, err
}

// CreateBucket creates the bucket.
func (b *Bucket) CreateBucket(ctx context.Context) error {
	return b.do(ctx, request{method: http.MethodPut}, nil)
}

// DeleteBucket deletes the bucket, which must be empty.
func (b *Bucket) DeleteBucket(ctx context.Context) error {
	return b.do(ctx, request{method: http.MethodDelete}, nil)
}

// Setting returns the document of a setting of the bucket, such as policy, and the header of the answer.
func (b *Bucket) Setting(ctx context.Context, name string) (doc []byte, h http.Header, err error) {
	err = b.do(ctx, request{method: http.MethodGet, query: url.Values{name: {""}}},
		func(answer *http.Response) error {
			h = answer.Header
			doc, err = io.ReadAll(io.LimitReader(answer.Body, documentMax))
			return err
		})
	return doc, h, err
}

// Set replaces the document of a setting of the bucket. It returns the header of the answer.
func (b *Bucket) Set(ctx context.Context, name string, doc []byte) (h http.Header, err error) {
	err = b.do(ctx, written(request{method: http.MethodPut, query: url.Values{name: {""}}}, doc),
		func(answer *http.Response) error {
			h = answer.Header
			return nil
		})
	return h, err
}

// Enabled is the versioning of a bucket that keeps the versions of objects that are replaced.
const Enabled = "Enabled"

// Versioning returns whether the bucket keeps versions: Enabled, Suspended, or nothing if it never did.
func (b *Bucket) Versioning(ctx context.Context) (string, error) {
	var doc struct{ Status string }
	err := b.get(ctx, url.Values{"versioning": {""}}, &doc)
	if Unsupported(err) {
		err = nil
	}
	return doc.Status, err
}

// KeepVersions has the bucket keep versions from now on.
func (b *Bucket) KeepVersions(ctx context.Context) error {
	return b.put(ctx, "", url.Values{"versioning": {""}}, struct {
		XMLName xml.Name `xml:"VersioningConfiguration"`
		Status  string
	}{Status: Enabled})
}

// KeepsLocks reports whether versions in the bucket can be locked.
func (b *Bucket) KeepsLocks(ctx context.Context) (bool, error) {
	var doc struct{ ObjectLockEnabled string }
	err := b.get(ctx, url.Values{"object-lock": {""}}, &doc)
	if Absent(err) || Unsupported(err) {
		err = nil
	}
	return doc.ObjectLockEnabled == "Enabled", err
}
