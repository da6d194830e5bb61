package replication

import (
	"context"
	"fmt"

	"granary/core/s3/transfer"
	"granary/core/store/object/model"
)

// estimateSize returns the bytes that the changes have written.
func (it keyChanges) estimateSize() (size int64) {
	for _, c := range it.changes {
		mayUncoverObject := c.Kind == model.VersionDeleted
		if mayUncoverObject || (c.Kind == model.BackfillKey && c.Size == 0) {
			return transfer.UnknownSize
		}
		size += c.Size
	}
	return size
}

// admitKey waits until the limits allow another key of the given size. If all recent attempts failed, it returns the
// last failure instead.
func (br *bucketReplicator) admitKey(ctx context.Context, size int64) (release func(), err error) {
	if err := br.w.job.WaitWhilePaused(ctx); err != nil {
		return nil, err
	}
	if br.isDestinationHealthy() && br.w.window.TryBegin(size) {
		began := br.w.Env.Now()
		return func() { br.w.window.End(size, br.w.Env.Now()-began) }, nil
	}

	if err := br.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	err = br.checkCircuitBreaker()
	if err == nil {
		err = br.w.nodeSlots.Acquire(ctx, 1)
	}
	if err != nil {
		br.slots.Release(1)
		return nil, err
	}
	return func() {
		br.w.nodeSlots.Release(1)
		br.slots.Release(1)
	}, nil
}

// isDestinationHealthy reports whether no key has failed transiently since the last success.
func (br *bucketReplicator) isDestinationHealthy() bool {
	br.lock.Lock()
	defer br.lock.Unlock()
	return br.failureStreak == 0
}

// checkCircuitBreaker returns the last error after keysPerBucketMax consecutive transient failures, and then allows one
// more attempt.
func (br *bucketReplicator) checkCircuitBreaker() error {
	br.lock.Lock()
	defer br.lock.Unlock()
	if br.failureStreak < keysPerBucketMax {
		return nil
	}
	br.failureStreak = keysPerBucketMax - 1
	return fmt.Errorf("the last %d attempts failed: %w", keysPerBucketMax, br.lastErr)
}
