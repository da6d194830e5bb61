package object

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// List returns one page of a bucket's objects in key order. A monotonic listing writes back any rows on which
// replicas disagree to a write quorum, and repeats until they agree.
//
// Errors: ErrBadToken, *quorum.Error.
// Cost: 1 round trip if the replicas have converged.
func (s *Store) List(ctx context.Context, b bucket.BucketID, q ListQuery) (ListPage, error) {
	from, err := q.resumePoint()
	if err != nil || q.Max == 0 {
		return ListPage{}, err
	}
	encoded := func(row []byte) ([]byte, error) { return row, nil }
	res, err := listObjects(ctx, s, encoded, table.ListRequest{Subject: "objects", PK: pkOf(b),
		Prefix: []byte(q.Prefix), Delimiter: []byte(q.Delimiter), From: from, Max: q.Max})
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
		e, err := decodeEntry(Key(page.NextKey), item.Value)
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

// listObjects reads a page of object rows. Concurrent writes can keep replicas diverging during a monotonic
// listing, so from the second attempt on, the page may be cut short before the first diverged key.
func listObjects[V any](ctx context.Context, s *Store, decode func([]byte) (V, error), q table.ListRequest) (
	table.ListResult[V], error) {
	ctx, cancel := s.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	for retried := false; ; retried = true {
		res, err := table.ListRowsAs(ctx, s.tables, s.rows.objects, q, decode)
		if err != nil || len(res.Diverged) == 0 || table.ConsistencyOf(ctx) != table.Monotonic {
			return res, err
		}
		if retried && res.TruncateAtDiverged() {
			return res, nil
		}
		if err := s.writeBackKeys(ctx, bucketOf(q.PK), res.Diverged); err != nil {
			return res, err
		}
	}
}

// writeBackKeys reads the keys concurrently and monotonically, which brings their rows to a write quorum.
func (s *Store) writeBackKeys(ctx context.Context, b bucket.BucketID, keys [][]byte) error {
	return rt.Each(ctx, s.env, "hold listed object", len(keys), len(keys),
		func(ctx context.Context, i int) error {
			_, err := s.Head(ctx, b, Key(keys[i]), "")
			if errors.Is(err, ErrNoSuchKey) {
				return nil
			}
			return err
		})
}

func (q ListQuery) resumePoint() (table.ListPosition, error) {
	if q.Token == "" {
		if q.After == "" {
			return table.ListPosition{}, nil
		}
		if folder, ok := commonPrefixOf(q.After, q.Prefix, q.Delimiter); ok {
			return table.AfterPrefix([]byte(folder)), nil
		}
		return table.AfterKey([]byte(q.After)), nil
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

// commonPrefixOf returns the common prefix under which a listing reports key; ok is false if there is none. A
// listing that resumes from such a key skips the whole prefix, because the prefix does not sort after the key.
func commonPrefixOf(key, prefix, delimiter string) (folder string, ok bool) {
	rest, ok := strings.CutPrefix(key, prefix)
	i := strings.Index(rest, delimiter)
	if !ok || delimiter == "" || i < 0 {
		return "", false
	}
	return key[:len(prefix)+i+len(delimiter)], true
}

func (v version) listEntry(k Key) ListEntry {
	e := ListEntry{Key: k, Size: v.Size, ETag: v.ETag.String(), Modified: modifiedTime(v.Modified, v.Stamp),
		Class: cmp.Or(v.Class, ClassStandard)}
	if len(v.Checksums) > 0 {
		e.Checksum, e.ChecksumType = v.Checksums[0].Algo, v.Checksums[0].Type
	}
	return e
}

// decodeEntry is equivalent to version.listEntry on an encoded object row, but decodes only the fields that
// a ListEntry needs.
func decodeEntry(k Key, row []byte) (ListEntry, error) {
	const stamp, size, tag, checksums, class, modified = 2, 4, 5, 7, 15, 26 // CBOR keys of the version fields
	var f [modified + 1][]byte
	err := replica.SplitFields(f[:], replica.PickAt(row, 1))
	sum := replica.PickFirstElement(f[checksums])
	return ListEntry{Key: k, Size: int64(replica.PickUint(f[size])),
		ETag:     etag(replica.PickBytes(f[tag])).String(),
		Modified: modifiedTime(int64(replica.PickUint(f[modified])), hlc.Stamp(replica.PickUint(f[stamp]))),
		Checksum: string(replica.PickBytes(sum, 1)), ChecksumType: string(replica.PickBytes(sum, 3)),
		Class: cmp.Or(string(replica.PickBytes(f[class])), ClassStandard)}, err
}

// IsEmpty reports whether a bucket contains no objects, versions or delete markers, according to a read
// quorum. It takes 2 round trips.
func (s *Store) IsEmpty(ctx context.Context, b bucket.BucketID) (bool, error) {
	for _, of := range []*replica.Table[objectRow]{s.rows.objects, s.rows.versions} {
		page, err := table.ListRows(ctx, s.tables, of, table.ListRequest{Subject: "objects", PK: pkOf(b),
			Max: 1})
		if err != nil || len(page.Items) > 0 {
			return false, err
		}
	}
	return true, nil
}

// ListUploads returns one page of the multipart uploads in progress, ordered by key and then age. The
// markers come from the previous page and are empty for the first page.
//
// Errors: ErrBadToken if uploadMarker is not an upload ID; *quorum.Error.
// Cost: 1 round trip if the replicas have converged.
func (s *Store) ListUploads(ctx context.Context, b bucket.BucketID, prefix, delimiter, keyMarker,
	uploadMarker string, max int) (UploadsPage, error) {
	from, err := uploadsResumePoint(keyMarker, uploadMarker, prefix, delimiter)
	if err != nil || max == 0 {
		return UploadsPage{}, err
	}
	if !utf8.ValidString(delimiter) {
		delimiter = "" // invalid UTF-8 matches no key, but could match an escape sequence
	}
	res, err := table.ListRows(ctx, s.tables, s.rows.uploads, table.ListRequest{Subject: "uploads",
		PK:     pkOf(b),
		Prefix: escapePrefix(prefix), Delimiter: escapePrefix(delimiter), From: from, Max: max})
	if err != nil {
		return UploadsPage{}, err
	}
	page := UploadsPage{Truncated: res.More}
	for _, item := range res.Items {
		if item.Prefix {
			p := unescapePrefix(item.Sort)
			page.Prefixes = append(page.Prefixes, p)
			page.NextKey, page.NextUpload = p, ""
			continue
		}
		k, id, _ := parseUploadSortKey(item.Sort)
		page.Uploads = append(page.Uploads, id.uploadInfo(k, item.Value))
		page.NextKey, page.NextUpload = string(k), id.String()
	}
	return page, nil
}

// uploadsResumePoint returns the position after the given markers. Without an upload marker, that is after
// all uploads of keyMarker, and in any case after the common prefix that contains keyMarker.
func uploadsResumePoint(keyMarker, uploadMarker, prefix, delimiter string) (table.ListPosition, error) {
	folder, inFolder := commonPrefixOf(keyMarker, prefix, delimiter)
	switch {
	case keyMarker == "":
		return table.ListPosition{}, nil
	case inFolder:
		return table.AfterPrefix(escapePrefix(folder)), nil
	case uploadMarker == "":
		return table.AfterPrefix(escapeKey(Key(keyMarker))), nil
	}
	raw, err := hex.DecodeString(uploadMarker)
	if err != nil || len(raw) != len(UploadID{}) {
		return table.ListPosition{}, fmt.Errorf("upload id marker %.40q: %w", uploadMarker, ErrBadToken)
	}
	return table.AfterPrefix(uploadPrefix(Key(keyMarker), UploadID(raw))), nil
}
