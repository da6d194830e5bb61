package daemon

import (
	"context"
	"fmt"
	"time"

	"granary/core/kv"
	"granary/core/node"
	"granary/core/rt"
	"granary/prod/bolt"
)

// recheckInterval is how often a node checks its metadata again while the last check found faults.
const recheckInterval = time.Minute

// checkMetadataAtStart looks for the faults that granary check reports in the records of the metadata store.
// They do not stop the node, since it must run to repair rows from other replicas; its status warns of them.
//
// The check needs one snapshot for its whole duration, so it is limited to the files that bolt.Open verifies
// too. A larger store gets a pass of the row scrub instead, which is paced and verifies keys and checksums.
func (d *Daemon) checkMetadataAtStart(ctx context.Context) error {
	if d.kv.Stats().SizeBytes > bolt.DefaultOptions().VerifyBytes {
		return d.node.Tables().EnsureScrub()
	}
	if err := d.checkMetadata(ctx); err != nil || d.faults.Load() == 0 {
		return err
	}
	d.log.Error("the metadata store is damaged: see granary status", "faults", d.faults.Load())
	d.node.Tables().StartScrub()
	rt.NewGroup(d.env, d.env.Background()).Go("metadata check", func(ctx context.Context) error {
		for d.faults.Load() > 0 && d.env.Sleep(ctx, recheckInterval) == nil {
			if err := d.checkMetadata(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return nil
}

// checkMetadata checks a snapshot of the metadata store, and counts its faults for the status.
func (d *Daemon) checkMetadata(ctx context.Context) error {
	return d.kv.View(func(r kv.Reader) error {
		report, err := node.Stopped{Env: d.env, KV: r}.Check(ctx)
		if err != nil {
			return fmt.Errorf("check the metadata store: %w", err)
		}
		d.faults.Store(report.Faulty)
		return nil
	})
}
