package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"

	"granary/core/mail"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/system/parallel"
)

// unreadableBatchMax is the number of unreadable versions whose content is looked up in one pass over a manifest.
const unreadableBatchMax = 100_000

// bucketRestore restores the objects of one bucket into a running cluster, and repairs the versions that it lists.
// Source: DESIGN.md, "Restoring into a running cluster".
type bucketRestore struct {
	*Restore
	cluster  Cluster
	target   Bucket
	bucket   *BucketReport
	selector Selector
	mode     contents.Mode

	unreadableMu sync.Mutex
	unreadable   []contents.Entry // waiting for repairBatch
}

// versionPair holds a version that the cluster lists, a current object of the run, or both if they are the current
// versions of the same key.
type versionPair struct {
	listed *contents.Entry
	saved  *record
}

func (p versionPair) size() (size int64) {
	if p.listed != nil {
		size = p.listed.Size
	}
	if p.saved != nil {
		size += p.saved.Size
	}
	return size
}

func sizeOfEntry(e contents.Entry) int64 { return e.Size }

// contentKey finds the saved content of a version even if its key or ID has changed. It is only a hint, because the
// cluster verifies the content.
type contentKey struct {
	etag string
	size int64
}

func contentKeyOf(e contents.Entry) contentKey { return contentKey{e.ETag, e.Size} }

func (b *bucketRestore) restoreObjects(ctx context.Context) error {
	err := parallel.ForEach(ctx, b.pairVersions(ctx), versionPair.size, func(ctx context.Context, p versionPair) error {
		if err := b.restorePair(ctx, p); err != nil {
			return err
		}
		return b.repairBatch(ctx, b.takeUnreadable(b.unreadableBatchSize))
	})
	if err = b.tolerateDamage(b.bucket.Name, err); err != nil {
		return err
	}
	return b.repairBatch(ctx, b.takeUnreadable(1))
}

// pairVersions merges the selected parts of the bucket's listing and of its manifest. A failure of the listing is
// reported, and does not prevent the restore of the remaining objects.
func (b *bucketRestore) pairVersions(ctx context.Context) iter.Seq2[versionPair, error] {
	return func(yield func(versionPair, error) bool) {
		saved := newCursor(b.readRecords(ctx, b.selector))
		defer saved.close()
		listed := newCursor(b.listSelected(ctx))
		defer listed.close()

		// Both inputs have the current version of a key first, so these two meet.
		for saved.err == nil && (saved.head != nil || listed.head != nil) {
			var p versionPair
			switch {
			case saved.head != nil && !saved.head.isCurrentObject():
				saved.pop()
				continue
			case saved.head == nil:
				p.listed = listed.pop()
			case listed.head == nil || saved.head.Key < listed.head.Key:
				p.saved = saved.pop()
			case listed.head.Key < saved.head.Key:
				p.listed = listed.pop()
			default:
				p = versionPair{listed: listed.pop(), saved: saved.pop()}
			}
			if !yield(p, nil) {
				return
			}
		}

		if listed.err != nil {
			b.Result.Failures.Addf("the remaining versions in %s were not checked: %v", b.bucket.Name, listed.err)
		}
		if saved.err != nil {
			yield(versionPair{}, saved.err)
		}
	}
}

// listSelected streams the selected versions and delete markers of the cluster. Mail is left to RepairMail.
func (b *bucketRestore) listSelected(ctx context.Context) iter.Seq2[*contents.Entry, error] {
	return func(yield func(*contents.Entry, error) bool) {
		for e, err := range b.target.List(ctx, b.selector.Prefix) {
			if err != nil {
				yield(nil, err)
				return
			}
			isMail := b.bucket.Mail && mail.OwnsObject(e.Key)
			if !isMail && b.selector.matches(b.bucket.Name, e.Key) && !yield(&e, nil) {
				return
			}
		}
	}
}

// restorePair repairs the listed version first, because the restore of the saved one would otherwise write a new
// version on top of it.
func (b *bucketRestore) restorePair(ctx context.Context, p versionPair) error {
	hasListedContent := p.listed != nil && !p.listed.Marker && p.listed.Size > 0
	if hasListedContent {
		isDone, err := b.checkListed(ctx, *p.listed, p.saved)
		if isDone {
			return b.skipFailureOf(ctx, *p.listed, err)
		}
	}

	v := p.saved
	if v == nil {
		return nil
	}
	if v.Unsaved != "" {
		b.reportUnsaved(b.bucket.Name, v)
		return nil
	}
	result, err := b.restoreVersion(ctx, b.target, v, b.mode)
	if err != nil {
		return b.skipFailureOf(ctx, v.Entry, err)
	}
	return b.mapVersion(VersionMapping{b.bucket.Name, v.Key, v.ID, result.ID})
}

