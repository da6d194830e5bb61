package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

// Content is split into chunks, which runs (backups) share. Chunks are stored in files called packs, and the
// index says which pack has each chunk. A blob is any file of the destination. The catalog lists the records
// that describe the runs, and the checkpoints, which hold the progress of unfinished runs. A run is complete if
// it has saved everything, and kept if a later run has asked for that, for example after a loss.
//
// Pruning marks the chunks that the retained runs need, and frees the others in stages, over several calls. A
// chunk is first deleted, which only turns its index entry into a tombstone, and can be undone. A later call
// expires the tombstone, and removes a pack once no entry refers to it. The delays protect commands on other
// machines, which no lock excludes. Such a writer stores its packs before their index entries, and has a
// session marker in the meantime.

// The safety margins protect commands on other machines. None is shorter than in Kopia's maintenance.SafetyFull.
const (
	garbageAgeMin   = 24 * time.Hour // before a chunk is deleted, and before a file is removed or repacked
	tombstoneAgeMin = 12 * time.Hour // during which a deleted chunk can be revived
	sessionAgeMin   = 96 * time.Hour // before the packs of an unfinished write are removed
	repackAgeMin    = time.Hour      // between repacking and the removal of packs
)

const (
	// These blobs are empty, and are written for their timestamps.
	clockBlob    = "granary.clock"
	repackedBlob = "granary.repacked"

	repacksPerFlush = 16 // limits the work that an interruption or a full disk wastes
)

// PruneReport is the result of Prune. Runs are ordered oldest first.
type PruneReport struct {
	Removed, Remaining []Run
	FreedBytes         int64
	// Lost has the runs that should be retained, but that the index lacks. If there are any, nothing was pruned.
	Lost []Run
}

// selectRuns splits the runs into those that Prune retains, and the others.
func (c *catalog) selectRuns(keep int, monthly []RunID) (retained, removed []storedRun) {
	keepers := slices.AppendSeq(slices.Clone(monthly), maps.Values(c.keptBy))
	complete := 0
	for i, run := range slices.Backward(c.runs) {
		if run.Complete {
			complete++
		}
		isRecent := len(c.runs)-i <= keep
		isRecentComplete := run.Complete && complete <= keep
		if isRecent || isRecentComplete || run.Kept || slices.Contains(keepers, run.ID) || c.mayBeNewest(run) {
			retained = append(retained, run)
		} else {
			removed = append(removed, run)
		}
	}
	slices.Reverse(retained)
	slices.Reverse(removed)
	return retained, removed
}

// mayBeNewest reports whether a run shares its number with another, and no run is known to follow them both. The
// numbers then come from separate histories, and do not prove that the last run of the catalog has the newest data.
func (c *catalog) mayBeNewest(run storedRun) bool {
	last := c.runs[len(c.runs)-1]
	count, isFollowed := 0, true
	for _, other := range c.runs {
		if other.Number == run.Number {
			count++
			isFollowed = isFollowed && last.Start.After(other.Start)
		}
	}
	return count > 1 && !isFollowed
}

// pruner holds the state of one call of Prune.
type pruner struct {
	*Repository
	catalog *catalog
	now     time.Time           // the earlier of this machine's and the destination's time
	needed  map[content.ID]bool // the chunks that are in use; false for those that are lost
	walker  *treeWalker         // of markChunks; nil before its first call
	damaged []DamagedRun        // among the marked runs
	anyLost bool
	isFull  bool // the reserve has been released
	report  *PruneReport

	hasUnknownReader bool // see applyLeases
	future           futureBlobs

	// These hold IDs of records, as evidence for the assertions.
	marked  map[string]bool // all chunks of the run are in needed
	removed map[string]bool
}

// Prune removes all runs except the newest keep, the newest keep complete ones, and each kept run together with the
// run that keeps it. Because of the safety margins, their space returns only in later calls, after a day or two.
// The runs in monthly, each the last complete one of its month, are retained too. If a kept or monthly run is
// known to be damaged, so are the runs before it, back to the nearest intact, complete one. Runs that share a
// number are retained until a later run follows them.
//
// Errors: ErrNoRuns; ErrDamaged if it would remove a complete run, and retain only damaged ones.
func (r *Repository) Prune(ctx context.Context, keep int, monthly ...RunID) (PruneReport, error) {
	if keep < 1 {
		return PruneReport{}, fmt.Errorf("cannot keep %d runs: the minimum is 1", keep)
	}
	var report PruneReport
	err := r.retryIfFull(ctx, func(isFull bool) error {
		p := &pruner{Repository: r, needed: map[content.ID]bool{}, isFull: isFull, report: &report}
		return p.pruneRuns(ctx, keep, monthly)
	})
	return report, err
}

