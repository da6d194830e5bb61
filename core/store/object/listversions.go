package object

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// VersionEntry is one version in a listing.
type VersionEntry struct {
	ListEntry
	ID      VersionID
	Version string // client-visible version ID; see Info.VersionName
	Latest  bool   // this is the key's current version
	Marker  bool   // this is a delete marker, which has no size or ETag
	// Written is the time of the write, which differs from Modified if the version has an explicit date.
	Written time.Time
}

// VersionsQuery requests one page of a bucket's versions. The markers come from the previous page and are
// empty for the first page. Without a VersionMarker, the page begins after all versions of KeyMarker.
type VersionsQuery struct {
	Prefix, Delimiter        string
	KeyMarker, VersionMarker string
	Max                      int // maximum number of entries plus common prefixes, 1 to PageMax
}

// VersionsPage is one page of a version listing. Versions are ordered by key and then newest first; common
// prefixes are in ascending order.
type VersionsPage struct {
	Versions    []VersionEntry
	Prefixes    []string
	Truncated   bool
	NextKey     string // last key or common prefix of the page; set when Truncated
	NextVersion string // version ID of the last entry; empty if the page ends with a common prefix
}

// listedVersion is a version or common prefix together with its sort position in a version listing.
type listedVersion struct {
	key    string
	prefix bool
	order  versionOrder // listed in descending order
	version
}

func (a listedVersion) compare(b listedVersion) int {
	return cmp.Or(strings.Compare(a.key, b.key), bytes.Compare(b.order[:], a.order[:]))
}

// endOfKey returns a listing position that sorts after every version of key.
func endOfKey(key string) listedVersion { return listedVersion{key: key} }

// ListVersions returns one page of a bucket's versions and delete markers.
//
// Errors: ErrBadVersion for an invalid version marker; *quorum.Error.
// Cost: 2 round trips if the replicas have converged, and one more if the page begins between two versions of
// a key.
func (s *Store) ListVersions(ctx context.Context, b bucket.BucketID, q VersionsQuery) (VersionsPage, error) {
	if q.Max == 0 {
		return VersionsPage{}, nil
	}
	from, all, err := s.versionsResumePoint(ctx, b, q)
	if err != nil {
		return VersionsPage{}, err
	}
	// List unversioned objects first: if one is overwritten meanwhile, it becomes a version and appears in
	// the second listing.
	unversioned, end, err := s.listUnversioned(ctx, b, q)
	if err != nil {
		return VersionsPage{}, err
	}
	stored, last, err := s.listStoredVersions(ctx, b, q, from)
	if err != nil {
		return VersionsPage{}, err
	}
	if end == nil || last != nil && last.compare(*end) < 0 {
		end = last
	}
	all = append(append(all, stored...), unversioned...)
	slices.SortFunc(all, listedVersion.compare)
	all = slices.CompactFunc(all, func(a, b listedVersion) bool { return a.compare(b) == 0 })
	if end != nil {
		n, found := slices.BinarySearchFunc(all, *end, listedVersion.compare)
		if found {
			n++
		}
		all = all[:n]
	}
	return q.buildPage(all, end), nil
}

// buildPage builds a page from sorted versions. The input is complete up to end, or entirely if end is nil.
func (q VersionsQuery) buildPage(all []listedVersion, end *listedVersion) (page VersionsPage) {
	if end != nil {
		page.Truncated, page.NextKey, page.NextVersion = true, end.key, end.s3VersionID()
	}
	if len(all) > q.Max {
		all, page.Truncated = all[:q.Max], true
	}
	prevKey := ""
	if q.VersionMarker != "" {
		prevKey = q.KeyMarker
	}
	for _, v := range all {
		page.NextKey, page.NextVersion = v.key, v.s3VersionID()
		if v.prefix {
			page.Prefixes = append(page.Prefixes, v.key)
			continue
		}
		page.Versions = append(page.Versions, VersionEntry{ListEntry: v.listEntry(Key(v.key)), ID: v.ID,
			Version: v.s3VersionID(), Latest: v.key != prevKey, Marker: v.State == stateMarker, Written: v.Stamp.Time()})
		prevKey = v.key
	}
	if !page.Truncated {
		page.NextKey, page.NextVersion = "", ""
	}
	return page
}

// includesKey reports whether key is listed individually: it matches the prefix and is not rolled up into a
// common prefix.
func (q VersionsQuery) includesKey(key string) bool {
	rest, ok := strings.CutPrefix(key, q.Prefix)
	return ok && (q.Delimiter == "" || !strings.Contains(rest, q.Delimiter))
}

