package importer

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
)

// keptDate returns the modification date that the copy of a version gets: whole seconds, after the start of
// 1970.
func keptDate(v *s3client.Version) time.Time {
	return time.Unix(max(v.LastModified.Unix(), 1), 0).UTC()
}

// keyPlan is the result of aligning the source's versions of a key with the destination's.
type keyPlan struct {
	// copies holds, for each source version, the index of its copy in the destination, or -1.
	copies []int
	// missing lists the versions to append to the destination, oldest first.
	missing []s3client.Version
	// gaps counts the source versions that have no copy although a later one has. S3 cannot insert them.
	gaps int
	// lost marks the source versions whose only copy has lost its content.
	lost []bool
	// deleted marks the source versions in missing that must not be copied, because a client may have deleted them.
	deleted []bool
	// repeated is the number of versions at the start of missing that are appended only to fill a gap in the
	// destination's history, or to follow a version that does.
	repeated int
	// kept, if not empty, is the reason why nothing is copied: the destination's current version may be the later one.
	kept keepReason
}

// keepReason says why the destination's current version stays current, in the words of the report.
type keepReason string

const (
	keptNewer keepReason = "newer in the destination"
	keptTie   keepReason = "differs in the destination, but has the same date, so either may be newer"
	// keptForeign has the earlier date, which proves nothing: the source's clock may have been ahead.
	keptForeign keepReason = "differs in the destination, where no import from this source has written it as it is " +
		"now (--replace overwrites it)"
	// keptImport is a copy of a version that the source has deleted, or comes from another source or from a backup.
	keptImport keepReason = "newer in the destination, where an import or a restore has written it (--replace goes " +
		"back to the source's older version)"
	// keptUncertain is either an outdated copy, or a client's write that was restored into a running cluster.
	keptUncertain keepReason = "differs in the destination, where an import or a restore has written it with a date " +
		"after the start of read-through, so it may be an application's write (compare both, and upload the right one)"
)

// keyMatcher compares the versions of one key, and caches the requests that this needs.
type keyMatcher struct {
	keyVersions
	m       *BucketTask
	replace bool
	heads   map[int]http.Header // by index in the destination
	lost    map[int]bool        // the destination versions that would be copies if they were readable
	sums    map[*s3client.Version]string
	headers map[*s3client.Version]map[string]string

	sourceTwins, destinationTwins map[twinKey]int
}

// planKey decides which versions of a key must be copied, and changes nothing in either bucket. p.from has the
// source's versions and p.to the destination's, oldest first, so the last of each is current.
//
// It finds the source's history as a subsequence of the destination's, which may also have versions that the
// source has deleted since, or that clients have written. replace is the flag --replace, which allows filling
// gaps and superseding a newer version.
func planKey(ctx context.Context, m *BucketTask, p keyVersions, replace bool) (keyPlan, error) {
	// The watermark refers to the listed dates, which the alignment may replace.
	covered := make([]bool, len(p.from))
	for s, v := range p.from {
		covered[s] = m.versions && m.wasCopied(p, v.LastModified)
	}
	plan, err := alignVersions(ctx, m, p, replace)
	plan.findDeletedVersions(p, covered)
	return plan, err
}

