package bucket

import (
	"context"
	"time"

	"granary/core/lib/codec"
	"granary/core/store/global"
)

const (
	// initialLinkSeconds limits the lifetime of new share links until an operator sets a limit.
	initialLinkSeconds = 365 * 24 * 3600
	// linkLifetimeFile is the replicated file that stores the maximum lifetime of share links, in seconds.
	linkLifetimeFile = "share-links/max-lifetime"
)

// MaxLinkSeconds returns the maximum lifetime of a new share link according to this node's copy, or 0 for no limit.
func (s *Store) MaxLinkSeconds() (int64, error) {
	if s.RequireHousehold() != nil {
		return s.readClusterSetting(linkLifetimeFile, 0)
	}
	return s.readClusterSetting(linkLifetimeFile, initialLinkSeconds)
}

// SetMaxLinkSeconds limits the lifetime of all share links, including existing ones. Zero removes the limit.
//
// Errors: membership.ErrUpgradeUnfinished; *quorum.Error.
func (s *Store) SetMaxLinkSeconds(ctx context.Context, seconds int64) error {
	return s.writeClusterSetting(ctx, linkLifetimeFile, seconds)
}

// enforcedLinkLifetime returns the limit for existing links. The initial limit does not apply to them, since they
// may come from a backup of version 0.1.
func (s *Store) enforcedLinkLifetime() (time.Duration, error) {
	seconds, err := s.readClusterSetting(linkLifetimeFile, 0)
	return time.Duration(seconds) * time.Second, err
}

// KeepLinksUnlimited records that a cluster of feature level 1 has no maximum lifetime for links, so that raising
// the level does not impose that of a new cluster. It must come first, because either step can be interrupted. The
// value describes what version 0.1 does anyway, and that version stores the file without reading it.
//
// Errors: *quorum.Error.
func (s *Store) KeepLinksUnlimited(ctx context.Context) error {
	// This node may be the last to learn of the new level, so an operator may already have set a limit.
	row, err := global.ReadQuorum(ctx, s.global, s.rows.files, "file", linkLifetimeFile)
	if err != nil {
		return err
	}
	if row.State.Value.Data != nil { // an earlier attempt may not have reached a quorum
		return global.Write(ctx, s.global, s.rows.files, linkLifetimeFile, row)
	}
	unlimited, err := codec.Marshal(int64(0))
	if err != nil {
		return err
	}
	return s.WriteFile(ctx, linkLifetimeFile, unlimited)
}

// BlocksShareLinks reports whether the bucket's public access block refuses all requests of share links.
func (b *Bucket) BlocksShareLinks() bool {
	return b.PublicAccessBlock != nil && b.PublicAccessBlock.BlockShareLinks
}
