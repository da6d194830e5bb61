package datadir

import (
	"context"
	"errors"
	"fmt"
	"math"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/prod/internal/bolt"
	"granary/prod/internal/refusal"
)

// checkMetadataAtStart runs the record-level checks of granary check on the metadata store. Most faults only
// cause a warning in the status, because the node must run to repair rows from other replicas. Missing rows
// prevent the start: reading a missing row does not fail, so the node would report that the row does not exist.
//
// The check reads every value, so it runs only on a small store. A larger one gets a pass of the row scrub instead,
// which is paced, and its rows are counted in the background unless the inspection has counted them.
func (st *Storage) checkMetadataAtStart(ctx context.Context) error {
	tasks := rt.NewGroup(st.env, st.env.Background())
	if st.kv.Stats().SizeBytes > st.dir.tuning.VerifyBytes {
		if !st.dir.isChecked {
			tasks.Go("row count", st.countRows)
		}
		return st.node.Tables().Repairer.EnsureScrub()
	}

	report, err := st.checkMetadata(ctx)
	if err != nil || report.Faulty == 0 {
		return err
	}
	if report.RowsMissing {
		return fmt.Errorf("%s: %w", st.dir.filePath(metadataName), merkle.ErrRowsMissing)
	}

	st.log.Error("the metadata store has faults: see granary status", "damaged", st.metadataFaults.Load(),
		"unsupported", report.Unsupported)
	st.node.Tables().Repairer.StartScrub()
	tasks.Go("metadata check", func(ctx context.Context) error {
		for st.metadataFaults.Load() > 0 && st.env.Sleep(ctx, st.dir.tuning.RecheckInterval) == nil {
			if _, err := st.checkMetadata(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return nil
}

// checkMetadata checks a snapshot of the metadata store and records the number of faults for the status.
func (st *Storage) checkMetadata(ctx context.Context) (report *node.CheckReport, err error) {
	err = st.kv.View(func(r kv.Reader) (err error) {
		if report, err = (node.OfflineChecker{Env: st.env, KV: r}).Check(ctx); err != nil {
			return fmt.Errorf("check the metadata store: %w", err)
		}
		st.metadataFaults.Store(report.Faulty - report.Unsupported)
		return nil
	})
	return report, err
}

// countMetadataFaults returns the number of known faults. A damaged snapshot counts as one, because it is a copy of the
// store.
func (st *Storage) countMetadataFaults() int64 {
	if st.rowsMissing.Load() || errors.Is(st.snapshotFailure.get(), ErrSnapshotDamaged) {
		return max(1, st.metadataFaults.Load())
	}
	return st.metadataFaults.Load()
}

// countRows looks for missing rows in the store of a running node, and stops the node if it finds any. It would
// otherwise report that those rows do not exist, list the objects that need them as lost for good, and overwrite the
// pages from which salvage can recover them. The hold makes the next start refuse too.
func (st *Storage) countRows(ctx context.Context) error {
	err := st.kv.View(func(r kv.Reader) error { return merkle.CheckCounts(ctx, r) })
	if ctx.Err() != nil {
		return nil
	}
	if !errors.Is(err, merkle.ErrRowsMissing) || st.rowsMissing.Swap(true) {
		return err
	}
	st.log.Error("the metadata store is damaged, so the node stops", "err", err)
	err = errors.Join(err, st.watchStore())
	st.start.Stop(refusal.New(codeRowsMissing, err, "This names the way back, "+sameFlags+":", "granary check"))
	return nil
}

// onDamagedSnapshot looks for the cause of a damaged snapshot in the store.
func (st *Storage) onDamagedSnapshot(ctx context.Context) {
	if err := errors.Join(st.node.Tables().Repairer.EnsureScrub(), st.countRows(ctx), st.watchStore()); err != nil {
		st.log.Warn("the check of the metadata store failed", "err", err)
	}
}

// checkSnapshotQuickly verifies the bbolt file of a snapshot: its pages, keys, records, and the number of its rows. It
// reads the value files only if valueDir names their directory. Snapshots usually share those with the store, so that
// an older snapshot has no better copy.
//
// Errors: ErrSnapshotDamaged, context and file system errors.
// Cost: a few scans of the file.
func (dd *dataDir) checkSnapshotQuickly(ctx context.Context, path, valueDir string) error {
	opts := dd.viewOptions()
	opts.VerifyBytes, opts.Interrupt = math.MaxInt64, ctx.Err
	if valueDir != "" {
		opts.SkipValueFiles, opts.ValueDir = false, valueDir
	}
	err := bolt.ViewFile(path, opts, func(r kv.Reader) error { return checkRecordsQuickly(ctx, r) })
	if isMetadataDamage(err) {
		return fmt.Errorf("%w: %v", ErrSnapshotDamaged, err)
	}
	return err
}

// checkRecordsQuickly returns ErrSnapshotDamaged if a snapshot with this content would be damaged.
func checkRecordsQuickly(ctx context.Context, r kv.Reader) error {
	report, err := node.OfflineChecker{KV: r}.CheckQuickly(ctx)
	if err == nil && report.Faulty > report.Unsupported {
		return errSnapshotFaults(report)
	}
	return err
}
