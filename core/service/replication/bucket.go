package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

const (
	// rescanInterval is how often the change feed is reread from its start, to find changes that arrived
	// late. It also caps the backoff after which the bucket's settings are reread.
	rescanInterval = time.Minute
	// takeoverDelay is how long a node waits before it resumes replication begun by another node, or by
	// itself before a restart. By then the destination has finished most earlier requests, so they are not
	// duplicated.
	takeoverDelay = time.Minute
	// failedKeysMax is the number of failed keys at which no new keys are attempted until some succeed.
	failedKeysMax = 10_000
	// waitingChangesPerPoll is the number of changes that may be read in vain in each pollInterval. A feed with more
	// of them is polled less often. It is a rate rather than a batch size, so simulations do not lower it.
	waitingChangesPerPoll = 256
)

// retryBackoff is the delay after consecutive failures of a key or of a whole bucket.
var retryBackoff = rt.Backoff{Min: 10 * time.Second, Max: 10 * time.Minute}

// bucketReplicator replicates one bucket to its destination.
type bucketReplicator struct {
	w     *Worker
	id    bucket.BucketID
	name  string
	slots *rt.Semaphore
	// copies is used to postpone deletions and overwrites.
	copies *copyIndex
	// mustProbe makes the next probeDestination ignore its cached result. Only the bucket's own task uses it.
	mustProbe bool
	// changesReadInVain counts the changes that have been read since a key was last started or the replicator last
	// waited. Only the bucket's own task uses it.
	changesReadInVain int
	// wakeObjects and wakeItems end the waits of run and replicateItems for changes.
	wakeObjects, wakeItems rt.Waiter

	lock          rt.Locker
	b             bucket.Bucket // the bucket with its latest settings
	dest          *destination  // nil until the destination has been probed
	busy          map[object.Key]bool
	done          []changefeed.Change // replicated but not yet acknowledged
	failed        map[object.Key]*keyFailure
	failureStreak int       // keys that have begun to fail transiently since the last success
	lastErr       error     // most recent failure of any key
	err           error     // error that blocks the whole bucket
	oldest        time.Time // time of the oldest pending change; zero if there is none
	// mustRescan is set if a change that a scan has passed may have become due since the replicator last
	// waited. An old failure or postponement that merely recurs does not set it.
	mustRescan bool
	// backfilling is set while existing keys are still being added to the change feed, and backfilled counts
	// the keys added so far.
	backfilling bool
	backfilled  int64
	items       ItemStatus
	// itemsSince is the start of the last complete pass over the K2V items, or else of the first attempt. It is
	// zero if items are not replicated, or have not changed since that pass.
	itemsSince time.Time
	// nextItemPass is set when the next pass over the items ends. It is nil unless that pass awaits wakeItems.
	nextItemPass *rt.Future[struct{}]
	// postponed holds the retry state of the postponed changes, by their position, and skipped the versions that the
	// feed is known to record as skipped. See postpone.go.
	postponed map[string]*keyFailure
	skipped   map[skippedVersion]bool
	// awaitedCopies maps the key of a postponed overwrite to that of the copy for which it waits. It has no cycles.
	awaitedCopies map[object.Key]object.Key
	// overwriteCountdowns holds the name of the countdown that limits the wait of each such overwrite.
	overwriteCountdowns map[object.Key]string

	// changesLeft is the backlog plus the keys that the backfill has yet to queue, for the job's ETA.
	changesLeft atomic.Int64
	// mustCompareItems makes the next pass over the K2V items a full comparison.
	mustCompareItems atomic.Bool
}

// wake makes the replicator reread the bucket's settings and look for changes.
func (br *bucketReplicator) wake() {
	br.wakeObjects.Unpark()
	br.wakeItems.Unpark()
}

// keyFailure is the retry state of a key that could not be replicated, or of a postponed change.
type keyFailure struct {
	tries   int
	retryAt time.Duration // earliest time of the next attempt
	err     error
}

// backOff returns the state that follows f after an attempt that has failed with err. f may be nil.
func (f *keyFailure) backOff(now time.Duration, err error) *keyFailure {
	tries := 0
	if f != nil {
		tries = f.tries
	}
	return &keyFailure{tries: tries + 1, retryAt: now + retryBackoff.Delay(tries), err: err}
}

