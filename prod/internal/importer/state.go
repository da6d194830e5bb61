package importer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
)

// The tags of a source are named by BucketTask.watermarkTag, with these suffixes.
const (
	suffixItems    = "-k2v"
	suffixState    = "-state"
	suffixAccess   = "-access"
	suffixSettings = "-settings"
	suffixUnlisted = "-unlisted"
)

// reasonFinished explains why a run has changed nothing.
const reasonFinished = "the import of this bucket has finished, so this run only compares (--reopen continues it)"

// IsFinished reports whether the run only compares, because an earlier one has ended the move. It is valid once
// Importer.Prepared is called.
func (t *BucketTask) IsFinished() bool { return t.isFinished }

// setState records the state of the import in the destination. The empty state is that between two runs.
func (i *Importer) setState(ctx context.Context, m *BucketTask, state string) error {
	if m.state == state || i.skips(propertyState) {
		return nil
	}
	if err := i.setTag(ctx, m, m.objectWatermark.tag+suffixState, state); err != nil {
		return fmt.Errorf("record the state of the import in the bucket's tags, which needs the owner permission "+
			"(with --skip state, a repeated import can bring back deleted keys): %w", err)
	}
	m.state = state
	return nil
}

// saveAppliedSettings records the settings that have been imported, so that a later run can tell one that the owner has
// removed from a new one. It returns only transient errors, because the imported policy may deny the request.
func (i *Importer) saveAppliedSettings(ctx context.Context, m *BucketTask) error {
	names := slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.appliedSettings, m.report.Settings))))
	if len(names) == len(m.appliedSettings) || i.skips(propertyState) {
		return nil
	}
	m.appliedSettings = names
	err := i.setTag(ctx, m, m.objectWatermark.tag+suffixSettings, strings.Join(names, " "))
	if !IsPermanentError(err) {
		return err
	}
	return nil
}

// hasEnded reports whether the recorded state is that of a move that is over.
func (t *BucketTask) hasEnded() bool {
	return t.state == importstate.Finished || t.state == importstate.Stopped
}

// finishMove records that the move is over.
func (i *Importer) finishMove(ctx context.Context, m *BucketTask) error {
	switch {
	case m.hasEnded():
		return nil
	case m.state == importstate.Running && !m.objectWatermark.coversAllCopies():
		return i.setState(ctx, m, importstate.Stopped)
	}
	return i.setState(ctx, m, importstate.Finished)
}

// reopenMove continues a move that is over. If it was stopped, nothing shows which keys it had copied, and clients may
// have deleted any of them since. The watermark then has to cover all that the source has.
func (i *Importer) reopenMove(ctx context.Context, m *BucketTask) error {
	w := &m.objectWatermark
	if m.state == importstate.Stopped && !m.copyAbsent {
		for v, err := range m.listSource(ctx) {
			if err != nil {
				return err
			}
			if v.LastModified.After(w.saved) && !isInFuture(v.LastModified) {
				w.saved = v.LastModified
			}
		}
		w.isTagged = true
		err := errors.Join(i.setTag(ctx, m, w.tag, w.saved.UTC().Format(time.RFC3339Nano)), i.coverUnlistedKeys(ctx, m))
		if err != nil {
			return err
		}
	}
	return i.setState(ctx, m, "")
}

// coverUnlistedKeys extends the watermark to the keys that the source does not list. Until a run has met one, they
// cannot have been copied, however old they are.
func (i *Importer) coverUnlistedKeys(ctx context.Context, m *BucketTask) error {
	if m.coversUnlisted || i.skips(propertyState) {
		return nil
	}
	m.coversUnlisted = true
	return i.setTag(ctx, m, m.objectWatermark.tag+suffixUnlisted, "covered")
}

// beginCopies records that copies may lie beyond the watermark. Unless the move is over, that makes the destination
// refuse deletions.
func (i *Importer) beginCopies(ctx context.Context, m *BucketTask) error {
	if m.isFinished {
		return nil
	}
	if m.hasEnded() {
		return i.setState(ctx, m, importstate.Stopped)
	}

	// The check follows the change of state, so that no deletion can slip between the two.
	before := m.state
	if err := i.setState(ctx, m, importstate.Running); err != nil {
		return err
	}
	if err := m.checkDeletionsAreReplicated(ctx); err != nil {
		return errors.Join(err, i.setState(ctx, m, before))
	}
	return nil
}

// endCopies saves the watermark, and allows deletions again if that protects all copies. With read-through, the import
// keeps running until that is disabled.
func (i *Importer) endCopies(ctx context.Context, m *BucketTask) error {
	if err := i.saveWatermark(ctx, m, &m.objectWatermark); err != nil {
		return err
	}
	if m.tally.unlistedKeys > 0 && !m.isFinished {
		if err := i.coverUnlistedKeys(ctx, m); err != nil {
			return err
		}
	}
	if m.state != importstate.Running || i.Shared {
		return nil
	}
	if !m.objectWatermark.coversAllCopies() {
		m.report.addNote("the bucket refuses deletions until another run finds no key missing, newly written or dated "+
			"ahead, or you run granary bucket end-import %s", m.To.Name)
		return nil
	}
	return i.setState(ctx, m, "")
}

// checkNoKeyWasDeleted refuses read-through for a bucket in which it would serve keys that clients have deleted since
// an earlier run. task has one element.
func (i *Importer) checkNoKeyWasDeleted(ctx context.Context, task []BucketTask) error {
	if m := &task[0]; !i.Shared || m.isFinished || m.copyAbsent || m.objectWatermark.saved.IsZero() {
		return nil
	}
	return i.forEachKey(ctx, task, func(_ context.Context, m *BucketTask, p keyVersions) error {
		if m.mayBeDeleted(p) {
			return permanentError{errors.New("read-through would serve this key, which is " + reasonAbsent)}
		}
		return nil
	})
}

// setTag gives one tag of the destination a value, or removes it if that is empty.
func (i *Importer) setTag(ctx context.Context, m *BucketTask, name, value string) error {
	return retry(ctx, i.env, func() error {
		tags, err := readBucketTags(ctx, m.To)
		if err != nil {
			return err
		}
		// A new import leaves room for the further tags of those that have begun.
		isNew := !slices.ContainsFunc(tags, m.isOwnTag)
		if isNew && len(importstate.ImportTags(tags)) >= importTagsMax {
			return refuse("it has too many tags of other imports: remove some that start with " +
				importstate.TagPrefix + " with granary bucket tags")
		}

		tags = slices.DeleteFunc(tags, func(tag tagging.Tag) bool { return tag.Key == name })
		if value != "" {
			tags = append(tags, tagging.Tag{Key: name, Value: value})
		}
		return writeBucketTags(ctx, m.To, tags)
	})
}
