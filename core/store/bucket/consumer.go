package bucket

import (
	"context"

	"granary/core/store/table/replica"
)

// ChangeConsumers is a bit set of the background services that consume a bucket's object changes; see
// object.Store.ListChanges.
type ChangeConsumers uint8

// The consumers of object changes.
const (
	// Notifier delivers event notifications to a webhook.
	Notifier ChangeConsumers = 1 << iota
	// Replicator performs bucket replication to another object store.
	Replicator
)

// SetConsumers changes the set of services that consume a bucket's object changes. Every write that starts
// after it returns is recorded for them. Changes that a removed consumer has not acknowledged are deleted
// within days.
//
// Errors: ErrNoSuchBucket; quorum.ErrUnavailable while the bucket is being deleted; *quorum.Error.
// Cost: the same as SetVersioning.
func (s *Store) SetConsumers(ctx context.Context, b Bucket, change func(ChangeConsumers) ChangeConsumers) error {
	n, err := s.changeWriteRulesIfUnlocked(ctx, b, func(now *nameRecord) error {
		now.Consumers = change(now.Consumers)
		return nil
	})
	if err != nil {
		return err
	}
	return s.publishWriteRules(ctx, b, n)
}

// ConsumersOf returns the consumers of a bucket's object changes, according to this node's copy.
func (s *Store) ConsumersOf(b BucketID) (all ChangeConsumers, err error) {
	failed := s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		all, err = s.rows.Consumers(r, b)
		return err
	})
	return all, failed
}

// Consumers returns the consumers of a bucket's object changes, according to this replica. reader must belong
// to the transaction of the object write.
func (r *Tables) Consumers(reader *replica.Reader, b BucketID) (ChangeConsumers, error) {
	g, _, err := r.writeLocks.Get(reader.ForPK(replica.GlobalPK()), b[:])
	if err != nil || g.State == bucketDeleted {
		return 0, err
	}
	return g.Consumers, nil
}
