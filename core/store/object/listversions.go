package object

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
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
	// Renamed is set for the delete marker of a rename in a place with a trash.
	Renamed bool
	// Former lists the removed versions of which this one is a copy, oldest first.
	Former []model.FormerVersion
	// FirstWritten equals Written, except that a restore from a backup does not change it.
	FirstWritten time.Time
	// Order is the version's position among those of its key.
	Order model.VersionOrder
	// Amendment identifies the latest change of the version's tags, lock, ACL or class. It is zero if there was none.
	Amendment replica.Ballot
	// Original is nil unless the version was restored from a backup in the mode RestoreExact.
	Original *model.OriginalWrite
	// Lost marks the place of a lost row, of which only Key is known; see VersionsQuery.ReportLost.
	Lost bool
}

// versionEntryOf describes a version or a delete marker, except for Latest.
func versionEntryOf(k Key, v model.Version) VersionEntry {
	e := model.ListEntryOf(v, k)
	if v.HasRestoredWriteDate() {
		e.Modified = v.FirstWritten() // the restored date lacks the milliseconds
	}
	return VersionEntry{
		ListEntry:    e,
		ID:           v.ID,
		Renamed:      v.Renamed,
		Former:       v.Former,
		Version:      v.RowVersionID(),
		Marker:       v.State == model.StateMarker,
		Written:      v.Stamp.Time(),
		FirstWritten: v.FirstWritten(),
		Order:        v.OrderKey(),
		Original:     v.Original,
		Amendment:    replica.Ballot{Stamp: v.Amended.Stamp, ID: v.Amended.ID},
	}
}

// VersionsQuery requests one page of a bucket's versions. The markers come from the previous page and are
// empty for the first page. Without a VersionMarker, the page begins after all versions of KeyMarker.
type VersionsQuery struct {
	Prefix, Delimiter        string
	KeyMarker, VersionMarker string
	Max                      int // maximum number of entries plus common prefixes, 1 to PageMax
	// ExactKey restricts the listing to the key that equals Prefix. A delete marker that it returns as the key's only
	// version hides no acknowledged one.
	ExactKey bool
	// ReportLost ends the page with an entry for a lost row instead of failing. The next page skips the older versions
	// of its key, one of which could otherwise appear to be current. Delimiter must be empty.
	ReportLost bool
}

// VersionsPage is one page of a version listing. Versions are ordered by key and then newest first; common
// prefixes are in ascending order. A truncated page may be empty; its markers then name the end of the scan.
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
	lost   bool
	order  model.VersionOrder // listed in descending order
	model.Version
}

func (v listedVersion) compare(b listedVersion) int {
	return cmp.Or(strings.Compare(v.key, b.key), bytes.Compare(b.order[:], v.order[:]))
}

// versionsEnd is the position up to which a scan of versions is complete.
type versionsEnd struct {
	key    string
	prefix bool               // key is a common prefix, and all keys under it are covered
	order  model.VersionOrder // the oldest covered version of key; zero if all are covered
}

// covers reports whether v is listed at or before the position.
func (e *versionsEnd) covers(v listedVersion) bool {
	return (v.prefix && v.key == e.key) || v.compare(listedVersion{key: e.key, order: e.order}) <= 0
}

// sortKeyLimit returns the lowest sort key that follows all version rows of the position's key or prefix.
func (e *versionsEnd) sortKeyLimit() []byte {
	if e.prefix {
		return kv.PrefixEnd(model.EscapePrefix(e.key))
	}
	return kv.PrefixEnd(model.EscapeKey(Key(e.key)))
}

// noLatestSuffix ends a version marker if the listing has passed only deleted versions of the marker's key. The next
// version is then reported as the latest one. A version that is written meanwhile sorts before the marker and is not
// listed, so comparing with the current version instead would show the key without any latest version.
const noLatestSuffix = ".first"

// mayHaveListed reports whether an earlier page may have contained a version of a key.
func (q VersionsQuery) mayHaveListed(key string) bool {
	return key == q.KeyMarker && !strings.HasSuffix(q.VersionMarker, noLatestSuffix)
}

// markers returns the markers of an empty page that ends at the position.
func (e *versionsEnd) markers(q VersionsQuery) (key, version string) {
	if e.prefix {
		return e.key, ""
	}
	if e.order != (model.VersionOrder{}) {
		version = base64.RawURLEncoding.EncodeToString(e.order[:])
		if !q.mayHaveListed(e.key) {
			version += noLatestSuffix
		}
	}
	return markerAtDeadKey(e.key, q.Prefix, q.Delimiter), version
}