// alignVersions is planKey without the protection of single versions.
func alignVersions(ctx context.Context, m *BucketTask, p keyVersions, replace bool) (plan keyPlan, err error) {
	plan.deleted = make([]bool, len(p.from))
	plan.copies = slices.Repeat([]int{-1}, len(p.from))
	plan.lost = make([]bool, len(p.from))
	if p.err != nil {
		return plan, p.err
	}

	// If an earlier run must have copied a key that is now absent, copying it again could undo a deletion by a
	// client.
	if m.mayBeDeleted(p) {
		return plan, nil
	}
	if len(p.from) == 0 || len(p.to) == 0 {
		plan.missing = p.from
		return plan, nil
	}

	// Copies are recognized by their dates, so a version that replication has written must be compared by its
	// original date.
	if err := m.restoreOriginalDates(ctx, p); err != nil {
		return plan, err
	}
	k := keyMatcher{
		keyVersions:      p,
		m:                m,
		replace:          replace,
		heads:            map[int]http.Header{},
		lost:             map[int]bool{},
		sums:             map[*s3client.Version]string{},
		headers:          map[*s3client.Version]map[string]string{},
		sourceTwins:      countTwins(p.from),
		destinationTwins: countTwins(p.to),
	}

	// Match greedily and in order. The destination's versions cannot be reordered, so a copy counts only if
	// it follows the previous one.
	sourceEnd, destinationEnd := 0, 0 // just after the last pair
	for s := range p.from {
		plan.copies[s], plan.lost[s], err = k.findCopy(ctx, s, destinationEnd)
		if err != nil {
			return plan, err
		}
		if plan.copies[s] >= 0 {
			plan.gaps += s - sourceEnd
			sourceEnd = s + 1
			destinationEnd = plan.copies[s] + 1
		}
	}

	// Versions can only be appended. A gap can therefore be filled only by copying everything from there on
	// again. That duplicates versions, so it is done only on request, or to recover content that the
	// destination has lost.
	start := sourceEnd
	if plan.gaps > 0 && replace {
		start = slices.Index(plan.copies, -1)
	} else if first := slices.Index(plan.lost, true); first >= 0 {
		start = min(start, first)
	}
	plan.missing = p.from[start:]
	plan.repeated = sourceEnd - start

	// If the destination's current version is the last match, appending hides nothing that the source lacks.
	last := len(p.from) - 1
	current := len(p.to) - 1
	if destinationEnd == len(p.to) && !k.mayBeLaterWrite(sourceEnd-1, current) {
		return plan, nil
	}

	// The destination has further versions after the last match, or that match may be a coincidence. The plan
	// is still safe if both sides have the same current version.
	d, _, err := k.findCopy(ctx, last, current)
	isKnownToDiffer := err == nil && d < 0
	if !isKnownToDiffer {
		plan.copies[last] = d
		plan.lost[last] = false
		return plan, err
	}

	// Any appended version would hide the destination's current one, so nothing is copied if that may be the
	// later write.
	plan.kept, err = k.findReasonToKeep(ctx)
	if plan.kept != "" {
		plan.missing, plan.repeated = nil, 0
	} else if sourceEnd > last { // the source has deleted its current version, and so restored an older one
		start = min(start, last)
		plan.missing = p.from[start:]
		plan.repeated = last - start
	}
	return plan, err
}

// mayBeLaterWrite reports whether destination version d, which matches the old source version s, may instead be a
// client's return to that state. That is so if it matches only by its content.
func (k *keyMatcher) mayBeLaterWrite(s, d int) bool {
	return k.m.dates && s < len(k.from)-1 && !keptDate(&k.to[d]).Equal(keptDate(&k.from[s]))
}

// findCopy returns the first destination version, from the index start on, that is a readable copy of source version
// s, or -1. lost is set if there are only copies that have lost their content.
func (k *keyMatcher) findCopy(ctx context.Context, s, start int) (index int, lost bool, err error) {
	for d := start; d < len(k.to); d++ {
		same, err := k.isCopy(ctx, s, d)
		// An old version that cannot be compared counts as missing, so that it does not hold back the newer ones.
		if err != nil && !isDataLost(err) && (s == len(k.from)-1 || !IsPermanentError(err)) {
			return -1, false, err
		}
		// If a loss has prevented the comparison, the kept date still identifies the copy.
		suspected := isDataLost(err) && keptDate(&k.from[s]).Equal(keptDate(&k.to[d]))
		if !same && !suspected {
			continue
		}

		readable, err := k.isReadable(ctx, &k.to[d])
		switch {
		case err != nil:
			return -1, false, err
		case !readable:
			k.lost[d], lost = true, true
		case same:
			return d, false, nil
		}
	}
	return -1, lost, nil
}

