package object

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

const (
	// expireWindowBytes bounds the estimated traffic of the expirations in flight.
	expireWindowBytes = 512 << 10
	// expireWindowsPerSecond limits the window to what a slow uplink sends in 50 ms.
	expireWindowsPerSecond = 20
	// expireTrafficMin is the traffic that is assumed for an item without content.
	expireTrafficMin = 2 << 10
	// expireBatchMax is the number of a key's versions that share the reads of its object row. A batch of the
	// largest items fills the window.
	expireBatchMax = expireWindowBytes / InlineMax
)

// estimateTraffic returns roughly how many bytes are exchanged with each replica to expire an item of the given
// size. A conditional write fetches the inline content, or the first segment of the block list.
func estimateTraffic(size int64) int64 {
	if size > InlineMax {
		size = min(size/block.SizeMax, segmentBlocks) * int64(hashLen)
	}
	return max(size, expireTrafficMin)
}

// isNoncurrent reports whether the item is the deletion of a noncurrent version.
func (e *expiredItem) isNoncurrent() bool { return e.name != "" && e.class == "" && !e.loneMarker }

// batchExpiredItems splits items into runs of noncurrent versions of one key, and single other items.
func batchExpiredItems(items []expiredItem) (batches [][]expiredItem) {
	for len(items) > 0 {
		n := 1
		for n < min(len(items), expireBatchMax) && items[n].key == items[0].key &&
			items[0].isNoncurrent() && items[n].isNoncurrent() {
			n++
		}
		batches, items = append(batches, items[:n]), items[n:]
	}
	return batches
}

func sumTraffic(items []expiredItem) (bytes int64) {
	for i := range items {
		bytes += items[i].traffic
	}
	return bytes
}

// expireItems deletes or transitions items concurrently, and returns their estimated traffic. It marks as skipped
// the items that fail, and those that have changed since the rules were evaluated, which is not an error.
func (s *Store) expireItems(ctx context.Context, b *bucket.Bucket, items []expiredItem) (traffic int64, err error) {
	for i := range items {
		items[i].skipped = true
	}
	size := int64(expireWindowBytes)
	if rate := s.endpoint.Uplink().Rate; rate > 0 { // the requests of clients queue behind the window
		size = min(size, max(InlineMax, rate/expireWindowsPerSecond))
	}
	batches, window := batchExpiredItems(items), rt.NewSemaphore(s.env, size)
	err = rt.Each(ctx, s.env, "expire", expireWindowBytes/expireTrafficMin, len(batches),
		func(ctx context.Context, i int) (failed error) {
			bytes := min(size, sumTraffic(batches[i]))
			if err := window.Acquire(ctx, bytes); err != nil {
				return err
			}
			defer window.Release(bytes)
			for n, err := range s.expireBatch(ctx, b, batches[i]) {
				if batches[i][n].skipped = err != nil; !hasItemChanged(err) {
					failed = cmp.Or(failed, err)
				}
			}
			return failed
		})
	return sumTraffic(items), err
}

// hasItemChanged reports whether an expiration failed only because its item is no longer due, or must wait for a
// later scan.
func hasItemChanged(err error) bool {
	changes := []error{errStateChanged, ErrNoSuchKey, ErrNoSuchUpload, ErrConflict, ErrLocked, ErrNoSuchVersion,
		ErrDeleteMarker, bucket.ErrWriteLocked}
	return slices.ContainsFunc(changes, func(change error) bool { return errors.Is(err, change) })
}

// expireBatch carries out one batch, and returns an error or nil for each of its items.
func (s *Store) expireBatch(ctx context.Context, b *bucket.Bucket, batch []expiredItem) []error {
	e, timeout := &batch[0], replica.WriteTimeout
	if e.class != "" { // a transition makes a few requests for each part
		timeout *= time.Duration(2 + e.size/PartSizeMin/16)
	}
	ctx, cancel := s.env.WithTimeout(ctx, timeout)
	defer cancel()
	switch {
	case e.class != "":
		return []error{s.transitionVersion(ctx, b, e)}
	case e.upload != nil:
		return []error{s.AbortUpload(ctx, b.ID, e.key, *e.upload)}
	case e.name == "":
		unchanged := Condition{ETag: "*", expectedHead: e.head}
		return []error{s.removeIf(ctx, b, RemoveRequest{Key: e.key, Condition: unchanged, cause: CauseExpiration}).Err}
	case e.loneMarker:
		if err := s.checkMarkerIsAlone(ctx, b.ID, e); err != nil {
			return []error{err}
		}
	}
	return s.expireVersions(ctx, b, batch)
}

// checkMarkerIsAlone lists a key's versions at a quorum, because this replica may have missed some, and returns
// errStateChanged unless the delete marker is the only one.
func (s *Store) checkMarkerIsAlone(ctx context.Context, b bucket.BucketID, e *expiredItem) error {
	q := VersionsQuery{Prefix: string(e.key), ExactKey: true, Max: 2}
	versions, _, err := s.listVersionsAtLeast(ctx, b, q, q.Max)
	if err == nil && (len(versions) != 1 || versions[0].Version != e.name) {
		return errStateChanged
	}
	return err
}

// expireVersions permanently deletes versions of one key. This replica may have missed that a version was changed
// or is current again, so each deletion checks both in quorum reads before it is proposed.
func (s *Store) expireVersions(ctx context.Context, b *bucket.Bucket, batch []expiredItem) (errs []error) {
	removals := make([]RemoveRequest, len(batch))
	for i, e := range batch {
		removals[i] = RemoveRequest{Key: e.key, Version: e.name, cause: CauseExpiration, expectedHead: e.head,
			onlyNoncurrent: !e.loneMarker}
	}
	for _, result := range s.Remove(ctx, b, removals) {
		errs = append(errs, result.Err)
	}
	return errs
}