// run replicates the bucket for as long as it is assigned to this node and has a destination.
func (br *bucketReplicator) run(ctx context.Context) {
	tasks := rt.NewGroup(br.w.Env, ctx)
	defer func() {
		tasks.Cancel()
		_ = tasks.Wait()
		br.cleanUp(ctx)
	}()

	// If the feed exists, another node may have been replicating the bucket until now.
	if hasFeed, _ := br.w.isChangeFeedEnabled(br.id); hasFeed {
		br.refreshLag(ctx)
		_ = br.w.Env.Sleep(ctx, takeoverDelay)
	}

	tasks.Go("compare listings", br.compareRegularly)

	var from []byte
	itemsStarted := false
	var scanStarted time.Duration // when the feed was last read from its start
	for tries := 0; ctx.Err() == nil; {
		// A change may arrive behind the position that has been read, so the feed is regularly read from its
		// start again.
		if now := br.w.Env.Now(); from == nil || now-scanStarted > rescanInterval {
			from, scanStarted = nil, now
		}

		b, err := br.refreshSettings(ctx)
		if b == nil && err == nil {
			return
		}
		if err == nil && b.Replication.K2VEndpoint != "" && !itemsStarted {
			itemsStarted = true
			tasks.Go("copy items", br.replicateItems)
		}

		br.wakeItems.Unpark() // the destination may have changed
		var idle bool
		if err == nil {
			from, idle, err = br.processChangePage(ctx, tasks, from)
		}

		br.setError(err)
		if err != nil && ctx.Err() == nil {
			br.w.Env.Warn("bucket replication has stopped", "bucket", br.name, "err", err)
		}
		if err != nil {
			br.w.markActive(br)
			br.refreshLag(ctx)
			_ = br.w.Env.Sleep(ctx, min(retryBackoff.Delay(tries), rescanInterval))
			tries++
		} else {
			tries = 0
			if idle && from == nil {
				br.awaitChanges(ctx, scanStarted)
			}
		}
	}
}

// awaitChanges waits for a signal, or for the next poll of the change feed. An empty feed is not polled.
//
// A destination may refuse thousands of keys for weeks. The wait therefore grows with the changes that are waiting for
// a retry, up to the longest backoff. A new change ends it, though after up to pollInterval, and a recent
// failure shortens it. scanStarted is the start of the scan that has just ended.
func (br *bucketReplicator) awaitChanges(ctx context.Context, scanStarted time.Duration) {
	pause := min(signalDelay*time.Duration(1+br.changesReadInVain/waitingChangesPerPoll), pollInterval)
	br.lock.Lock()
	isIdle, isEmpty := len(br.busy) == 0, br.oldest.IsZero()
	if br.mustRescan {
		br.changesReadInVain, br.mustRescan = 0, false
	}
	br.lock.Unlock()

	// Keys that are in progress need a poll for their acknowledgement.
	interval := pollInterval
	if isIdle && isEmpty {
		interval += idleCheckInterval
	} else if isIdle {
		interval = min(pollInterval*time.Duration(br.changesReadInVain)/waitingChangesPerPoll, retryBackoff.Max)
	}
	br.changesReadInVain = 0
	if !isEmpty && interval > pollInterval {
		interval = br.limitWait(interval, scanStarted)
	}

	if br.w.Env.Sleep(ctx, pause) == nil {
		_ = br.wakeObjects.ParkFor(ctx, max(interval, pollInterval)-pause)
	}
}

// limitWait shortens a wait so that no retry is late by more than half of its backoff. It ignores the retries
// that were already due at scanStarted: their changes have left the feed, or wait for the backoff of their
// key.
func (br *bucketReplicator) limitWait(wait, scanStarted time.Duration) time.Duration {
	br.lock.Lock()
	defer br.lock.Unlock()
	now := br.w.Env.Now()
	limit := func(f *keyFailure) {
		if f.retryAt > scanStarted {
			wait = min(wait, f.retryAt+retryBackoff.Delay(f.tries-1)/2-now)
		}
	}
	for _, f := range br.failed { //det:ok finds the minimum
		limit(f)
	}
	for _, f := range br.postponed { //det:ok finds the minimum
		limit(f)
	}
	return wait
}

