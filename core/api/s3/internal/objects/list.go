package objects

import (
	"time"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/object"
)

// listParams holds the parameters shared by ListObjects, ListObjectsV2 and ListObjectVersions.
type listParams struct {
	query      object.ListQuery // a Max of 0 is served without reading the store
	urlEncoded bool
	owner      s3xml.Writer // Owner element to include in each entry; may be empty

	restoreStatus bool // entries include their RestoreStatus
}

// parseListing parses the query parameters shared by all object listings.
func parseListing(r *request.Request) (l listParams, err error) {
	l.query.Prefix, l.query.Delimiter = r.Params.Get("prefix"), r.Params.Get("delimiter")
	if l.query.Max, err = r.ParsePageLimit("max-keys"); err != nil {
		return l, err
	}
	l.restoreStatus = requestsRestoreStatus(r)
	l.urlEncoded, err = r.ParseEncodingType()
	return l, err
}

// serveListing reads one page of objects and sends it as the response. markers appends the pagination
// elements.
func (h *Handlers) serveListing(w *response.Writer, r *request.Request, a *access.Authorization, l *listParams,
	root string, markers func(*s3xml.Writer, *object.ListPage)) error {
	w.SetHeader("X-Amz-Bucket-Region", h.Region)
	var page object.ListPage
	if l.query.Max > 0 {
		next := l.query
		err := w.SkipEmptyPages(func() (_ int, _ bool, err error) {
			if page, err = a.Objects.Lister().List(r.Context, a.Bucket.ID, next); err == nil {
				page, err = h.Imports.MergeListing(r, a, page, next)
			}
			next.Token = page.NextToken
			return len(page.Entries) + len(page.Prefixes), page.Truncated, err
		})
		if err != nil {
			return err
		}
	}

	return w.SendXMLResult(root, func(d *s3xml.Writer) {
		d.URLEncoded = l.urlEncoded
		d.WriteText("Name", r.BucketName)
		d.WriteKey("Prefix", l.query.Prefix)
		markers(d, &page)
		l.writeEntries(d, &page)
	})
}

// listObjects handles version 1 of ListObjects.
func (h *Handlers) listObjects(w *response.Writer, r *request.Request, a *access.Authorization) error {
	l, err := parseListing(r)
	if err != nil {
		return err
	}
	l.query.After = r.Params.Get("marker")
	l.owner.WriteOwner("Owner", string(a.Bucket.Owner))
	return h.serveListing(w, r, a, &l, "ListBucketResult", func(d *s3xml.Writer, page *object.ListPage) {
		d.WriteKey("Marker", l.query.After)
		if page.Truncated {
			d.WriteKey("NextMarker", page.NextKey)
		}
	})
}

// listObjectsV2 handles the S3 ListObjectsV2 operation.
func (h *Handlers) listObjectsV2(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if value := r.Params.Get("list-type"); value != "2" {
		return s3err.InvalidArgument("list-type", s3err.Sanitize(value),
			"The list type must be 2, or absent for version 1.")
	}
	l, err := parseListing(r)
	if err != nil {
		return err
	}

	token, hasToken := r.Params.Lookup("continuation-token")
	if hasToken && token == "" {
		return s3err.InvalidArgument("continuation-token", "", "The continuation token is empty.")
	}
	l.query.Token, l.query.After = token, r.Params.Get("start-after")
	if r.Params.Get("fetch-owner") == "true" {
		l.owner.WriteOwner("Owner", string(a.Bucket.Owner))
	}

	return h.serveListing(w, r, a, &l, "ListBucketResult", func(d *s3xml.Writer, page *object.ListPage) {
		if !hasToken { // a token replaces start-after
			d.WriteKeyIfNotEmpty("StartAfter", l.query.After)
		}
		d.WriteTextIfNotEmpty("ContinuationToken", token)
		if page.Truncated {
			d.WriteText("NextContinuationToken", page.NextToken)
		}
		d.WriteInt("KeyCount", int64(len(page.Entries)+len(page.Prefixes)))
	})
}

// writeEntries appends the page information, objects and common prefixes of a listing.
func (l *listParams) writeEntries(d *s3xml.Writer, page *object.ListPage) {
	l.writePageInfo(d, page.Truncated)
	for i := range page.Entries {
		d.Open("Contents")
		d.WriteKey("Key", string(page.Entries[i].Key))
		d.WriteTime("LastModified", page.Entries[i].Modified)
		writeEntryFields(d, &page.Entries[i], l)
		d.Close("Contents")
	}
	d.WriteCommonPrefixes(page.Prefixes)
}

