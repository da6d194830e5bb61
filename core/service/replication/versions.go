package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// remoteVersion is a version or delete marker at the destination.
type remoteVersion struct {
	id     string
	header http.Header // nil for a delete marker
	size   int64
	date   time.Time // only of a delete marker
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
	// changes holds the pending changes of the key, oldest first.
	changes []changefeed.Change
	// history is like source, but never advances. It is read only when it is needed.
	history *sourceVersionList
	// changed holds the IDs of source versions that were deleted, replaced or amended and have not yet been found
	// at the destination.
	changed map[string]bool
	// deleted is set if a change may have removed a version. Without that evidence, a destination version that
	// the source lacks is kept: it may be the last copy of an object whose source was lost.
	deleted  bool
	fullScan bool // compare every destination version instead of stopping early
	resumed  bool // a change was postponed before
	// nullRemovedAt is the time of the newest change that may have removed a null version, or zero. foundOldNull is set
	// once the scan has met a null version that the source no longer has.
	nullRemovedAt time.Time
	foundOldNull  bool
	// deletedImports holds the deletions of versions that had an explicit date, as imported ones do.
	deletedImports []changefeed.Change
	// targets holds the IDs in changed and created, other than that of the null version, newest first.
	targets []string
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
	// postponed is set if a deletion waits for a copy of the same content.
	postponed error
	// unreadable holds the missing versions that could not be read since the last one that could.
	unreadable []sourceVersion
	// created holds the IDs of the versions that the changes have created, until they are found at the destination or
	// among the missing ones. Those that remain after the scan were overtaken by a newer version.
	created map[string]bool
	// foundUnversioned is set once the scan has met a version without a record and without a counterpart, such as
	// one that was replicated before the source became versioned.
	foundUnversioned bool
	// unmatchedCurrent is the destination's current version, until the scan has accounted for it. Its header is set
	// once it has been read.
	unmatchedCurrent remoteVersion
	// foundForeign is set once the scan has met a version that replication has not written.
	foundForeign bool
}

// syncVersions replicates a key's missing versions, oldest first. It first applies deletions and metadata
// changes to the versions that the destination already has.
func (br *bucketReplicator) syncVersions(ctx context.Context, dest *destination, it *keyChanges) error {
	s := &versionReconciler{
		c:       br,
		dest:    dest,
		key:     dest.target.Prefix + string(it.key),
		source:  br.newSourceVersionList(it.key),
		changed: map[string]bool{},
		changes: it.changes,
		history: br.newSourceVersionList(it.key),
		resumed: slices.ContainsFunc(it.changes, br.wasPostponed),
		created: map[string]bool{},
	}
	for _, change := range it.changes {
		if change.Kind == model.BackfillKey {
			s.fullScan = true
			continue
		}
		name := cmp.Or(change.Version, object.NullVersion)
		// Every write of the null version replaces the previous one.
		replacesNull := name == object.NullVersion && change.Kind != model.MetadataChanged
		removes := change.Kind == model.VersionDeleted || replacesNull
		removes = removes && dest.target.SendsDeletions()
		if removes || change.Kind == model.MetadataChanged {
			s.changed[name] = true
			if name != object.NullVersion {
				s.targets = append(s.targets, name)
			}
		}
		if createsVersion(change) && !br.isSkipped(it.key, name) {
			s.created[name], s.targets = true, append(s.targets, name)
		}
		if removes && name == object.NullVersion {
			s.nullRemovedAt = change.At
		}
		if removes && change.ExplicitDate != 0 {
			s.deletedImports = append(s.deletedImports, change)
		}
		s.deleted = s.deleted || removes
	}

	slices.SortFunc(s.targets, func(a, b string) int {
		return strings.Compare(object.VersionRank(b), object.VersionRank(a))
	})
	if err := s.scanDestination(ctx); err != nil {
		return err
	}

	if err := s.checkNotNewer(ctx); err != nil {
		return err
	}
	if err := s.replicateMissing(ctx); err != nil {
		return err
	}
	if err := cmp.Or(s.refused, s.postponed); err != nil {
		return err
	}
	br.postponeOvertakenVersions(it, s.created)
	return nil
}