// findReasonToKeep returns why the destination's current version must stay current, or "" if the source's may
// supersede it.
func (k *keyMatcher) findReasonToKeep(ctx context.Context) (keepReason, error) {
	d := len(k.to) - 1
	current := &k.to[d]
	if k.lost[d] || k.isOwnCopy(current) { // whoever wrote it, its content came from the source or is there too
		return "", nil
	}

	imported, err := k.isImported(ctx, d)
	source := &k.from[len(k.from)-1]
	order := keptDate(current).Compare(keptDate(source))
	isUnmarked := imported && k.heads[d].Get(importstate.HeaderMark) == ""
	isUnmarkedCopy := isUnmarked && (k.m.isSoleSource() || current.IsDeleteMarker())
	switch {
	case k.m.mayBeClientWrite(current) && imported && order <= 0:
		return keptUncertain, err
	case k.m.mayBeClientWrite(current):
		return keptNewer, err
	case k.replace:
		return "", err
	case order < 0 && (isUnmarkedCopy || k.m.isReplacedAtReplica(current, source)):
		return "", err
	case order < 0 && err == nil:
		return k.keepUnlessCopy(ctx, d, keptForeign)
	case imported && order == 0 && current.IsDeleteMarker():
		return "", err
	case imported && order == 0 && err == nil: // its original may have been overwritten within the same second
		return k.keepUnlessCopy(ctx, d, keptTie)
	case imported:
		return keptImport, err
	case order == 0:
		return keptTie, err
	}
	return keptNewer, err
}

// keepUnlessCopy returns reason, unless destination version d has the mark of an unchanged copy from this source.
// isImported must have examined it.
func (k *keyMatcher) keepUnlessCopy(ctx context.Context, d int, reason keepReason) (keepReason, error) {
	v, h := &k.to[d], k.heads[d]
	mark := h.Get(importstate.HeaderMark)
	isAtFormerAddress := strings.HasPrefix(mark, k.m.markPrefix()) && k.m.isSoleSource()
	if !strings.HasPrefix(mark, k.m.writerID()) && !isAtFormerAddress {
		return reason, nil
	}
	if k.m.syncsTags {
		return "", nil // only its tags can have changed, as an earlier run may have done
	}
	isCopy, err := k.m.isUnchangedCopy(ctx, v.Key, v.VersionId, h)
	if !isCopy {
		return reason, err
	}
	return "", nil
}

// isOwnCopy reports whether this run has written a destination version.
func (k *keyMatcher) isOwnCopy(v *s3client.Version) bool {
	return k.ownETag != "" && k.ownETag == v.ETag
}

// mayBeClientWrite reports whether a destination version is dated after clients started to use the
// destination. A kept date does not rule that out, because the restore of a backup gives one to a client's write too.
func (t *BucketTask) mayBeClientWrite(v *s3client.Version) bool {
	return !t.SharedSince.IsZero() && !v.LastModified.Before(t.SharedSince)
}

// isImported reports whether destination version d has a kept date, other than one that a recovery has given to a
// client's write.
func (k *keyMatcher) isImported(ctx context.Context, d int) (bool, error) {
	v := &k.to[d]
	if k.isOwnCopy(v) {
		return true, nil
	}
	var err error
	h, isCached := k.heads[d]
	if !isCached {
		if h, _, err = k.m.To.Head(ctx, v.Key, v.VersionId); !IsPermanentError(err) {
			err = k.m.To.explainHeadError(ctx, v, err)
		}
	}
	if e := new(s3client.Error); errors.As(err, &e) && IsPermanentError(err) && e.Status != http.StatusForbidden {
		h, err = e.Header, nil // a delete marker, an SSE-C object, or a version that is lost or was just deleted
	}
	k.heads[d] = h
	return h.Get(s3client.HeaderModified) != "" && h.Get(s3client.HeaderDateRestored) == "", err
}

