package replication

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"granary/core/internal/store/object/changefeed"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// A rename is a copy and a deletion, and the deletion is much faster to replicate. It must wait, or the destination
// would have the content under neither name. See "Renames" in DESIGN.md.

const (
	// indexedCopiesMax bounds the memory of a copyIndex. Later copies are indexed as earlier ones are acknowledged.
	indexedCopiesMax = 100_000
	// copyIndexAgeMax is the age at which a copyIndex is rebuilt. That finds the changes that have arrived behind its
	// cursor, and drops those that another node has acknowledged.
	copyIndexAgeMax = 10 * time.Minute
)

var errCopyPending = errors.New("the deletion waits until a renamed or copied object with the same content has been " +
	"replicated")

// copyIndex holds the unacknowledged changes that CopyObject has caused, so that a deletion need not read the whole
// backlog.
type copyIndex struct {
	// begun counts the updates that have started.
	begun atomic.Int64

	guard    *rt.Semaphore // protects the other fields, and is held during an update
	finished int64         // the value of begun for the last update that has succeeded
	builtAt  time.Duration
	cursor   []byte                      // the position that precedes the last page that was read, or nil
	etags    map[int64]map[string]string // by size, and then by position
	count    int
}

func newCopyIndex(env rt.Env) *copyIndex { return &copyIndex{guard: rt.NewSemaphore(env, 1)} }

// checkNoPendingCopy returns errCopyPending if the content of a destination object, with headers h and the given size,
// may have yet to be replicated under another name. The caller must already have seen the deletion at the source.
//
// Cost: usually one page of the feed, which concurrent calls share.
func (br *bucketReplicator) checkNoPendingCopy(ctx context.Context, h http.Header, size int64) error {
	index := br.copies
	outdated := index.begun.Load()
	if err := index.guard.Acquire(ctx, 1); err != nil {
		return err
	}
	defer index.guard.Release(1)

	// A copy precedes the deletion of its source, so any update that starts after this call finds it.
	if index.finished <= outdated {
		update := index.begun.Add(1)
		if err := br.updateCopyIndex(ctx); err != nil {
			return err
		}
		index.finished = update
	}

	br.lock.Lock()
	defer br.lock.Unlock()
	for position, etag := range index.etags[size] { //det:ok any match gives the same result
		if br.postponed[position] == nil && mayHaveETag(h, etag) {
			return errCopyPending
		}
	}
	return nil
}

// updateCopyIndex reads the feed from the index's cursor to its end. The caller must hold the guard.
func (br *bucketReplicator) updateCopyIndex(ctx context.Context) error {
	index := br.copies
	if now := br.w.Env.Now(); index.cursor == nil || now-index.builtAt > copyIndexAgeMax {
		index.builtAt, index.cursor, index.etags, index.count = now, nil, map[int64]map[string]string{}, 0
	}

	for index.count < indexedCopiesMax {
		page, next, err := br.w.Changes.ListChanges(ctx, br.id, bucket.Replicator, index.cursor)
		if err != nil {
			return err
		}
		for _, change := range page {
			if change.Cause == model.CauseCopy {
				index.add(change)
			}
		}
		if next == nil {
			break
		}
		index.cursor = next
	}
	return nil
}

func (x *copyIndex) add(c changefeed.Change) {
	if x.etags[c.Size] == nil {
		x.etags[c.Size] = map[string]string{}
	}
	if _, known := x.etags[c.Size][string(c.Position)]; !known {
		x.etags[c.Size][string(c.Position)] = c.ETag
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
		sameSize := x.etags[c.Size]
		if _, known := sameSize[string(c.Position)]; known {
			delete(sameSize, string(c.Position))
			x.count--
		}
		if len(sameSize) == 0 {
			delete(x.etags, c.Size)
		}
	}
}
