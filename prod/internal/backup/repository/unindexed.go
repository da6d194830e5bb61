package repository

import (
	"context"
	"slices"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

// listUnindexed returns the blobs with the given prefixes to which no index entry refers.
func (r *Repository) listUnindexed(ctx context.Context, prefixes ...blob.ID) (map[blob.ID]blob.Metadata, error) {
	blobs, err := r.storage.listPrefixes(ctx, prefixes...)
	if err != nil {
		return nil, err
	}
	err = r.contents.IterateContents(ctx, content.IterateOptions{IncludeDeleted: true}, func(info content.Info) error {
		delete(blobs, info.PackBlobID)
		return nil
	})
	return blobs, err
}

// findUnindexedRun returns a committed run that the index has lost, and that would otherwise be retained, or nil.
func (p *pruner) findUnindexedRun(ctx context.Context, keep int) (*storedRun, error) {
	blobs, err := p.listUnindexed(ctx, content.PackBlobIDPrefixSpecial, content.BlobIDPrefixSession)
	if err != nil {
		return nil, err
	}
	uncommitted := map[content.SessionID]bool{}
	for id := range blobs {
		if !isPack(id) {
			uncommitted[content.SessionIDFromBlobID(id)] = true
		}
	}
	for id, m := range blobs {
		if uncommitted[content.SessionIDFromBlobID(id)] {
			continue
		}
		runs, err := p.readRunsInPack(ctx, m)
		if isFault(err) { // after any other error, the pack has no run that could be recovered
			return nil, err
		}
		for _, run := range runs {
			if !p.catalog.supersedes(run, keep) {
				return &run, nil
			}
		}
	}
	return nil, ctx.Err()
}

// supersedes reports whether the catalog has a run, or enough later ones. Numbers repeat after a loss of the index.
func (c *catalog) supersedes(run storedRun, keep int) bool {
	for _, other := range c.runs {
		if other.ID == run.ID {
			return true
		}
		if (other.Number > run.Number || other.Start.After(run.Start)) && (other.Complete || !run.Complete) {
			keep--
		}
	}
	return keep <= 0
}

// readRunsInPack finds runs through a pack's own index.
func (r *Repository) readRunsInPack(ctx context.Context, m blob.Metadata) ([]storedRun, error) {
	scratch := content.NewWriteManager(ctx, r.contents.SharedManager, content.SessionOptions{}, "") // never flushed
	infos, err := scratch.RecoverIndexFromPackBlob(ctx, m.BlobID, m.Length, true)
	if err != nil {
		return nil, err
	}
	var all []record
	for _, info := range infos {
		if info.Deleted || info.ContentID.Prefix() != recordPrefix {
			continue
		}
		data, err := scratch.GetContent(ctx, info.ContentID)
		if err != nil {
			return nil, err
		}
		records, err := decodeRecords(data)
		if err != nil {
			return nil, err
		}
		all = append(all, records...)
	}
	return decodeRuns(slices.DeleteFunc(all, func(rec record) bool { return !rec.isLive(snapshotType) }))
}