// pruneRuns makes one attempt at Prune. If the destination is full, Prune deletes the reserve, a file of
// filler, and makes a second one.
func (p *pruner) pruneRuns(ctx context.Context, keep int, monthly []RunID) (err error) {
	// A backup without runs may have lost its index, and all of its content would then look like garbage.
	if p.catalog, err = p.loadCatalog(ctx); err != nil {
		return err
	} else if len(p.catalog.runs) == 0 {
		return ErrNoRuns
	}

	// The leftovers of killed commands go first, because that frees space without needing any.
	if d, ok := p.storage.backend.(*directory); ok && !p.storage.readOnly && !p.isFull {
		if p.report.FreedBytes, err = d.removeTempFiles(p.storage.now().Add(-garbageAgeMin)); err != nil {
			return err
		}
	}

	// The safety margins depend on the ages of blobs. One that is dated in the future ages from when it was
	// first seen, which is saved for the next call.
	if err := p.readClocks(ctx); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, p.saveFutureBlobs(ctx)) }()

	// The chunks of missing or damaged packs must leave the index before the marking, or their runs would seem
	// intact.
	if err := p.healIndex(ctx); err != nil {
		return err
	}

	// A run that only the index has lost can be recovered as long as its packs exist. The other runs stay too,
	// because one of them may keep it, or be kept by it.
	unindexed, err := p.listUnindexedRuns(ctx, p.catalog)
	if err != nil {
		return err
	}
	p.report.Lost = slices.DeleteFunc(unindexed, func(run Run) bool {
		return !p.catalog.wouldRetain(run, keep, monthly)
	})
	if len(p.report.Lost) > 0 {
		p.report.Remaining = describeRuns(p.catalog.runs)
		return nil
	}

	// A restore holds a lease on the run that it reads, which is then retained too. The marking precedes the
	// removal, because it reveals whether a usable run would remain. The damage that it finds is saved for the
	// next run to repair.
	retained, removed := p.catalog.selectRuns(keep, monthly)
	if retained, removed, err = p.applyLeases(ctx, retained, removed); err != nil {
		return err
	}
	if err := p.markChunks(ctx, slices.Concat(retained, p.catalog.foreign, p.catalog.checkpoints)); err != nil {
		return err
	}
	if retained, removed, err = p.retainSubstitutes(ctx, removed, monthly); err != nil {
		return err
	}
	p.noteRepair(p.saveSuspects(ctx))
	if err := p.revokeOutdatedReceipt(ctx, p.damaged); err != nil {
		return err
	}
	anyIntact := slices.ContainsFunc(retained, func(run storedRun) bool { return run.Complete && !p.isDamaged(run) })
	if !anyIntact && slices.ContainsFunc(removed, func(run storedRun) bool { return run.Complete }) {
		return fmt.Errorf("%w: no intact, complete run would remain; create a new run first", ErrDamaged)
	}

	// The runs go before their chunks, so that an interruption never leaves a listed run without its content.
	if err := p.removeRuns(ctx, retained, removed); err != nil {
		return err
	}

	// An unmarked chunk is garbage only if the marking has seen everything that is in use. In these two cases
	// it may not have.
	if p.hasUnknownReader {
		p.warnf("a restore is reading an unfinished or removed run, so no space is freed until it ends")
		return nil
	}
	if p.walker.anyUnknown {
		p.warnf("a run has unreadable metadata, so no space is freed until that run is repaired or pruned")
		return nil
	}
	return p.freeSpace(ctx)
}

// freeSpace takes the steps that need much space after those that free some.
func (p *pruner) freeSpace(ctx context.Context) error {
	if err := p.assertAllRunsMarked(); err != nil {
		return err
	}
	steps := []func(context.Context) error{p.savePrunedPacks, p.expireTombstones, p.removeUnusedPacks,
		p.deleteUnusedChunks}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	err := p.ensureReserve(ctx, 0)
	if err == nil {
		err = p.repackSparsePacks(ctx)
	}
	if err == nil {
		err = p.compactIndex(ctx)
	}
	if p.isFull && IsFull(err) {
		p.warnf("the destination is still full: prune again in 12 hours")
		return nil
	}
	return err
}

// markChunks adds the chunks of some runs to needed, revives those that were deleted, and notes the damaged runs.
func (p *pruner) markChunks(ctx context.Context, runs []storedRun) error {
	if p.walker == nil {
		missingPacks := map[blob.ID]bool{}
		p.walker = &treeWalker{
			r:     p.Repository,
			visit: func(id content.ID) error { return p.markChunk(ctx, id, missingPacks) },
		}
		p.marked = map[string]bool{}
	}
	for _, run := range runs {
		damage, err := p.walker.walkRun(ctx, run)
		if err != nil {
			return err
		}
		p.marked[run.recordID] = !p.walker.anyUnknown
		isThisRun := func(other storedRun) bool { return other.ID == run.ID }
		if damage.Count > 0 && slices.ContainsFunc(p.catalog.runs, isThisRun) { // and not, say, a checkpoint
			p.damaged = append(p.damaged, damage)
		}
	}
	return p.contents.Flush(ctx)
}

