package replication

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/crdt"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// K2V has no change feed. The replicator instead watches the versions in the bucket's index, and polls each
// partition key whose version has changed. Its progress is kept only in memory, so it starts by comparing all
// items with the destination.

const (
	// itemCompareInterval is how often all items are compared again, which repairs losses at the
	// destination and delayed writes of a node that replicated the bucket earlier.
	itemCompareInterval = 24 * time.Hour
	itemPageSize        = 500
)

// RemoteItems is the K2V API of a destination bucket. Its methods have their own timeouts.
type RemoteItems interface {
	// Replace gives items exactly the given live values, and deletes those that have none. It keeps an item
	// that an application has written at the destination after the last write in its Context, and returns
	// a k2v.KeptError once it has written the others.
	Replace(ctx context.Context, pk string, items []k2v.Item) error
	// ListSortKeys returns a page of the live items' keys from start on, and the start of the next page or "".
	ListSortKeys(ctx context.Context, pk, start string) (keys []string, next string, err error)
}

// itemDestination is the destination of one pass over the items. Each partition key has its own copy.
type itemDestination struct {
	RemoteItems
	target bucket.ReplicationTarget
	kept   k2v.KeptError // the items that are newer at the destination, which must not hold back the others
}

var errTargetChanged = errors.New("the destination has been changed")

// ItemStatus reports the replication of a bucket's K2V items.
type ItemStatus struct {
	// SyncedAt is the start of the last complete pass, in ms since the Unix epoch, or 0 if this node has made
	// none. The destination has all writes that the index showed at that time.
	SyncedAt int64  `cbor:"1,keyasint,omitempty"`
	Error    string `cbor:"2,keyasint,omitempty"` // error of the last pass
}

// partitionProgress is the replication state of one partition key.
type partitionProgress struct {
	version [32]byte // the version that the destination has
	marker  string   // poll marker of the replicated writes; empty if all items must be compared
	kept    []string // the sort keys that the marker has passed although their items were not written
}

// replicateItems makes a pass over the bucket's K2V items whenever they may have changed, but at most once
// per pollInterval, until ctx ends.
func (br *bucketReplicator) replicateItems(ctx context.Context) error {
	var target bucket.ReplicationTarget
	var progress map[string]*partitionProgress
	var compareAt time.Duration
	for pause, failures := time.Duration(0), 0; br.w.Env.Sleep(ctx, pause) == nil; {
		if pause > 0 && failures == 0 {
			br.awaitItemChanges(ctx, max(compareAt-br.w.Env.Now(), time.Hour))
		}

		br.lock.Lock()
		to := br.b.Replication
		if to == nil || *to != target {
			br.items, br.itemsSince = ItemStatus{}, time.Time{}
		}
		if to != nil && to.K2VEndpoint != "" && br.itemsSince.IsZero() {
			br.itemsSince = br.w.Env.Wall()
		}
		br.lock.Unlock()

		pause = pollInterval
		if to == nil || to.K2VEndpoint == "" {
			failures = 0
			br.finishItemPass()
			continue
		}

		// The progress describes one destination. It is also discarded regularly, which forces a full
		// comparison.
		isRequested := br.mustCompareItems.Swap(false)
		if isRequested || *to != target || br.w.Env.Now() > compareAt {
			target = *to
			progress = map[string]*partitionProgress{}
			compareAt = br.w.Env.Now() + itemCompareInterval
		}

		br.w.markActive(br)
		began := br.w.Env.Wall()
		dest := itemDestination{RemoteItems: br.w.DialItems(target, suspendableClient{br, target}), target: target}
		err := errItemsRestored
		if !target.Restored {
			err = br.syncChangedPartitions(ctx, dest, progress)
		}

		br.lock.Lock()
		if err == nil {
			br.items = ItemStatus{SyncedAt: began.UnixMilli()}
			br.itemsSince = began
			failures = 0
		} else {
			br.items.Error, pause = err.Error(), min(retryBackoff.Delay(failures), rescanInterval)
			failures++
		}
		br.lock.Unlock()
		br.finishItemPass()
	}
	return nil
}

// awaitItemChanges waits until the replicator is woken, or for at most timeout. The destination does not
// fall behind meanwhile.
func (br *bucketReplicator) awaitItemChanges(ctx context.Context, timeout time.Duration) {
	if br.wakeItems.ParkFor(ctx, 0) == nil {
		return
	}
	br.lock.Lock()
	br.itemsSince, br.nextItemPass = time.Time{}, rt.NewFuture[struct{}](br.w.Env)
	br.lock.Unlock()
	_ = br.wakeItems.ParkFor(ctx, timeout)
}

