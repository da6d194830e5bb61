package importer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
)

// moveDurationMax exceeds the time for which an import is repeated. A date that is further ahead says nothing about the
// time of a write, and will not come. Any nearer one keeps the import running until a watermark can cover it.
const moveDurationMax = 365 * 24 * time.Hour

func isInFuture(date time.Time) bool { return time.Until(date) > moveDurationMax }

// reasonAbsent is reported for a key that a watermark keeps from being copied.
const reasonAbsent = "absent here: deleted since an earlier import, or added or renamed in the source with an old " +
	"date (if it was deleted, delete it in the source too, and otherwise copy it with --copy-absent)"

// watermark is the date up to which earlier runs have found all objects, or all K2V items, of a source in the
// destination. Such a key that is absent now was most likely deleted there. The date is that of a key in the source,
// so the clocks of the two stores need not agree.
type watermark struct {
	tag      string
	isTagged bool      // an earlier run has saved the tag
	saved    time.Time // zero if no finished run has found a key
	began    time.Time // the start of this run, by the source's clock

	// The observations of this run, which Importer.mu guards. They are zero until there is such a key.
	newestPresent, oldestMissing time.Time
	hasLaterCopy                 bool // a key that the source has written during this run has been copied
}

// covers reports whether an earlier run may have seen a key of the given date in the destination.
func (w *watermark) covers(date time.Time) bool {
	return (!w.saved.IsZero() && !date.After(w.saved)) || (w.isTagged && isInFuture(date))
}

// isHeldBack reports whether a missing key keeps the watermark from covering keys that have been copied.
func (w *watermark) isHeldBack() bool {
	return !w.oldestMissing.IsZero() && !w.oldestMissing.After(w.newestPresent)
}

// coversAllCopies reports whether the date that this run has reached protects every key that it has found present.
func (w *watermark) coversAllCopies() bool { return !w.isHeldBack() && !w.hasLaterCopy }

// observeKey records whether the destination has a key of the source.
func (w *watermark) observeKey(date time.Time, isPresent bool) {
	// A listing is no snapshot. The date of a key that was written during this run would also cover the keys that were
	// written just before it, in a range that had already been listed.
	if w.covers(date) {
		return
	}
	if date.After(w.began) {
		w.hasLaterCopy = w.hasLaterCopy || (isPresent && !isInFuture(date))
		return
	}
	if isPresent && date.After(w.newestPresent) {
		w.newestPresent = date
	}
	if !isPresent && (w.oldestMissing.IsZero() || date.Before(w.oldestMissing)) {
		w.oldestMissing = date
	}
}

// observePlan passes the listed source versions of a key to the watermark. exists is set if the destination has it.
func (t *BucketTask) observePlan(listed []s3client.Version, plan keyPlan, exists bool) {
	for s, v := range listed {
		isMissing := s >= len(listed)-len(plan.missing) && !plan.deleted[s]
		// No watermark keeps an outdated or a lost copy from being replaced.
		isAwaited := t.versions && isMissing && plan.copies[s] < 0 && !plan.lost[s]
		t.objectWatermark.observeKey(v.LastModified, exists && !isAwaited)
	}
}

// reachedDate returns the watermark that this run's observations support. It precedes every key that has yet to be
// copied, so that the next run tries those again.
func (w *watermark) reachedDate() time.Time {
	if w.isHeldBack() {
		return w.oldestMissing.Add(-time.Nanosecond)
	}
	return w.newestPresent
}

// mayBeDeleted reports whether a key is absent from the destination although an earlier run may have copied it.
func (t *BucketTask) mayBeDeleted(p keyVersions) bool {
	return len(p.from) > 0 && len(p.to) == 0 && t.wasCopied(p, p.from[len(p.from)-1].LastModified)
}

// wasCopied reports whether an earlier run may have copied the version of a key that has the given date.
func (t *BucketTask) wasCopied(p keyVersions, date time.Time) bool {
	return !t.copyAbsent && (!p.unlisted || t.coversUnlisted) && t.objectWatermark.covers(date)
}

