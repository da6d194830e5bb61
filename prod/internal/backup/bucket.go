package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"granary/core/mail"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/system/parallel"
)

// A run is one backup of the cluster. It has a manifest for each bucket, with a record for each version, in the
// order of the cluster's listing: by key, and then newest first. A version's Write identifies it, and increases
// with time. The run also lists its content in trees of files, which keep pruning from freeing it.
//
// The base is the previous run, and a checkpoint is the saved progress of an interrupted attempt at this one.
// Content that either of them has need not be fetched again, but some is reread to verify the cluster. To keep
// a run is to exempt it from pruning, because it has data that later runs lack.

const (
	// windowSize is the number of versions by which the listing may be ahead of the manifest.
	windowSize = 1024
	// clockSkew is how much earlier a retention may end by the cluster's clock than by the command's.
	clockSkew = time.Minute
)

// bucketBackup saves one bucket. One goroutine merges the listing with the earlier manifests, several fetch what is
// new, and one appends the results to the manifest in listing order.
type bucketBackup struct {
	*creation
	name     string
	source   Bucket // nil if the bucket no longer exists
	bases    []repository.Run
	counts   *BucketReport
	manifest *fileWriter
	key      keyState
	removals removalCounter
}

// step is a version that is in the listing, in the base run, or in both.
type step struct {
	listed  *contents.Entry
	isFirst bool    // listed was the current version
	isMail  bool    // listed is only reread, because the mail archive has it
	old     *record // from the base run
	known   *record // from a checkpoint or the base run, if the repository has its content
	// isHidden is set if a lost row keeps old from being listed.
	isHidden bool
	// isNested is set if listed seems to be a file of another backup. fetchVersion clears it if that is not so.
	isNested bool
	// hasFailed is set if the latest attempt that has reached listed could not reread it.
	hasFailed bool

	done  chan struct{} // closed once the fields below are set; nil if the step needs no request
	saved *record       // nil if the version is gone
	// newest is set if the current version has gone since the listing. It is the Write that is current instead, or
	// empty if the key has no version left.
	newest    *string
	rereadErr error // why the cluster does not return the content that an earlier run has saved
}

func (s *step) size() int64 { return s.listed.Size }

// keyState summarizes the steps of the key that is being appended.
type keyState struct {
	name                 string
	oldObject, newObject *record // the current object in the base run and in this one, or nil
	differs              bool
	hasRecord, hasNull   bool
	newest               *string // see step
}

// saveBucket saves the bucket with the given ID. If that is empty, it only reports what has gone with the bucket.
func (c *creation) saveBucket(ctx context.Context, name, id string) (err error) {
	b := &bucketBackup{
		creation: c,
		name:     name,
		bases:    c.findBases(name),
		counts:   &BucketReport{Name: name, Mail: c.mailBuckets[name]},
	}
	c.report.Buckets = append(c.report.Buckets, b.counts)
	if id != "" {
		b.source = c.cluster.OpenBucket(name, id)
		if b.manifest, err = createFile(c.writer, versionsFile(name)); err != nil {
			return err
		}
	}

	// Items come first, because applications store an object before the item that refers to it.
	if !b.counts.Mail {
		if err := b.saveItems(ctx); err != nil {
			return err
		}
	}
	if err := b.saveVersions(ctx); err != nil {
		return err
	}
	b.checkShrinkage()
	if b.manifest == nil {
		return nil
	}
	return b.manifest.Close()
}

