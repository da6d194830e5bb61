package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// A postponed change stays in the feed and is retried with backoff, like that of a failed key. Unlike that, it
// does not delay the other changes of its key. See DESIGN.md.

// postponeKey ends the work on a key, and postpones its changes for the given reason.
func (br *bucketReplicator) postponeKey(it keyChanges, reason error) {
	for _, change := range it.changes {
		br.postponeChange(change, reason)
	}
	br.lock.Lock()
	defer br.lock.Unlock()
	delete(br.busy, it.key)
	br.noteEndOfRetry(it.key)
	if len(it.changes) > 0 {
		delete(br.failed, it.key)
	}
}

// noteEndOfRetry requests another scan if a key that had failed has not failed again. Its other changes, and
// the keys beyond failedKeysMax, may have been waiting for it. The caller must hold br.lock.
func (br *bucketReplicator) noteEndOfRetry(k object.Key) {
	br.mustRescan = br.mustRescan || br.failed[k] != nil
}

func (br *bucketReplicator) postponeChange(change changefeed.Change, reason error) {
	br.lock.Lock()
	defer br.lock.Unlock()
	at := string(change.Position)
	br.postponed[at] = br.postponed[at].backOff(br.w.Env.Now(), reason)
}

func (br *bucketReplicator) wasPostponed(change changefeed.Change) bool {
	br.lock.Lock()
	defer br.lock.Unlock()
	return br.postponed[string(change.Position)] != nil
}

var errUnsettled = errors.New("a write of unknown outcome has reached too few nodes: it is replicated if it takes " +
	"effect, and otherwise leaves the backlog with the next garbage collection")

// postponeUnsettledWrites postpones the changes that reads do not reflect yet, and removes them from it.
func (br *bucketReplicator) postponeUnsettledWrites(ctx context.Context, it *keyChanges) error {
	var remaining []changefeed.Change
	for _, c := range it.changes {
		// Deletions and amendments of versions are conditional writes, which are recorded only once they are decided.
		if c.Sequence != nil && c.Kind != model.VersionDeleted && c.Kind != model.MetadataChanged {
			settled, err := br.w.Objects.IsWriteSettled(ctx, br.id, c.Key, c.Version, c.Sequence, c.At)
			if err != nil && !isUnreadable(err) {
				return err
			}
			if err == nil && !settled {
				br.postponeChange(c, errUnsettled)
				continue
			}
		}
		remaining = append(remaining, c)
	}
	it.changes = remaining
	return nil
}

// isUnderWay reports whether a change is expected to be replicated soon: it has not failed, and is not postponed for
// long.
func (br *bucketReplicator) isUnderWay(change changefeed.Change) bool {
	br.lock.Lock()
	defer br.lock.Unlock()
	for k := change.Key; k != ""; k = br.awaitedCopies[k] {
		if br.failed[k] != nil {
			return false
		}
	}
	p := br.postponed[string(change.Position)]
	if p == nil {
		return true
	}
	if pending := asCopyPending(p.err); pending != nil {
		return pending.isOverwrite
	}
	return p.tries == 1 && errors.Is(p.err, errUnsettled) // the write was probably still in progress
}

var errOvertaken = errors.New("skipped because a newer one was replicated first: it stays in the backlog until it " +
	"is deleted")

// postponeOvertakenVersions postpones the changes that have created the given versions, so that the status names them,
// and removes these changes from it. All other work on the key must have succeeded.
func (br *bucketReplicator) postponeOvertakenVersions(it *keyChanges, overtaken map[string]bool) {
	it.changes = slices.DeleteFunc(it.changes, func(c changefeed.Change) bool {
		if !createsVersion(c) || !overtaken[c.Version] {
			return false
		}
		br.postponeChange(c, fmt.Errorf("version %s was %w", c.Version, errOvertaken))
		return true
	})
	br.lock.Lock()
	defer br.lock.Unlock()
	br.noteEndOfRetry(it.key)
	delete(br.failed, it.key)
}

// createsVersion reports whether a change has created a version with content and an ID of its own.
func createsVersion(c changefeed.Change) bool {
	return (c.Kind == model.Created || c.Kind == model.CreatedMultipart) && object.VersionRank(c.Version) != ""
}

// isUnreadable reports whether err means that the content of a source version cannot be read until an operator acts, if
// ever. A node that is merely offline causes other errors.
func isUnreadable(err error) bool {
	return errors.Is(err, object.ErrEncrypted) || errors.Is(err, block.ErrLost) || errors.Is(err, replica.ErrLost)
}

// skippedVersion is an unreadable version that the destination lacks, although it has a newer one.
type skippedVersion struct {
	key      object.Key
	sourceID string
}

// recordSkippedVersion appends a change to the feed that stands for a skipped version, unless there already is one.
func (br *bucketReplicator) recordSkippedVersion(ctx context.Context, k object.Key, sourceID string) error {
	if br.isSkipped(k, sourceID) {
		return nil
	}
	if err := br.w.Changes.QueueKey(ctx, br.id, bucket.Replicator, k, sourceID); err != nil {
		return err
	}
	br.markSkipped(k, sourceID)
	return nil
}

func (br *bucketReplicator) markSkipped(k object.Key, sourceID string) {
	br.lock.Lock()
	defer br.lock.Unlock()
	br.skipped[skippedVersion{k, sourceID}] = true
}

func (br *bucketReplicator) isSkipped(k object.Key, sourceID string) bool {
	br.lock.Lock()
	defer br.lock.Unlock()
	return br.skipped[skippedVersion{k, sourceID}]
}

// isSkipRecord reports whether recordSkippedVersion has appended a change.
func isSkipRecord(c changefeed.Change) bool { return c.Kind == model.BackfillKey && c.Version != "" }

// postponeSkippedVersions postpones the changes that stand for skipped versions, so that the status names these for as
// long as they exist. It returns the remaining changes.
func (br *bucketReplicator) postponeSkippedVersions(ctx context.Context,
	changes []changefeed.Change) []changefeed.Change {
	return slices.DeleteFunc(changes, func(change changefeed.Change) bool {
		if !isSkipRecord(change) {
			return false
		}
		info, found, err := br.newSourceVersionList(change.Key).readVersion(ctx, change.Version)
		if err == nil && !found {
			return false
		}

		name, _, _ := strings.Cut(change.Version, ".")
		cause := "its data was lost"
		if info.Encrypted {
			cause = "it is encrypted with SSE-C"
		}
		if err == nil {
			err = fmt.Errorf("version %s was skipped because %s: it stays in the backlog until it is deleted", name,
				cause)
		}
		br.markSkipped(change.Key, change.Version)
		br.postponeChange(change, err)
		return true
	})
}
