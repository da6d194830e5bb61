package diskfs

import (
	"context"

	"granary/core/store/block"
	"granary/core/store/block/local"
)

// Walk implements block.Disk. The places of block files are unknown, so they are walked in the order of their hashes.
func (d *Disk) Walk(ctx context.Context, after block.Position) ([]block.Position, block.Position, error) {
	return local.WalkShards(ctx, after, d.List)
}
