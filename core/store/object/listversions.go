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
	start, err := s.findVersionsStart(ctx, b, q)
	if err != nil {
		return VersionsPage{}, err
	}
	// List unversioned objects first: if one is overwritten meanwhile, it becomes a version and appears in
	// the second listing.
	unversioned, end, err := s.listUnversioned(ctx, b, q)
	if err != nil {
		return VersionsPage{}, err
	}
	stored, last, err := s.listStoredVersions(ctx, b, q, start.from)
	if err != nil {
		return VersionsPage{}, err
	}
	if end == nil || last != nil && last.compare(*end) < 0 {
		end = last
	}
	all := slices.Concat(start.null, stored, unversioned)
	slices.SortFunc(all, listedVersion.compare)
	all = slices.CompactFunc(all, func(a, b listedVersion) bool { return a.compare(b) == 0 })
	if end != nil {
		n, found := slices.BinarySearchFunc(all, *end, listedVersion.compare)
		if found {
			n++
		}
		all = all[:n]
	}
	return q.buildPage(all, end, start.current), nil
}

// buildPage builds a page from sorted versions. The input is complete up to end, or entirely if end is nil.
// current is versionsStart.current.
func (q VersionsQuery) buildPage(all []listedVersion, end *listedVersion, current string) (page VersionsPage) {
	if end != nil {
		page.Truncated, page.NextKey, page.NextVersion = true, end.key, end.s3VersionID()
	}
	if len(all) > q.Max {
		all, page.Truncated = all[:q.Max], true
	}
	prevKey := ""
	for _, v := range all {
		page.NextKey, page.NextVersion = v.key, v.s3VersionID()
		if v.prefix {
			page.Prefixes = append(page.Prefixes, v.key)
			continue
		}
		latest := v.key != prevKey && (v.key != q.KeyMarker || v.s3VersionID() == current)
		page.Versions = append(page.Versions, VersionEntry{ListEntry: v.listEntry(Key(v.key)), ID: v.ID,
			Version: v.s3VersionID(), Latest: latest, Marker: v.State == stateMarker, Written: v.Stamp.Time()})
		prevKey = v.key
	}
	if !page.Truncated {
		page.NextKey, page.NextVersion = "", ""
	}
	return page
}

// versionsStart is the beginning of a page of versions.
type versionsStart struct {
	from table.ListPosition
	// null holds the null version of the marker key if it belongs on the page. It is stored first regardless of
	// its age, so the listing skips it.
	null []listedVersion
	// current is the ID of the marker key's current version, if the page begins within that key. That version
	// is on the page if all newer ones have been deleted since the previous page.
	current string
}

// findVersionsStart returns the beginning of the page that follows the query's markers, whether or not the
// version that they name still exists.
func (s *Store) findVersionsStart(ctx context.Context, b bucket.BucketID, q VersionsQuery) (start versionsStart,
	err error) {
	k := Key(q.KeyMarker)
	var sort []byte
	if q.VersionMarker != "" {
		if sort, err = versionSortKey(k, q.VersionMarker); err != nil {
			return start, err
		}
	}
	_, inFolder := commonPrefixOf(q.KeyMarker, q.Prefix, q.Delimiter)
	if sort == nil || inFolder || !strings.HasPrefix(q.KeyMarker, q.Prefix) {
		start.from, err = uploadsResumePoint(q.KeyMarker, "", q.Prefix, q.Delimiter)
		return start, err
	}
	var null, current version
	read := func(name string, into *version) func(context.Context) error {
		return func(ctx context.Context) error {
			v, f, err := s.readRowState(ctx, b, k, name, fetchObjectArgs{})
			if err != nil {
				return err
			}
			f.Close()
			if *into = v; v.Pending {
				return s.reconcileForRead(ctx, b, k, v)
			}
			return nil
		}
	}
	if err := s.inParallel(ctx, read(NullVersion, &null), read("", &current)); err != nil {
		return start, err
	}
	if null.Pending { // reconciling it may have changed the object row
		if err := read("", &current)(ctx); err != nil {
			return start, err
		}
	}
	nullSort := null.orderKey().sortKey(k)
	switch {
	case q.VersionMarker == NullVersion && null.State != 0: // a deleted version keeps its position
		sort = nullSort
	case null.isListable() && bytes.Compare(nullSort, sort) > 0:
		start.null = []listedVersion{{key: q.KeyMarker, order: null.orderKey(), version: null}}
	}
	start.from, start.current = table.AfterKey(sort), current.rowVersionID()
	return start, nil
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
