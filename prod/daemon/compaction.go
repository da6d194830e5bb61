package daemon

import (
	"context"
	"time"

	"granary/core/rt"
)

const (
	// compactionInterval is how often a node looks for unused space in its metadata store.
	compactionInterval = time.Minute
	// compactionSpeed is the default speed limit of compaction, in bytes copied per second.
	compactionSpeed = 32 << 20
)

// startCompaction starts the job that returns unused space of the metadata store to the file system.
func (d *Daemon) startCompaction() {
	interval := compactionInterval
	if every := d.opts.Config.Metadata.SnapshotEvery; every > 0 {
		interval = min(interval, every) // so that unused space is not copied again and again
	}
	j := d.node.Jobs().NewJob("metadata-compaction", "bytes")
	j.SetSpeedLimit(compactionSpeed)
	compact := func(ctx context.Context) error {
		if d.kv.TakeDamageReport() {
			d.node.Tables().StartScrub() // anti-entropy compares stored digests, which still match
		}
		began := false
		return d.kv.Compact(ctx, func(ctx context.Context, bytes int64) error {
			if !began {
				j.BeginPass(0)
			}
			began = true
			j.AddDone(bytes)
			return j.Throttle(ctx, bytes)
		})
	}
	j.StartEvery(rt.NewGroup(d.env, d.env.Background()), func() time.Duration { return interval }, compact)
}