// finishItemPass releases the callers of refreshItemStatus.
func (br *bucketReplicator) finishItemPass() {
	br.lock.Lock()
	defer br.lock.Unlock()
	if br.nextItemPass != nil {
		br.nextItemPass.Set(struct{}{}, nil)
		br.nextItemPass = nil
	}
}

// refreshItemStatus requests a pass over the items of an idle bucket and waits briefly for it, so that
// ItemStatus.SyncedAt is recent. Operators rely on that time before they fail over.
func (br *bucketReplicator) refreshItemStatus(ctx context.Context) {
	br.lock.Lock()
	pass := br.nextItemPass
	br.lock.Unlock()
	if pass != nil {
		ctx, cancel := br.w.Env.WithTimeout(ctx, time.Second)
		defer cancel()
		br.wakeItems.Unpark()
		_, _ = pass.Get(ctx)
	}
}

// syncChangedPartitions replicates the partition keys whose version differs from that in progress. One that
// fails does not block the others.
func (br *bucketReplicator) syncChangedPartitions(ctx context.Context, dest itemDestination,
	progress map[string]*partitionProgress) error {
	all, err := br.w.Items.ListPartitionVersions(ctx, br.id)
	if err != nil {
		return err
	}

	changed := slices.DeleteFunc(all, func(v k2v.PartitionVersion) bool {
		if progress[v.PK] == nil {
			progress[v.PK] = &partitionProgress{}
		}
		return progress[v.PK].version == v.Version
	})

	return rt.Each(ctx, br.w.Env, "copy items", 4, len(changed), func(ctx context.Context, i int) error {
		if err := br.w.job.WaitWhilePaused(ctx); err != nil {
			return err
		}
		p := progress[changed[i].PK]
		if err := br.syncPartition(ctx, dest, changed[i].PK, p); err != nil {
			return fmt.Errorf("partition key %.80q: %w", changed[i].PK, err)
		}
		p.version = changed[i].Version
		return nil
	})
}

// syncPartition sends the items that have changed since p.marker, and those in p.kept. Without a usable
// marker, it obtains a new one and then compares all items.
func (br *bucketReplicator) syncPartition(ctx context.Context, dest itemDestination, pk string,
	p *partitionProgress) error {
	incremental, marker := p.marker != "", p.marker
	for more := true; more; {
		changes, err := br.w.Items.PollRange(ctx, br.id, pk, k2v.KeyRange{}, marker, k2v.PollNow)
		if errors.Is(err, k2v.ErrMarkerExpired) || errors.Is(err, k2v.ErrInvalid) { // or the marker is too large
			incremental, marker = false, ""
			break
		}
		if err == nil && incremental {
			err = br.sendItems(ctx, &dest, pk, changes.Items)
		}
		if err != nil {
			return err
		}
		marker, more = changes.Marker, changes.More
	}

	if !incremental {
		if err := br.comparePartition(ctx, &dest, pk); err != nil {
			return err
		}
	}
	for keys := range slices.Chunk(p.kept, itemPageSize) {
		items, err := br.readItems(ctx, pk, keys)
		if err == nil {
			err = br.sendItems(ctx, &dest, pk, items)
		}
		if err != nil {
			return err
		}
	}

	p.marker, p.kept = marker, slices.Compact(slices.Sorted(slices.Values(dest.kept)))
	if dest.kept != nil {
		return dest.kept
	}
	return nil
}

// comparePartition sends all live items of a partition key, and then deletes the destination's other items.
//
// It also marks the copies of earlier releases, whose deletion would be refused once no tombstone dates it.
// Only an unmarked value that is older than the destination's does that, so that replication in the opposite
// direction does not rewrite an application's value.
func (br *bucketReplicator) comparePartition(ctx context.Context, dest *itemDestination, pk string) error {
	limit := br.w.Env.BatchLimit("replication: items per page", itemPageSize)
	for page := (k2v.SearchResult{More: true}); page.More; {
		found, err := br.w.Items.ReadBatch(ctx, br.id,
			[]k2v.Search{{PK: pk, KeyRange: k2v.KeyRange{Start: page.Next, Limit: limit}, OriginalTimes: true}})
		if err != nil {
			return err
		}
		page = found[0]
		if err := br.sendItems(ctx, dest, pk, page.Items); err != nil {
			return err
		}
	}

	// Deletions are found from the destination's keys, because this side may have purged their tombstones.
	for start, more := "", true; more; more = start != "" {
		keys, next, err := dest.ListSortKeys(ctx, pk, start)
		start = next
		if err != nil {
			return err
		}
		items, err := br.readItems(ctx, pk, keys)
		if err != nil {
			return err
		}
		if err := br.sendItems(ctx, dest, pk, slices.DeleteFunc(items, k2v.Item.Live)); err != nil {
			return err
		}
	}
	return nil
}

