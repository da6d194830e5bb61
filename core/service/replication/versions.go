package replication

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
	"granary/core/store/object/model"
)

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
	// targets holds the IDs in changed, other than that of the null version, newest first. See nextTarget.
	targets []string
	since   time.Time // time of the oldest change
	// matched is set once a destination version has been matched with an existing source version, and rank is the
	// object.VersionRank of the latest match that has one. The source list begins after the latest match.
	matched bool
	rank    string
	// heads caches the versions of the current page of the destination, by their ID there.
	heads map[string]remoteVersion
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
		source: c.newSourceVersionList(it.key), changed: map[string]bool{}, since: it.changes[0].At}
	for _, change := range it.changes {
		if change.Kind == model.BackfillKey {
			s.fullScan = true
			continue
		}
		name := cmp.Or(change.Version, object.NullVersion)
		// Every write of the null version replaces the previous one.
		removes := change.Kind == model.VersionDeleted ||
			name == object.NullVersion && change.Kind != model.MetadataChanged
		if removes = removes && dest.target.Deletions; removes || change.Kind == model.MetadataChanged {
			if s.changed[name] = true; name != object.NullVersion {
				s.targets = append(s.targets, name)
			}
		}
		s.deleted = s.deleted || removes
	}

	slices.SortFunc(s.targets, func(a, b string) int {
		return strings.Compare(object.VersionRank(b), object.VersionRank(a))
	})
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
	if !s3client.IsPermanentError(err) && !lacksFeature(err) {
		return err
	}
	s.refused = cmp.Or(s.refused, err)
	return nil
}

// scanDestination scans the destination's versions, newest first, until it has found the newest replicated
// version, and has found or passed all changed versions.
func (s *versionReconciler) scanDestination(ctx context.Context) error {
	for after, id := "", ""; ; {
		page, err := s.dest.ListVersions(ctx, s.key, after, id)
		if err != nil {
			return err
		}
		isLongerKey := func(v s3client.Version) bool { return v.Key != s.key }
		if err := s.scanPage(ctx, slices.DeleteFunc(page.Versions, isLongerKey)); err != nil || s.isScanComplete() {
			return err
		}
		if after, id = page.NextKey, page.NextVersion; after != s.key {
			break
		}
	}

	if s.matched && len(s.anonymous) == 0 {
		return nil
	}
	if err := s.source.readAll(ctx); err != nil {
		return err
	}
	return s.matchAnonymous(ctx, len(s.source.versions))
}

func (s *versionReconciler) isScanComplete() bool {
	return s.matched && len(s.changed) == 0 && len(s.anonymous) == 0 && !s.fullScan
}

// scanPage matches one page of the destination's versions. It tries to skip ahead at the start and after each match.
func (s *versionReconciler) scanPage(ctx context.Context, page []s3client.Version) (err error) {
	s.heads = map[string]remoteVersion{}
	for skippedTo := ""; len(page) > 0 && !s.isScanComplete() && err == nil; {
		switch v := page[0]; {
		case s.rank != skippedTo:
			page, err = s.skipUnchanged(ctx, page)
			skippedTo = s.rank
		case v.IsDeleteMarker():
			page, s.anonymous = page[1:], append(s.anonymous, remoteVersion{id: v.VersionId})
		default:
			page, err = page[1:], s.matchVersion(ctx, v.VersionId)
		}
	}
	return err
}

// skipUnchanged passes the versions at the start of a page that are newer than all changed ones, and returns the rest.
//
// Only a HEAD request reveals the source of a destination version, so this is a binary search, which tries the end of
// the page first. It skips only to a version that still exists at the source, because nothing older is replicated
// after such a version. A deleted version gives no such guarantee.
func (s *versionReconciler) skipUnchanged(ctx context.Context, page []s3client.Version) ([]s3client.Version, error) {
	target := object.VersionRank(s.nextTarget())
	if s.fullScan || s.changed[object.NullVersion] || target == "" || target > s.rank {
		return page, nil
	}

	lo, hi := 0, len(page)
	for mid := hi - 1; lo < hi; mid = (lo + hi) / 2 {
		at := mid

		// A delete marker does not reveal its source, so probe the nearest newer version instead.
		for at > lo && page[at].IsDeleteMarker() {
			at--
		}
		if page[at].IsDeleteMarker() {
			break
		}
		v, err := s.headVersion(ctx, page[at].VersionId)
		sourceID, exists := v.header.Get(headerSourceVersion), false
		rank := object.VersionRank(sourceID)
		if err == nil && target < rank && rank < s.rank {
			exists, err = s.source.hasVersion(ctx, sourceID)
		}
		switch {
		case err != nil:
			return nil, err
		case exists:
			s.source.advancePast(sourceID)
			lo, s.rank, s.anonymous = at+1, rank, nil
		default:
			hi = at
		}
	}
	return page[lo:], nil
}