func (b *bucketBackup) saveVersions(parent context.Context) error {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	fail := func(err error) {
		if err != nil {
			cancel(err)
		}
	}

	var tasks sync.WaitGroup
	window, fetches := make(chan *step, windowSize), make(chan *step, windowSize)
	tasks.Go(func() {
		steps := func(yield func(*step, error) bool) {
			for s := range fetches {
				yield(s, nil)
			}
		}
		// The pool is never cancelled, because each step must be closed.
		_ = parallel.ForEach(context.Background(), steps, (*step).size, func(_ context.Context, s *step) error {
			if ctx.Err() == nil {
				fail(b.fetchVersion(ctx, s))
			}
			close(s.done)
			return nil
		})
	})
	tasks.Go(func() {
		for s := range window {
			if s.done != nil {
				<-s.done
			}
			if ctx.Err() == nil {
				fail(b.appendStep(s))
			}
		}
		b.beginKey("")
	})

	listErr, err := b.mergeListing(ctx, func(s *step) {
		if s.done != nil {
			fetches <- s
		}
		window <- s
	})
	fail(err)
	close(fetches)
	close(window)
	tasks.Wait()
	if ctx.Err() == nil && listErr != nil {
		b.report.Partial = append(b.report.Partial, b.name)
		return b.reportPartial(ctx, "objects", listErr, b.bases...)
	}
	return context.Cause(ctx)
}

// mergeListing emits a step for each version that is in the listing or in the base. All inputs have the same
// order, so one pass in constant memory suffices.
//
// listErr is a failure of the listing, which only makes the run incomplete. err is a failure of the repository,
// which ends it.
func (b *bucketBackup) mergeListing(ctx context.Context, emit func(*step)) (listErr, err error) {
	base := newCursor(b.readBase(ctx))
	defer base.close()
	var cursors []*cursor[record]
	for _, run := range b.checkpoints {
		c := newCursor(readEarlier[record](ctx, b.creation, run, versionsFile(b.name)))
		defer c.close()
		cursors = append(cursors, c)
	}

	// A record that the listing passes over has left the bucket. One from the base becomes a step, which counts
	// the removal and checks it against the version's lock. One from a checkpoint is only noted as the possible
	// source of a move, whose target this attempt may have missed.
	addRemoved := func(r *record) { b.moved.addRemoved(r.Entry) }
	emitRemoved := func(old *record) {
		if !b.Exclude.matches(b.name, old.Key) && !b.isMailObject(old.Key) {
			emit(&step{old: old})
		}
	}

	lastKey := ""
	for e, err := range listUnlessDeleted(ctx, b.source, listVersions) {
		// These returns skip the loops at the end, which would take all remaining versions for removed.
		if err != nil {
			return err, base.err
		}
		if ctx.Err() != nil || base.err != nil {
			return nil, base.err
		}

		s := &step{listed: &e, isFirst: e.Key != lastKey, isMail: b.isMailObject(e.Key)}
		lastKey = e.Key
		if b.Exclude.matches(b.name, e.Key) {
			continue
		}

		// The cluster cannot list the versions of this key, but nobody has deleted them. They are marked as
		// hidden, so that the run which has them is kept.
		if e.Lost {
			b.report.Unsaved.Addf("%q, or its older versions: the cluster has lost the metadata", b.name+"/"+e.Key)
			seekRecord(base, e.Key, "", emitRemoved)
			for base.head != nil && base.head.Key == e.Key {
				emit(&step{old: base.pop(), isHidden: true})
			}
			continue
		}

		// planStep looks for reusable content among the earlier records of the version, and decides whether it
		// needs a request.
		s.isNested = !e.Marker && b.mayBeNested(ctx, b.source, b.name, e.Key)
		s.old = seekRecord(base, e.Key, b.writeInBase(e), emitRemoved)
		var attempted []*record
		for _, c := range cursors {
			attempted = append(attempted, seekRecord(c, e.Key, e.Write, addRemoved))
		}
		if err := b.planStep(ctx, s, attempted); err != nil {
			return nil, err
		}
		emit(s)
	}

	// The listing is complete, so whatever follows its last entry has been removed.
	for base.head != nil && ctx.Err() == nil {
		emitRemoved(base.pop())
	}
	for _, c := range cursors {
		for c.head != nil {
			addRemoved(c.pop())
		}
	}
	return nil, base.err
}

func (b *bucketBackup) isMailObject(key string) bool { return b.counts.Mail && mail.OwnsObject(key) }