// readItems returns an item for each sort key. A deleted one has its tombstone, which dates the deletion,
// unless that has been purged.
func (br *bucketReplicator) readItems(ctx context.Context, pk string, keys []string) ([]k2v.Item, error) {
	searches := make([]k2v.Search, len(keys))
	for i, sk := range keys {
		searches[i] = k2v.Search{PK: pk, KeyRange: k2v.KeyRange{Start: sk}, Single: true, Tombstones: true}
	}
	found, err := br.w.Items.ReadBatch(ctx, br.id, searches)
	if errors.Is(err, k2v.ErrInvalid) && len(keys) > 1 { // the items exceed k2v.AnswerLimit
		first, err := br.readItems(ctx, pk, keys[:len(keys)/2])
		if err != nil {
			return nil, err
		}
		second, err := br.readItems(ctx, pk, keys[len(keys)/2:])
		return append(first, second...), err
	}

	items := make([]k2v.Item, len(found))
	for i, f := range found {
		items[i].SortKey = keys[i]
		if len(f.Items) > 0 {
			items[i] = f.Items[0]
		}
	}
	return items, err
}

// sendItems writes items to the destination, once it has the objects that were written before them. Items
// often refer to objects, as those of mail do.
func (br *bucketReplicator) sendItems(ctx context.Context, dest *itemDestination, pk string, items []k2v.Item) error {
	if len(items) == 0 {
		return nil
	}
	if err := br.awaitObjects(ctx); err != nil {
		return err
	}

	// The wait can span a whole pause, during which an operator may have changed the destination to protect its items.
	b, err := br.w.Buckets.ByName(ctx, br.name)
	if err != nil {
		return err
	}
	if b.Replication == nil || *b.Replication != dest.target {
		return errTargetChanged
	}
	err = dest.Replace(ctx, pk, items)
	if kept, ok := errors.AsType[k2v.KeptError](err); ok {
		dest.kept = append(dest.kept, kept...)
		return nil
	}
	return err
}

// awaitObjects waits until the objects that have been written so far have been replicated, or have failed.
func (br *bucketReplicator) awaitObjects(ctx context.Context) error {
	// The feed has all those objects only once a backfill has ended.
	last, err := br.awaitNoChange(ctx, func(c changefeed.Change) bool { return c.Kind == model.BackfillCursor })
	if err != nil {
		return err
	}
	if last == nil {
		return nil
	}
	_, err = br.awaitNoChange(ctx, func(c changefeed.Change) bool {
		return bytes.Compare(c.Position, last) <= 0 && br.isUnderWay(c)
	})
	return err
}

// awaitNoChange reads the feed to its end, and waits at each page until none of its changes matches. It returns the
// position of the last change, or nil if there is none.
func (br *bucketReplicator) awaitNoChange(ctx context.Context, matches func(changefeed.Change) bool) ([]byte, error) {
	var last []byte
	for {
		page, next, err := br.w.Changes.ListChanges(ctx, br.id, bucket.Replicator, last)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(page, matches) {
			if err := br.w.Env.Sleep(ctx, time.Second); err != nil {
				return nil, err
			}
			continue
		}

		if len(page) > 0 {
			last = page[len(page)-1].Position
		}
		if next == nil {
			return last, nil
		}
	}
}

// checkItemDestination checks that the destination's K2V endpoint accepts writes and is not the source, with an
// item that it then deletes.
func (w *Worker) checkItemDestination(ctx context.Context, b *bucket.Bucket, to bucket.ReplicationTarget) error {
	if to.K2VEndpoint == "" {
		return nil
	}
	ctx, cancel := w.Env.WithTimeout(ctx, checkTimeout)
	defer cancel()
	dest, name := w.DialItems(to, w.HTTP), probeName(b.ID)
	probe := k2v.Item{SortKey: name, Values: []k2v.Value{{Bytes: []byte{1}}}}
	if err := dest.Replace(ctx, name, []k2v.Item{probe}); err != nil {
		return fmt.Errorf("K2V: %w", err)
	}
	local, err := w.Items.Read(ctx, k2v.Key{Bucket: b.ID, PK: name, SK: name})
	if local.Live() {
		err = errSameBucket
	} else if errors.Is(err, k2v.ErrNoSuchItem) {
		err = nil
	}
	// An earlier version may have left a probe, which is not marked as a copy.
	deletion := k2v.Item{SortKey: name, Context: crdt.Context{{Time: uint64(w.Env.Wall().UnixMilli())}}}
	return errors.Join(err, dest.Replace(ctx, name, []k2v.Item{deletion}))
}