// nextTarget returns the ID of the newest version in s.changed other than the null version, or "".
func (s *versionReconciler) nextTarget() string {
	for ; len(s.targets) > 0; s.targets = s.targets[1:] {
		if s.changed[s.targets[0]] {
			return s.targets[0]
		}
	}
	return ""
}

// headVersion returns the metadata of a version on the current page of the destination.
func (s *versionReconciler) headVersion(ctx context.Context, id string) (remoteVersion, error) {
	if _, ok := s.heads[id]; !ok {
		h, size, err := s.dest.Head(ctx, s.key, id)
		if err != nil {
			return remoteVersion{}, err
		}
		s.heads[id] = remoteVersion{id, h, size}
	}
	return s.heads[id], nil
}

// matchVersion matches one destination version, which is not a delete marker, with its source version, and
// applies any pending change to it.
func (s *versionReconciler) matchVersion(ctx context.Context, id string) error {
	v, err := s.headVersion(ctx, id)
	if err != nil {
		return err
	}

	sourceID := v.header.Get(headerSourceVersion)
	if sourceID == "" {
		if !hasRoomForSourceVersion(v.header) {
			s.anonymous = append(s.anonymous, v)
		}
		return nil
	}

	at, err := s.source.findVersion(ctx, sourceID)
	if err != nil {
		return err
	}
	if name, _, _ := strings.Cut(sourceID, "."); s.changed[name] || s.fullScan && at >= 0 {
		delete(s.changed, name)
		err = s.applyVersionChange(ctx, v, sourceID)
	} else if at < 0 {
		err = s.applyLaterDeletion(ctx, v, sourceID)
	}

	if err = s.deferRefusal(err); err != nil || at < 0 {
		return err
	}
	if err := s.matchAnonymous(ctx, at); err != nil {
		return err
	}

	// Stop looking for the changed versions that the scan has passed: they are anonymous, or not at the destination.
	// Compare with the previous match, because this one may be a duplicate that a second node has written on top of
	// newer versions.
	for s.rank != "" && object.VersionRank(s.nextTarget()) > s.rank {
		delete(s.changed, s.nextTarget())
	}

	s.source.advancePast(sourceID)
	s.rank = cmp.Or(object.VersionRank(sourceID), s.rank)
	return nil
}

// applyLaterDeletion deletes a destination version if its deletion is further on in the change feed. Otherwise, after
// a mass deletion, every page of changes would examine the versions of all later pages again. The evidence is the
// version's tombstone, so a version that the source has merely lost is kept.
func (s *versionReconciler) applyLaterDeletion(ctx context.Context, v remoteVersion, sourceID string) error {
	if !s.dest.target.Deletions || object.VersionRank(sourceID) == "" {
		return nil
	}
	at, err := s.c.w.Objects.VersionDeletedAt(ctx, s.c.id, s.source.key, sourceID)
	if err != nil || at.Before(s.since) {
		return err
	}
	return s.deleteVersion(ctx, v)
}

// matchAnonymous aligns the anonymous destination versions, oldest first, with the source versions between the
// latest match and the next, at source index at. A destination version without a counterpart was deleted at the
// source. Before the first match, the source versions that remain are the ones to replicate.
func (s *versionReconciler) matchAnonymous(ctx context.Context, at int) error {
	between, newest := s.source.versions[:at], !s.matched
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
	s.matched, s.anonymous = true, nil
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
			info, found, err := s.source.readVersion(ctx, sourceVersionID(c.Version, c.ID))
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

// isVersionGone reports whether reading a source version failed because it no longer has content.
func isVersionGone(err error) bool {
	return errors.Is(err, object.ErrNoSuchVersion) || errors.Is(err, object.ErrDeleteMarker)
}

// applyVersionChange deletes or amends a destination version to match the current state of its source version.
func (s *versionReconciler) applyVersionChange(ctx context.Context, v remoteVersion, sourceID string) error {
	info, found, err := s.source.readVersion(ctx, sourceID)
	switch {
	case err != nil:
		return err
	case found:
		return s.c.syncMetadata(ctx, s.dest, &info, v.id, v.header)
	case !s.deleted:
		return nil
	}
	return s.deleteVersion(ctx, v)
}

func (s *versionReconciler) deleteVersion(ctx context.Context, v remoteVersion) error {
	if v.header.Get(headerHold) == "ON" && s.dest.locks { // the source released its hold before the deletion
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
