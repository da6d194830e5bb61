package datadir

import (
	"context"
	"errors"
	"time"

	"granary/core/rt"
	"granary/core/service/health"
	"granary/prod/internal/bolt"
	"granary/prod/internal/durable"
)

const (
	// compactionInterval is how often a node looks for unused space in its metadata store.
	compactionInterval = time.Minute
	// compactionSpeed is the default speed limit of compaction, in bytes copied per second.
	compactionSpeed = 32 << 20
)

// startCompaction starts the job that returns unused space of the metadata store to the file system.
func (st *Storage) startCompaction() {
	interval := compactionInterval
	if every := st.opts.Config.Metadata.SnapshotEvery; every > 0 {
		interval = min(interval, every) // so that unused space is not copied again and again
	}

	j := st.node.Jobs().NewJob("metadata-compaction", "bytes")
	j.SetSpeedLimit(compactionSpeed)
	compact := func(ctx context.Context) error {
		if st.kv.TakeDamageReport() {
			st.node.Tables().Repairer.StartScrub() // anti-entropy compares stored digests, which still match
		}
		began := false
		err := st.kv.Compact(ctx, func(ctx context.Context, bytes int64) error {
			if !began {
				j.BeginPass(0)
			}
			began = true
			j.AddDone(bytes)
			return j.Throttle(ctx, bytes)
		})
		st.compactionError.set(err)
		return err
	}
	j.StartEvery(rt.NewGroup(st.env, st.env.Background()), func() time.Duration { return interval }, compact)
}

// compactionWarnings reports that compaction has no room, because deletions of small objects then free nothing.
func (st *Storage) compactionWarnings() (list health.Warnings) {
	err := st.compactionError.get()
	list.AddIf(errors.Is(err, bolt.ErrNoRoom) || durable.IsOutOfSpace(err), "compaction-stalled", "",
		"the space of deleted metadata and small objects cannot be freed, because compaction has no room for a "+
			"temporary copy: move other files off the disk, enlarge it, or delete large objects; see "+
			"docs/how-to/disk-space.md")
	return list
}
