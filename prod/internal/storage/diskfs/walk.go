package diskfs

import (
	"context"
	"fmt"
	"slices"

	"granary/core/store/block"
	"granary/core/store/block/local"
)

// Walk implements block.Disk. It walks the packs, and then the block files. The places of those are unknown, so they
// are walked in the order of their hashes, together with the quarantined records.
func (d *Disk) Walk(ctx context.Context, after block.Position) (page []block.Position, next block.Position, err error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return nil, after, fmt.Errorf("walk blocks: %w", err)
	}
	defer func() { <-d.reads }()

	if after.Pack != 0 || after == (block.Position{}) {
		page = d.packs.Walk(byPath, after)
		if len(page) > 0 {
			return page, page[len(page)-1], nil
		}
		after = block.Position{}
	}

	// This also notices if the packs have only seemed to end, because the disk is gone.
	return local.WalkShards(ctx, after, func(_ context.Context, shard byte) ([]block.Hash, error) {
		files, err := d.listFiles(shard)
		for _, h := range d.packs.ListQuarantined() {
			if h[0] == shard {
				files = append(files, h)
			}
		}
		slices.SortFunc(files, block.Hash.Compare)
		return slices.DeleteFunc(slices.Compact(files), d.packs.MayHave), err
	})
}