// cleanUp acknowledges completed changes and aborts this node's multipart uploads, which no other node could
// resume. It skips both on shutdown, since the node resumes them after its restart.
func (br *bucketReplicator) cleanUp(ctx context.Context) {
	br.setGauges(0, 0)
	if ctx.Err() != nil || br.dest == nil {
		return
	}
	if err := errors.Join(br.ackCompleted(ctx), br.abortAllUploads(ctx, br.dest)); err != nil {
		br.w.Env.Warn("failed to clean up after bucket replication ended", "bucket", br.name, "err", err)
	}
}

// refreshSettings rereads the bucket, enables or disables its change feed to match its settings, and probes
// the destination. It returns a nil bucket and no error if this node should stop replicating.
func (br *bucketReplicator) refreshSettings(ctx context.Context) (*bucket.Bucket, error) {
	b, err := br.w.Buckets.ByName(ctx, br.name)
	if errors.Is(err, bucket.ErrNoSuchBucket) ||
		(err == nil && (b.ID != br.id || !bucketworker.IsAssignedHere(br.w.Env, br.w.Topology, b.ID))) {
		return nil, nil
	}

	var hasFeed bool
	if err == nil {
		hasFeed, err = br.w.isChangeFeedEnabled(b.ID)
	}
	switch {
	case err != nil:
		return nil, err
	case b.Replication != nil && !hasFeed:
		err = br.enableChangeFeed(ctx, b)
	case b.Replication == nil && hasFeed:
		err = br.w.Buckets.SetConsumers(ctx, b, func(all bucket.ChangeConsumers) bucket.ChangeConsumers {
			return all &^ bucket.Replicator
		})
	}
	if err != nil {
		return nil, err
	}
	if b.Replication == nil {
		return nil, nil
	}

	if err := br.w.CheckResumed(ctx, *b.Replication); err != nil {
		return nil, err
	}
	return &b, br.probeDestination(ctx, &b)
}

// enableChangeFeed starts the backfill of existing keys and registers replication as a consumer of the
// bucket's changes.
func (br *bucketReplicator) enableChangeFeed(ctx context.Context, b bucket.Bucket) error {
	if !b.Replication.Restored {
		if err := br.w.Changes.StartBackfill(ctx, b.ID, bucket.Replicator); err != nil {
			return err
		}
	}
	return br.w.Buckets.SetConsumers(ctx, b, func(c bucket.ChangeConsumers) bucket.ChangeConsumers {
		return c | bucket.Replicator
	})
}

// keyChanges is a key to replicate and the changes that reported it.
type keyChanges struct {
	key     object.Key
	changes []changefeed.Change
}

// processChangePage reads a page of changes and starts replicating their keys. idle reports that no work could be
// started.
func (br *bucketReplicator) processChangePage(ctx context.Context, tasks *rt.Group,
	from []byte) (next []byte, idle bool,
	err error) {
	if err := br.ackCompleted(ctx); err != nil {
		return from, false, err
	}
	page, next, err := br.w.Changes.ListChanges(ctx, br.id, bucket.Replicator, from)
	if err == nil && from == nil {
		err = br.updateLagMetrics(ctx, page, next != nil)
	}
	if err != nil {
		return from, false, err
	}

	if len(page) == 0 && from == nil && br.isIdle() {
		br.forgetRetries()
		return nil, true, br.abortAllUploads(ctx, br.dest)
	}

	if len(page) > 0 {
		// The page may hold changes made since the settings were read, for example just after versioning was
		// enabled. They must not be replicated and acknowledged under the older settings.
		// A new backfill means that the operator has set the destination again, perhaps after changing it.
		br.mustProbe = br.mustProbe || slices.ContainsFunc(page, func(change changefeed.Change) bool {
			return change.Kind == model.BackfillCursor && change.Key == ""
		})
		if b, err := br.refreshSettings(ctx); b == nil || err != nil {
			return from, false, err
		}
	}

	items, began := br.groupByKey(page), br.w.Env.Now()
	br.countPage(len(page), len(items) > 0)
	for _, it := range items {
		switch {
		// Return regularly, so that the caller rereads the settings and the start of the feed.
		case br.w.Env.Now()-began > rescanInterval:
			return nil, false, nil
		case it.changes[0].Kind == model.BackfillCursor:
			err = br.continueBackfill(ctx, it.changes[0])
		default:
			err = br.startKeyReplication(ctx, tasks, it)
		}
		if err != nil {
			return from, false, err
		}
	}
	return next, len(items) == 0, nil
}