// writeInBase returns the Write that a version has in the base run, which may be from before a restore.
func (b *bucketBackup) writeInBase(e contents.Entry) string {
	if len(b.bases) > 0 && b.bases[0].Cluster != b.clusterID {
		return e.RestoredWrite
	}
	return e.Write
}

// appendStep adds the result of a step to the manifest, the tree and the report. Steps must arrive in the order
// of the listing, because the newer versions of a key determine how the older ones are recorded.
func (b *bucketBackup) appendStep(s *step) error {
	if s.rereadErr != nil {
		b.reportFailedReread(s)
	}

	// These steps get no record, and must not count as removals. Mail is saved in its own archive, and the
	// files of another backup are left out on purpose. A hidden version may now exist only in the earlier run.
	if s.isMail {
		return nil
	}
	if s.isNested {
		b.leaveOutNested(s)
		return nil
	}
	if s.isHidden {
		b.keep[s.old.run] = true
		return nil
	}

	if s.listed != nil {
		b.beginKey(s.listed.Key)
	} else {
		b.beginKey(s.old.Key)
	}

	// The key may have changed between its listing and its reads. A version that is newer than the one found to
	// be current has been deleted. A key has only one null version (one written without versioning), so a
	// second one has been replaced. Recording either would make a restore bring it back.
	k := &b.key
	r := s.saved
	k.newest = cmp.Or(s.newest, k.newest)
	if r != nil {
		wasDeleted := k.newest != nil && r.Write > *k.newest
		wasReplaced := k.hasNull && r.ID == nullVersion
		if wasDeleted || wasReplaced {
			r = nil
		}
	}

	// A version that has gone still matters: it may have been locked, or moved to a key that the listing has
	// passed.
	b.compareWithBase(s.old, r)
	if r == nil {
		b.moved.addStep(b.name, s, nil)
		return nil
	}

	// The first version that is recorded for a key is the current one, whatever the listing said.
	r.Noncurrent = k.hasRecord
	b.moved.addStep(b.name, s, r)
	k.hasRecord = true
	k.hasNull = k.hasNull || r.ID == nullVersion
	if r.isCurrentObject() {
		k.newObject = r
	}
	b.counts.Versions++
	b.Progress.Entries.Add(1)

	// A version whose content could not be read is recorded too, or a restore would make its predecessor
	// current. It makes the run incomplete, unless it is encrypted with a client's key (SSE-C) and those are
	// excluded.
	isExcluded := r.Unsaved == unsavedSSEC && b.Exclude.SSEC
	if r.Unsaved != "" && !isExcluded {
		b.report.Unsaved.Addf("%s: %s", describeVersion(b.name, r.Entry), r.Unsaved)
	}
	if err := b.manifest.Encode(r); err != nil {
		return err
	}
	if r.Content == "" {
		return nil // the trees list only content
	}
	b.counts.Bytes += r.Size
	if r.Noncurrent {
		return b.writer.Tree("versions").Add(r.treeEntry(b.name))
	}
	return b.writer.Tree("current").Add(r.treeEntry(b.name))
}

// beginKey counts the previous key, unless it is the same.
func (b *bucketBackup) beginKey(key string) {
	if key != b.key.name {
		b.counts.Objects.count(b.key.oldObject != nil, b.key.newObject != nil, b.key.differs)
		b.countRemoval()
		b.key = keyState{name: key}
	}
}

// compareWithBase notes the difference between the records of a step, either of which may be nil. No request can
// remove a version under a compliance lock, or shorten the lock, so that is evidence of a loss.
func (b *bucketBackup) compareWithBase(old, now *record) {
	if old == nil {
		b.key.differs = b.key.differs || now != nil
		return
	}
	isGone := now == nil || b.writeInBase(now.Entry) != old.Write
	if old.isCurrentObject() {
		b.key.oldObject = old
	}
	hasNewState := !isGone && now.Write == old.Write && now.State != old.State
	b.key.differs = b.key.differs || isGone || hasNewState

	lock := old.Lock
	if lock.Mode != "COMPLIANCE" || !lock.Until.After(b.Now().Add(clockSkew)) {
		return
	}
	change := "has vanished"
	if !isGone {
		if now.Lock.Mode == lock.Mode && !now.Lock.Until.Before(lock.Until) {
			return
		}
		change = "has a weaker lock"
	}
	b.report.Losses.Addf("%s %s, although it was under a compliance lock until %s", describeVersion(b.name, old.Entry),
		change, lock.Until.UTC().Format(time.RFC3339))
	b.keep[old.run] = true
}

