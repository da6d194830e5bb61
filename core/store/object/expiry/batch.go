package expiry

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

const (
	// WindowBytes bounds the estimated traffic of the expirations in flight.
	WindowBytes = 512 << 10
	// expireWindowsPerSecond limits the window to what a slow uplink sends in 50 ms.
	expireWindowsPerSecond = 20
	// TrafficMin is the traffic that is assumed for an item without content.
	TrafficMin = 2 << 10
	// expireBatchMax is the number of a key's versions that share the reads of its object row. A batch of the
	// largest items fills the window.
	expireBatchMax = WindowBytes / model.InlineMax
)

// estimateTraffic returns roughly how many bytes are exchanged with each replica to expire an item of the given
// size. A conditional write fetches the inline content, or the first segment of the block list.
func estimateTraffic(size int64) int64 {
	if size > model.InlineMax {
		size = min(size/block.SizeMax, model.SegmentBlocks) * int64(model.HashLen)
	}
	return max(size, TrafficMin)
}

// isNoncurrent reports whether the item is the deletion of a noncurrent version.
func (e *expiredItem) isNoncurrent() bool { return e.name != "" && e.class == "" && !e.loneMarker }

// batchExpiredItems splits items into runs of noncurrent versions of one key, and single other items. A run
// has at most limit items.
func batchExpiredItems(items []expiredItem, limit int) (batches [][]expiredItem) {
	for len(items) > 0 {
		n := 1
		for n < min(len(items), limit) && items[n].key == items[0].key &&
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
func (expirer *Expirer) expireItems(ctx context.Context, b *bucket.Bucket,
	items []expiredItem) (traffic int64, err error) {
	for i := range items {
		items[i].skipped = true
	}

	size := int64(WindowBytes)
	if rate := expirer.Endpoint.Uplink().Rate; rate > 0 { // the requests of clients queue behind the window
		size = min(size, max(model.InlineMax, rate/expireWindowsPerSecond))
	}

	batches := batchExpiredItems(items, expirer.Env.BatchLimit("lifecycle: versions per batch", expireBatchMax))
	window := rt.NewSemaphore(expirer.Env, size)
	var stopped atomic.Bool // a check of the rules has failed
	err = expirer.Store.Pacer().Each(ctx, "expire", WindowBytes/TrafficMin, len(batches),
		func(ctx context.Context, i int) (failed error) {
			bytes := min(size, sumTraffic(batches[i]))
			if err := window.Acquire(ctx, bytes); err != nil {
				return err
			}
			defer window.Release(bytes)
			if stopped.Load() {
				return nil
			}

			// A page can take minutes, or much longer if the process is stopped. The deadline starts before the check,
			// so that it also limits how old the rules can be when the batch acts on them.
			ctx, cancel := expirer.Env.WithTimeout(ctx, batchTimeout(batches[i]))
			defer cancel()
			if err := expirer.CheckRules(ctx, b); err != nil {
				stopped.Store(true)
				return err
			}

			for n, err := range expirer.expireBatch(ctx, b, batches[i]) {
				batches[i][n].skipped = err != nil
				if !hasItemChanged(err) {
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
	changes := []error{model.ErrStateChanged, model.ErrNoSuchKey, model.ErrNoSuchUpload, table.ErrConflict,
		table.ErrOverwritten, model.ErrLocked, model.ErrNoSuchVersion,
		model.ErrDeleteMarker, bucket.ErrWriteLocked}
	return slices.ContainsFunc(changes, func(change error) bool { return errors.Is(err, change) })
}

// batchTimeout returns the time that a batch may take.
func batchTimeout(batch []expiredItem) time.Duration {
	if e := &batch[0]; e.class != "" { // a transition makes a few requests for each part
		return replica.WriteTimeout * time.Duration(2+e.size/model.PartSizeMin/16)
	}
	return replica.WriteTimeout
}

// expireBatch carries out one batch, and returns an error or nil for each of its items.
func (expirer *Expirer) expireBatch(ctx context.Context, b *bucket.Bucket, batch []expiredItem) []error {
	e := &batch[0]
	switch {
	case e.class != "":
		return []error{expirer.Objects.TransitionVersion(ctx, b, e.key, model.VersionRef{Name: e.name, Head: e.head},
			e.class)}
	case e.upload != nil:
		return []error{expirer.Uploads.AbortUpload(ctx, b.ID, e.key, *e.upload)}
	case e.name == "":
		return []error{expirer.Objects.ExpireObject(ctx, b, e.key, e.head)}
	}

	versions := make([]model.VersionRef, len(batch))
	for i, item := range batch {
		versions[i] = model.VersionRef{Name: item.name, Head: item.head}
	}
	return expirer.Objects.ExpireVersions(ctx, b, e.key, versions, e.loneMarker)
}