// checkListed has the cluster read a version. If that is unreadable, it is repaired from saved, which may be nil, or
// else left to repairBatch. isDone is false if saved must still be restored, and err is then nil.
func (b *bucketRestore) checkListed(ctx context.Context, e contents.Entry, saved *record) (isDone bool, err error) {
	// A current version is read by its key, as clients do, since that uses another row than a read by its ID.
	query := e
	if saved != nil {
		query.ID = ""
	}
	isReadable, err := b.target.IsReadable(ctx, query)
	b.Progress.Entries.Add(1)
	switch {
	case isBeyondRepair(err):
		return false, nil
	case err != nil:
		return true, err
	}

	// Replace also compares the metadata and the bytes. Missing would only read the same version a second time.
	hasSameContent := saved != nil && saved.Content != "" && contentKeyOf(saved.Entry) == contentKeyOf(e)
	if isReadable {
		isUnchanged := b.mode == contents.Missing && hasSameContent && saved.Write == e.Write && saved.State == e.State
		if isUnchanged {
			b.countVersion(&b.Result.Versions.Unchanged)
		}
		return isUnchanged, nil
	}

	if hasSameContent {
		err := b.repairVersion(ctx, e, func() (io.ReadCloser, error) { return b.openContent(ctx, saved.Content) })
		if err == nil {
			return b.mode == contents.Missing, nil
		}
		if !isBeyondRepair(err) {
			return true, err
		}
	}
	b.unreadableMu.Lock()
	defer b.unreadableMu.Unlock()
	b.unreadable = append(b.unreadable, e)
	return false, nil
}

// isBeyondRepair reports whether an error means that a version cannot take the saved content, which is no failure of
// the cluster or the backup.
func isBeyondRepair(err error) bool {
	kinds := []error{contents.ErrNotRepairable, contents.ErrGone, contents.ErrEncrypted, contents.ErrLost}
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// takeUnreadable removes and returns the waiting versions, unless there are fewer than atLeast.
func (b *bucketRestore) takeUnreadable(atLeast int) []contents.Entry {
	b.unreadableMu.Lock()
	defer b.unreadableMu.Unlock()
	batch := b.unreadable
	if len(batch) < atLeast {
		return nil
	}
	b.unreadable = nil
	return batch
}

// repairBatch searches the whole manifest of the bucket for the content of unreadable versions, and repairs them.
func (b *bucketRestore) repairBatch(ctx context.Context, batch []contents.Entry) error {
	if len(batch) == 0 {
		return nil
	}

	// The other workers soon wait for this lock, so further batches do not pile up in memory.
	b.unreadableMu.Lock()
	defer b.unreadableMu.Unlock()

	candidates := map[contentKey][]repository.ContentID{}
	for _, e := range batch {
		candidates[contentKeyOf(e)] = nil
	}
	for v, err := range b.readRecords(ctx, Selector{Bucket: b.bucket.Name}) {
		if err != nil {
			return b.tolerateDamage(b.bucket.Name, err)
		}
		key := contentKeyOf(v.Entry)
		if known, isWanted := candidates[key]; isWanted && v.Content != "" && !slices.Contains(known, v.Content) {
			candidates[key] = append(known, v.Content)
		}
	}

	entries := parallel.Values(batch)
	return parallel.ForEach(ctx, entries, sizeOfEntry, func(ctx context.Context, e contents.Entry) error {
		return b.skipFailureOf(ctx, e, b.repairFromAny(ctx, e, candidates[contentKeyOf(e)]))
	})
}

// repairFromAny repairs a version with the first of the candidates that the cluster accepts, or notes that it stays
// unreadable.
func (b *bucketRestore) repairFromAny(ctx context.Context, e contents.Entry, candidates []repository.ContentID) error {
	isReadable, err := b.target.IsReadable(ctx, e)
	switch {
	case errors.Is(err, contents.ErrGone):
		return nil
	case err != nil:
		return err
	case isReadable: // it shares its blocks with an object that has been repaired or restored since
		b.countVersion(&b.Result.Versions.Repaired)
		return nil
	}

	for _, content := range candidates {
		open := func() (io.ReadCloser, error) { return b.openContent(ctx, content) }
		if err := b.repairVersion(ctx, e, open); !isBeyondRepair(err) {
			return err
		}
	}
	b.noteUnreadable(e)
	return nil
}

func (b *bucketRestore) noteUnreadable(e contents.Entry) {
	b.countVersion(&b.Result.Versions.Unreadable)
	b.Result.Notes.Addf("%s is unreadable, and this run cannot repair it", describeVersion(b.bucket.Name, e))
}

func (b *bucketRestore) repairVersion(ctx context.Context, e contents.Entry, open func() (io.ReadCloser, error)) error {
	defer b.inFlight.acquire(e.Size)()
	err := b.target.Repair(ctx, e, open)
	if err == nil {
		b.countVersion(&b.Result.Versions.Repaired)
	}
	return err
}

// countVersion increments a field of Result.Versions.
func (b *bucketRestore) countVersion(count *int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	*count++
}

// skipFailureOf is skipFailure for an error, or nil, that concerns one version.
func (b *bucketRestore) skipFailureOf(ctx context.Context, e contents.Entry, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, contents.ErrNoSuchBucket) {
		return err
	}
	return b.skipFailure(ctx, b.cluster, fmt.Errorf("%s: %w", describeVersion(b.bucket.Name, e), err))
}
