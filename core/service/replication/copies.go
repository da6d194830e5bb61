package replication

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// A rename is a copy followed by a deletion or an overwrite, which may be much faster to replicate. That must
// wait, or the destination would have the content under neither name. See "Renames" in DESIGN.md.

const (
	// indexedCopiesMax bounds the memory of a copyIndex. Later copies are indexed as earlier ones are acknowledged.
	indexedCopiesMax = 100_000
	// copyIndexAgeMax is the age at which a copyIndex is rebuilt. That finds the changes that have arrived behind its
	// cursor, and drops those that another node has acknowledged.
	copyIndexAgeMax = 10 * time.Minute
	// overwriteWaitMax limits the wait of an overwrite. A copy that the destination always refuses, or a stream of
	// copies of the same size, would otherwise keep all later states of the key from being replicated.
	overwriteWaitMax = 24 * time.Hour
)

// copyPendingError is the reason why the deletion or overwrite of a destination object is postponed.
type copyPendingError struct {
	awaited     object.Key // the key of the copy
	isOverwrite bool
}

// Error implements error.
func (e *copyPendingError) Error() string {
	const reason = " waits until a renamed or copied object with the same content has been replicated"
	if e.isOverwrite {
		return "the overwrite of the previous object" + reason + ", for at most 24 hours of running time"
	}
	return "the deletion" + reason
}

// asCopyPending returns the *copyPendingError in err, or nil.
func asCopyPending(err error) *copyPendingError {
	pending, _ := errors.AsType[*copyPendingError](err)
	return pending
}

// pendingCopy is an entry of a copyIndex.
type pendingCopy struct {
	key  object.Key
	etag string // empty for a multipart copy, whose ETag says nothing about that of its source
}

// copyIndex holds the unacknowledged changes that copies have caused, so that a deletion need not read the whole
// backlog.
type copyIndex struct {
	// begun counts the updates that have started.
	begun atomic.Int64

	guard    *rt.Semaphore // protects the other fields, and is held during an update
	finished int64         // the value of begun for the last update that has succeeded
	builtAt  time.Duration
	cursor   []byte                           // the position that precedes the last page that was read, or nil
	bySize   map[int64]map[string]pendingCopy // by size, and then by position
	count    int
}

func newCopyIndex(env rt.Env) *copyIndex { return &copyIndex{guard: rt.NewSemaphore(env, 1)} }

// checkNoPendingCopy returns a *copyPendingError if the content of a destination object, with headers h and the given
// size, may have yet to be replicated under another name. overwritten is the key of an overwrite, or "" for a deletion.
// The caller must already have seen either at the source.
//
// Cost: usually one page of the feed, which concurrent calls share.
func (br *bucketReplicator) checkNoPendingCopy(ctx context.Context, h http.Header, size int64,
	overwritten object.Key) error {
	index := br.copies
	outdated := index.begun.Load()
	if err := index.guard.Acquire(ctx, 1); err != nil {
		return err
	}
	defer index.guard.Release(1)

	// A copy precedes the deletion of its source, so any update that starts after this call finds it.
	if index.finished <= outdated {
		update := index.begun.Add(1)
		err := index.update(br.w.Env.Now(), func(from []byte) ([]changefeed.Change, []byte, error) {
			return br.w.Changes.ListChanges(ctx, br.id, bucket.Replicator, from)
		})
		if err != nil {
			return err
		}
		index.finished = update
	}

	br.lock.Lock()
	defer br.lock.Unlock()
	delete(br.awaitedCopies, overwritten)
	last := ""
	for position, c := range index.bySize[size] { //det:ok finds the maximum
		if position > last && (c.etag == "" || mayHaveETag(h, c.etag)) && br.canAwaitCopy(position, c, overwritten) {
			last = position
		}
	}
	if last == "" {
		return nil
	}
	pending := &copyPendingError{awaited: index.bySize[size][last].key, isOverwrite: overwritten != ""}
	if pending.isOverwrite {
		if !br.continueOverwriteWait(overwritten, h) {
			return nil
		}
		br.awaitedCopies[overwritten] = pending.awaited
	}
	return pending
}