// isCopy reports whether destination version d is a copy of source version s.
func (k *keyMatcher) isCopy(ctx context.Context, s, d int) (bool, error) {
	from, to := &k.from[s], &k.to[d]
	if from.Size != to.Size || from.IsDeleteMarker() != to.IsDeleteMarker() {
		return false, nil
	}
	if k.m.nulls != nil && isNullVersion(to) && !isNullVersion(from) {
		return false, nil // the next write would destroy a version that the source keeps
	}

	datesDiffer := k.m.dates && !keptDate(from).Equal(keptDate(to))
	if datesDiffer {
		// A kept date identifies the source version. Without one, equal content and headers must suffice.
		imported, err := k.isImported(ctx, d)
		if err != nil {
			return false, err
		}
		shouldReplace := k.replace && !k.m.versions && !k.m.mayBeClientWrite(to)
		if imported || shouldReplace {
			return false, nil
		}
	}

	if from.IsDeleteMarker() {
		return true, nil
	}
	if k.trustsDates && k.m.dates && !datesDiffer {
		return true, nil
	}
	if same, err := k.hasSameContent(ctx, from, to); !same {
		return false, err
	}
	mustCheck := k.checksHeaders && s == len(k.from)-1
	if !datesDiffer && !mustCheck && !k.hasTwin(from, to) {
		return true, nil
	}
	return k.hasSameHeaders(ctx, from, to)
}

// hasSameContent reports whether a source version and a destination version of equal size have the same bytes.
func (k *keyMatcher) hasSameContent(ctx context.Context, from, to *s3client.Version) (bool, error) {
	// A file's ETag takes longer to compute than a comparison with a copy that is read back anyway. After a failure,
	// the ETag still identifies the copy, and isReadable classifies the error.
	if k.m.remote == nil && k.readBack != nil && !k.readBack[to.VersionId] {
		if same, err := k.hasSameSum(ctx, from, to); err == nil {
			return same, nil
		}
	}

	etag, err := k.m.From.ETag(ctx, from)
	if err != nil {
		return false, err
	}
	if etag == to.ETag {
		return true, nil
	}
	// Equal content has different ETags if it was encrypted or uploaded with different part sizes.
	return k.hasSameSum(ctx, from, to)
}

// hasSameSum is like hasSameContent, but always reads both versions.
func (k *keyMatcher) hasSameSum(ctx context.Context, from, to *s3client.Version) (bool, error) {
	sourceSum, err := k.hashContent(ctx, k.m.From, from)
	if err != nil {
		return false, err
	}
	destinationSum, err := k.hashContent(ctx, k.m.To, to)
	return err == nil && destinationSum == sourceSum, err
}

// sumSeed is random, so nobody can prepare two files with the same sum.
var sumSeed = maphash.MakeSeed()

// hashContent returns a sum of a version's bytes that is valid within this process. Only downloads are throttled.
func (k *keyMatcher) hashContent(ctx context.Context, in Source, v *s3client.Version) (string, error) {
	if k.sums[v] == "" {
		j := k.m.job
		if _, isLocal := in.(*DirectorySource); isLocal {
			j = nil
		}
		var h maphash.Hash
		h.SetSeed(sumSeed)
		if err := copyRange(ctx, &h, j, in, v, 0, v.Size); err != nil {
			return "", err
		}
		k.sums[v] = string(h.Sum(nil))
	}
	return k.sums[v], nil
}

