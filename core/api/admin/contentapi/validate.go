package contentapi

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/lib/codec"
	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
	"granary/core/store/object"
	"granary/core/store/object/model"
)

// Limits in bytes that bound the row of a restored version. They exceed what a client can write, so that no backup is
// refused.
const (
	headersMax = 128 << 10
	etagMax    = 128
	digestMax  = 64
)

// checkEntry validates the attributes that listings show.
func checkEntry(v object.ExportedVersion) error {
	hasContent := v.Size != 0 || len(v.ETag)+len(v.Headers)+len(v.Checksums)+len(v.Parts)+len(v.Former) > 0
	switch {
	case v.Marker && (hasContent || v.Lock != object.LockState{}):
		return errors.New("a delete marker has the attributes of an object")
	case !v.Marker && (v.ETag == "" || len(v.ETag) > etagMax || strings.Trim(v.ETag, "0123456789abcdef-") != ""):
		return fmt.Errorf("ETag %.80q: want up to %d hexadecimal digits and hyphens", v.ETag, etagMax)
	case v.Size < 0 || v.Size > object.ObjectMax:
		return fmt.Errorf("size %d: want 0 to %d", v.Size, int64(object.ObjectMax))
	case len(v.Former) > model.FormerVersionsMax:
		return fmt.Errorf("%d former versions: at most %d", len(v.Former), model.FormerVersionsMax)
	}
	_, err := model.VersionSortKey(v.Key, v.Version)
	for _, former := range v.Former {
		err = errors.Join(err, object.CheckKey(former.Key), checkDate(time.Unix(former.Modified, 0).UTC()))
	}
	return errors.Join(err, object.CheckKey(v.Key), checkDate(v.Modified), checkDate(v.FirstWritten),
		checkDate(v.Lock.RetainUntil()))
}

// checkDate rejects a date that is missing, or that a later backup could not encode.
func checkDate(date time.Time) error {
	if year := date.UTC().Year(); year < 1970 || year > 9999 {
		return fmt.Errorf("a date has the year %d: want 1970 to 9999", year)
	}
	return nil
}

// checkHeaders validates the headers and the checksums.
func checkHeaders(v object.ExportedVersion) error {
	headers, headerErr := codec.Marshal(v.Headers)
	checksums, checksumErr := codec.Marshal(v.Checksums)
	if size := len(headers) + len(checksums); size > headersMax {
		return fmt.Errorf("%d bytes of headers and checksums: at most %d", size, headersMax)
	}
	for _, h := range v.Headers {
		if h.Name == importstate.HeaderMark {
			return fmt.Errorf("the header %s cannot be restored", h.Name)
		}
		if h.Name == object.HeaderACL && h.Value != object.ACLPublicRead {
			return fmt.Errorf("ACL %.40q: want %s", h.Value, object.ACLPublicRead)
		}
	}
	_, tagErr := tagging.Parse(model.HeaderValue(v.Headers, object.HeaderTagging))
	return errors.Join(headerErr, checksumErr, tagErr)
}

// checkParts validates the parts of a multipart object.
func checkParts(v object.ExportedVersion) error {
	last, total := 0, int64(0)
	for _, p := range v.Parts {
		switch {
		case p.Number <= last || p.Number > object.PartMax:
			return fmt.Errorf("part %d: want a number from %d to %d", p.Number, last+1, object.PartMax)
		case p.Size < 0 || p.Size > object.PutMax:
			return fmt.Errorf("part %d has %d bytes: want 0 to %d", p.Number, p.Size, int64(object.PutMax))
		case len(p.Sum) > digestMax:
			return fmt.Errorf("part %d has a checksum of %d bytes: at most %d", p.Number, len(p.Sum), digestMax)
		}
		last, total = p.Number, total+p.Size
	}
	if len(v.Parts) > 0 && total != v.Size {
		return fmt.Errorf("the parts have %d bytes, but the object has %d", total, v.Size)
	}
	return nil
}
