package replication

import (
	"cmp"
	"context"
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
}

func (c *bucketReplicator) newSourceVersionList(key object.Key) *sourceVersionList {
	return &sourceVersionList{c: c, key: key}
}

// readPage appends the next page of the key's versions, which may be empty.
func (h *sourceVersionList) readPage(ctx context.Context) error {
	h.next.Prefix, h.next.ExactKey, h.next.Max = string(h.key), true, object.PageMax
	page, err := h.c.w.Objects.ListVersions(ctx, h.c.id, h.next)
	if err != nil {
		return err
	}
	for _, v := range page.Versions {
		h.versions = append(h.versions, sourceVersion{v.Version, v.ID, v.Size, v.Marker})
		h.reached = cmp.Or(object.VersionRank(v.Version), h.reached)
	}
	h.complete = !page.Truncated
	h.next.KeyMarker, h.next.VersionMarker = page.NextKey, page.NextVersion
	return nil
}

// readAll reads the remaining pages.
func (h *sourceVersionList) readAll(ctx context.Context) error {
	for !h.complete {
		if err := h.readPage(ctx); err != nil {
			return err
		}
	}
	return nil
}

// covers reports whether the list has been read up to the place of a version.
func (h *sourceVersionList) covers(sourceID string) bool {
	return h.complete || h.reached != "" && h.reached <= object.VersionRank(sourceID)
}

// indexOf returns the index, at or after from, of the version whose sourceVersionID is sourceID, or -1.
func (h *sourceVersionList) indexOf(sourceID string, from int) int {
	for i, v := range h.versions[from:] {
		if !v.Marker && sourceVersionID(v.Version, v.ID) == sourceID {
			return from + i
		}
	}
	return -1
}

// findVersion is like indexOf, but extends the window as far as necessary.
func (h *sourceVersionList) findVersion(ctx context.Context, sourceID string) (int, error) {
	for from := 0; ; {
		if i := h.indexOf(sourceID, from); i >= 0 || h.covers(sourceID) {
			return i, nil
		}
		// Only the end of the list would show that a null version, which has no rank, is gone.
		if from = len(h.versions); from > 0 && strings.HasPrefix(sourceID, object.NullVersion+".") {
			if _, found, err := h.readVersion(ctx, sourceID); !found {
				return -1, err
			}
		}
		if err := h.readPage(ctx); err != nil {
			return -1, err
		}
	}
}

// hasVersion reports whether a version is in the window or exists beyond it. It does not extend the window.
func (h *sourceVersionList) hasVersion(ctx context.Context, sourceID string) (bool, error) {
	if h.covers(sourceID) {
		return h.indexOf(sourceID, 0) >= 0, nil
	}
	_, found, err := h.readVersion(ctx, sourceID)
	return found, err
}

// advancePast makes the window begin after a version that findVersion or hasVersion has found.
func (h *sourceVersionList) advancePast(sourceID string) {
	if i := h.indexOf(sourceID, 0); i >= 0 {
		h.versions = h.versions[i+1:]
		return
	}
	h.versions, h.reached = nil, object.VersionRank(sourceID)
	h.next.KeyMarker, h.next.VersionMarker = string(h.key), sourceID
}

// readVersion returns the metadata of a source version. found is false if it has been deleted, or was the
// null version and has been replaced.
func (h *sourceVersionList) readVersion(ctx context.Context, sourceID string) (info object.Info, found bool,
	err error) {
	name, _, _ := strings.Cut(sourceID, ".")
	info, err = h.c.w.Objects.Head(ctx, h.c.id, h.key, name)
	if isVersionGone(err) {
		return info, false, nil
	}
	return info, err == nil && sourceVersionID(name, info.Version) == sourceID, err
}