// replicateMissing replicates the missing versions, oldest first. It skips an unreadable version if a newer one can be
// sent, and otherwise fails, so that the version is tried again.
func (r *versionReconciler) replicateMissing(ctx context.Context) error {
	var cause error
	for _, v := range slices.Backward(r.missing) {
		if err := r.replicateVersion(ctx, v); isUnreadable(err) {
			r.unreadable, cause = append(r.unreadable, v), fmt.Errorf("version %s: %w", v.Version, err)
		} else if err != nil {
			return err
		}
	}
	if len(r.unreadable) == 0 {
		return nil
	}
	return cause
}

// skipUnreadable must be called before a version is sent, because older ones cannot be added afterwards.
func (r *versionReconciler) skipUnreadable(ctx context.Context) error {
	for _, v := range r.unreadable {
		if err := r.c.recordSkippedVersion(ctx, r.source.key, sourceVersionID(v.Version, v.ID)); err != nil {
			return err
		}
	}
	r.unreadable = nil
	return nil
}

// isRefusal reports whether the destination has answered a request, and would reject it again.
func isRefusal(err error) bool { return s3client.IsPermanentError(err) || lacksFeature(err) }

// deferRefusal records a refusal in r.refused, and returns any other error.
func (r *versionReconciler) deferRefusal(err error) error {
	if !isRefusal(err) {
		return err
	}
	r.refused = cmp.Or(r.refused, err)
	return nil
}

// scanDestination scans the destination's versions, newest first, until it has found the newest replicated
// version, and has found or passed all changed versions.
func (r *versionReconciler) scanDestination(ctx context.Context) error {
	for after, id := "", ""; ; {
		page, err := r.dest.ListVersions(ctx, r.key, after, id)
		if err != nil {
			return err
		}
		isLongerKey := func(v s3client.Version) bool { return v.Key != r.key }
		page.Versions = slices.DeleteFunc(page.Versions, isLongerKey)
		if after == "" && len(page.Versions) > 0 {
			r.unmatchedCurrent.id = page.Versions[0].VersionId
		}
		if err := r.scanPage(ctx, page.Versions); err != nil {
			return err
		}
		if r.isScanComplete() {
			return nil
		}
		after, id = page.NextKey, page.NextVersion
		if after != r.key {
			break
		}
	}

	if r.matched && len(r.anonymous) == 0 {
		return nil
	}
	if err := r.source.readAll(ctx); err != nil {
		return err
	}
	if r.foundUnversioned && !r.matched && len(r.source.versions) == 0 {
		return r.hideUnversionedCopies(ctx)
	}
	return r.matchAnonymous(ctx, len(r.source.versions))
}

func (r *versionReconciler) isScanComplete() bool {
	return r.matched && len(r.changed) == 0 && r.nextTarget() == "" && len(r.anonymous) == 0 && !r.fullScan
}

// scanPage matches one page of the destination's versions. It tries to skip ahead at the start and after each match.
func (r *versionReconciler) scanPage(ctx context.Context, page []s3client.Version) (err error) {
	r.heads = map[string]remoteVersion{}
	for skippedTo := ""; len(page) > 0 && !r.isScanComplete() && err == nil; {
		switch v := page[0]; {
		case r.rank != skippedTo:
			page, err = r.skipUnchanged(ctx, page)
			skippedTo = r.rank
		case v.IsDeleteMarker():
			page, r.anonymous = page[1:], append(r.anonymous, remoteVersion{id: v.VersionId, date: v.LastModified})
		default:
			page, err = page[1:], r.matchVersion(ctx, v.VersionId)
		}
	}
	return err
}

