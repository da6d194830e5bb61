package notification

import (
	"context"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
)

// repairDelay is how long a bucket's enabled feeds may differ from its rules before the change of the rules is
// presumed to have been interrupted.
const repairDelay = 30 * time.Second

// feedKey identifies the change feed of one webhook of one bucket.
type feedKey struct {
	bucket      bucket.BucketID
	feed        bucket.ChangeConsumers
	destination string
}

// discoverWebhooks refreshes the list of webhooks assigned to this node, and repairs their buckets' feeds. It
// reads no buckets if nothing has changed and no repair is pending.
func (w *Worker) discoverWebhooks() error {
	epoch, err := w.Watcher.Epoch()
	if err != nil {
		return err
	}
	if epoch == w.epoch && len(w.unsynced) == 0 {
		return nil
	}

	w.epoch = bucketworker.Epoch{} // repeat the scan if it fails
	all, err := w.Buckets.BucketsWithFeeds()
	if err != nil {
		return err
	}

	var assigned []*bucket.Bucket
	for i := range all {
		if bucketworker.IsAssignedHere(w.Env, w.Topology, all[i].ID) {
			assigned = append(assigned, &all[i])
		}
	}

	w.updateWebhooks(assigned)
	if err = w.repairFeeds(assigned); err == nil {
		w.epoch = epoch
	}
	return err
}

// updateWebhooks replaces w.hooks with the webhooks of the buckets, keeping the state of known ones. It
// activates all of them.
func (w *Worker) updateWebhooks(buckets []*bucket.Bucket) {
	w.lock.Lock()
	defer w.lock.Unlock()
	former, slots := map[feedKey]*webhookState{}, map[string]*rt.Semaphore{}
	for _, h := range w.hooks {
		former[feedKey{h.id, h.feed, h.destination}], slots[h.destination] = h, h.slots
	}

	w.hooks, w.byBucket = nil, map[bucket.BucketID][]*webhookState{}
	for _, b := range buckets {
		for _, feed := range b.NotificationFeeds().Split() {
			rule := b.RulesOfFeed(feed)[0]
			to := rule.Destination()
			if slots[to] == nil {
				slots[to] = rt.NewSemaphore(w.Env, deliveriesMax)
			}
			h := former[feedKey{b.ID, feed, to}]
			if h == nil {
				h = &webhookState{
					id:          b.ID,
					name:        b.Name,
					feed:        feed,
					label:       "a private webhook",
					destination: to,
					slots:       slots[to],
				}
				if rule.Webhook != "" {
					h.label = "webhook " + rule.Webhook
				}
			}
			h.active, h.signaled = true, true
			w.hooks, w.byBucket[b.ID] = append(w.hooks, h), append(w.byBucket[b.ID], h)
		}
	}
	w.active = slices.Clone(w.hooks)
}

// repairFeeds completes changes of notification rules that were interrupted after the rules were stored. Such a
// rule would look configured but produce no events, and the feed of a removed rule would grow forever.
func (w *Worker) repairFeeds(buckets []*bucket.Bucket) error {
	now, before := w.Env.Now(), w.unsynced
	w.unsynced = map[bucket.BucketID]time.Duration{}
	for _, b := range buckets {
		enabled, err := w.Buckets.ConsumersOf(b.ID)
		if err != nil {
			return err
		}

		since, known := before[b.ID]
		switch {
		case enabled&^bucket.Replicator == b.NotificationFeeds():
		case !known:
			w.unsynced[b.ID] = now
		case now-since < repairDelay:
			w.unsynced[b.ID] = since
		default:
			w.unsynced[b.ID] = now // in case the repair fails
			w.group.Go("repair feeds", func(ctx context.Context) error {
				if err := w.Buckets.SyncNotificationFeeds(ctx, *b); err != nil && ctx.Err() == nil {
					w.Env.Warn("failed to complete a change of notification rules", "bucket", b.Name, "err", err)
				}
				return nil
			})
		}
	}
	return nil
}