// writePageInfo appends the elements that precede the entries of a listing, such as MaxKeys and IsTruncated.
func (l *listParams) writePageInfo(d *s3xml.Writer, truncated bool) {
	d.WriteInt("MaxKeys", int64(l.query.Max))
	d.WriteKeyIfNotEmpty("Delimiter", l.query.Delimiter)
	if l.urlEncoded {
		d.WriteText("EncodingType", "url")
	}
	d.WriteBool("IsTruncated", truncated)
}

// writeEntryFields appends the metadata of a listed object or version: ETag, checksum algorithm and
// type, size, owner, storage class and restore status.
func writeEntryFields(d *s3xml.Writer, e *object.ListEntry, l *listParams) {
	d.WriteETag(e.ETag)
	d.WriteTextIfNotEmpty("ChecksumAlgorithm", e.Checksum)
	d.WriteTextIfNotEmpty("ChecksumType", e.ChecksumType)
	d.WriteInt("Size", e.Size)
	d.Buf = append(d.Buf, l.owner.Buf...)
	d.WriteText("StorageClass", e.Class)
	if l.restoreStatus {
		writeRestoreStatus(d, e.Class)
	}
}

// listVersions handles the S3 ListObjectVersions operation.
func listVersions(w *response.Writer, r *request.Request, a *access.Authorization) error {
	l, err := parseListing(r)
	if err != nil {
		return err
	}
	q := object.VersionsQuery{
		Prefix:        l.query.Prefix,
		Delimiter:     l.query.Delimiter,
		Max:           l.query.Max,
		KeyMarker:     r.Params.Get("key-marker"),
		VersionMarker: r.Params.Get("version-id-marker"),
	}
	if q.VersionMarker != "" && q.KeyMarker == "" {
		return s3err.InvalidArgument("version-id-marker", s3err.Sanitize(q.VersionMarker),
			"A version-id-marker requires a key-marker.")
	}

	var page object.VersionsPage
	next := q
	err = w.SkipEmptyPages(func() (_ int, _ bool, err error) {
		page, err = a.Objects.Lister().ListVersions(r.Context, a.Bucket.ID, next)
		next.KeyMarker, next.VersionMarker = page.NextKey, page.NextVersion
		return len(page.Versions) + len(page.Prefixes), page.Truncated, err
	})
	if err != nil {
		return err
	}

	return w.SendXMLResult("ListVersionsResult", func(d *s3xml.Writer) {
		d.URLEncoded = l.urlEncoded
		d.WriteText("Name", r.BucketName)
		d.WriteKey("Prefix", q.Prefix)
		d.WriteKey("KeyMarker", q.KeyMarker)
		d.WriteText("VersionIdMarker", q.VersionMarker)
		if page.Truncated {
			d.WriteKey("NextKeyMarker", page.NextKey)
			d.WriteTextIfNotEmpty("NextVersionIdMarker", page.NextVersion)
		}
		l.writePageInfo(d, page.Truncated)
		l.owner.WriteOwner("Owner", string(a.Bucket.Owner))
		for i := range page.Versions {
			writeVersion(d, &page.Versions[i], &l)
		}
		d.WriteCommonPrefixes(page.Prefixes)
	})
}

// writeVersion appends a Version or DeleteMarker element of a ListObjectVersions response.
func writeVersion(d *s3xml.Writer, v *object.VersionEntry, l *listParams) {
	name := "Version"
	if v.Marker {
		name = "DeleteMarker"
	}
	d.Open(name)
	d.WriteKey("Key", string(v.Key))
	d.WriteText("VersionId", v.Version)
	d.WriteBool("IsLatest", v.Latest)
	// SDKs return versions and delete markers as two lists, which clients can merge only by their times.
	d.WriteTimeMillis("LastModified", v.Modified)
	if v.Marker {
		d.Buf = append(d.Buf, l.owner.Buf...)
	} else {
		writeEntryFields(d, &v.ListEntry, l)
	}
	writeRenameFields(d, v, l)
	d.Close(name)
}

// writeRenameFields appends granary's own elements, which describe the renames in a place with a trash. Former keys
// appear only in a listing of the whole bucket, because the client of any other may not be allowed to see them.
func writeRenameFields(d *s3xml.Writer, v *object.VersionEntry, l *listParams) {
	if v.Renamed {
		d.WriteBool("IsRenamed", true)
	}
	if len(v.Former) == 0 || l.query.Prefix != "" || l.query.Delimiter != "" {
		return
	}
	d.Open("FormerVersions")
	for _, former := range v.Former {
		d.Open("FormerVersion")
		d.WriteKey("FormerKey", string(former.Key))
		d.WriteText("FormerVersionId", former.Name)
		d.WriteTime("FormerLastModified", time.Unix(former.Modified, 0).UTC())
		d.Close("FormerVersion")
	}
	d.Close("FormerVersions")
}