// skipUnchanged passes the versions at the start of a page that are newer than all changed ones, and returns the rest.
//
// Only a HEAD request reveals the source of a destination version, so this is a binary search, which tries the end of
// the page first. It skips only to a version that still exists at the source, because nothing older is replicated
// after such a version. A deleted version gives no such guarantee.
func (r *versionReconciler) skipUnchanged(ctx context.Context, page []s3client.Version) ([]s3client.Version, error) {
	target := object.VersionRank(r.nextTarget())
	if r.fullScan || r.changed[object.NullVersion] || target == "" || target > r.rank {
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
		v, err := r.headVersion(ctx, page[at].VersionId)
		sourceID, exists := v.header.Get(s3client.HeaderSourceVersion), false
		rank := object.VersionRank(sourceID)
		if err == nil && target < rank && rank < r.rank {
			exists, err = r.source.hasVersion(ctx, sourceID)
		}
		switch {
		case err != nil:
			return nil, err
		case exists:
			r.source.advancePast(sourceID)
			lo = at + 1
			r.rank = rank
			r.anonymous = nil
		default:
			hi = at
		}
	}
	return page[lo:], nil
}

// nextTarget returns the newest of r.targets that the scan has neither found nor passed, or "".
func (r *versionReconciler) nextTarget() string {
	for ; len(r.targets) > 0; r.targets = r.targets[1:] {
		if r.changed[r.targets[0]] || r.created[r.targets[0]] {
			return r.targets[0]
		}
	}
	return ""
}

// headVersion returns the metadata of a version on the current page of the destination.
func (r *versionReconciler) headVersion(ctx context.Context, id string) (remoteVersion, error) {
	if _, ok := r.heads[id]; !ok {
		h, size, err := r.dest.Head(ctx, r.key, id)
		if err != nil {
			return remoteVersion{}, err
		}
		r.heads[id] = remoteVersion{id: id, header: h, size: size}
	}
	return r.heads[id], nil
}

// matchVersion matches one destination version, which is not a delete marker, with its source version, and
// applies any pending change to it.
func (r *versionReconciler) matchVersion(ctx context.Context, id string) error {
	v, err := r.headVersion(ctx, id)
	if err != nil {
		return err
	}
	if id == r.unmatchedCurrent.id {
		r.unmatchedCurrent = v
	}

	if v.header.Get(s3client.HeaderSourceVersion) == "" && !hasRoomForSourceVersion(v.header) {
		r.anonymous, r.foundUnversioned = append(r.anonymous, v), true
		return nil
	}
	sourceID, at, err := r.findSourceVersion(ctx, v)
	if err != nil || sourceID == "" {
		r.foundUnversioned, r.foundForeign = true, r.foundForeign || !r.dest.mayBeCopy(v.header)
		return err
	}
	delete(r.created, sourceID)

	// Replaced null versions can pile up while their deletions wait. The search ends at the first version below
	// them, unless a deletion has waited for so long that versioning may have changed.
	name, _, _ := strings.Cut(sourceID, ".")
	isNull := name == object.NullVersion
	if isNull && at < 0 {
		r.foundOldNull = true
	}
	if r.foundOldNull && !isNull && !r.resumed {
		delete(r.changed, object.NullVersion)
	}

	if r.changed[name] || (r.fullScan && at >= 0) {
		if !isNull || r.nullRemovedAt.IsZero() {
			delete(r.changed, name)
		}
		err = r.applyVersionChange(ctx, v, sourceID)
	} else if at < 0 {
		err = r.applyLaterDeletion(ctx, v, sourceID)
	}

	if err = r.deferRefusal(err); err != nil {
		return err
	}
	if at < 0 {
		return nil
	}
	r.noteAccounted(v)
	if err := r.matchAnonymous(ctx, at); err != nil {
		return err
	}

	// Stop looking for the changed versions that the scan has passed: they are anonymous, or not at the destination.
	// Compare with the previous match, because this one may be a duplicate that a second node has written on top of
	// newer versions.
	for r.rank != "" && object.VersionRank(r.nextTarget()) > r.rank {
		delete(r.changed, r.targets[0])
		r.targets = r.targets[1:]
	}

	r.source.advancePast(sourceID)
	r.rank = cmp.Or(object.VersionRank(sourceID), r.rank)
	return nil
}

