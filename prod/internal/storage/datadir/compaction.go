package datadir

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/system/durable"
)

var compactionSpec = job.Declare(job.Spec{
	Name:        "metadata-compaction",
	Unit:        "bytes",
	CanThrottle: true,
	Speed:       32 << 20, // of metadata copied
})

// compactionInterval is how often a node looks for unused space in its metadata store.
const compactionInterval = time.Minute

// startCompaction starts the job that returns unused space of the metadata store to the file system.
func (st *Storage) startCompaction() {
	interval := compactionInterval
	if every := st.opts.Config.Metadata.SnapshotEvery; every > 0 {
		interval = min(interval, every) // so that unused space is not copied again and again
	}

	j := st.node.Jobs().NewJob(compactionSpec)
	compact := func(ctx context.Context) error {
		if st.kv.TakeDamageReport() {
			st.node.Tables().Repairer.StartScrub() // anti-entropy compares stored digests, which still match
		}
		if st.kv.NeedsKeyFilter() {
			if err := st.verifyStore(ctx, false); err != nil {
				return err
			}
		}

		// The amount to copy is not known in advance, so the total stays just ahead of the progress.
		backlog := taskBacklog{job: j}
		defer backlog.set(0)
		return st.compactMetadata(ctx, func(ctx context.Context, bytes int64) error {
			backlog.set(bytes + 1)
			backlog.subtract(bytes)
			return j.Rest(ctx, job.Work{Bytes: bytes})
		})
	}
	pause := func() time.Duration { return rt.UntilTick(st.env, interval) }
	j.StartEvery(rt.NewGroup(st.env, st.env.Background()), pause, compact)
}

// compactMetadata runs one compaction, and deletes the snapshots that would keep the next from relieving a full disk.
func (st *Storage) compactMetadata(ctx context.Context, pace func(context.Context, int64) error) error {
	st.snapshots.compactableBytes.Store(0) // this compaction may free them
	err := st.kv.Compact(ctx, pace)
	st.compactionError.Set(err)
	st.linkedGarbage.Store(st.snapshots.yieldToCompaction(st.kv.LinkedGarbage()))
	return err
}

// compactionWarnings reports that compaction is stalled, because deletions of small objects then free nothing.
func (st *Storage) compactionWarnings() (list health.Warnings) {
	// Only the next compaction can clear these warnings.
	resumeAdvice := ""
	if st.isJobPaused(compactionSpec) {
		resumeAdvice = " The job is paused, so also run `granary job resume metadata-compaction` on this node."
	}

	err := st.compactionError.Get()
	if errors.Is(err, bolt.ErrNoRoom) || durable.IsOutOfSpace(err) {
		list.Add(health.Warning{
			Kind:  warning.CompactionStalled,
			Title: "the space of deleted metadata and small objects cannot be freed",
			Cause: "Freeing it requires compaction, and compaction has no room for a temporary copy.",
			Remedy: "To make room for compaction, move other files off the disk, enlarge it, or delete large " +
				"objects. See docs/how-to/disk-space.md." + resumeAdvice,
		})
	}
	if st.linkedGarbage.Load() > 0 {
		list.Add(health.Warning{
			Kind:    warning.CompactionStalled,
			Subject: "snapshots",
			Title:   "the space of deleted small objects cannot be freed",
			Cause:   "The metadata snapshots share their files.",
			Remedy: fmt.Sprintf("To release the files of the snapshots, finish any upgrade or recovery, free up "+
				"more space, or delete the snapshots in %s. See docs/how-to/disk-space.md.",
				st.dir.filePath(snapshotsName)) + resumeAdvice,
		})
	}
	return list
}

// isJobPaused reports whether an operator has paused a job, which need not have been started yet.
func (st *Storage) isJobPaused(spec job.Spec) bool {
	j := st.node.Jobs().Find(spec.Name)
	return j != nil && j.State().Paused
}