// findDeletedVersions marks the versions that a plan would append although an earlier run must have copied them. A
// client has most likely deleted their copies by ID. covered is the watermark's verdict on each source version.
func (plan *keyPlan) findDeletedVersions(p keyVersions, covered []bool) {
	for s := len(p.from) - len(plan.missing); s < len(p.from); s++ {
		// A run with --latest may have copied it as the null version, which does not count as its copy.
		hasNullCopy := slices.ContainsFunc(p.to, func(v s3client.Version) bool {
			return v.VersionId == nullVersion && keptDate(&v).Equal(keptDate(&p.from[s]))
		})
		plan.deleted[s] = covered[s] && plan.copies[s] < 0 && !plan.lost[s] && !hasNullCopy
	}
}

// watermarkTag returns the name of the tag for the task's source. It ignores the endpoint, because a store can have
// several addresses, and confusing two stores only makes the receipt ask for a flag.
func (t *BucketTask) watermarkTag() (string, error) {
	var source string
	var err error
	switch from := t.From.(type) {
	case *Bucket:
		source = t.SourceName() + "/" + from.Prefix
	case *DirectorySource:
		if source, err = filepath.Abs(from.Root); err == nil {
			source, err = filepath.EvalSymlinks(source)
		}
	}
	sum := sha256.Sum256([]byte(source))
	return fmt.Sprintf("%s%x", importstate.TagPrefix, sum[:4]), err
}

// loadState reads the state and the watermarks of earlier runs from the destination.
func (i *Importer) loadState(ctx context.Context, t *BucketTask) error {
	name, err := t.watermarkTag()
	if err != nil {
		return err
	}
	now := time.Now().Add(t.clockLead)
	t.objectWatermark = watermark{tag: name, began: now}
	t.itemWatermark = watermark{tag: name + suffixItems, began: now}
	t.tags, t.stagedTags = map[string]string{}, map[string]bool{}

	tags, err := readBucketTags(ctx, t.To)
	if IsPermanentError(err) {
		t.report.addUnverified("whether keys were deleted here since an earlier import, because the bucket's tags "+
			"cannot be read: %v", err)
		return nil
	} else if err != nil {
		return err
	}
	for _, tag := range importstate.ImportTags(tags) {
		t.tags[tag.Key] = tag.Value
	}
	if t.remote == nil && len(t.tags) > 0 && !slices.ContainsFunc(tags, t.isOwnTag) {
		if err := i.inheritState(ctx, t); err != nil {
			return err
		}
	}

	t.state = t.tags[name+suffixState]
	if own := t.tags[t.uncoveredTag()]; own == overtaken || (own != "" && t.state != importstate.Running) {
		t.state = importstate.Stopped
	}
	t.coversUnlisted = t.tags[name+suffixUnlisted] != ""
	t.appliedSettings = strings.Fields(t.tags[name+suffixSettings])
	t.isRepetition = t.tags[name] != "" || t.state != ""
	for _, w := range []*watermark{&t.objectWatermark, &t.itemWatermark} {
		w.isTagged = t.tags[w.tag] != ""
		if !w.isTagged {
			continue
		}
		if w.saved, err = time.Parse(time.RFC3339Nano, t.tags[w.tag]); err != nil {
			return permanentError{fmt.Errorf("the tag %s has no valid date, so remove it: %w", w.tag, err)}
		}
	}
	return nil
}

// stageWatermark raises a watermark after all of the source's keys have been observed.
func (t *BucketTask) stageWatermark(w *watermark) {
	// The tag of the objects also marks later runs as repetitions, so it is saved even if its date covers no key.
	date := w.reachedDate()
	isFirstRun := w == &t.objectWatermark && !w.isTagged
	if date.After(w.saved) || isFirstRun {
		t.stageTag(w.tag, date.UTC().Format(time.RFC3339Nano))
	}
}

// saveWatermarks saves the staged tags. It returns only transient errors.
func (i *Importer) saveWatermarks(ctx context.Context, m *BucketTask) error {
	err := i.saveTags(ctx, m)
	if IsPermanentError(err) {
		m.report.addNote("repeating this import would bring back deleted keys, because the bucket cannot be "+
			"tagged as imported: %v", err)
		return nil
	}
	return err
}
