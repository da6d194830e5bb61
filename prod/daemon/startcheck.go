package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/rt"
	"granary/prod/bolt"
)

// recheckInterval is how often a node checks its metadata again while the last check found faults.
const recheckInterval = time.Minute

// errRowsMissing refuses the start of a node that has lost rows of which other nodes have copies.
var errRowsMissing = errors.New("rows are missing from the metadata store, so this node would serve stale " +
	"data: check the disk, then run granary restore; the node copies the rest from the other nodes")

// checkMetadataAtStart looks for the faults that granary check reports in the records of the metadata store.
// Most do not stop the node, since it must run to repair rows from other replicas; its status warns of them.
// Missing rows do: a read of one does not fail, so the node would vote that the row does not exist.
//
// The check needs one snapshot for its whole duration, so it is limited to the files that bolt.Open verifies
// too. A larger store gets a pass of the row scrub instead, which is paced and verifies keys and checksums.
func (d *Daemon) checkMetadataAtStart(ctx context.Context) error {
	if d.kv.Stats().SizeBytes > bolt.DefaultOptions().VerifyBytes {
		return d.node.Tables().EnsureScrub()
	}
	report, err := d.checkMetadata(ctx)
	if err != nil || report.Faulty == 0 {
		return err
	}
	view, err := d.node.Cluster().View(0) // it fails before the first layout
	if report.RowsMissing && err == nil && len(view.ReadSet().Nodes) > 1 {
		return errRowsMissing
	}
	d.log.Error("the metadata store is damaged: see granary status", "faults", d.faults.Load())
	d.node.Tables().StartScrub()
	rt.NewGroup(d.env, d.env.Background()).Go("metadata check", func(ctx context.Context) error {
		for d.faults.Load() > 0 && d.env.Sleep(ctx, recheckInterval) == nil {
			if _, err := d.checkMetadata(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return nil
}

// checkMetadata checks a snapshot of the metadata store, and counts its faults for the status.
func (d *Daemon) checkMetadata(ctx context.Context) (report *node.Report, err error) {
	err = d.kv.View(func(r kv.Reader) (err error) {
		if report, err = (node.Stopped{Env: d.env, KV: r}).Check(ctx); err != nil {
			return fmt.Errorf("check the metadata store: %w", err)
		}
		d.faults.Store(report.Faulty)
		return nil
	})
	return report, err
}
