package s3

import (
	"granary/core/store/object"
)

// listing has the common parameters of ListObjects, in both versions, and ListObjectVersions.
type listing struct {
	query object.ListQuery
	most  int // maximum number of entries; 0 is answered without a read
	urls  bool
	owner doc // the element that each entry has, empty for none
}

// listing reads the common parameters.
func (c *call) listing() (l listing, err error) {
	l.query.Prefix, l.query.Delimiter = c.params.get("prefix"), c.params.get("delimiter")
	if l.most, err = c.limit("max-keys"); err != nil {
		return l, err
	}
	l.query.Max = l.most
	l.urls, err = c.urlEncoding()
	return l, err
}

// list reads the page and answers with it. markers adds the elements for its start and for the next page.
func (c *call) list(l *listing, root string, markers func(*doc, *object.Page)) error {
	var page object.Page
	if l.most > 0 {
		var err error
		if page, err = c.h.objects.List(c.ctx, c.bucket.ID, l.query); err != nil {
			return err
		}
		if page, err = c.listThrough(page, l.query); err != nil {
			return err
		}
	}
	return c.document(func(d *doc) {
		d.url = l.urls
		d.begin(root)
		d.text("Name", c.bucket.Name)
		d.key("Prefix", l.query.Prefix)
		markers(d, &page)
		l.entries(d, &page)
		d.close(root)
	})
}

// limit parses a maximum number of entries, PageMax when it is absent or larger.
func (c *call) limit(name string) (int, error) {
	n, err := c.number(name, object.PageMax, maxOffset)
	return int(min(n, object.PageMax)), err
}

// number parses a parameter from 0 to most.
func (c *call) number(name string, otherwise, most int64) (int64, error) {
	return parseNumber(name, c.params.get(name), otherwise, most)
}

// parseNumber parses the value of a parameter or header, which may be absent.
func parseNumber(name, value string, otherwise, most int64) (int64, error) {
	if value == "" {
		return otherwise, nil
	}
	n, ok := parseOffset(value)
	if !ok || n > most {
		return 0, invalidArgument(name, printable(value),
			"Give a number that is not negative and not too large.")
	}
	return n, nil
}

// urlEncoding parses encoding-type.
func (c *call) urlEncoding() (bool, error) {
	switch value := c.params.get("encoding-type"); value {
	case "":
		return false, nil
	case "url":
		return true, nil
	default:
		return false, invalidArgument("encoding-type", printable(value), "The only encoding type is url.")
	}
}

// listObjects answers ListObjects, version 1.
func (c *call) listObjects() error {
	l, err := c.listing()
	if err != nil {
		return err
	}
	l.query.After = c.params.get("marker")
	l.owner.owner("Owner", string(c.bucket.Owner))
	return c.list(&l, "ListBucketResult", func(d *doc, page *object.Page) {
		d.key("Marker", l.query.After)
		if page.Truncated {
			d.key("NextMarker", page.NextKey)
		}
	})
}

// listObjectsV2 answers ListObjectsV2.
func (c *call) listObjectsV2() error {
	if value := c.params.get("list-type"); value != "2" {
		return invalidArgument("list-type", printable(value), "The list type is 2, or absent for version 1.")
	}
	l, err := c.listing()
	if err != nil {
		return err
	}
	token, hasToken := c.params.lookup("continuation-token")
	if hasToken && token == "" {
		return invalidArgument("continuation-token", "", "The continuation token is empty.")
	}
	l.query.Token, l.query.After = token, c.params.get("start-after")
	if c.params.get("fetch-owner") == "true" {
		l.owner.owner("Owner", string(c.bucket.Owner))
	}
	return c.list(&l, "ListBucketResult", func(d *doc, page *object.Page) {
		d.someKey("StartAfter", l.query.After)
		d.some("ContinuationToken", token)
		if page.Truncated {
			d.text("NextContinuationToken", page.NextToken)
		}
		d.int("KeyCount", int64(len(page.Entries)+len(page.Prefixes)))
	})
}

// entries adds the common elements of entries.
func (l *listing) entries(d *doc, page *object.Page) {
	l.head(d, page.Truncated)
	for i := range page.Entries {
		d.open("Contents")
		d.key("Key", string(page.Entries[i].Key))
		d.content(&page.Entries[i], l.owner)
		d.close("Contents")
	}
	d.prefixes(page.Prefixes)
}

// head adds what comes before the entries.
func (l *listing) head(d *doc, truncated bool) {
	d.int("MaxKeys", int64(l.most))
	d.someKey("Delimiter", l.query.Delimiter)
	if l.urls {
		d.text("EncodingType", "url")
	}
	d.bool("IsTruncated", truncated)
}

// content adds what an entry says of the content of an object.
func (d *doc) content(e *object.Entry, owner doc) {
	d.time("LastModified", e.Modified)
	d.etag(e.ETag)
	d.some("ChecksumAlgorithm", e.Checksum)
	d.int("Size", e.Size)
	d.b = append(d.b, owner.b...)
	d.text("StorageClass", e.Class)
}

// prefixes adds common prefixes.
func (d *doc) prefixes(list []string) {
	for _, p := range list {
		d.open("CommonPrefixes")
		d.key("Prefix", p)
		d.close("CommonPrefixes")
	}
}
