package datadir

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/refusal"
)

// checkMetadataAtStart runs the record-level checks of granary check on the metadata store. Most faults only
// cause a warning in the status, because the node must run to repair rows from other replicas. Missing rows
// prevent the start: reading a missing row does not fail, so the node would report that the row does not exist.
//
// The check reads every value and follows references, so it runs only on a small store. A larger one is verified in
// the background, in the order of its files.
func (st *Storage) checkMetadataAtStart(ctx context.Context) error {
	tasks := rt.NewGroup(st.env, st.env.Background())
	if st.kv.Stats().SizeBytes > st.dir.tuning.VerifyBytes {
		st.verification.Start(tasks, st.verifyStoreAfterStart)

		// After damage or a restore, intact rows may lack their content. Only the row scrub finds those, and only it
		// can tell that the damage is over.
		corrupt, err := st.node.Tables().Repairer.CorruptRows()
		if err == nil && (corrupt > 0 || st.hold.isActive()) {
			err = st.node.Tables().Repairer.EnsureScrub()
		}
		return err
	}

	report, err := st.checkMetadata(ctx)
	if err != nil || report.Faulty == 0 {
		return err
	}
	if report.RowsMissing {
		return fmt.Errorf("%s: %w", st.dir.filePath(metadataName), merkle.ErrRowsMissing)
	}

	if report.ReadErrors > 0 {
		st.log.Error("the disk fails to read parts of the metadata store: see granary status",
			"read_errors", report.ReadErrors)
	} else {
		st.log.Error("the metadata store has faults: see granary status", "damaged", st.metadataFaults.Load(),
			"unsupported", report.Unsupported)
	}
	st.node.Tables().Repairer.StartScrub()

	// metadataFaults is not updated while there are read errors, so it can be too low as well as too high.
	needsCheck := func() bool { return report.Faulty > report.Unsupported || st.metadataFaults.Load() > 0 }
	tasks.Go("metadata check", func(ctx context.Context) (err error) {
		for needsCheck() && st.env.Sleep(ctx, st.dir.tuning.RecheckInterval) == nil {
			if report, err = st.checkMetadata(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return nil
}

// checkMetadata checks a snapshot of the metadata store and records the number of faults for the status.
func (st *Storage) checkMetadata(ctx context.Context) (report *node.CheckReport, err error) {
	earlierReadErrors, _ := st.node.Tables().Repairer.CountReadErrors() // the view fails in the same way
	err = st.kv.View(func(r kv.Reader) (err error) {
		if report, err = (node.OfflineChecker{Env: st.env, KV: r}).Check(ctx); err != nil {
			return fmt.Errorf("check the metadata store: %w", err)
		}

		// Digests and indexes cannot be judged until the rows are readable again, and have been scrubbed. The scrub
		// also reports any rows that really are corrupt.
		hasReadErrors := report.ReadErrors > 0 || earlierReadErrors > 0
		if hasReadErrors && !report.LocalStateDamaged {
			return nil
		}
		st.metadataFaults.Store(report.Faulty - report.Unsupported)
		return nil
	})
	return report, err
}

// countMetadataFaults returns the number of known faults. A damaged snapshot counts as one, because it is a copy of the
// store.
func (st *Storage) countMetadataFaults() int64 {
	if st.rowsMissing.Load() || errors.Is(st.snapshotFailure.Get(), ErrSnapshotDamaged) {
		return max(1, st.metadataFaults.Load())
	}
	return st.metadataFaults.Load()
}

// verificationSpec limits only the reading of value files, which can be far larger than the tree. The scan of the tree
// neither rests nor pauses, because the store cannot reuse its pages meanwhile.
var verificationSpec = job.Declare(job.Spec{
	Name:        "metadata-verification",
	Unit:        "bytes",
	CanThrottle: true,
	Speed:       16 << 20,
})

// verifyRetryInterval is the pause after a verification that has given way to writes on a full disk.
const verifyRetryInterval = time.Hour

// verifyStoreAfterStart is the step of the verification job.
func (st *Storage) verifyStoreAfterStart(ctx context.Context) (rest time.Duration, err error) {
	err = st.verifyStore(ctx, true)
	if errors.Is(err, bolt.ErrAbandoned) {
		st.log.Warn("the verification of the metadata store will be repeated", "in", verifyRetryInterval, "err", err)
		return verifyRetryInterval, err
	}
	if err != nil && ctx.Err() == nil {
		st.log.Error("the verification of the metadata store has failed", "err", err)
	}
	return job.Idle, err
}

// verifyStore checks the store of a running node as a snapshot would be checked, which also renews its filter for
// absent keys. Damaged pages or keys fail the store, and missing rows stop the node. Any other fault starts the row
// scrub, which reports and repairs the rows.
func (st *Storage) verifyStore(ctx context.Context, withValueFiles bool) error {
	treeBytes, valueBytes := st.kv.FileBytes()
	if !withValueFiles {
		valueBytes = 0
	}
	backlog := taskBacklog{job: st.verification}
	backlog.set(treeBytes + valueBytes)
	defer backlog.set(0)

	opts := bolt.VerifyOptions{CheckRecords: func(r kv.Reader) error {
		defer backlog.subtract(treeBytes)
		report, err := node.OfflineChecker{KV: r}.CheckQuickly(ctx)
		switch {
		case err != nil || report.Faulty == 0:
			return err
		case report.RowsMissing:
			return fmt.Errorf("%s: %w", st.dir.filePath(metadataName), merkle.ErrRowsMissing)
		}
		return fmt.Errorf("%d faults, the first: %s", report.Faulty, report.Faults[0])
	}}
	if withValueFiles {
		opts.CheckValue = node.NewRowChecker()
		opts.Pace = func(ctx context.Context, bytes int64) error {
			backlog.subtract(bytes)
			return st.verification.Rest(ctx, job.Work{Bytes: bytes})
		}
	}

	began := st.env.Now()
	switch err := st.kv.Verify(ctx, opts); {
	case ctx.Err() != nil:
	case err == nil:
		st.log.Info("verified the metadata store", "took", st.env.Now()-began)
	case errors.Is(err, merkle.ErrRowsMissing):
		st.stopForMissingRows(err)
	case errors.Is(err, kv.ErrFailed), errors.Is(err, bolt.ErrAbandoned):
		return err
	default:
		st.log.Error("the metadata store has faults, so its rows are scrubbed", "err", err)
		return st.node.Tables().Repairer.EnsureScrub()
	}
	return nil
}

// stopForMissingRows stops the node. It would otherwise report that those rows do not exist, list the objects that need
// them as lost for good, and overwrite the pages from which salvage can recover them. The hold makes the next start
// refuse too.
func (st *Storage) stopForMissingRows(err error) {
	if st.rowsMissing.Swap(true) {
		return
	}
	st.log.Error("the metadata store is damaged, so the node stops", "err", err)
	err = errors.Join(err, st.watchStore())
	st.start.Stop(refusal.New(codeRowsMissing, err, "This names the way back, "+sameFlags+":", "granary check"))
}

// onDamagedSnapshot looks for the cause of a damaged snapshot in the store. The hold begins first, because the search
// may end the process.
func (st *Storage) onDamagedSnapshot(ctx context.Context) {
	err := errors.Join(st.watchStore(), st.node.Tables().Repairer.EnsureScrub(), st.verifyStore(ctx, false))
	if err != nil {
		st.log.Warn("the check of the metadata store failed", "err", err)
	}
}

// checkSnapshotQuickly verifies the bbolt file of a snapshot: its pages, keys, records, and the number of its rows. It
// reads the value files only if valueDir names their directory. Snapshots usually share those with the store, so that
// an older snapshot has no better copy.
//
// Errors: ErrSnapshotDamaged, context and file system errors.
// Cost: two or three sweeps of the file.
func (st *Storage) checkSnapshotQuickly(ctx context.Context, path, valueDir string) error {
	opts := st.dir.viewOptions()
	opts.Yield = st.kv.YieldToRequests
	opts.VerifyBytes, opts.Interrupt = 0, ctx.Err // the scan of the records verifies the pages too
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