// reportFailedReread reports saved content that the cluster has not returned. A version whose block list is lost
// cannot be repaired, and a lock may keep it for years beneath its restored copy. A known loss therefore fails a run
// only while the version is current.
func (b *bucketBackup) reportFailedReread(s *step) {
	b.setCheckpointSummary(true)
	path := b.name + "/" + s.listed.Key
	if s.isMail {
		b.unreadMail[path] = b.isLoss(s, s.rereadErr)
	}
	if !b.isLoss(s, s.rereadErr) {
		b.report.Unsaved.Addf("%s could not be read, so the run has its earlier copy: %v",
			describeVersion(b.name, *s.listed), s.rereadErr)
		return
	}

	messages := &b.report.Losses
	switch {
	case b.earlierUnreadMail[path]: // a run has been kept for it
	case s.old == nil:
		b.keepRuns(b.bases...)
	case !s.old.Suspect:
		b.keep[s.old.run] = true
	case !s.isFirst:
		messages = &b.report.Notes
	}
	messages.Addf("%s: %v", describeVersion(b.name, *s.listed), s.rereadErr)
}

// reportPartial records that a listing has failed, or returns an error if the run cannot go on.
func (b *bucketBackup) reportPartial(ctx context.Context, what string, cause error, bases ...repository.Run) error {
	if errors.Is(cause, contents.ErrLost) {
		b.keepRuns(bases...)
	}
	b.report.Unsaved.Addf("the remaining %s of %s: %v", what, b.name, cause)
	return checkCanContinue(ctx, b.cluster)
}

// saveItems saves all K2V items of the bucket, and counts their differences from the base run.
func (b *bucketBackup) saveItems(ctx context.Context) (err error) {
	run := b.findRun(func(s Summary) bool { return !slices.Contains(s.PartialItems, b.name) })
	base := newCursor(readEarlier[contents.Item](ctx, b.creation, run, itemsFile(b.name)))
	defer base.close()
	var file *fileWriter
	defer func() {
		if file != nil && err == nil {
			err = file.Close()
		}
	}()

	for item, err := range listUnlessDeleted(ctx, b.source, Bucket.Items) {
		if err != nil {
			b.report.PartialItems = append(b.report.PartialItems, b.name)
			return b.reportPartial(ctx, "K2V items", err, run)
		}
		old := b.seekItem(base, item)
		if item.Lost {
			b.report.Unsaved.Addf("the K2V item %q %q of %s: the cluster has lost it", item.PK, item.SK, b.name)
			if old != nil {
				b.keepRuns(run)
			}
			continue
		}

		b.counts.Items.count(old != nil, true, old != nil && !slices.EqualFunc(old.Values, item.Values, bytes.Equal))
		b.Progress.Entries.Add(1)
		if file == nil {
			if file, err = createFile(b.writer, itemsFile(b.name)); err != nil {
				return err
			}
		}
		if err := file.Encode(item); err != nil {
			return err
		}
	}
	for ; base.head != nil; base.pop() {
		b.counts.Items.Removed++
	}
	return base.err
}

// seekItem advances past an item, and returns its earlier state or nil. It counts the items before it as removed.
func (b *bucketBackup) seekItem(base *cursor[contents.Item], item contents.Item) *contents.Item {
	for ; base.head != nil; base.pop() {
		switch cmp.Or(cmp.Compare(base.head.PK, item.PK), cmp.Compare(base.head.SK, item.SK)) {
		case 0:
			return base.pop()
		case 1:
			return nil
		}
		b.counts.Items.Removed++
	}
	return nil
}
