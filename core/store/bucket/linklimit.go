package bucket

import (
	"context"
	"time"
)

// linkLifetimeFile is the replicated file that stores the maximum lifetime of share links, in seconds. Its absence
// means no limit, as in version 0.1, so neither an upgrade nor the restore of an old backup has to write it.
const linkLifetimeFile = "share-links/max-lifetime"

// MaxLinkSeconds returns the maximum lifetime of share links according to this node's copy, or 0 for no limit.
func (s *ClusterStore) MaxLinkSeconds() (int64, error) {
	return s.readClusterSetting(linkLifetimeFile, 0)
}

// SetMaxLinkSeconds limits the lifetime of all share links, including existing ones. Zero removes the limit.
//
// Errors: *quorum.Error.
func (s *ClusterStore) SetMaxLinkSeconds(ctx context.Context, seconds int64) error {
	return s.writeClusterSetting(ctx, linkLifetimeFile, seconds)
}

// MaxLinkLifetime is MaxLinkSeconds as a duration.
func (s *ClusterStore) MaxLinkLifetime() (time.Duration, error) {
	seconds, err := s.MaxLinkSeconds()
	return time.Duration(seconds) * time.Second, err
}

// BlocksShareLinks reports whether the bucket's public access block refuses all requests of share links.
func (b *Bucket) BlocksShareLinks() bool {
	return b.PublicAccessBlock != nil && b.PublicAccessBlock.BlockShareLinks
}