// applyLaterDeletion deletes a destination version if its deletion is further on in the change feed. Otherwise, after
// a mass deletion, every page of changes would examine the versions of all later pages again. The evidence is the
// version's tombstone, so a version that the source has merely lost is kept.
func (r *versionReconciler) applyLaterDeletion(ctx context.Context, v remoteVersion, sourceID string) error {
	if !r.dest.target.SendsDeletions() || object.VersionRank(sourceID) == "" {
		return nil
	}
	at, err := r.c.w.Objects.VersionDeletedAt(ctx, r.c.id, r.source.key, sourceID)
	if err != nil {
		return err
	}
	if at.Before(r.changes[0].At) || hasArrivedAfter(v.header, v.size, at) {
		return nil
	}
	return r.deleteVersion(ctx, v)
}

// matchAnonymous aligns the anonymous destination versions, oldest first, with the source versions between the
// latest match and the next, at source index at. A delete marker without a counterpart was deleted at the source. A
// version without one is kept, because the source may have lost it. Before the first match, the source versions that
// remain are the ones to replicate.
func (r *versionReconciler) matchAnonymous(ctx context.Context, at int) error {
	between, newest := r.source.versions[:at], !r.matched
	for _, v := range slices.Backward(r.anonymous) {
		i, info, err := r.findCounterpart(ctx, v, between, newest)
		switch {
		case err != nil:
		case i >= 0:
			r.noteAccounted(v)
			delete(r.created, between[i].Version)
			between = between[:i]
			if info != nil && (r.fullScan || len(r.changed) > 0) {
				err = r.c.syncMetadata(ctx, r.dest, info, v.id, v.header, r.changesOf(info))
			}
		case r.foundForeign && v.date.After(dateState(time.Time{}, r.changes).changed):
			// An application may have deleted its own version with this marker.
		case v.header == nil && r.dest.target.SendsDeletions():
			err = r.deleteVersion(ctx, v)
		}
		if err := r.deferRefusal(err); err != nil {
			return err
		}
	}

	r.matched, r.anonymous = true, nil
	if !newest {
		return nil
	}
	r.missing = between
	return r.pruneCreated(ctx)
}

// findCounterpart returns the index of the oldest candidate that an anonymous destination version equals, or -1,
// and its metadata unless it is a delete marker. With adjacent, it does not skip a candidate that the destination
// should have, because that one would then never be replicated.
func (r *versionReconciler) findCounterpart(ctx context.Context, v remoteVersion, candidates []sourceVersion,
	adjacent bool) (int, *object.Info, error) {
	for i, c := range slices.Backward(candidates) {
		switch {
		case c.Marker && v.header == nil:
			return i, nil, nil
		case !c.Marker && v.header != nil && c.Size == v.size:
			info, found, err := r.source.readVersion(ctx, sourceVersionID(c.Version, c.ID))
			if err != nil {
				return -1, nil, err
			}
			sameContent := hasSameContent(&info, v.header, v.size) || s3client.HasOpaqueETag(v.header)
			if found && sameContent && r.dest.hasSameHeaders(&info, v.header) {
				return i, &info, nil
			}
		}

		skipped := r.c.isSkipped(r.source.key, sourceVersionID(c.Version, c.ID))
		if adjacent && !skipped && (!c.Marker || r.dest.target.SendsDeletions()) {
			break
		}
	}
	return -1, nil, nil
}

