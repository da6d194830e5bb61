package importer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/s3/importstate"
)

// The tags of a source are named by BucketTask.watermarkTag, with these suffixes.
const (
	suffixItems    = "-k2v"
	suffixState    = "-state"
	suffixAccess   = "-access"
	suffixSample   = "-files"
	suffixSettings = "-settings"
	suffixUnlisted = "-unlisted"
)

// reasonFinished explains why a run has changed nothing.
const reasonFinished = "the import of this bucket has ended, so this run only compares (--reopen continues it)"

// IsFinished reports whether the run only compares, because an earlier one has ended the move. It is valid once
// Importer.Prepared is called.
func (t *BucketTask) IsFinished() bool { return t.isFinished }

// stageState gives one of the source's tags a value for the next saveTags, unless no state is recorded.
func (i *Importer) stageState(m *BucketTask, suffix, value string) {
	if !i.skips(propertyState) {
		m.stageTag(m.objectWatermark.tag+suffix, value)
	}
}

// overtaken is the value of an uncoveredTag whose import has stopped, even if the shared state is Running.
const overtaken = "overtaken"

// uncoveredTag returns the name of the tag that is set while copies from the source's present address may lie beyond
// the watermark. The state alone cannot show that, because another store's bucket of the same name shares it.
func (t *BucketTask) uncoveredTag() string { return importstate.TagPrefix + t.writerID() }

// setState records the state of the import in the destination, with all staged tags. The empty state is that between
// two runs.
func (i *Importer) setState(ctx context.Context, m *BucketTask, state string) error {
	if i.skips(propertyState) {
		return nil
	}
	var uncovered string
	if state == importstate.Running || state == importstate.Stopped {
		uncovered = "uncovered"
	}
	// An overtaken import counts as tagged. Saving its state again would stop the import that has overtaken it.
	isTagged, needsTag := m.tags[m.uncoveredTag()] != "", uncovered != ""
	if m.state == state && isTagged == needsTag {
		return nil
	}
	// Deletions have been allowed until now, which the new state would hide from the other addresses.
	isStart := state == importstate.Running && m.state != state
	for name, value := range m.tags {
		if isStart && value != "" && strings.HasPrefix(name, importstate.TagPrefix+m.markPrefix()) {
			m.stageTag(name, overtaken)
		}
	}
	m.stageTag(m.uncoveredTag(), uncovered)
	i.stageState(m, suffixState, state)
	if err := i.saveTags(ctx, m); err != nil {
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
	m.appliedSettings = names
	i.stageState(m, suffixSettings, strings.Join(names, " "))
	if err := i.saveTags(ctx, m); !IsPermanentError(err) {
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
		for versions, err := range groupByKey(sortListing(m.listSource(ctx), sortRunMax)) {
			if err != nil {
				return err
			}
			for _, v := range versions {
				if v.LastModified.After(w.saved) && !isInFuture(v.LastModified) {
					w.saved = v.LastModified
				}
			}
		}
		w.isTagged, m.coversUnlisted = true, true
		m.stageTag(w.tag, w.saved.UTC().Format(time.RFC3339Nano))
		i.stageState(m, suffixUnlisted, "covered")
	}
	return i.setState(ctx, m, "")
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

// prepareCopies takes the steps between the first pass and the copies.
func (i *Importer) prepareCopies(ctx context.Context, m *BucketTask) error {
	if !i.skips(propertyState) {
		m.stageWriter()
	}
	if len(m.tally.sample) > 0 { // an empty directory may be a disk that is not mounted
		i.stageState(m, suffixSample, strings.Join(m.tally.sample, " "))
	}
	if !m.tally.hasWork {
		return nil
	}
	if err := i.beginCopies(ctx, m); err != nil {
		return err
	}
	return i.saveWatermarks(ctx, m)
}

// endCopies saves the watermark, and allows deletions again if that protects all copies. With read-through, the import
// keeps running until that is disabled.
func (i *Importer) endCopies(ctx context.Context, m *BucketTask) error {
	if m.isFinished {
		return nil
	}
	w := &m.objectWatermark
	m.stageWatermark(w)
	// The keys that the source does not list cannot have been copied until a run has met one, however old they are.
	if m.tally.unlistedKeys > 0 {
		i.stageState(m, suffixUnlisted, "covered")
	}

	switch {
	case m.state != importstate.Running || i.Shared:
	case w.coversAllCopies():
		return i.setState(ctx, m, "")
	default:
		m.report.addNote("the bucket refuses deletions until another run finds no key missing, newly written or dated "+
			"ahead, or you run granary bucket end-import %s", m.To.Name)
	}
	return i.saveWatermarks(ctx, m)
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