// versionsResumePoint returns the table position at which a page of versions begins. The null version of the
// marker key is stored first regardless of its age, so it is returned separately if it belongs on the page.
func (s *Store) versionsResumePoint(ctx context.Context, b bucket.BucketID, q VersionsQuery) (from table.ListPosition,
	null []listedVersion, err error) {
	if q.VersionMarker == "" {
		from, err = uploadsResumePoint(q.KeyMarker, "", q.Prefix, q.Delimiter)
		return from, nil, err
	}
	k := Key(q.KeyMarker)
	sort, err := versionSortKey(k, q.VersionMarker)
	if err != nil {
		return from, nil, err
	}
	v, f, err := s.readRowState(ctx, b, k, NullVersion, fetchObjectArgs{})
	if err != nil {
		return from, nil, err
	}
	f.Close()
	if v.Pending {
		if err := s.reconcileForRead(ctx, b, k, v); err != nil {
			return from, nil, err
		}
	}
	nullSort := v.orderKey().sortKey(k)
	switch {
	case q.VersionMarker == NullVersion && v.isListable():
		sort = nullSort
	case v.isListable() && bytes.Compare(nullSort, sort) > 0 && q.includesKey(q.KeyMarker):
		null = append(null, listedVersion{key: q.KeyMarker, order: v.orderKey(), version: v})
	}
	return table.AfterKey(sort), null, nil
}

// listStoredVersions lists the versions that have their own version rows. The result is complete up to end,
// or entirely if end is nil.
func (s *Store) listStoredVersions(ctx context.Context, b bucket.BucketID, q VersionsQuery, from table.ListPosition) (
	all []listedVersion, end *listedVersion, err error) {
	if !utf8.ValidString(q.Delimiter) {
		q.Delimiter = "" // invalid UTF-8 matches no key, but could match an escape sequence
	}
	for {
		res, err := s.listVersionRows(ctx, b, table.ListRequest{Subject: "versions",
			PK: pkOf(b), Prefix: escapePrefix(q.Prefix), Delimiter: escapePrefix(q.Delimiter), From: from,
			Max: q.Max + 1}) // one extra, since a null version is stored first but may belong on another page
		if err != nil {
			return nil, nil, err
		}
		for _, item := range res.Items {
			if item.Prefix {
				all = append(all, listedVersion{key: unescapePrefix(item.Sort), prefix: true})
				continue
			}
			v := item.Value.Winner
			all = append(all, listedVersion{key: string(objectKeyOf(item.Sort)), order: v.orderKey(), version: v})
		}
		if !res.More {
			return all, nil, nil
		}
		if last := all[len(all)-1]; last.prefix || last.Versioning == bucket.Versioned {
			return all, &last, nil
		}
		from = res.Next // newer versions of the key may follow its null version
	}
}

// listVersionRows lists version rows. It finishes any pending deletions in the scanned range, since the page
// reveals them.
func (s *Store) listVersionRows(ctx context.Context, b bucket.BucketID, q table.ListRequest) (
	table.ListResult[objectRow], error) {
	var keys []Key
	q.Observe = func(sort, row []byte) {
		// version.Pending
		if versionState(replica.PickUint(row, 1, 3)) == stateRemoved && replica.PickAt(row, 1, 25) != nil {
			keys = append(keys, objectKeyOf(sort))
		}
	}
	res, err := table.ListRows(ctx, s.tables, s.rows.versions, q)
	if keys = slices.Compact(keys); err != nil || len(keys) == 0 {
		return res, err
	}
	return res, rt.Each(ctx, s.env, "finish deletion", versionDeletesMax, len(keys),
		func(ctx context.Context, i int) error { return s.reconcileForRead(ctx, b, keys[i], version{}) })
}

// listUnversioned is like listStoredVersions for objects that predate versioning and have not been
// overwritten since.
func (s *Store) listUnversioned(ctx context.Context, b bucket.BucketID, q VersionsQuery) (all []listedVersion,
	end *listedVersion, err error) {
	from, err := ListQuery{Prefix: q.Prefix, Delimiter: q.Delimiter, After: q.KeyMarker}.resumePoint()
	if err != nil {
		return nil, nil, err
	}
	res, err := listObjects(ctx, s, s.rows.objects.Decode, table.ListRequest{Subject: "objects", PK: pkOf(b),
		Prefix: []byte(q.Prefix), Delimiter: []byte(q.Delimiter), From: from, Max: q.Max})
	for _, item := range res.Items {
		v := item.Value.Winner
		if item.Prefix {
			all = append(all, listedVersion{key: string(item.Sort), prefix: true})
		} else if v.Versioning == bucket.Unversioned {
			v.Versioning = bucket.Suspended
			all = append(all, listedVersion{key: string(item.Sort), order: v.orderKey(), version: v})
		}
	}
	if !res.More || err != nil {
		return all, nil, err
	}
	last := endOfKey(string(res.Items[len(res.Items)-1].Sort))
	return all, &last, nil
}
