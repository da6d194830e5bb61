package replication

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
)

// versionsMax is the maximum number of source versions read for one key.
const versionsMax = 100_000

var errTooManyVersions = errors.New("the key has more than 100,000 versions that have not been replicated")

// sourceVersionList is the list of a key's versions in the source bucket, newest first. It is read lazily, page
// by page.
type sourceVersionList struct {
	c        *bucketReplicator
	key      object.Key
	versions []object.VersionEntry
	next     object.VersionsQuery
	complete bool
}

// readPage appends the next page of the key's versions.
func (h *sourceVersionList) readPage(ctx context.Context) error {
	if len(h.versions) >= versionsMax {
		return errTooManyVersions
	}
	h.next.Prefix, h.next.Max = string(h.key), object.PageMax
	page, err := h.c.w.Objects.ListVersions(ctx, h.c.id, h.next)
	if err != nil {
		return err
	}
	for _, v := range page.Versions {
		if h.complete = v.Key != h.key; h.complete { // the listing has reached a longer key with the same prefix
			return nil
		}
		h.versions = append(h.versions, v)
	}
	h.complete = !page.Truncated
	h.next.KeyMarker, h.next.VersionMarker = page.NextKey, page.NextVersion
	return nil
}

// findVersion returns the index, at or after from, of the version whose sourceVersionID is sourceID, or -1 if
// there is none.
func (h *sourceVersionList) findVersion(ctx context.Context, sourceID string, from int) (int, error) {
	for {
		for i := from; i < len(h.versions); i++ {
			if v := h.versions[i]; !v.Marker && sourceVersionID(v.Version, v.ID) == sourceID {
				return i, nil
			}
		}
		if from = len(h.versions); h.complete {
			return -1, nil
		}
		if err := h.readPage(ctx); err != nil {
			return -1, err
		}
	}
}

// versionReconciler compares a key's versions at the destination with its versions in the source bucket.
type versionReconciler struct {
	c      *bucketReplicator
	dest   *destination
	key    string // key at the destination
	source *sourceVersionList
	// changed holds the IDs of source versions that were deleted or amended and have not yet been found at
	// the destination.
	changed  map[string]bool
	fullScan bool // examine every destination version instead of stopping early
	// newest is the source index of the newest version that exists at the destination, and last is the source
	// index of the latest match. Both are -1 before the first match.
	newest, last int
	// markers holds the destination's delete markers seen since the latest match.
	markers []string
}

