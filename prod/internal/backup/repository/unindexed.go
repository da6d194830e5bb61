package repository

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/content/index"
)

// prunedBlob lists the packs from which all records were removed, one on each line. Such a pack can outlast its index
// entries, and would then look like that of a lost run. A missing line can only cause that false alarm.
const prunedBlob = "granary.pruned"

func (r *Repository) loadPrunedPacks(ctx context.Context) (map[blob.ID]bool, error) {
	lines, err := r.storage.readBlob(ctx, prunedBlob)
	packs := map[blob.ID]bool{}
	for pack := range strings.FieldsSeq(string(lines)) {
		packs[blob.ID(pack)] = true
	}
	return packs, ignoreNotFound(err)
}

// savePrunedPacks updates prunedBlob. It must precede the expiry of tombstones, which are its evidence.
func (p *pruner) savePrunedPacks(ctx context.Context) error {
	stored, err := p.loadPrunedPacks(ctx)
	if err != nil {
		return err
	}
	pruned, hasLiveRecord := maps.Clone(stored), map[blob.ID]bool{}
	records := content.IterateOptions{Range: index.PrefixRange(recordPrefix), IncludeDeleted: true}
	err = p.contents.IterateContents(ctx, records, func(info content.Info) error {
		if info.Deleted {
			pruned[info.PackBlobID] = true
		} else {
			hasLiveRecord[info.PackBlobID] = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	listed, err := p.storage.listPrefixes(ctx, content.PackBlobIDPrefixSpecial)
	if err != nil {
		return err
	}
	maps.DeleteFunc(pruned, func(pack blob.ID, _ bool) bool {
		_, exists := listed[pack]
		return !exists || hasLiveRecord[pack]
	})
	if maps.Equal(pruned, stored) {
		return nil
	}

	var lines []byte
	for pack := range pruned {
		lines = append(lines, pack+"\n"...)
	}
	return p.storage.writeBlob(ctx, prunedBlob, lines)
}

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

// readUnindexedRecords returns the runs and checkpoints in the committed packs outside the index, in no particular
// order and with repetitions. After an error, it returns those that it has found so far.
func (r *Repository) readUnindexedRecords(ctx context.Context) (found []storedRun, err error) {
	blobs, err := r.listUnindexed(ctx, content.PackBlobIDPrefixSpecial, content.BlobIDPrefixSession)
	if err != nil {
		return nil, err
	}
	pruned, err := r.loadPrunedPacks(ctx)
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
		if pruned[id] || uncommitted[content.SessionIDFromBlobID(id)] {
			continue
		}
		runs, err := r.readRunsInPack(ctx, m)
		if isFault(err) { // after any other error, the pack has no run that could be recovered
			return found, err
		}
		found = append(found, runs...)
	}
	return found, ctx.Err()
}

// listUnindexedRuns returns the committed runs that only packs outside the index describe, oldest first. The index has
// either lost them, or they were pruned by version 0.4, which does not write prunedBlob.
func (r *Repository) listUnindexedRuns(ctx context.Context, c *catalog) (unindexed []Run, err error) {
	found, err := r.readUnindexedRecords(ctx)
	if err != nil {
		return nil, err
	}
	isKnown := map[RunID]bool{"": true} // the snapshots of the kopia program have no ID
	for _, run := range c.runs {
		isKnown[run.ID] = true
	}
	for _, rec := range c.releases {
		isKnown[RunID(rec.Labels["lost"])] = true
	}
	for _, run := range found {
		if !run.isCheckpoint && !isKnown[run.ID] {
			isKnown[run.ID] = true
			unindexed = append(unindexed, run.Run)
		}
	}
	slices.SortFunc(unindexed, func(a, b Run) int { return a.Number - b.Number })
	return unindexed, nil
}

// wouldRetain reports whether Prune would retain a run that the catalog lacks.
func (c *catalog) wouldRetain(run Run, keep int, monthly []RunID) bool {
	isLastOfMonth, followsMonthly := run.Complete, false
	for _, other := range c.runs {
		if slices.Contains(other.Keep, run.ID) && !c.isReleased(run.ID, other.ID) {
			return true
		}
		isLater := other.Number > run.Number || other.Start.After(run.Start) // numbers can repeat after a loss
		if isLater && (other.Complete || !run.Complete) {
			keep--
			isLastOfMonth = isLastOfMonth && other.Month() != run.Month()
		}
		// A run before the oldest monthly one may have been pruned while fewer months were kept.
		if !isLater && slices.Contains(monthly, other.ID) {
			followsMonthly = true
		}
	}
	return keep > 0 || (isLastOfMonth && followsMonthly)
}

// ReleaseLost allows Prune to free the content of the runs in PruneReport.Lost that have the given numbers. It returns
// the numbers that it has found.
func (r *Repository) ReleaseLost(ctx context.Context, numbers []int) (found []int, err error) {
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return nil, err
	} else if len(c.runs) == 0 {
		return nil, ErrNoRuns
	}
	unindexed, err := r.listUnindexedRuns(ctx, c)
	if err != nil {
		return nil, err
	}

	var releases []record
	for _, run := range unindexed {
		if slices.Contains(numbers, run.Number) {
			// Like any release, the record is removed after the run in the label "by".
			rec := r.newRecord(releaseType, []byte("{}"))
			rec.Labels["lost"], rec.Labels["by"] = string(run.ID), string(c.runs[len(c.runs)-1].ID)
			releases, found = append(releases, rec), append(found, run.Number)
		}
	}
	if len(releases) == 0 {
		return nil, nil
	}
	return found, r.retryIfFull(ctx, func(bool) error { return r.saveRecords(ctx, releases...) })
}

// readRunsInPack finds runs and checkpoints through a pack's own index.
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
	return decodeRuns(slices.DeleteFunc(all, func(rec record) bool {
		return !rec.isLive(snapshotType) && !rec.isLive(checkpointType)
	}))
}
