package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// DefaultMaxRetentionDays is the cluster's default maximum retention period: 100 years.
	DefaultMaxRetentionDays = 36_525
	// maxRetentionLimit is the highest configurable maximum retention, 200 years. The compliance clock
	// overflows after 292 years.
	maxRetentionLimit = 2 * DefaultMaxRetentionDays
	// maxRetentionFile is the replicated file that stores the cluster's maximum retention.
	maxRetentionFile = "object-lock/max-retention-days"
)

// Errors related to the maximum retention period.
var (
	ErrRetentionTooLong    = errors.New("the retention exceeds the maximum")
	ErrInvalidMaxRetention = errors.New("invalid maximum retention")
)

// retentionDays returns the length of the default retention in days, counting 365 days per year. It clamps
// Days and Years, because values from a backup file could be large enough to overflow.
func (l ObjectLock) retentionDays() int64 {
	clamp := func(n int) int64 { return int64(min(max(n, 0), maxRetentionLimit+1)) }
	return 365*clamp(l.Years) + clamp(l.Days)
}

// MaxRetention returns the cluster's maximum retention in days, according to this node's copy.
func (s *ClusterStore) MaxRetention() (int, error) {
	days, err := s.readClusterSetting(maxRetentionFile, 0)
	return cmp.Or(int(days), DefaultMaxRetentionDays), err
}

// CheckRetention checks a new retain-until date against the maximum retention of the bucket and of the
// cluster.
//
// Errors: ErrRetentionTooLong. Cost: no round trip.
func (s *Store) CheckRetention(b *Bucket, until time.Time) error {
	const day = int64(24 * time.Hour / time.Second)
	return s.checkRetentionDays(b, (until.Unix()-s.env.Wall().Unix()+day-1)/day)
}

func (s *Store) checkRetentionDays(b *Bucket, days int64) error {
	limit, err := s.cluster.MaxRetention()
	if err != nil {
		return err
	}
	scope := "this cluster"
	if 0 < b.MaxRetentionDays && b.MaxRetentionDays < limit {
		limit, scope = b.MaxRetentionDays, "bucket "+b.Name
	}
	if days > int64(limit) {
		return fmt.Errorf("%w of %s: %d days requested, at most %d", ErrRetentionTooLong, scope, days, limit)
	}
	return nil
}

// CheckMaxRetention validates a new maximum retention for the given buckets; 0 means no maximum. The maximum
// must not be below any bucket's default retention, because shortening that default instead would silently
// weaken the protection of new versions.
//
// Errors: ErrInvalidMaxRetention, ErrRetentionTooLong.
func CheckMaxRetention(days int, buckets ...Bucket) error {
	if days < 0 || days > maxRetentionLimit {
		return fmt.Errorf("%w: %d days, want 0 to %d", ErrInvalidMaxRetention, days, maxRetentionLimit)
	}
	for _, b := range buckets {
		if days > 0 && b.ObjectLock != nil && b.ObjectLock.retentionDays() > int64(days) {
			return fmt.Errorf("%w: bucket %s has a default retention of %d days, more than %d",
				ErrRetentionTooLong, b.Name, b.ObjectLock.retentionDays(), days)
		}
	}
	return nil
}

// SetMaxRetention sets the maximum retention of a bucket; 0 removes it. Existing retentions are unaffected.
//
// Errors: errors from CheckMaxRetention; ErrNoSuchBucket; *quorum.Error.
func (s *Store) SetMaxRetention(ctx context.Context, b Bucket, days int) error {
	if err := CheckMaxRetention(days, b); err != nil {
		return err
	}
	return maxRetentionSetting.set(ctx, s, b, days)
}

// SetClusterMaxRetention is like SetMaxRetention, but applies to all buckets. Zero restores
// DefaultMaxRetentionDays.
func (s *Store) SetClusterMaxRetention(ctx context.Context, days int) error {
	all, err := s.Search(SearchQuery{In: WithObjectLock()})
	if err != nil {
		return err
	}
	if err := CheckMaxRetention(days, all...); err != nil {
		return err
	}
	return s.cluster.writeClusterSetting(ctx, maxRetentionFile, int64(days))
}
