package importer

import (
	"context"
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
)

// importTagsMax is the number of tags of imports at which a bucket accepts no further source.
const importTagsMax = 40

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
func (t *BucketTask) loadState(ctx context.Context) error {
	name, err := t.watermarkTag()
	if err != nil {
		return err
	}
	now := time.Now().Add(t.clockLead)
	t.objectWatermark = watermark{tag: name, began: now}
	t.itemWatermark = watermark{tag: name + suffixItems, began: now}

	tags, err := readBucketTags(ctx, t.To)
	if IsPermanentError(err) {
		t.report.addUnverified("whether keys were deleted here since an earlier import, because the bucket's tags "+
			"cannot be read: %v", err)
		return nil
	}
	t.state, _ = tags.Get(name + suffixState)
	_, t.coversUnlisted = tags.Get(name + suffixUnlisted)
	applied, _ := tags.Get(name + suffixSettings)
	t.appliedSettings = strings.Fields(applied)
	_, t.isRepetition = tags.Get(name)
	t.isRepetition = t.isRepetition || t.state != ""
	for _, w := range []*watermark{&t.objectWatermark, &t.itemWatermark} {
		n := slices.IndexFunc(tags, w.isTag)
		if n < 0 {
			continue
		}
		w.isTagged = true
		if w.saved, err = time.Parse(time.RFC3339Nano, tags[n].Value); err != nil {
			return permanentError{fmt.Errorf("the tag %s has no valid date, so remove it: %w", w.tag, err)}
		}
	}
	return err
}

func (w *watermark) isTag(tag tagging.Tag) bool { return tag.Key == w.tag }

// isOwnTag reports whether a tag belongs to the task's source.
func (t *BucketTask) isOwnTag(tag tagging.Tag) bool {
	return strings.HasPrefix(tag.Key, t.objectWatermark.tag)
}

// saveWatermark raises a watermark after all of the source's keys have been observed. It returns only transient errors.
func (i *Importer) saveWatermark(ctx context.Context, m *BucketTask, w *watermark) error {
	// The tag of the objects also marks later runs as repetitions, so it is saved even if its date covers no key.
	date := w.reachedDate()
	isFirstRun := w == &m.objectWatermark && !w.isTagged
	if m.isFinished || (!date.After(w.saved) && !isFirstRun) {
		return nil
	}

	err := i.setTag(ctx, m, w.tag, date.UTC().Format(time.RFC3339Nano))
	if IsPermanentError(err) {
		m.report.addNote("repeating this import would bring back deleted keys, because the bucket cannot be "+
			"tagged as imported: %v", err)
		return nil
	}
	return err
}

// taggingDocument is the XML form of a bucket's tags.
type taggingDocument struct {
	XMLName xml.Name    `xml:"Tagging"`
	Tags    tagging.Set `xml:"TagSet>Tag"`
}

func parseBucketTags(raw []byte) (tagging.Set, error) {
	var doc taggingDocument
	if err := xml.Unmarshal(raw, &doc); err != nil {
		return nil, permanentError{fmt.Errorf("malformed document: %w", err)}
	}
	return doc.Tags, nil
}

func readBucketTags(ctx context.Context, b *Bucket) (tagging.Set, error) {
	raw, _, err := b.GetSubresource(ctx, "tagging")
	if s3client.IsAbsent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if raw == nil {
		return nil, nil
	}
	return parseBucketTags(raw)
}

func writeBucketTags(ctx context.Context, b *Bucket, tags tagging.Set) error {
	raw, err := xml.Marshal(taggingDocument{Tags: tags})
	if err == nil {
		_, err = b.PutSubresource(ctx, "tagging", raw)
	}
	return err
}

// removeWatermarkTags returns a tagging document without watermarks. They describe the history of one bucket, so an
// import neither compares nor copies them.
func removeWatermarkTags(raw []byte) ([]byte, error) {
	tags, err := parseBucketTags(raw)
	if err != nil {
		return nil, err
	}
	return xml.Marshal(taggingDocument{Tags: importstate.ClientTags(tags)})
}

// replaceBucketTags gives a bucket the tags of a document, and keeps its watermarks.
func replaceBucketTags(ctx context.Context, b *Bucket, raw []byte) error {
	tags, err := parseBucketTags(raw)
	if err != nil {
		return err
	}
	current, err := readBucketTags(ctx, b)
	if err != nil {
		return err
	}
	return writeBucketTags(ctx, b, append(tags, importstate.ImportTags(current)...))
}