// countPage records a page of the feed for awaitChanges. hasWork is set if any of its changes is due.
func (br *bucketReplicator) countPage(changes int, hasWork bool) {
	br.changesReadInVain += changes
	if hasWork {
		br.changesReadInVain = 0
	}
}

// isIdle reports whether no key is being replicated or awaiting acknowledgement.
func (br *bucketReplicator) isIdle() bool {
	br.lock.Lock()
	defer br.lock.Unlock()
	return len(br.busy) == 0
}

// forgetRetries drops the retry states once the feed is empty. Their changes have been retracted, or another node has
// acknowledged them.
func (br *bucketReplicator) forgetRetries() {
	br.lock.Lock()
	defer br.lock.Unlock()
	clear(br.failed)
	clear(br.postponed)
	clear(br.awaitedCopies)
	for k := range br.overwriteCountdowns { //det:ok each is removed on its own
		br.endOverwriteWait(k)
	}
}

// startKeyReplication waits for a free slot and starts a task that replicates one key.
func (br *bucketReplicator) startKeyReplication(ctx context.Context, tasks *rt.Group, it keyChanges) error {
	release, err := br.admitKey(ctx, it.estimateSize())
	if err != nil {
		return err
	}
	br.lock.Lock()
	br.busy[it.key] = true
	br.lock.Unlock()
	tasks.Go("copy object", func(ctx context.Context) error {
		defer release()
		err := rt.Guard(br.w.Env, "copy object", func() error {
			it.changes = br.postponeSkippedVersions(ctx, it.changes)
			if err := br.postponeUnsettledWrites(ctx, &it); err != nil {
				return err
			}
			if len(it.changes) == 0 {
				return nil
			}
			return br.syncKey(ctx, &it)
		})
		if len(it.changes) == 0 || asCopyPending(err) != nil || errors.Is(err, errNewerAtDestination) {
			br.postponeKey(it, err)
		} else {
			br.recordResult(it, err)
		}
		return nil
	})
	return nil
}

// groupByKey groups a page of changes by key, skipping postponed changes and keys that are in progress or backing off.
func (br *bucketReplicator) groupByKey(page []changefeed.Change) (items []keyChanges) {
	br.lock.Lock()
	defer br.lock.Unlock()
	at := map[object.Key]int{} // 1-based index into items
	for _, change := range page {
		if change.Kind == model.BackfillCursor {
			br.backfilling, br.backfilled = true, change.Size
			items = append(items, keyChanges{changes: []changefeed.Change{change}})
			continue
		}
		if p := br.postponed[string(change.Position)]; p != nil && br.w.Env.Now() < p.retryAt {
			continue
		}
		i := at[change.Key]
		if i == 0 {
			if br.mustKeyWait(change.Key) {
				// The work in progress may end in a postponement, which must not delay this change.
				br.mustRescan = br.mustRescan || (br.busy[change.Key] && br.failed[change.Key] == nil)
				continue
			}
			items = append(items, keyChanges{key: change.Key})
			i = len(items)
			at[change.Key] = i
		}
		items[i-1].changes = append(items[i-1].changes, change)
	}
	return items
}

// mustKeyWait reports whether a key must wait because it is in progress, is backing off, or too many other
// keys have failed. The caller must hold br.lock.
func (br *bucketReplicator) mustKeyWait(k object.Key) bool {
	f := br.failed[k]
	return br.busy[k] || (f != nil && br.w.Env.Now() < f.retryAt) || (f == nil && len(br.failed) >= failedKeysMax)
}