// syncVersions replicates a key's missing versions, oldest first. It first applies deletions and metadata
// changes to the versions that the destination already has.
func (c *bucketReplicator) syncVersions(ctx context.Context, dest *destination, it keyChanges) error {
	s := &versionReconciler{c: c, dest: dest, key: dest.target.Prefix + string(it.key), source: &sourceVersionList{c: c,
		key: it.key},
		changed: map[string]bool{}, newest: -1, last: -1}
	for _, change := range it.changes {
		if change.Kind == object.MetadataChanged || change.Kind == object.VersionDeleted && dest.target.Deletions {
			s.changed[change.Version] = true
		}
		s.fullScan = s.fullScan || change.Kind == object.BackfillKey
	}
	missing, err := s.findMissingVersions(ctx)
	if err != nil {
		return err
	}
	for _, v := range slices.Backward(missing) {
		if err := s.replicateVersion(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

// findMissingVersions scans the destination's versions, newest first, until it has found the newest replicated
// version and all changed versions. It returns the source versions that the destination lacks.
func (s *versionReconciler) findMissingVersions(ctx context.Context) (missing []object.VersionEntry, err error) {
	for after, id := "", ""; ; {
		page, err := s.dest.ListVersions(ctx, s.key, after, id)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if v.Key != s.key {
				page.NextKey = "" // the listing has reached a longer key with the same prefix
				break
			}
			if s.newest >= 0 && len(s.changed) == 0 && !s.fullScan {
				return missing, nil
			}
			if v.IsDeleteMarker() {
				s.markers = append(s.markers, v.VersionId)
			} else if missing, err = s.matchVersion(ctx, v.VersionId, missing); err != nil {
				return nil, err
			}
		}
		if after, id = page.NextKey, page.NextVersion; after == "" {
			break
		}
	}
	for !s.source.complete {
		if err := s.source.readPage(ctx); err != nil {
			return nil, err
		}
	}
	return s.reconcileUnmatchedVersions(ctx, len(s.source.versions), missing)
}

// matchVersion matches one destination version, which is not a delete marker, with its source version, and
// applies any pending change to it.
func (s *versionReconciler) matchVersion(ctx context.Context, id string,
	missing []object.VersionEntry) ([]object.VersionEntry, error) {
	h, _, err := s.dest.Head(ctx, s.key, id)
	sourceID := h.Get(headerSourceVersion)
	if err != nil || sourceID == "" {
		return missing, err
	}
	if name, _, _ := strings.Cut(sourceID, "."); s.changed[name] {
		delete(s.changed, name)
		if err := s.applyVersionChange(ctx, id, sourceID, h); err != nil {
			return missing, err
		}
	}
	at, err := s.source.findVersion(ctx, sourceID, s.last+1)
	if at < 0 || err != nil {
		return missing, err
	}
	return s.reconcileUnmatchedVersions(ctx, at, missing)
}

// reconcileUnmatchedVersions handles the source versions between the last one found at the destination and
// the next, at source index at. Before the first match, they are the versions to replicate. Delete markers
// carry no metadata, so they are compared by count: any surplus at the destination was deleted at the source.
func (s *versionReconciler) reconcileUnmatchedVersions(ctx context.Context, at int,
	missing []object.VersionEntry) ([]object.VersionEntry, error) {
	between, extra := s.source.versions[s.last+1:at], len(s.markers)
	if s.newest < 0 {
		// These versions are missing at the destination, except for delete markers at the oldest end that it
		// already has.
		missing = between
		for extra > 0 && len(missing) > 0 && missing[len(missing)-1].Marker {
			missing, extra = missing[:len(missing)-1], extra-1
		}
		s.newest = at
	} else {
		for _, v := range between {
			if v.Marker {
				extra--
			}
		}
	}
	gone := s.markers[:max(extra, 0)]
	s.last, s.markers = at, nil
	for _, id := range gone {
		if s.dest.target.Deletions {
			if err := s.dest.Delete(ctx, s.key, id); err != nil {
				return missing, err
			}
		}
	}
	return missing, nil
}

// applyVersionChange deletes or amends a destination version to match the current state of its source
// version. h holds the destination version's headers.
func (s *versionReconciler) applyVersionChange(ctx context.Context, id, sourceID string, h http.Header) error {
	name, _, _ := strings.Cut(sourceID, ".")
	info, err := s.c.w.Objects.Head(ctx, s.c.id, s.source.key, name)
	gone := errors.Is(err, object.ErrNoSuchVersion) ||
		// a newer null version has replaced it
		err == nil && sourceVersionID(info.VersionName, info.Version) != sourceID
	switch {
	case gone && s.dest.target.Deletions:
		return s.dest.Delete(ctx, s.key, id)
	case gone:
		return nil
	case err != nil:
		return err
	}
	return s.c.syncMetadata(ctx, s.dest, &info, id, h, true)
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
func (s *versionReconciler) replicateVersion(ctx context.Context, v object.VersionEntry) error {
	if v.Marker {
		if !s.dest.target.Deletions {
			return nil
		}
		return s.dest.Delete(ctx, s.key, "")
	}
	o, err := s.c.w.Objects.Get(ctx, s.c.id, v.Key, object.GetOptions{Version: v.Version})
	if errors.Is(err, object.ErrNoSuchVersion) {
		return nil // a later change reports the deletion
	} else if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	if of := replicatedFrom(&info); of != "" {
		// The version was itself replicated. With two-way replication, the destination may hold its original.
		name, _, _ := strings.Cut(of, ".")
		h, size, err := s.dest.Head(ctx, s.key, name)
		if err == nil && matchesSource(&info, h, size) {
			return nil
		} else if err != nil && !s3client.IsPermanentError(err) {
			return err
		}
	}
	return s.c.putObject(ctx, s.dest, o, sourceVersionID(v.Version, v.ID))
}