// markChunk returns ErrDamaged if the chunk is lost.
func (p *pruner) markChunk(ctx context.Context, id content.ID, missingPacks map[blob.ID]bool) error {
	if present, seen := p.needed[id]; present {
		return nil
	} else if seen {
		return ErrDamaged
	}
	deleted, err := p.probeChunk(ctx, id, missingPacks)
	if err == nil && deleted {
		err = p.countChange(ctx, p.contents.UndeleteContent(ctx, id))
	}
	p.needed[id] = err == nil
	if err != nil {
		p.anyLost = true
	}
	return err
}

// isDamaged reports whether a marked run lacks any content.
func (p *pruner) isDamaged(run storedRun) bool {
	return slices.ContainsFunc(p.damaged, func(d DamagedRun) bool { return d.Run.ID == run.ID })
}

// retainSubstitutes spares and marks the expired runs that stand in for a damaged kept or monthly run, whose data no
// later run may have. All other runs must be marked. It returns the final division of the runs, oldest first.
//
// The substitutes reach back to the nearest intact, complete run. They include the damaged ones on the way, because a
// run that lacks a single file can be the last copy of all the others.
func (p *pruner) retainSubstitutes(ctx context.Context, expired []storedRun,
	monthly []RunID) (retained, removed []storedRun, err error) {
	damagedNumber := 0 // of the later run that still needs a substitute, or 0
	for _, run := range slices.Backward(p.catalog.runs) {
		isExpired := slices.ContainsFunc(expired, func(other storedRun) bool { return other.ID == run.ID })
		if isExpired && damagedNumber == 0 {
			removed = append(removed, run)
			continue
		}
		if isExpired {
			p.warnf("run %d stays for now, because run %d is damaged", run.Number, damagedNumber)
			if err := p.markChunks(ctx, []storedRun{run}); err != nil {
				return nil, nil, err
			}
		}
		retained = append(retained, run)

		isIrreplaceable := run.Kept || slices.Contains(monthly, run.ID)
		if isIrreplaceable && p.isDamaged(run) {
			damagedNumber = run.Number
		} else if run.Complete && !p.isDamaged(run) {
			damagedNumber = 0
		}
	}
	slices.Reverse(retained)
	slices.Reverse(removed)
	return retained, removed, nil
}

func (p *pruner) removeRuns(ctx context.Context, retained, removed []storedRun) error {
	ids := map[string]bool{}
	for _, run := range slices.Concat(removed, p.catalog.obsolete) {
		ids[run.recordID] = true
	}
	for _, rec := range p.catalog.releases {
		isKeeper := func(run storedRun) bool { return string(run.ID) == rec.Labels["by"] }
		ids[rec.ID] = !slices.ContainsFunc(p.catalog.runs, isKeeper)
	}
	if err := p.assertMayRemoveRecords(ids, retained); err != nil {
		return err
	}
	if err := p.removeRecords(ctx, ids); err != nil {
		return err
	}
	p.removed = ids
	p.report.Removed, p.report.Remaining = append(p.report.Removed, describeRuns(removed)...), describeRuns(retained)
	return nil
}

// expireTombstones drops the chunks that an earlier call deleted, and that markChunks has not revived.
func (p *pruner) expireTombstones(ctx context.Context) error {
	epochs, _, err := p.contents.EpochManager(ctx)
	if err != nil {
		return err
	}
	if err := p.removeFutureWatermarks(ctx); err != nil {
		return err
	}
	epochs.Invalidate()
	if _, err := epochs.AdvanceDeletionWatermark(ctx, p.now.Add(-tombstoneAgeMin)); err != nil {
		return err
	}
	return p.contents.Refresh(ctx)
}

