package replication

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
)

// sourceVersion is the part of a listed version that replication needs. It is small, because all versions of a key
// may be in memory at once.
type sourceVersion struct {
	Version string
	ID      object.VersionID
	Size    int64
	Marker  bool
}

// sourceVersionList is the list of a key's versions in the source bucket, newest first. It is read lazily, page
// by page.
type sourceVersionList struct {
	c        *bucketReplicator
	key      object.Key
	versions []sourceVersion
	indexes  map[string]int // of the versions, by client-visible ID
	next     object.VersionsQuery
	complete bool
}

func (c *bucketReplicator) newSourceVersionList(key object.Key) *sourceVersionList {
	return &sourceVersionList{c: c, key: key, indexes: map[string]int{}}
}

// readPage appends the next page of the key's versions, which may be empty.
func (h *sourceVersionList) readPage(ctx context.Context) error {
	h.next.Prefix, h.next.ExactKey, h.next.Max = string(h.key), true, object.PageMax
	page, err := h.c.w.Objects.ListVersions(ctx, h.c.id, h.next)
	if err != nil {
		return err
	}
	for _, v := range page.Versions {
		h.indexes[v.Version] = len(h.versions)
		h.versions = append(h.versions, sourceVersion{v.Version, v.ID, v.Size, v.Marker})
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

// findVersion returns the index, at or after from, of the version whose sourceVersionID is sourceID, or -1 if
// there is none.
func (h *sourceVersionList) findVersion(ctx context.Context, sourceID string, from int) (int, error) {
	name, _, _ := strings.Cut(sourceID, ".")
	for {
		if i, ok := h.indexes[name]; ok && i >= from {
			if v := h.versions[i]; !v.Marker && sourceVersionID(v.Version, v.ID) == sourceID {
				return i, nil
			}
		}
		if h.complete {
			return -1, nil
		}
		if err := h.readPage(ctx); err != nil {
			return -1, err
		}
	}
}

// remoteVersion is a version or delete marker at the destination.
type remoteVersion struct {
	id     string
	header http.Header // nil for a delete marker
	size   int64
}

// versionReconciler compares a key's versions at the destination with its versions in the source bucket.
//
// Most destination versions record their source version. Delete markers, and versions whose metadata has no room
// for that record, are anonymous: they are matched by their position between the others and by their content.
type versionReconciler struct {
	c      *bucketReplicator
	dest   *destination
	key    string // key at the destination
	source *sourceVersionList
	// changed holds the IDs of source versions that were deleted, replaced or amended and have not yet been found
	// at the destination.
	changed map[string]bool
	// deleted is set if a change may have removed a version. Without that evidence, a destination version that
	// the source lacks is kept: it may be the last copy of an object whose source was lost.
	deleted  bool
	fullScan bool // compare every destination version instead of stopping early
	// last is the source index of the latest match, or -1 before the first.
	last int
	// anonymous holds the destination's anonymous versions since the latest match, newest first.
	anonymous []remoteVersion
	// missing holds the source versions that are newer than all that the destination has, newest first.
	missing []sourceVersion
	// refused is the first change of an existing version that the destination has refused. It does not keep newer
	// versions from being replicated.
	refused error
}

// syncVersions replicates a key's missing versions, oldest first. It first applies deletions and metadata
// changes to the versions that the destination already has.
func (c *bucketReplicator) syncVersions(ctx context.Context, dest *destination, it keyChanges) error {
	s := &versionReconciler{c: c, dest: dest, key: dest.target.Prefix + string(it.key),
		source: c.newSourceVersionList(it.key), changed: map[string]bool{}, last: -1}
	for _, change := range it.changes {
		if change.Kind == object.BackfillKey {
			s.fullScan = true
			continue
		}
		name := cmp.Or(change.Version, object.NullVersion)
		// Every write of the null version replaces the previous one.
		removes := change.Kind == object.VersionDeleted ||
			name == object.NullVersion && change.Kind != object.MetadataChanged
		if removes = removes && dest.target.Deletions; removes || change.Kind == object.MetadataChanged {
			s.changed[name] = true
		}
		s.deleted = s.deleted || removes
	}
	if err := s.scanDestination(ctx); err != nil {
		return err
	}
	for _, v := range slices.Backward(s.missing) {
		if err := s.replicateVersion(ctx, v); err != nil {
			return err
		}
	}
	return s.refused
}

// deferRefusal records a permanent error in s.refused, and returns any other error.
func (s *versionReconciler) deferRefusal(err error) error {
	if !s3client.IsPermanentError(err) {
		return err
	}
	s.refused = cmp.Or(s.refused, err)
	return nil
}

// scanDestination scans the destination's versions, newest first, until it has found the newest replicated
// version and all changed versions.
func (s *versionReconciler) scanDestination(ctx context.Context) error {
	for after, id := "", ""; ; {
		page, err := s.dest.ListVersions(ctx, s.key, after, id)
		if err != nil {
			return err
		}
		for _, v := range page.Versions {
			switch {
			case v.Key != s.key: // a longer key with the same prefix
			case s.last >= 0 && len(s.changed) == 0 && !s.fullScan:
				return nil
			case v.IsDeleteMarker():
				s.anonymous = append(s.anonymous, remoteVersion{id: v.VersionId})
			default:
				if err := s.matchVersion(ctx, v.VersionId); err != nil {
					return err
				}
			}
		}
		if after, id = page.NextKey, page.NextVersion; after != s.key {
			break
		}
	}
	if err := s.source.readAll(ctx); err != nil {
		return err
	}
	return s.matchAnonymous(ctx, len(s.source.versions))
}

// matchVersion matches one destination version, which is not a delete marker, with its source version, and
// applies any pending change to it.
func (s *versionReconciler) matchVersion(ctx context.Context, id string) error {
	h, size, err := s.dest.Head(ctx, s.key, id)
	if err != nil {
		return err
	}
	v, sourceID := remoteVersion{id, h, size}, h.Get(headerSourceVersion)
	if sourceID == "" {
		if !hasRoomForSourceVersion(h) {
			s.anonymous = append(s.anonymous, v)
		}
		return nil
	}
	at, err := s.source.findVersion(ctx, sourceID, s.last+1)
	if err != nil {
		return err
	}
	if name, _, _ := strings.Cut(sourceID, "."); s.changed[name] || s.fullScan && at >= 0 {
		delete(s.changed, name)
		if err := s.deferRefusal(s.applyVersionChange(ctx, v, sourceID)); err != nil {
			return err
		}
	}
	if at < 0 {
		return nil
	}
	return s.matchAnonymous(ctx, at)
}

// matchAnonymous aligns the anonymous destination versions, oldest first, with the source versions between the
// latest match and the next, at source index at. A destination version without a counterpart was deleted at the
// source. Before the first match, the source versions that remain are the ones to replicate.
func (s *versionReconciler) matchAnonymous(ctx context.Context, at int) error {
	between, newest := s.source.versions[s.last+1:at], s.last < 0
	for _, v := range slices.Backward(s.anonymous) {
		i, info, err := s.findCounterpart(ctx, v, between, newest)
		switch {
		case err != nil:
		case i >= 0:
			if between = between[:i]; info != nil && (s.fullScan || len(s.changed) > 0) {
				err = s.c.syncMetadata(ctx, s.dest, info, v.id, v.header)
			}
		case s.deleted || v.header == nil && s.dest.target.Deletions:
			err = s.dest.Delete(ctx, s.key, v.id)
		}
		if err := s.deferRefusal(err); err != nil {
			return err
		}
	}
	if newest {
		s.missing = between
	}
	s.last, s.anonymous = at, nil
	return nil
}

// findCounterpart returns the index of the oldest candidate that an anonymous destination version equals, or -1,
// and its metadata unless it is a delete marker. With adjacent, it does not skip a candidate that the destination
// should have, because that one would then never be replicated.
func (s *versionReconciler) findCounterpart(ctx context.Context, v remoteVersion, candidates []sourceVersion,
	adjacent bool) (int, *object.Info, error) {
	for i, c := range slices.Backward(candidates) {
		switch {
		case c.Marker && v.header == nil:
			return i, nil, nil
		case !c.Marker && v.header != nil && c.Size == v.size:
			info, found, err := s.readSourceVersion(ctx, sourceVersionID(c.Version, c.ID))
			if err != nil {
				return -1, nil, err
			}
			sameContent := hasSameContent(&info, v.header, v.size) || s3client.HasOpaqueETag(v.header)
			if found && sameContent && hasSameHeaders(&info, v.header) {
				return i, &info, nil
			}
		}
		if adjacent && (!c.Marker || s.dest.target.Deletions) {
			break
		}
	}
	return -1, nil, nil
}

// readSourceVersion returns the metadata of a source version. found is false if it has been deleted, or was the
// null version and has been replaced.
func (s *versionReconciler) readSourceVersion(ctx context.Context, sourceID string) (info object.Info, found bool,
	err error) {
	name, _, _ := strings.Cut(sourceID, ".")
	info, err = s.c.w.Objects.Head(ctx, s.c.id, s.source.key, name)
	if isVersionGone(err) {
		return info, false, nil
	}
	return info, err == nil && sourceVersionID(name, info.Version) == sourceID, err
}

// isVersionGone reports whether reading a source version failed because it no longer has content.
func isVersionGone(err error) bool {
	return errors.Is(err, object.ErrNoSuchVersion) || errors.Is(err, object.ErrDeleteMarker)
}

// applyVersionChange deletes or amends a destination version to match the current state of its source version.
func (s *versionReconciler) applyVersionChange(ctx context.Context, v remoteVersion, sourceID string) error {
	info, found, err := s.readSourceVersion(ctx, sourceID)
	switch {
	case err != nil:
		return err
	case found:
		return s.c.syncMetadata(ctx, s.dest, &info, v.id, v.header)
	case !s.deleted:
		return nil
	case v.header.Get(headerHold) == "ON" && s.dest.locks: // the source released its hold before the deletion
		if err := s.dest.SetLegalHold(ctx, s.key, v.id, false); err != nil {
			return err
		}
	}
	return s.dest.Delete(ctx, s.key, v.id)
}

// replicatedFrom returns the source version ID recorded in an object that was itself created by replication,
// or "" for any other object.
func replicatedFrom(info *object.Info) string {
	for _, h := range info.Headers {
		if strings.EqualFold(h.Name, headerSourceVersion) {
			return h.Value
		}
	}
	return ""
}

// replicateVersion replicates one version or delete marker.
func (s *versionReconciler) replicateVersion(ctx context.Context, v sourceVersion) error {
	if v.Marker {
		if !s.dest.target.Deletions {
			return nil
		}
		return s.dest.Delete(ctx, s.key, "")
	}
	o, err := s.c.w.Objects.Get(ctx, s.c.id, s.source.key, object.GetOptions{Version: v.Version})
	if isVersionGone(err) {
		return nil // a later change reports the deletion
	} else if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	if of := replicatedFrom(&info); of != "" && !s.dest.plain {
		// The version was itself replicated. With two-way replication, the destination may hold its original.
		name, _, _ := strings.Cut(of, ".")
		h, size, err := s.dest.Head(ctx, s.key, name)
		if err == nil && matchesSource(&info, h, size) {
			return nil
		} else if err != nil && !s3client.IsPermanentError(err) {
			return err
		}
	}
	return s.c.putObject(ctx, s.dest, o)
}
