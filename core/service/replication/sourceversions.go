package replication

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"granary/core/store/object"
)

// sourceVersion is the part of a listed version that replication needs. It is small, because all versions of a key
// that the destination lacks are in memory at once.
type sourceVersion struct {
	Version string
	ID      object.VersionID
	Size    int64
	Marker  bool
	// Date is the modification date in Unix seconds, and Dated is set if the writer has specified it.
	Date  int64
	Dated bool
	// RestoredFrom is the ID of the write that the version had in a backup, or empty if it was not restored from one.
	RestoredFrom string
}

// sourceVersionList is a window on a key's versions in the source bucket, newest first. It grows page by page at its
// old end, and advancePast discards its new end.
type sourceVersionList struct {
	c        *bucketReplicator
	key      object.Key
	versions []sourceVersion
	reached  string // rank of the oldest version that has been read or passed; "" if there is none
	next     object.VersionsQuery
	complete bool
	// oldestWrite is when the oldest version that has been read was written, in Unix seconds, or 0 if there is none.
	oldestWrite int64
	// originals caches the version ID that each version records as its original, or "", by sourceVersionID.
	originals map[string]string
}

func (br *bucketReplicator) newSourceVersionList(key object.Key) *sourceVersionList {
	return &sourceVersionList{c: br, key: key, originals: map[string]string{}}
}

// readPage appends the next page of the key's versions, which may be empty.
func (l *sourceVersionList) readPage(ctx context.Context) error {
	l.next.Prefix, l.next.ExactKey = string(l.key), true
	l.next.Max = l.c.w.Env.BatchLimit("replication: versions per page", object.PageMax)
	page, err := l.c.w.Objects.Lister().ListVersions(ctx, l.c.id, l.next)
	if err != nil {
		return err
	}
	for _, v := range page.Versions {
		l.versions = append(l.versions, sourceVersion{
			Version:      v.Version,
			ID:           v.ID,
			Size:         v.Size,
			Marker:       v.Marker,
			Date:         v.Modified.Unix(),
			Dated:        !v.Modified.Equal(v.Written),
			RestoredFrom: formerVersionID(v),
		})
		l.reached = cmp.Or(object.VersionRank(v.Version), l.reached)
		l.oldestWrite = v.Written.Unix()
	}
	l.complete = !page.Truncated
	l.next.KeyMarker, l.next.VersionMarker = page.NextKey, page.NextVersion
	return nil
}

// readAll reads the remaining pages.
func (l *sourceVersionList) readAll(ctx context.Context) error {
	return l.readWrittenSince(ctx, math.MinInt64)
}

// readWrittenSince reads pages until it has all versions that were written at or after a time in Unix seconds.
func (l *sourceVersionList) readWrittenSince(ctx context.Context, since int64) error {
	for !l.complete && (l.oldestWrite == 0 || l.oldestWrite >= since) {
		if err := l.readPage(ctx); err != nil {
			return err
		}
	}
	return nil
}

// covers reports whether the list has been read up to the place of a version.
func (l *sourceVersionList) covers(sourceID string) bool {
	return l.complete || (l.reached != "" && l.reached <= object.VersionRank(sourceID))
}

// indexOf returns the index, at or after from, of the version whose sourceVersionID is sourceID, or -1.
func (l *sourceVersionList) indexOf(sourceID string, from int) int {
	for i, v := range l.versions[from:] {
		if !v.Marker && sourceVersionID(v.Version, v.ID) == sourceID {
			return from + i
		}
	}
	return -1
}

// findVersion is like indexOf, but extends the window as far as necessary.
func (l *sourceVersionList) findVersion(ctx context.Context, sourceID string) (int, error) {
	for from := 0; ; {
		if i := l.indexOf(sourceID, from); i >= 0 || l.covers(sourceID) {
			return i, nil
		}
		// Only the end of the list would show that a null version, which has no rank, is gone.
		from = len(l.versions)
		if from > 0 && strings.HasPrefix(sourceID, object.NullVersion+".") {
			if _, found, err := l.readVersion(ctx, sourceID); !found {
				return -1, err
			}
		}
		if err := l.readPage(ctx); err != nil {
			return -1, err
		}
	}
}

// findReplica returns the index of the version in the window that was replicated from the destination version with the
// given ID and size, or -1. Copies of that version record the same ID, so it returns the oldest.
func (l *sourceVersionList) findReplica(ctx context.Context, original string, size int64) (int, error) {
	for i, v := range slices.Backward(l.versions) {
		if v.Marker || v.Size != size {
			continue
		}
		id := sourceVersionID(v.Version, v.ID)
		if _, known := l.originals[id]; !known {
			info, _, err := l.readVersion(ctx, id)
			if err != nil {
				return -1, err
			}
			l.originals[id], _, _ = strings.Cut(replicatedFrom(&info), ".")
		}
		if l.originals[id] == original {
			return i, nil
		}
	}
	return -1, nil
}

// hasVersion reports whether a version is in the window or exists beyond it. It does not extend the window.
func (l *sourceVersionList) hasVersion(ctx context.Context, sourceID string) (bool, error) {
	if l.covers(sourceID) {
		return l.indexOf(sourceID, 0) >= 0, nil
	}
	_, found, err := l.readVersion(ctx, sourceID)
	return found, err
}

// advancePast makes the window begin after a version that findVersion or hasVersion has found.
func (l *sourceVersionList) advancePast(sourceID string) {
	if i := l.indexOf(sourceID, 0); i >= 0 {
		l.versions = l.versions[i+1:]
		return
	}
	l.versions, l.reached = nil, object.VersionRank(sourceID)
	l.next.KeyMarker, l.next.VersionMarker = string(l.key), sourceID
}

// readVersion returns the metadata of a source version. found is false if it has been deleted, or was the
// null version and has been replaced.
func (l *sourceVersionList) readVersion(ctx context.Context, sourceID string) (info object.Info, found bool,
	err error) {
	name, _, _ := strings.Cut(sourceID, ".")
	info, err = l.c.w.Objects.Head(ctx, l.c.id, l.key, name)
	if isVersionGone(err) {
		return info, false, nil
	}
	return info, err == nil && sourceVersionID(name, info.Version) == sourceID, err
}
