package bucket

import (
	"context"

	"granary/core/store/table/replica"
)

// Consumer is a set of those who take the changes of a bucket's objects, see object.Store.Changes.
type Consumer uint8

// The consumers.
const (
	// Notifier tells a webhook.
	Notifier Consumer = 1 << iota
	// Copier repeats the changes in another cluster.
	Copier
)

// SetConsumers says who takes the changes of a bucket. When it returns, no write that begins is left out.
// What a former consumer has not taken is deleted within days.
//
// Errors: ErrNoSuchBucket; quorum.ErrUnavailable while the bucket is being deleted; *quorum.Error.
// Cost: as that of SetVersioning.
func (s *Store) SetConsumers(ctx context.Context, b Bucket, change func(Consumer) Consumer) error {
	n, err := s.changeOpen(ctx, b, func(now *nameRecord) error {
		now.Consumers = change(now.Consumers)
		return nil
	})
	if err != nil {
		return err
	}
	return s.publishWriteRules(ctx, b, n)
}

// ConsumersOf returns who takes the changes of a bucket, as this node knows it.
func (s *Store) ConsumersOf(b BucketID) (all Consumer, err error) {
	failed := s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		all, err = s.rows.Consumers(r, b)
		return err
	})
	return all, failed
}

// Consumers returns who takes the changes of a bucket, as this replica knows it. reader reads the transaction
// of a write.
func (r *Rows) Consumers(reader *replica.Reader, b BucketID) (Consumer, error) {
	g, _, err := r.writeLocks.Get(reader.Of(replica.GlobalPK()), b[:])
	if err != nil || g.State == bucketGone {
		return 0, err
	}
	return g.Consumers, nil
}