// ListVersions returns one page of a bucket's versions and delete markers.
//
// Errors: ErrBadVersion for an invalid version marker; *quorum.Error.
// Cost: 1 round trip if the replicas have converged.
func (l Lister) ListVersions(ctx context.Context, b bucket.BucketID, q VersionsQuery) (VersionsPage, error) {
	if q.Max == 0 {
		return VersionsPage{}, nil
	}
	if !utf8.ValidString(q.Delimiter) {
		q.Delimiter = "" // invalid UTF-8 matches no key, but could match an escape sequence
	}

	budget := l.s.tables.NewScanBudget()
	var page VersionsPage
	for isRepeated := false; ; isRepeated = true {
		var next VersionsPage
		completed, err := budget.RunRound(ctx, isRepeated, func(ctx context.Context) (err error) {
			next, err = l.scanVersions(ctx, b, q, budget)
			return err
		})
		if !completed {
			return page, err
		}
		page = next
		if !page.Truncated || len(page.Versions)+len(page.Prefixes) > 0 {
			return page, nil
		}
		q.KeyMarker, q.VersionMarker = page.NextKey, page.NextVersion
	}
}

// listVersionsAtLeast follows short and empty pages until it has n versions or the listing ends. q must not have
// a delimiter.
func (l Lister) listVersionsAtLeast(ctx context.Context, b bucket.BucketID, q VersionsQuery, n int) (
	all []VersionEntry, truncated bool, err error) {
	for {
		page, err := l.ListVersions(ctx, b, q)
		all = append(all, page.Versions...)
		if err != nil || !page.Truncated || len(all) >= n {
			return all, page.Truncated, err
		}
		q.KeyMarker, q.VersionMarker = page.NextKey, page.NextVersion
	}
}

// scanVersions returns a page of versions, which may be empty.
func (l Lister) scanVersions(ctx context.Context, b bucket.BucketID, q VersionsQuery,
	budget *table.ScanBudget) (VersionsPage, error) {
	from, withinKey, err := q.resumePoint()
	if err != nil {
		return VersionsPage{}, err
	}
	req := table.ListRequest{
		Subject:   "versions",
		PK:        model.PartitionKeyOf(b),
		Prefix:    model.EscapePrefix(q.Prefix),
		Delimiter: model.EscapePrefix(q.Delimiter),
		From:      from,
		Budget:    budget,
		// One extra, since a null version is stored first but may belong on another page.
		Max:           q.Max + 1,
		WithOriginals: true,
	}
	if q.ExactKey {
		req.Prefix = model.EscapeKey(Key(q.Prefix))
	}

	var start versionsStart
	var stored []listedVersion
	var end *versionsEnd
	list := func(ctx context.Context, from table.ListPosition) (err error) {
		req.From = from
		stored, end, err = l.listStoredVersions(ctx, b, req, q.ReportLost)
		return err
	}
	if withinKey {
		start, err = l.listWithinKey(ctx, b, q, from, list)
	} else {
		err = list(ctx, from)
	}
	if err != nil {
		return VersionsPage{}, err
	}

	all := slices.Concat(start.null, stored)
	slices.SortFunc(all, listedVersion.compare)
	all = slices.CompactFunc(all, func(a, b listedVersion) bool { return a.compare(b) == 0 })
	if end != nil {
		all = slices.DeleteFunc(all, func(v listedVersion) bool { return !end.covers(v) })
	}
	return q.buildPage(all, end, start.current), nil
}