// compareKey compares a key's versions in the source and the destination, and adds the result to the report.
func (i *Importer) compareKey(ctx context.Context, m *BucketTask, p keyVersions) error {
	var plan keyPlan
	var reason string
	var departure *Departure
	_, isUnverified := m.unverified.Load(p.key)
	p.trustsDates = !isUnverified && m.isSettledFile(p)
	p.checksHeaders = isUnverified && m.checksHeaders
	listed := slices.Clone(p.from) // with the dates that planKey may replace
	err := retry(ctx, i.env, func() (err error) {
		if plan, err = planKey(ctx, m, p, false); err == nil {
			reason, err = i.syncAttributes(ctx, m, p, plan, false)
		}
		if err == nil {
			departure, _, err = m.findDepartedObject(ctx, p)
		}
		return err
	})
	if err != nil && !IsPermanentError(err) {
		return err
	}

	i.job.AddDone(int64(len(p.from)))
	i.mu.Lock()
	defer i.mu.Unlock()
	i.tallyKey(m, p, plan)
	isHistoryKnown := err == nil || !m.versions
	m.observePlan(listed, plan, len(p.to) > 0 && isHistoryKnown)
	r := &m.report
	switch {
	case err != nil:
		reason = err.Error()
	case len(p.from) == 0 && len(p.to) == 0: // the source has deleted the key since it was listed
	case len(p.from) == 0:
		r.OnlyInDestination++
		if departure != nil {
			r.Departed = append(r.Departed, *departure)
		}
	case m.mayBeDeleted(p) || slices.Contains(plan.deleted, true):
		reason = reasonAbsent
	case len(p.to) == 0:
		reason = "missing in the destination"
	case plan.kept != "" && slices.Contains(plan.lost, true):
		reason = string(plan.kept) + ". An old version is lost there: --replace appends the source's history again"
	case plan.kept == keptNewer:
		reason = string(plan.kept)
		r.Newer++
	case plan.kept != "":
		reason = string(plan.kept)
	case slices.Contains(plan.lost, true):
		reason = "lost in the destination"
	case len(plan.missing) > 0:
		reason = "outdated in the destination"
	case plan.gaps > 0:
		reason = describeGaps(p, plan)
	}

	if reason == "" {
		return nil
	}
	if reason != string(keptNewer) {
		m.tally.failedKeys++
	}
	cause := i.errorsByKey[m.To.Name+"/"+p.key]
	if cause != "" && !strings.HasSuffix(reason, cause) && plan.kept == "" {
		reason += ": " + cause
	}
	r.addDifference(Difference{Key: p.key, Reason: reason})
	return nil
}

// describeGaps names the old versions of a key that have no copy.
func describeGaps(p keyVersions, plan keyPlan) string {
	first := p.from[slices.Index(plan.copies, -1)].VersionId
	return fmt.Sprintf("old versions missing in the destination: %d, starting with %s (if the source can read them, "+
		"--replace appends the history again from there)", plan.gaps, first)
}

// tallyKey counts a key's versions and the properties that their copies lack. The caller holds i.mu.
func (i *Importer) tallyKey(m *BucketTask, p keyVersions, plan keyPlan) {
	if _, named := m.extraKeys[p.key]; named {
		m.compared[p.key] = len(p.from) > 0
	}
	if p.mislisted {
		m.tallyMislistedKey(p)
	}
	if len(p.from) == 0 {
		return
	}

	r, t := &m.report, &m.tally
	t.keys++
	if p.unlisted {
		t.unlistedKeys++
	}
	if m.versions {
		r.ExtraVersions += int64(len(p.to))
	}

	for s := range p.from {
		from := &p.from[s]
		r.Objects, r.Bytes = r.Objects+1, r.Bytes+from.Size
		if !from.IsDeleteMarker() {
			t.stored++
		}
		if plan.copies[s] < 0 {
			continue
		}
		if m.versions {
			r.ExtraVersions--
		}

		to := &p.to[plan.copies[s]]
		if s == len(p.from)-1 && m.nulls.keepsCurrentNull(p) && !isNullVersion(to) && !from.IsDeleteMarker() {
			t.nullsWithID++
		}
		// A delete marker has no metadata in which a replica could have recorded its original date.
		if m.dates && !from.IsDeleteMarker() && !keptDate(from).Equal(keptDate(to)) && !m.mayBeClientWrite(to) {
			t.otherDates++
		}
		if class := from.StorageClass; class != "" && class != classStandard && class != to.StorageClass &&
			!from.IsDeleteMarker() && !i.skips(propertyClass) {
			t.addLostClass(class)
		}
	}
}
