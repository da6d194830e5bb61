package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
	"granary/core/node"
	"granary/core/store/block/local"
	"granary/core/store/table/merkle"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/sched"
)

// CheckResult is the result of checking a data directory.
type CheckResult struct {
	node.CheckReport
	Metadata bolt.CheckReport
	// NoDisk is set if no block disk could be read. Each unreadable one is also reported as a fault.
	NoDisk bool
	// Refusal, if not nil, explains why a node must not start with this directory, and names the remedy.
	Refusal error
}

// CheckOptions selects the checks that Check performs in addition to the metadata. See the fields of the same
// names in node.OfflineChecker.
type CheckOptions struct{ Content, Leaks bool }

// Check verifies the data directory of a stopped node: its files, the page tree of the metadata store, and
// everything that node.OfflineChecker.Check covers. It modifies nothing. Corruption is reported in
// the CheckResult, not as an error.
//
// Errors: ErrNotDataDir, or a context or file system error if the check could not run.
func (in *Inspection) Check(ctx context.Context, opts CheckOptions) (*CheckResult, error) {
	if err := in.requireDataDir(); err != nil {
		return nil, explainError(ctx, in.opts, err)
	}
	result := &CheckResult{Refusal: in.checkStart(true)}
	for _, r := range in.listRepairs() {
		result.AddFault("%s: %w; the next start rebuilds it from %s", in.filePath(r.name), r.cause, r.source)
	}
	if err := in.checkIntegrity(ctx, opts, result); err != nil {
		return nil, explainError(ctx, in.opts, err)
	}
	if result.Refusal != nil && result.Faulty == 0 {
		result.AddFault("%w", result.Refusal)
	}
	for _, fault := range result.DisposableFaults {
		result.AddFault("%s; no data is affected, and its job starts over when the node starts", fault)
	}
	result.Refusal = explainError(ctx, in.opts, result.Refusal)
	return result, nil
}

// checkIntegrity adds the faults of the metadata store and of the block disks to result.
func (in *Inspection) checkIntegrity(ctx context.Context, depth CheckOptions, result *CheckResult) error {
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	stopped := node.OfflineChecker{Env: env, Content: depth.Content, Leaks: depth.Leaks}

	if depth.Content && in.opts.BypassCache {
		in.diskEviction = diskfs.EvictAll
	}

	// The metadata is checked even if the disks cannot be opened, unless a running node has them.
	disk, err := in.openDisksReadOnly(env)
	switch {
	case errors.Is(err, diskfs.ErrInUse):
		return err
	case err != nil:
		result.NoDisk = true
		if result.Refusal == nil && isReadFailure(err) { // the inspection has read the disk before its eviction
			result.Refusal = err
		}
		result.AddFault("%w", err)
	default:
		defer disk.Close()
		stopped.Disk = disk
		for _, cause := range local.OfflineDiskErrors(disk.MemberDisks()) {
			result.AddFault("%w", cause)
		}
	}

	var checkErr error // set if the check could not complete
	opts := bolt.Options{Encryption: in.key}
	result.Metadata, err = bolt.CheckFile(in.filePath(metadataName), opts, func(r kv.Reader) error {
		stopped.KV = r
		report, err := stopped.Check(ctx)
		checkErr = err
		for _, fault := range result.Faults {
			report.AddFault("%s", fault)
		}
		result.CheckReport = *report
		return nil
	})

	switch {
	case checkErr != nil:
		return checkErr
	case errors.Is(err, fs.ErrNotExist):
		result.AddFault("the metadata store %s is missing or empty", in.filePath(metadataName))
	case err != nil:
		result.AddFault("%w", err)
	}

	if logErr := result.Metadata.UnusedLogErr; logErr != nil && err == nil {
		result.AddFault("%w; that part is unused, and the next start replaces the file", logErr)
	}

	// A start does not read all of a large store, so it may not have found this damage yet.
	switch {
	case result.Refusal != nil:
	case isReadFailure(err), isMetadataDamage(err) && !errors.Is(err, keysum.ErrDamaged):
		result.Refusal = err
	case result.LocalStateDamaged && result.Unsupported == 0:
		result.Refusal = fmt.Errorf("%s: %w", in.filePath(metadataName), bolt.ErrDamaged)
	case result.RowsMissing:
		result.Refusal = fmt.Errorf("%s: %w", in.filePath(metadataName), merkle.ErrRowsMissing)
	case result.AwaitsScrub:
		result.AddFault("all rows are intact, but earlier read errors may have left wrong digests: start the node, " +
			"run granary scrub start, and check again once the warning disk-read-errors has gone")
	case result.Inconsistent:
		result.Refusal = fmt.Errorf("%s: %w", in.filePath(metadataName), bolt.ErrDamaged)
	}
	return nil
}

// openDisksReadOnly opens the block disks without modifying them.
func (in *Inspection) openDisksReadOnly(env *sched.Env) (*blockDisks, error) {
	return in.openDisks(env, func(error) {}, nil)
}
