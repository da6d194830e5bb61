package bucket

import (
	"context"

	"granary/core/store/table/replica"
)

// ChangeConsumers is a bit set of the consumers of a bucket's object changes, each of which has its own change
// feed; see changefeed.Feed.ListChanges.
type ChangeConsumers uint64

// The consumers of object changes. Every bit other than Replicator is the feed of a notification destination; see
// NotificationRule.Feed.
const (
	// Notifier is the feed of a bucket's first private webhook.
	Notifier ChangeConsumers = 1 << iota
	// Replicator performs bucket replication to another object store.
	Replicator

	// Private and shared webhooks are configured independently, so they take their feeds from separate pools.
	privateFeeds = (1<<32 - 1) &^ Replicator
	sharedFeeds  = ^ChangeConsumers(1<<32 - 1)
)

// Split returns each consumer in the set, in ascending order.
func (c ChangeConsumers) Split() (all []ChangeConsumers) {
	for ; c != 0; c &= c - 1 {
		all = append(all, c&-c)
	}
	return all
}

// firstAfter returns the lowest consumer in the set that is above last, or else the lowest one.
func (c ChangeConsumers) firstAfter(last ChangeConsumers) ChangeConsumers {
	if above := c &^ (last<<1 - 1); above != 0 {
		return above & -above
	}
	return c & -c
}

// SetConsumers changes the set of services that consume a bucket's object changes. Every write that starts
// after it returns is recorded for them. Changes that a removed consumer has not acknowledged are deleted
// within days.
//
// Errors: ErrNoSuchBucket; quorum.ErrUnavailable while the bucket is being deleted or its versioning is being
// suspended; *quorum.Error.
// Cost: the same as SetVersioning.
func (s *Store) SetConsumers(ctx context.Context, b Bucket, change func(ChangeConsumers) ChangeConsumers) error {
	_, err := s.setWriteRules(ctx, b, func(now *nameRecord) error {
		now.Consumers = change(now.Consumers)
		return s.checkNoPendingSuspension(ctx, b.Name, *now)
	})
	return err
}

// ConsumersOf returns the consumers of a bucket's object changes, according to this node's copy.
func (s *Store) ConsumersOf(b BucketID) (all ChangeConsumers, err error) {
	failed := s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		all, err = s.rows.Consumers(r, b)
		return err
	})
	return all, failed
}

// Consumers returns the consumers of a bucket's object changes, according to this replica. reader must belong
// to the transaction of the object write.
func (t *Tables) Consumers(reader *replica.Reader, b BucketID) (ChangeConsumers, error) {
	g, _, err := t.writeLocks.Get(reader.ForPK(replica.GlobalPK()), b[:])
	if err != nil {
		return 0, err
	}
	if g.State == bucketDeleted {
		return 0, nil
	}
	return g.Consumers, nil
}