// changesOf returns the pending amendments of a source version.
func (r *versionReconciler) changesOf(info *object.Info) []changefeed.Change {
	return slices.DeleteFunc(slices.Clone(r.changes), func(c changefeed.Change) bool {
		return c.Kind != model.MetadataChanged ||
			cmp.Or(c.Version, object.NullVersion) != cmp.Or(info.VersionName, object.NullVersion)
	})
}

// isVersionGone reports whether reading a source version failed because it no longer has content.
func isVersionGone(err error) bool {
	return errors.Is(err, object.ErrNoSuchVersion) || errors.Is(err, object.ErrDeleteMarker)
}

// applyVersionChange deletes or amends a destination version to match the current state of its source version.
func (r *versionReconciler) applyVersionChange(ctx context.Context, v remoteVersion, sourceID string) error {
	info, found, err := r.source.readVersion(ctx, sourceID)
	switch {
	case err != nil:
		return err
	case found:
		return r.c.syncMetadata(ctx, r.dest, &info, v.id, v.header, r.changesOf(&info))
	case !r.deleted, strings.HasPrefix(sourceID, object.NullVersion+".") && !r.mayHaveRemovedNull(v):
		return nil
	case hasArrivedAfter(v.header, v.size, dateState(time.Time{}, r.changes).changed):
		return nil // an application has written it, with the metadata of a replica
	}
	return r.deleteVersion(ctx, v)
}

// mayHaveRemovedNull reports whether one of the changes can have removed the null version of which v is the replica.
// All null versions have the same ID, but a change from a restored snapshot must not be applied to a later one. Without
// a recorded date, only the time of v's arrival is known, which may be later than its removal.
func (r *versionReconciler) mayHaveRemovedNull(v remoteVersion) bool {
	return !r.nullRemovedAt.IsZero() && (!hasSourceDate(v.header) || importedDate(v.header) <= r.nullRemovedAt.Unix())
}

// deleteVersion permanently deletes a version or delete marker at the destination, or sets r.postponed.
func (r *versionReconciler) deleteVersion(ctx context.Context, v remoteVersion) error {
	r.noteAccounted(v)
	if v.header != nil {
		if err := r.c.checkNoPendingCopy(ctx, v.header, v.size, ""); asCopyPending(err) != nil {
			r.postponed = err
			return nil
		} else if err != nil {
			return err
		}
	}

	if v.header.Get(headerHold) == "ON" && r.dest.locks { // the source released its hold before the deletion
		if err := r.dest.SetLegalHold(ctx, r.key, v.id, false); err != nil {
			return err
		}
	}
	return r.dest.Delete(ctx, r.key, v.id)
}

// replicatedFrom returns the source version ID recorded in an object that was itself created by replication,
// or "" for any other object.
func replicatedFrom(info *object.Info) string {
	for _, h := range info.Headers {
		if strings.EqualFold(h.Name, s3client.HeaderSourceVersion) {
			return h.Value
		}
	}
	return ""
}

// replicateVersion replicates one version or delete marker.
func (r *versionReconciler) replicateVersion(ctx context.Context, v sourceVersion) error {
	if v.Marker {
		if !r.dest.target.SendsDeletions() {
			return nil
		}
		if err := r.skipUnreadable(ctx); err != nil {
			return err
		}
		h := http.Header{}
		if r.dest.setsDates { // a delete marker has no metadata
			r.dest.recordDate(h, time.Unix(v.Date, 0).UTC(), 0)
		}
		return r.dest.PutDeleteMarker(ctx, r.key, h)
	}

	o, err := r.c.w.monotonicObjects().Get(ctx, r.c.id, r.source.key, object.GetOptions{Version: v.Version})
	if isVersionGone(err) {
		return nil // a later change reports the deletion
	} else if err != nil {
		return err
	}
	defer o.Close()

	info := o.Info()
	found, err := r.hasOriginal(ctx, &info)
	if err != nil {
		return err
	}
	if found {
		return nil
	}

	if err := r.skipUnreadable(ctx); err != nil {
		return err
	}
	return r.c.putObject(ctx, r.dest, o, nil)
}