// removeUnusedPacks removes the packs to which no index entry refers, and the markers of abandoned sessions.
func (p *pruner) removeUnusedPacks(ctx context.Context) error {
	// Just after a repacking, a command that has loaded the index earlier still looks for the chunks in their
	// old packs.
	markers, err := p.storage.listPrefixes(ctx, content.BlobIDPrefixSession, repackedBlob)
	if err != nil {
		return err
	}
	if p.now.Sub(markers[repackedBlob].Timestamp).Abs() < repackAgeMin {
		return nil
	}

	// The packs of a write in progress are not in the index either. Their names contain the ID of their
	// session, which counts as abandoned only after sessionAgeMin.
	active := map[content.SessionID]bool{}
	for id, m := range markers {
		active[content.SessionIDFromBlobID(id)] = p.measureAge(m) < sessionAgeMin
	}
	unused, err := p.listUnindexed(ctx, content.PackBlobIDPrefixRegular, content.PackBlobIDPrefixSpecial,
		content.BlobIDPrefixSession)
	if err != nil {
		return err
	}
	if err := p.assertPacksUnneeded(ctx, unused); err != nil {
		return err
	}

	// The names of markers sort after those of packs. A marker must outlast its packs, or after an interruption
	// they would pass for committed ones whose index is lost. A young pack is spared even without a marker,
	// since its writer may have committed after the index was loaded.
	for _, id := range slices.Sorted(maps.Keys(unused)) {
		m := unused[id]
		if p.measureAge(m) < garbageAgeMin || active[content.SessionIDFromBlobID(id)] ||
			p.mayHoldLostChunk(ctx, m) {
			continue
		}
		if err := p.storage.removeBlob(ctx, id); err != nil {
			return err
		}
		p.report.FreedBytes += m.Length
	}
	return nil
}

// mayHoldLostChunk reports whether "kopia index recover" might find a needed chunk in a pack that the index omits.
func (p *pruner) mayHoldLostChunk(ctx context.Context, m blob.Metadata) bool {
	if !p.anyLost || !isPack(m.BlobID) {
		return false
	}
	infos, err := p.contents.RecoverIndexFromPackBlob(ctx, m.BlobID, m.Length, false)
	if err != nil {
		return true // an unreadable pack may hold anything
	}
	return slices.ContainsFunc(infos, func(info content.Info) bool {
		present, needed := p.needed[info.ContentID]
		return needed && !present && !info.Deleted
	})
}

// deleteUnusedChunks writes tombstones. It spares the chunks of interrupted attempts, which are in no tree yet.
func (p *pruner) deleteUnusedChunks(ctx context.Context) error {
	before := p.now.Add(-garbageAgeMin)
	for _, checkpoint := range p.catalog.checkpoints {
		if checkpoint.Began.Before(before) {
			before = checkpoint.Began
		}
	}
	err := p.contents.IterateContents(ctx, content.IterateOptions{}, func(info content.Info) error {
		_, needed := p.needed[info.ContentID]
		if needed || info.ContentID.Prefix() == recordPrefix || !info.Timestamp().Before(before) {
			return ctx.Err()
		}
		return p.countChange(ctx, p.contents.DeleteContent(ctx, info.ContentID))
	})
	if err != nil {
		return err
	}
	return p.contents.Flush(ctx)
}

// findSparsePacks returns the live chunks of the packs that are less than 60% in use. It omits packs with records,
// whose copies must stay apart.
func (p *pruner) findSparsePacks(ctx context.Context) (map[blob.ID][]packedChunk, error) {
	const chunkOverhead, packOverhead = 40, 8 << 10 // a pack's own index, and its padding
	listed, err := p.storage.listPrefixes(ctx, content.PackBlobIDPrefixes...)
	if err != nil {
		return nil, err
	}
	used := map[blob.ID]int64{}
	err = p.contents.IterateContents(ctx, content.IterateOptions{IncludeDeleted: true}, func(info content.Info) error {
		used[info.PackBlobID] += int64(info.PackedLength) + chunkOverhead
		if info.ContentID.Prefix() == recordPrefix && !info.Deleted {
			delete(listed, info.PackBlobID)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return p.groupChunks(ctx, func(info content.Info) bool {
		m := listed[info.PackBlobID]
		return used[info.PackBlobID]+packOverhead < m.Length*6/10 && p.measureAge(m) >= garbageAgeMin
	})
}

// repackSparsePacks copies the live chunks out of sparse packs, which a later call then removes.
func (p *pruner) repackSparsePacks(ctx context.Context) error {
	packs, err := p.findSparsePacks(ctx)
	if err != nil {
		return err
	}
	batchSize := repacksPerFlush
	if p.isFull {
		batchSize = 1
	}
	for batch := range slices.Chunk(slices.Sorted(maps.Keys(packs)), batchSize) {
		for _, pack := range batch {
			d, err := p.confirmDamage(ctx, pack, packs[pack])
			if err == nil {
				err = p.moveChunks(ctx, pack, packs[pack], d)
			}
			if err != nil {
				return err
			}
		}
		if err := errors.Join(p.storage.writeBlob(ctx, repackedBlob, nil), p.contents.Flush(ctx)); err != nil {
			return err
		}
	}
	return nil
}