// continueOverwriteWait reports whether the overwrite of a destination object with headers h may wait any longer. The
// caller must hold br.lock.
func (br *bucketReplicator) continueOverwriteWait(k object.Key, h http.Header) bool {
	// A countdown can outlive its overwrite if the node restarts. Its name identifies the object that it protects, so
	// that it cannot shorten the wait for a later object with the same key.
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %q %q %q", br.id[:], k, h.Get("ETag"), h.Get("Last-Modified")))
	name := fmt.Sprintf("overwrite/%x", sum[:12])
	if br.overwriteCountdowns[k] != name {
		br.endOverwriteWait(k)
		br.overwriteCountdowns[k] = name
	}

	remaining, ok := br.w.Jobs.ReadCountdown(name)
	if !ok {
		br.w.Jobs.StartCountdown(name, overwriteWaitMax)
		return true
	}
	return remaining > 0
}

// endOverwriteWait stops the countdown of a key, if it has one. The caller must hold br.lock.
func (br *bucketReplicator) endOverwriteWait(k object.Key) {
	if name, ok := br.overwriteCountdowns[k]; ok {
		br.w.Jobs.StopCountdown(name)
		delete(br.overwriteCountdowns, k)
	}
}

// canAwaitCopy reports whether waiting for a copy can be of use. overwritten is as for checkNoPendingCopy. The caller
// must hold br.lock.
func (br *bucketReplicator) canAwaitCopy(position string, c pendingCopy, overwritten object.Key) bool {
	if p := br.postponed[position]; p != nil {
		if pending := asCopyPending(p.err); pending != nil && !pending.isOverwrite {
			return false // the key has nothing left to upload
		}
		if c.etag == "" && errors.Is(p.err, errOvertaken) {
			return false // it may stay for good, and an equal size is too little reason to wait that long
		}
	}
	if overwritten == "" {
		return true
	}
	if f := br.failed[c.key]; f != nil && isUnsendable(f.err) {
		return false
	}
	for k := c.key; k != ""; k = br.awaitedCopies[k] {
		if k == overwritten {
			return false // the keys have exchanged their contents, and one of them has to be first
		}
	}
	return true
}

// resumeOverwrites ends the backoff of the overwrites that have waited for the given changes. Otherwise each link in a
// chain of renames would take twice as long as the previous one. The caller must hold br.lock.
func (br *bucketReplicator) resumeOverwrites(acked []changefeed.Change) {
	if len(acked) == 0 || len(br.overwriteCountdowns) == 0 {
		return
	}
	arrived := map[object.Key]bool{}
	for _, c := range acked {
		arrived[c.Key] = true
		delete(br.awaitedCopies, c.Key)
		br.endOverwriteWait(c.Key)
	}
	for _, p := range br.postponed { //det:ok each is updated on its own
		if pending := asCopyPending(p.err); pending != nil && pending.isOverwrite && arrived[pending.awaited] {
			p.retryAt = 0
		}
	}
}

// update reads the feed from the cursor to its end, or until the index is full. The caller must hold the guard.
func (x *copyIndex) update(now time.Duration, list func(from []byte) ([]changefeed.Change, []byte, error)) error {
	if x.cursor == nil || now-x.builtAt > copyIndexAgeMax {
		x.builtAt = now
		x.cursor = nil
		x.bySize = map[int64]map[string]pendingCopy{}
		x.count = 0
	}

	for x.count < indexedCopiesMax {
		page, next, err := list(x.cursor)
		if err != nil {
			return err
		}
		for _, change := range page {
			switch change.Cause {
			case model.CauseCopy:
				x.add(change, change.ETag)
			case model.CausePartCopy:
				x.add(change, "")
			}
		}
		if next == nil {
			break
		}
		x.cursor = next
	}
	return nil
}

func (x *copyIndex) add(c changefeed.Change, etag string) {
	if x.bySize[c.Size] == nil {
		x.bySize[c.Size] = map[string]pendingCopy{}
	}
	if _, known := x.bySize[c.Size][string(c.Position)]; !known {
		x.bySize[c.Size][string(c.Position)] = pendingCopy{key: c.Key, etag: etag}
		x.count++
	}
}

// forget removes changes that have been acknowledged. It does nothing if ctx ends first.
func (x *copyIndex) forget(ctx context.Context, acked []changefeed.Change) {
	if len(acked) == 0 || x.guard.Acquire(ctx, 1) != nil {
		return
	}
	defer x.guard.Release(1)

	for _, c := range acked {
		sameSize := x.bySize[c.Size]
		if _, known := sameSize[string(c.Position)]; known {
			delete(sameSize, string(c.Position))
			x.count--
		}
		if len(sameSize) == 0 {
			delete(x.bySize, c.Size)
		}
	}
}
