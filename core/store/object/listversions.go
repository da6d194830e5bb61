package object

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// VersionEntry is one version in a listing.
type VersionEntry struct {
	Entry
	ID      VersionID
	Version string // its name, see Info.VersionName
	Latest  bool   // it is the present state of the key
	Marker  bool   // it is a delete marker, without size and ETag
}

// VersionsQuery asks for a page of the versions in a bucket. The markers are those of the page before, empty
// for the first page. Without a VersionMarker, the page begins behind all versions of KeyMarker.
type VersionsQuery struct {
	Prefix, Delimiter        string
	KeyMarker, VersionMarker string
	Max                      int // entries and common prefixes together, 1 to PageMax
}

// VersionsPage is a page of versions, ordered by key, the newest first, and of common prefixes in ascending
// order.
type VersionsPage struct {
	Versions    []VersionEntry
	Prefixes    []string
	Truncated   bool
	NextKey     string // the last key or prefix delivered; set when Truncated
	NextVersion string // the name of the last version, empty after a prefix
}

// listedVersion is a version with its place in a listing, or a common prefix.
type listedVersion struct {
	key    string
	prefix bool
	order  versionOrder // the greatest comes first
	version
}

func (a listedVersion) compare(b listedVersion) int {
	return cmp.Or(strings.Compare(a.key, b.key), bytes.Compare(b.order[:], a.order[:]))
}

// oldest is greater than every version of a key.
func oldest(key string) listedVersion { return listedVersion{key: key} }

// ListVersions returns a page of the versions of objects: 2 rounds on converged data, and one more for a page
// that begins between two versions of a key.
//
// Errors: ErrBadVersion for an invalid version marker, *quorum.Error.
func (s *Store) ListVersions(ctx context.Context, b bucket.BucketID, q VersionsQuery) (VersionsPage, error) {
	if q.Max == 0 {
		return VersionsPage{}, nil
	}
	from, all, err := s.versionsFrom(ctx, b, q)
	if err != nil {
		return VersionsPage{}, err
	}
	// In this order: a plain object that is replaced meanwhile becomes a version.
	plain, end, err := s.listPlain(ctx, b, q)
	if err != nil {
		return VersionsPage{}, err
	}
	kept, last, err := s.listKept(ctx, b, q, from)
	if err != nil {
		return VersionsPage{}, err
	}
	if end == nil || last != nil && last.compare(*end) < 0 {
		end = last
	}
	all = append(append(all, kept...), plain...)
	slices.SortFunc(all, listedVersion.compare)
	all = slices.CompactFunc(all, func(a, b listedVersion) bool { return a.compare(b) == 0 })
	if end != nil {
		n, found := slices.BinarySearchFunc(all, *end, listedVersion.compare)
		if found {
			n++
		}
		all = all[:n]
	}
	return q.page(all, end), nil
}

// page makes a page of versions in order, which are complete up to end; nil: there are no others.
func (q VersionsQuery) page(all []listedVersion, end *listedVersion) (page VersionsPage) {
	if end != nil {
		page.Truncated, page.NextKey, page.NextVersion = true, end.key, end.name()
	}
	if len(all) > q.Max {
		all, page.Truncated = all[:q.Max], true
	}
	before := ""
	if q.VersionMarker != "" {
		before = q.KeyMarker
	}
	for _, v := range all {
		page.NextKey, page.NextVersion = v.key, v.name()
		if v.prefix {
			page.Prefixes = append(page.Prefixes, v.key)
			continue
		}
		page.Versions = append(page.Versions, VersionEntry{Entry: v.entry(Key(v.key)), ID: v.ID,
			Version: v.name(), Latest: v.key != before, Marker: v.State == marker})
		before = v.key
	}
	if !page.Truncated {
		page.NextKey, page.NextVersion = "", ""
	}
	return page
}

// lists reports whether the versions of a key belong to the listing.
func (q VersionsQuery) lists(key string) bool {
	rest, ok := strings.CutPrefix(key, q.Prefix)
	return ok && (q.Delimiter == "" || !strings.Contains(rest, q.Delimiter))
}

