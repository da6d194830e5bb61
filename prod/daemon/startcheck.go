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

// recheckInterval is how often a node repeats the metadata check until it finds no faults.
const recheckInterval = time.Minute

// errRowsMissing prevents a node from starting if it has lost rows that other nodes replicate.
var errRowsMissing = errors.New("rows are missing from the metadata store, so this node would serve stale data")

// checkMetadataAtStart runs the record-level checks of granary check on the metadata store. Most faults only
// cause a warning in the status, because the node must run to repair rows from other replicas. Missing rows
// prevent the start: reading a missing row does not fail, so the node would tell quorum reads that the row
// does not exist.
//
// The check holds one snapshot for its whole duration, so it runs only on stores small enough for bolt.Open
// to verify. A larger store gets a pass of the row scrub instead, which is paced and verifies keys and
// checksums.
func (d *Daemon) checkMetadataAtStart(ctx context.Context) error {
	if d.kv.Stats().SizeBytes > bolt.DefaultOptions().VerifyBytes {
		return d.node.Tables().EnsureScrub()
	}
	report, err := d.checkMetadata(ctx)
	if err != nil || report.Faulty == 0 {
		return err
	}
	view, err := d.node.Cluster().View(0) // fails if there is no layout yet
	if report.RowsMissing && err == nil && len(view.ReadSet().Nodes) > 1 {
		return errRowsMissing
	}
	d.log.Error("the metadata store has faults: see granary status", "damaged", d.metadataFaults.Load(),
		"unsupported", report.Unsupported)
	d.node.Tables().StartScrub()
	rt.NewGroup(d.env, d.env.Background()).Go("metadata check", func(ctx context.Context) error {
		for d.metadataFaults.Load() > 0 && d.env.Sleep(ctx, recheckInterval) == nil {
			if _, err := d.checkMetadata(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return nil
}

// checkMetadata checks a snapshot of the metadata store and records the number of faults for the status.
func (d *Daemon) checkMetadata(ctx context.Context) (report *node.CheckReport, err error) {
	err = d.kv.View(func(r kv.Reader) (err error) {
		if report, err = (node.OfflineChecker{Env: d.env, KV: r}).Check(ctx); err != nil {
			return fmt.Errorf("check the metadata store: %w", err)
		}
		d.metadataFaults.Store(report.Faulty - report.Unsupported)
		return nil
	})
	return report, err
}