// continueBackfill adds the next page of keys that existed before replication began to the change feed, and
// acknowledges the change that held the scan position.
func (br *bucketReplicator) continueBackfill(ctx context.Context, cursor changefeed.Change) error {
	n, more, err := br.w.Changes.ContinueBackfill(ctx, br.id, bucket.Replicator, cursor)
	if err != nil {
		return err
	}
	br.lock.Lock()
	br.backfilling, br.backfilled = more, n
	br.mustRescan = true
	br.lock.Unlock()
	if cursor.Key == "" { // the items are compared whenever the objects are
		br.mustCompareItems.Store(true)
		br.wakeItems.Unpark()
	}
	return br.w.Changes.AckChanges(ctx, br.id, bucket.Replicator, []changefeed.Change{cursor})
}

// recordResult records the outcome of replicating a key, and schedules a retry if it failed.
func (br *bucketReplicator) recordResult(it keyChanges, err error) {
	br.lock.Lock()
	defer br.lock.Unlock()
	if err == nil {
		br.done = append(br.done, it.changes...) // the key stays busy until these are acknowledged
		br.failureStreak = 0
		delete(br.failed, it.key)
		return
	}

	delete(br.busy, it.key)
	// A refusal or a repeated failure may concern only its key, as the refusal to delete a locked version does. If it
	// tripped the circuit breaker, the retries of such keys would use up the attempts that the breaker allows.
	if br.failed[it.key] == nil && !isUnsendable(err) && !isRefusal(err) {
		br.failureStreak, br.lastErr = br.failureStreak+1, err
	}
	br.failed[it.key] = br.failed[it.key].backOff(br.w.Env.Now(), err)
}

// ackCompleted acknowledges the changes of the keys that have been replicated.
func (br *bucketReplicator) ackCompleted(ctx context.Context) error {
	br.lock.Lock()
	done := br.done
	br.done = nil
	br.lock.Unlock()

	for page := range slices.Chunk(done, br.w.Env.BatchLimit("replication: changes per acknowledgement", 1000)) {
		if err := br.w.Changes.AckChanges(ctx, br.id, bucket.Replicator, page); err != nil {
			br.lock.Lock()
			br.done = append(br.done, done...)
			br.lock.Unlock()
			return err
		}
	}

	br.copies.forget(ctx, done)
	br.releaseKeys(done)
	return nil
}

// releaseKeys ends the work on the keys of acknowledged changes, and unblocks the changes that wait for them.
func (br *bucketReplicator) releaseKeys(done []changefeed.Change) {
	br.lock.Lock()
	defer br.lock.Unlock()
	br.mustRescan = br.mustRescan || len(done) > 0
	br.resumeOverwrites(done)
	for _, change := range done {
		delete(br.busy, change.Key)
		delete(br.postponed, string(change.Position))
		delete(br.skipped, skippedVersion{change.Key, change.Version})
	}
}

// setError records the error that blocks the whole bucket; nil clears it.
func (br *bucketReplicator) setError(err error) {
	br.lock.Lock()
	defer br.lock.Unlock()
	br.err = err
}

// isUpToDate reports whether the replicator has no known backlog, error or unexpected omission.
func (br *bucketReplicator) isUpToDate() bool {
	br.lock.Lock()
	defer br.lock.Unlock()
	return br.err == nil && br.oldest.IsZero() && br.itemsSince.IsZero() &&
		(br.dest == nil || len(br.dest.listUnexpectedOmissions()) == 0)
}

// jobError returns the error to show in the job's status, or nil if replication is healthy. It contains no
// object keys, because job status is visible to tokens with the read scope.
func (br *bucketReplicator) jobError() error {
	br.lock.Lock()
	defer br.lock.Unlock()
	if br.err != nil {
		return fmt.Errorf("bucket %q: replication has stopped: see granary bucket replicate %[1]s", br.name)
	}
	if br.items.Error != "" {
		return fmt.Errorf("bucket %q: K2V items failed to replicate: see granary bucket replicate %[1]s", br.name)
	}
	if n := len(br.failed); n > 0 {
		return fmt.Errorf("bucket %q: %d keys failed to replicate: see granary bucket replicate %[1]s", br.name, n)
	}
	return nil
}
