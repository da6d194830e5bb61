package repository

import (
	"context"
	"fmt"
	"slices"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"

	"granary/core/rt"
)

// Prune checks these rules just before it destroys anything, independently of the code that has selected it. They
// compare only state in memory, so no damage or fault of the destination can break them. Their errors wrap
// rt.ErrAssertion.

// assertMayRemoveRecords checks that the records for which ids is true include none that must outlast Prune.
func (p *pruner) assertMayRemoveRecords(ids map[string]bool, retained []storedRun) error {
	protected := slices.Concat(retained, p.catalog.checkpoints, p.catalog.foreign)
	hasComplete := false
	for i, run := range slices.Backward(p.catalog.runs) {
		isNewest := i == len(p.catalog.runs)-1
		isNewestComplete := run.Complete && !hasComplete
		if isNewest || isNewestComplete || run.Kept {
			protected = append(protected, run)
		}
		hasComplete = hasComplete || run.Complete
	}

	for _, run := range protected {
		if ids[run.recordID] {
			return fmt.Errorf("pruning would remove run %d, which must be retained: %w", run.Number, rt.ErrAssertion)
		}
	}
	return nil
}

// assertAllRunsMarked checks that the chunks of every remaining run and checkpoint are known, so that all others are
// garbage.
func (p *pruner) assertAllRunsMarked() error {
	for _, run := range slices.Concat(p.catalog.runs, p.catalog.checkpoints, p.catalog.foreign) {
		if !p.removed[run.recordID] && !p.marked[run.recordID] {
			return fmt.Errorf("pruning would free space without knowing the content of run %d: %w", run.Number,
				rt.ErrAssertion)
		}
	}
	return nil
}

// assertPacksUnneeded checks that the index places no needed chunk in any of the given blobs. Unless there are none, it
// costs one pass over the index in memory.
func (p *pruner) assertPacksUnneeded(ctx context.Context, blobs map[blob.ID]blob.Metadata) error {
	if len(blobs) == 0 {
		return nil
	}

	// A refresh could load entries that another machine has committed since the blobs were selected.
	frozen := content.NewWriteManager(ctx, p.contents.SharedManager, content.SessionOptions{}, "")
	frozen.DisableIndexRefresh()
	return frozen.IterateContents(ctx, content.IterateOptions{IncludeDeleted: true}, func(info content.Info) error {
		if _, isSelected := blobs[info.PackBlobID]; isSelected && p.needed[info.ContentID] {
			return fmt.Errorf("pruning would remove the pack %s, which has the needed chunk %s: %w", info.PackBlobID,
				info.ContentID, rt.ErrAssertion)
		}
		return nil
	})
}
