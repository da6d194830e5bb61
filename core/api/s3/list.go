package s3

import (
	"granary/core/store/object"
)

// listParams holds the parameters shared by ListObjects, ListObjectsV2 and ListObjectVersions.
type listParams struct {
	query      object.ListQuery
	maxKeys    int // maximum number of entries; 0 is served without reading the store
	urlEncoded bool
	owner      xmlWriter // Owner element to include in each entry; may be empty

	restoreStatus bool // entries include their RestoreStatus
}

// parseListing parses the query parameters shared by all object listings.
func (c *request) parseListing() (l listParams, err error) {
	l.query.Prefix, l.query.Delimiter = c.params.get("prefix"), c.params.get("delimiter")
	if l.maxKeys, err = c.parsePageLimit("max-keys"); err != nil {
		return l, err
	}
	l.query.Max = l.maxKeys
	l.restoreStatus = c.requestsRestoreStatus()
	l.urlEncoded, err = c.parseEncodingType()
	return l, err
}

// serveListing reads one page of objects and sends it as the response. markers appends the pagination
// elements.
func (c *request) serveListing(l *listParams, root string, markers func(*xmlWriter, *object.ListPage)) error {
	var page object.ListPage
	if l.maxKeys > 0 {
		var err error
		if page, err = c.objects.List(c.ctx, c.bucket.ID, l.query); err != nil {
			return err
		}
		if page, err = c.mergeImportSourceListing(page, l.query); err != nil {
			return err
		}
	}
	c.setHeader("X-Amz-Bucket-Region", c.h.region)
	return c.sendXMLResult(func(d *xmlWriter) {
		d.urlEncoded = l.urlEncoded
		d.openRoot(root)
		d.writeText("Name", c.bucket.Name)
		d.writeKey("Prefix", l.query.Prefix)
		markers(d, &page)
		l.writeEntries(d, &page)
		d.close(root)
	})
}

// parsePageLimit parses a page size parameter. It returns object.PageMax if the parameter is absent or
// larger.
func (c *request) parsePageLimit(name string) (int, error) {
	n, err := c.parseNumberParam(name, object.PageMax, maxOffset)
	return int(min(n, object.PageMax)), err
}

// parseNumberParam parses a query parameter between 0 and maxValue. It returns fallback if the parameter is
// absent.
func (c *request) parseNumberParam(name string, fallback, maxValue int64) (int64, error) {
	return parseNumber(name, c.params.get(name), fallback, maxValue)
}

// parseNumber parses a header or parameter value between 0 and maxValue. It returns fallback if the value is
// empty.
func parseNumber(name, value string, fallback, maxValue int64) (int64, error) {
	if value == "" {
		return fallback, nil
	}
	n, ok := parseNonNegativeInt(value)
	if !ok || n > maxValue {
		return 0, invalidArgument(name, sanitizeForMessage(value),
			"The value must be a non-negative integer within the allowed range.")
	}
	return n, nil
}

// parseEncodingType reports whether the encoding-type parameter requests URL-encoded keys.
func (c *request) parseEncodingType() (bool, error) {
	switch value := c.params.get("encoding-type"); value {
	case "":
		return false, nil
	case "url":
		return true, nil
	default:
		return false, invalidArgument("encoding-type", sanitizeForMessage(value),
			"The only supported encoding type is url.")
	}
}

// listObjects handles version 1 of ListObjects.
func (c *request) listObjects() error {
	l, err := c.parseListing()
	if err != nil {
		return err
	}
	l.query.After = c.params.get("marker")
	l.owner.writeOwner("Owner", string(c.bucket.Owner))
	return c.serveListing(&l, "ListBucketResult", func(d *xmlWriter, page *object.ListPage) {
		d.writeKey("Marker", l.query.After)
		if page.Truncated {
			d.writeKey("NextMarker", page.NextKey)
		}
	})
}

// listObjectsV2 handles the S3 ListObjectsV2 operation.
func (c *request) listObjectsV2() error {
	if value := c.params.get("list-type"); value != "2" {
		return invalidArgument("list-type", sanitizeForMessage(value),
			"The list type must be 2, or absent for version 1.")
	}
	l, err := c.parseListing()
	if err != nil {
		return err
	}
	token, hasToken := c.params.lookup("continuation-token")
	if hasToken && token == "" {
		return invalidArgument("continuation-token", "", "The continuation token is empty.")
	}
	l.query.Token, l.query.After = token, c.params.get("start-after")
	if c.params.get("fetch-owner") == "true" {
		l.owner.writeOwner("Owner", string(c.bucket.Owner))
	}
	return c.serveListing(&l, "ListBucketResult", func(d *xmlWriter, page *object.ListPage) {
		if !hasToken { // a token replaces start-after
			d.writeKeyIfNotEmpty("StartAfter", l.query.After)
		}
		d.writeTextIfNotEmpty("ContinuationToken", token)
		if page.Truncated {
			d.writeText("NextContinuationToken", page.NextToken)
		}
		d.writeInt("KeyCount", int64(len(page.Entries)+len(page.Prefixes)))
	})
}

// writeEntries appends the page information, objects and common prefixes of a listing.
func (l *listParams) writeEntries(d *xmlWriter, page *object.ListPage) {
	l.writePageInfo(d, page.Truncated)
	for i := range page.Entries {
		d.open("Contents")
		d.writeKey("Key", string(page.Entries[i].Key))
		d.writeEntryFields(&page.Entries[i], l)
		d.close("Contents")
	}
	d.writeCommonPrefixes(page.Prefixes)
}

// writePageInfo appends the elements that precede the entries of a listing, such as MaxKeys and IsTruncated.
func (l *listParams) writePageInfo(d *xmlWriter, truncated bool) {
	d.writeInt("MaxKeys", int64(l.maxKeys))
	d.writeKeyIfNotEmpty("Delimiter", l.query.Delimiter)
	if l.urlEncoded {
		d.writeText("EncodingType", "url")
	}
	d.writeBool("IsTruncated", truncated)
}

// writeEntryFields appends the metadata of a listed object or version: time, ETag, checksum algorithm and
// type, size, owner, storage class and restore status.
func (d *xmlWriter) writeEntryFields(e *object.ListEntry, l *listParams) {
	d.writeTime("LastModified", e.Modified)
	d.writeETag(e.ETag)
	d.writeTextIfNotEmpty("ChecksumAlgorithm", e.Checksum)
	d.writeTextIfNotEmpty("ChecksumType", e.ChecksumType)
	d.writeInt("Size", e.Size)
	d.b = append(d.b, l.owner.b...)
	d.writeText("StorageClass", e.Class)
	if l.restoreStatus {
		d.writeRestoreStatus(e.Class)
	}
}

// writeCommonPrefixes appends a CommonPrefixes element for each prefix.
func (d *xmlWriter) writeCommonPrefixes(list []string) {
	for _, p := range list {
		d.open("CommonPrefixes")
		d.writeKey("Prefix", p)
		d.close("CommonPrefixes")
	}
}
