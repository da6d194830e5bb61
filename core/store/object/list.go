package object

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// Lister lists the objects and the versions of a bucket, one page at a time. It keeps no state between pages, so each
// may be requested from another node. It is safe for concurrent use.
type Lister struct{ s *Store }

// Lister returns a Lister that reads at the consistency level of s.
func (s *Store) Lister() Lister { return Lister{s} }

// List returns one page of a bucket's objects in key order. A monotonic listing writes back any rows on which
// replicas disagree to a write quorum, and repeats until they agree. Behind very many deleted keys, the page is
// truncated early and may be empty.
//
// Errors: ErrBadToken, *quorum.Error.
// Cost: 1 round trip if the replicas have converged.
func (l Lister) List(ctx context.Context, b bucket.BucketID, q ListQuery) (ListPage, error) {
	from, err := q.resumePoint()
	if err != nil || q.Max == 0 {
		return ListPage{}, err
	}

	encoded := func(row []byte) ([]byte, error) { return row, nil }
	res, err := listRows(ctx, l, l.s.rows.Objects, encoded, table.ListRequest{
		Subject:   "objects",
		PK:        model.PartitionKeyOf(b),
		Prefix:    []byte(q.Prefix),
		Delimiter: []byte(q.Delimiter),
		From:      from,
		Max:       q.Max,
		Budget:    l.s.tables.NewScanBudget(),
	})
	if err != nil {
		return ListPage{}, err
	}

	page := ListPage{Truncated: res.More}
	for i, item := range res.Items {
		page.NextKey = string(item.Sort)
		if item.Prefix {
			page.Prefixes = append(page.Prefixes, page.NextKey)
			continue
		}
		e, err := model.DecodeEntry(Key(page.NextKey), item.Value)
		if err != nil {
			return ListPage{}, fmt.Errorf("listed object %q: %w", item.Sort, err)
		}
		page.Entries = append(slices.Grow(page.Entries, len(res.Items)-i), e)
	}

	if res.More {
		page.NextToken = base64.RawURLEncoding.EncodeToString(res.Next.Encode())
	}
	return page, nil
}

func (q ListQuery) resumePoint() (table.ListPosition, error) {
	if q.Token == "" {
		if q.After == "" {
			return table.ListPosition{}, nil
		}
		after, folder := parseMarker(q.After, q.Prefix, q.Delimiter)
		if folder {
			return table.AfterPrefix([]byte(after)), nil
		}
		return table.AfterKey([]byte(after)), nil
	}

	raw, err := base64.RawURLEncoding.DecodeString(q.Token)
	if err != nil {
		return table.ListPosition{}, fmt.Errorf("%w: %w", ErrBadToken, err)
	}

	from, err := table.ParseListPosition(raw)
	if err != nil {
		return from, fmt.Errorf("%w: %w", ErrBadToken, err)
	}
	return from, nil
}

// resumeSuffix ends a key marker that continues a listing inside a common prefix. An ordinary marker skips the
// whole common prefix that contains it, which would hide the prefix if live keys follow the deleted ones.
const resumeSuffix = ".granary-resume"

// markerAtDeadKey returns the key marker of an empty page whose scan ended at key.
func markerAtDeadKey(key, prefix, delimiter string) string {
	if _, inFolder := commonPrefixOf(key, prefix, delimiter); inFolder {
		return key + resumeSuffix
	}
	return key
}

// parseMarker returns the key or, if folder is set, the common prefix after which a listing continues. No listed
// key or common prefix can be mistaken for a marker with resumeSuffix, because neither extends past a delimiter.
func parseMarker(marker, prefix, delimiter string) (after string, folder bool) {
	if key, ok := strings.CutSuffix(marker, resumeSuffix); ok && markerAtDeadKey(key, prefix, delimiter) == marker {
		return key, false
	}
	if common, ok := commonPrefixOf(marker, prefix, delimiter); ok {
		return common, true // the prefix does not sort after the marker, so S3 does not list it
	}
	return marker, false
}

// commonPrefixOf returns the common prefix under which a listing reports key; ok is false if there is none.
func commonPrefixOf(key, prefix, delimiter string) (folder string, ok bool) {
	rest, ok := strings.CutPrefix(key, prefix)
	i := strings.Index(rest, delimiter)
	if !ok || delimiter == "" || i < 0 {
		return "", false
	}
	return key[:len(prefix)+i+len(delimiter)], true
}

// ListUploads returns one page of the multipart uploads in progress, ordered by key and then age. The
// markers come from the previous page and are empty for the first page. A truncated page may be empty.
//
// Errors: ErrBadToken if uploadMarker is not an upload ID; *quorum.Error.
// Cost: 1 round trip if the replicas have converged.
func (u Uploads) ListUploads(ctx context.Context, b bucket.BucketID, prefix, delimiter, keyMarker,
	uploadMarker string, max int) (UploadsPage, error) {
	if !utf8.ValidString(delimiter) {
		delimiter = "" // invalid UTF-8 matches no key, but could match an escape sequence
	}
	from, err := uploadsResumePoint(keyMarker, uploadMarker, prefix, delimiter)
	if err != nil || max == 0 {
		return UploadsPage{}, err
	}

	res, err := table.ListRows(ctx, u.s.tables, u.s.rows.Uploads, table.ListRequest{
		Subject:   "uploads",
		PK:        model.PartitionKeyOf(b),
		Budget:    u.s.tables.NewScanBudget(),
		Prefix:    model.EscapePrefix(prefix),
		Delimiter: model.EscapePrefix(delimiter),
		From:      from,
		Max:       max,
	},
		u.s.options)
	if err != nil {
		return UploadsPage{}, err
	}

	page := UploadsPage{Truncated: res.More}
	for _, item := range res.Items {
		if item.Prefix {
			p := model.UnescapePrefix(item.Sort)
			page.Prefixes = append(page.Prefixes, p)
			page.NextKey, page.NextUpload = p, ""
			continue
		}
		k, id, _ := model.ParseUploadSortKey(item.Sort)
		page.Uploads = append(page.Uploads, uploadInfoOf(id, k, item.Value))
		page.NextKey, page.NextUpload = string(k), id.String()
	}

	if res.More && len(res.Items) == 0 {
		if sort, folder := res.Next.After(); folder {
			page.NextKey = model.UnescapePrefix(sort)
		} else { // the row of an upload that has ended, or of one of its parts
			var id UploadID
			copy(id[:], model.SortKeySuffix(sort))
			page.NextKey, page.NextUpload = markerAtDeadKey(string(model.ObjectKeyOf(sort)), prefix, delimiter),
				id.String()
		}
	}
	return page, nil
}

// uploadsResumePoint returns the position after the given markers. Without an upload marker, that is after
// all uploads of keyMarker. For a marker inside a common prefix, see parseMarker.
func uploadsResumePoint(keyMarker, uploadMarker, prefix, delimiter string) (table.ListPosition, error) {
	after, inFolder := parseMarker(keyMarker, prefix, delimiter)
	switch {
	case keyMarker == "":
		return table.ListPosition{}, nil
	case inFolder:
		return table.AfterPrefix(model.EscapePrefix(after)), nil
	case uploadMarker == "":
		return table.AfterPrefix(model.EscapeKey(Key(after))), nil
	}
	raw, err := hex.DecodeString(uploadMarker)
	if err != nil || len(raw) != len(UploadID{}) {
		return table.ListPosition{}, fmt.Errorf("upload id marker %.40q: %w", uploadMarker, ErrBadToken)
	}
	return table.AfterPrefix(model.UploadPrefix(Key(after), UploadID(raw))), nil
}