// buildPage builds a page from sorted versions. The input is complete up to end, or entirely if end is nil.
// current is versionsStart.current.
func (q VersionsQuery) buildPage(all []listedVersion, end *versionsEnd, current string) (page VersionsPage) {
	if end != nil {
		page.Truncated = true
		page.NextKey, page.NextVersion = end.markers(q)
	}
	if len(all) > q.Max {
		all, page.Truncated = all[:q.Max], true
	}

	prevKey := ""
	for _, v := range all {
		if v.lost {
			lost := VersionEntry{ListEntry: ListEntry{Key: Key(v.key)}, Lost: true}
			return VersionsPage{Versions: append(page.Versions, lost), Truncated: true, NextKey: v.key}
		}
		page.NextKey, page.NextVersion = v.key, v.S3VersionID()
		if v.prefix {
			page.Prefixes = append(page.Prefixes, v.key)
			continue
		}
		latest := v.key != prevKey && (!q.mayHaveListed(v.key) || v.S3VersionID() == current)
		entry := versionEntryOf(Key(v.key), v.Version)
		entry.Latest = latest
		page.Versions = append(page.Versions, entry)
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

// resumePoint returns the position that follows the query's markers, whether or not the version that they name still
// exists. If withinKey is set, the page may continue the versions of the marker key; see listWithinKey.
func (q VersionsQuery) resumePoint() (from table.ListPosition, withinKey bool, err error) {
	after, inFolder := parseMarker(q.KeyMarker, q.Prefix, q.Delimiter)
	var sort []byte
	if q.VersionMarker != "" {
		sort, err = model.VersionSortKey(Key(after), strings.TrimSuffix(q.VersionMarker, noLatestSuffix))
		if err != nil {
			return from, false, err
		}
	}
	if sort == nil || inFolder || !strings.HasPrefix(q.KeyMarker, q.Prefix) {
		from, err = uploadsResumePoint(q.KeyMarker, "", q.Prefix, q.Delimiter)
		return from, false, err
	}
	// Inside a common prefix, the marker has a suffix, and versions are not listed individually.
	return table.AfterKey(sort), after == q.KeyMarker, nil
}

// listWithinKey calls list with the position at which a page continues the versions of the marker key, whose row
// precedes from. The listing runs concurrently with the reads of findVersionsStart.
//
// Only the position of the marker "null" depends on those reads. The nearest replica predicts it, and the listing is
// repeated if the quorum disagrees.
func (l Lister) listWithinKey(ctx context.Context, b bucket.BucketID, q VersionsQuery, from table.ListPosition,
	list func(context.Context, table.ListPosition) error) (start versionsStart, err error) {
	marker, _ := from.After()
	if q.VersionMarker == NullVersion {
		if guess, err := l.s.atLevel(table.Eventual).Lister().findVersionsStart(ctx, b, q, marker); err == nil {
			from = guess.from
		}
	}
	err = l.s.inParallel(ctx, func(ctx context.Context) (err error) {
		start, err = l.findVersionsStart(ctx, b, q, marker)
		return err
	}, func(ctx context.Context) error { return list(ctx, from) })
	if err != nil {
		return start, err
	}
	if !bytes.Equal(start.from.Encode(), from.Encode()) {
		return start, list(ctx, start.from)
	}
	return start, nil
}

// findVersionsStart returns the beginning of the page that follows the version at a sort key of the marker key.
func (l Lister) findVersionsStart(ctx context.Context, b bucket.BucketID, q VersionsQuery, sort []byte) (
	start versionsStart, err error) {
	k := Key(q.KeyMarker)
	var null, current model.Version
	read := func(name string, into *model.Version) func(context.Context) error {
		return func(ctx context.Context) error {
			v, err := l.s.readMetadata(ctx, b, k, name)
			if err != nil {
				return err
			}
			*into = v
			if v.Pending {
				return l.s.reconcileForRead(ctx, b, k, v)
			}
			return nil
		}
	}

	if err := l.s.inParallel(ctx, read(NullVersion, &null), read("", &current)); err != nil {
		return start, err
	}
	if null.Pending { // reconciling it may have changed the object row
		if err := read("", &current)(ctx); err != nil {
			return start, err
		}
	}

	nullSort := null.OrderKey().SortKey(k)
	switch {
	case q.VersionMarker == NullVersion && null.State != 0: // a deleted version keeps its position
		sort = nullSort
	case null.IsListable() && bytes.Compare(nullSort, sort) > 0:
		start.null = []listedVersion{{key: q.KeyMarker, order: null.OrderKey(), Version: null}}
	}
	start.from, start.current = table.AfterKey(sort), current.RowVersionID()
	return start, nil
}

// listStoredVersions lists the versions that have their own version rows, and the objects that predate versioning.
// The result is complete up to end, or entirely if end is nil.
func (l Lister) listStoredVersions(ctx context.Context, b bucket.BucketID, req table.ListRequest, reportLost bool) (
	all []listedVersion, end *versionsEnd, err error) {
	res, err := l.listDespiteLoss(ctx, l.s.rows.Versions, req, reportLost,
		func(req table.ListRequest) (rowPage, error) { return l.listVersionRows(ctx, b, req) })
	if err != nil {
		return nil, nil, err
	}
	for _, item := range res.Items {
		if item.Prefix {
			all = append(all, listedVersion{key: model.UnescapePrefix(item.Sort), prefix: true})
			continue
		}
		if item.Lost {
			lost := lostVersionOf(model.ObjectKeyOf(item.Sort))
			if order, ok := model.VersionOrderOf(item.Sort); ok {
				lost.order = order
			}
			all = append(all, lost)
			continue
		}
		v := item.Value.Winner
		if v.Versioning == bucket.Unversioned {
			v = v.AsNullVersion()
		}
		all = append(all, listedVersion{key: string(model.ObjectKeyOf(item.Sort)), order: v.OrderKey(), Version: v})
	}
	if !res.More {
		return all, nil, nil
	}

	sort, prefix := res.Next.After()
	if prefix {
		return all, &versionsEnd{key: model.UnescapePrefix(sort), prefix: true}, nil
	}
	end = &versionsEnd{key: string(model.ObjectKeyOf(sort))}
	if order, ok := model.VersionOrderOf(sort); ok {
		end.order = order
		return all, end, nil
	}

	// The scan ended at the row of a null version, which is no position in the listing, because newer versions of
	// the key may follow it. If the page is full without that key, it ends at the previous one. Otherwise the key's
	// other rows are needed. They include no null version, so this recurses only once.
	if n := len(all); n == req.Max {
		return all, &versionsEnd{key: all[n-2].key, prefix: all[n-2].prefix}, nil
	}
	req.From, req.End = res.Next, end.sortKeyLimit()
	rest, restEnd, err := l.listStoredVersions(ctx, b, req, reportLost)
	return append(all, rest...), cmp.Or(restEnd, end), err
}

// listVersionRows lists version rows. It finishes any pending deletions in the scanned range, since the page
// reveals them.
func (l Lister) listVersionRows(ctx context.Context, b bucket.BucketID, q table.ListRequest) (
	table.ListResult[model.ObjectRow], error) {
	res, err := listRows(ctx, l, l.s.rows.Versions, l.s.rows.Versions.Decode, q)
	var keys []Key
	deleted := map[Key][]model.VersionOrder{}
	for _, sort := range res.Unfinished {
		k := model.ObjectKeyOf(sort)
		order, _ := model.VersionOrderOf(sort)
		keys, deleted[k] = append(keys, k), append(deleted[k], order)
	}
	keys = slices.Compact(keys)
	if err != nil || len(keys) == 0 {
		return res, err
	}
	return res, rt.Each(ctx, l.s.env, "finish deletion", versionDeletesMax, len(keys),
		func(ctx context.Context, i int) error {
			return l.s.reconcileChangesForRead(ctx, b, keys[i], model.Version{}, deleted[keys[i]]...)
		})
}

// VersionRank returns a string that sorts the versions of a key from oldest to newest, given a version's ID. It returns
// "" for the null version, whose ID does not reveal its age, and for an invalid ID.
func VersionRank(id string) string {
	raw, err := base64.RawURLEncoding.DecodeString(id)
	if err != nil || (len(raw) != model.BallotOrderLen && len(raw) != 2*model.BallotOrderLen) {
		return ""
	}
	return string(raw)
}

// ListVersionedKeys returns the keys in one page of the versions and delete markers that follow the key after, in
// order. The page is empty only if more is false.
//
// Errors: *quorum.Error.
func (l Lister) ListVersionedKeys(ctx context.Context, b bucket.BucketID, after Key) (keys []model.SizedKey,
	more bool, err error) {
	q := VersionsQuery{KeyMarker: string(after), Max: l.s.env.BatchLimit("object: versioned keys per page", PageMax)}
	versions, more, err := l.listVersionsAtLeast(ctx, b, q, 1)
	for _, v := range versions {
		if len(keys) == 0 || keys[len(keys)-1].Key != v.Key {
			keys = append(keys, model.SizedKey{Key: v.Key})
		}
		keys[len(keys)-1].Size += v.Size
	}
	return keys, more, err
}

type rowPage = table.ListResult[model.ObjectRow]

// listDespiteLoss returns list(q), with an item for a lost row if reportLost is set.
func (l Lister) listDespiteLoss(ctx context.Context, tab replica.Table[model.ObjectRow], q table.ListRequest,
	reportLost bool, list func(table.ListRequest) (rowPage, error)) (rowPage, error) {
	if !reportLost {
		return list(q)
	}
	return table.ListUpToLostRow(ctx, l.s.tables, tab, q, list)
}

// lostVersionOf returns the entry for a lost row of unknown age, which precedes all versions of its key.
func lostVersionOf(k Key) listedVersion {
	newest := model.VersionOrder(bytes.Repeat([]byte{0xff}, len(model.VersionOrder{})))
	return listedVersion{key: string(k), lost: true, order: newest}
}