// versionsFrom returns where a page of versions begins. The null version of the key in which it begins is
// first in the table, wherever it belongs; so it comes here if it belongs to the page.
func (s *Store) versionsFrom(ctx context.Context, b bucket.BucketID, q VersionsQuery) (from table.Resume,
	null []listedVersion, err error) {
	if q.VersionMarker == "" {
		from, err = uploadsFrom(q.KeyMarker, "", q.Prefix, q.Delimiter)
		return from, nil, err
	}
	k := Key(q.KeyMarker)
	sort, err := versionSort(k, q.VersionMarker)
	if err != nil {
		return from, nil, err
	}
	v, f, err := s.state(ctx, b, k, NullVersion, objectArgs{})
	if err != nil {
		return from, nil, err
	}
	f.Close()
	if v.Pending {
		if err := s.reconcileForRead(ctx, b, k, v); err != nil {
			return from, nil, err
		}
	}
	nullSort := v.order().sort(k)
	switch {
	case q.VersionMarker == NullVersion && v.kept():
		sort = nullSort
	case v.kept() && bytes.Compare(nullSort, sort) > 0 && q.lists(q.KeyMarker):
		null = append(null, listedVersion{key: q.KeyMarker, order: v.order(), version: v})
	}
	return table.AfterKey(sort), null, nil
}

// listKept returns versions that have rows of their own. They are complete up to end; nil: all are here.
func (s *Store) listKept(ctx context.Context, b bucket.BucketID, q VersionsQuery, from table.Resume) (
	all []listedVersion, end *listedVersion, err error) {
	if !utf8.ValidString(q.Delimiter) {
		q.Delimiter = "" // in no key, but it might be in an escaped one
	}
	for {
		res, err := s.listVersionRows(ctx, b, table.ListRequest{Subject: "versions",
			PK: pkOf(b), Prefix: escapePrefix(q.Prefix), Delimiter: escapePrefix(q.Delimiter), From: from,
			Max: q.Max + 1}) // one more, since a null version comes first and may belong to another page
		if err != nil {
			return nil, nil, err
		}
		for _, item := range res.Items {
			if item.Prefix {
				all = append(all, listedVersion{key: unescapePrefix(item.Sort), prefix: true})
				continue
			}
			v := item.Value.Winner
			all = append(all, listedVersion{key: string(keyOf(item.Sort)), order: v.order(), version: v})
		}
		if !res.More {
			return all, nil, nil
		}
		if last := all[len(all)-1]; last.prefix || last.Kept == bucket.Versioned {
			return all, &last, nil
		}
		from = res.Next // after a null version, newer ones of the key may follow
	}
}

// listVersionRows lists rows of versions. It finishes the pending deletions that it passes, since the page
// reveals them.
func (s *Store) listVersionRows(ctx context.Context, b bucket.BucketID, q table.ListRequest) (
	table.ListResult[objectRow], error) {
	var keys []Key
	q.Observe = func(sort, row []byte) {
		if state(replica.PickUint(row, 1, 3)) == removed && replica.PickAt(row, 1, 25) != nil { // Pending
			keys = append(keys, keyOf(sort))
		}
	}
	res, err := table.ListRows(ctx, s.tables, s.rows.versions, q)
	if keys = slices.Compact(keys); err != nil || len(keys) == 0 {
		return res, err
	}
	return res, rt.Each(ctx, s.env, "finish deletion", removesMax, len(keys),
		func(ctx context.Context, i int) error { return s.reconcileForRead(ctx, b, keys[i], version{}) })
}

// listPlain is listKept for objects that were written before there were versions, and not replaced since.
func (s *Store) listPlain(ctx context.Context, b bucket.BucketID, q VersionsQuery) (all []listedVersion,
	end *listedVersion, err error) {
	from, err := ListQuery{Prefix: q.Prefix, Delimiter: q.Delimiter, After: q.KeyMarker}.from()
	if err != nil {
		return nil, nil, err
	}
	res, err := listObjects(ctx, s, s.rows.objects.Decode, table.ListRequest{Subject: "objects", PK: pkOf(b),
		Prefix: []byte(q.Prefix), Delimiter: []byte(q.Delimiter), From: from, Max: q.Max})
	for _, item := range res.Items {
		v := item.Value.Winner
		if item.Prefix {
			all = append(all, listedVersion{key: string(item.Sort), prefix: true})
		} else if v.Kept == bucket.Unversioned {
			v.Kept = bucket.Suspended
			all = append(all, listedVersion{key: string(item.Sort), order: v.order(), version: v})
		}
	}
	if !res.More || err != nil {
		return all, nil, err
	}
	last := oldest(string(res.Items[len(res.Items)-1].Sort))
	return all, &last, nil
}
