package datadir

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/node"
	"granary/prod/internal/bolt"
	"granary/prod/internal/sched"
)

// LogGap describes a write-ahead log that was accepted although a part of it is damaged or unreadable. A record is one
// commit, which can hold the changes of several requests.
type LogGap struct {
	// KeptRecords counts the readable records that are in the accepted store.
	KeptRecords int `json:"kept_records"`
	// OmittedRecords counts the readable records that were left out, because they are inconsistent without the missing
	// ones. Salvage finds their objects in the replaced store.
	OmittedRecords int `json:"omitted_records"`
}

// copyCurrentStore copies the present store to the path fresh, with the intact records of its log. gap is nil unless
// the log is damaged or unreadable.
func (in *Inspection) copyCurrentStore(ctx context.Context, env *sched.Env, fresh string) (gap *LogGap, _ error) {
	current := in.filePath(metadataName)
	log, err := bolt.ReadLogRemains(current)
	if isMetadataDamage(err) {
		return nil, fmt.Errorf("%w: %w", ErrSnapshotDamaged, err)
	}
	if err != nil {
		return nil, err
	}
	copyWith := func(records [][]byte) error {
		if err := copyStoreWithoutLog(fresh, current); err != nil {
			return err
		}
		return log.WriteLog(fresh, records)
	}

	all := slices.Concat(log.Leading, log.Later)
	if err := copyWith(all); err != nil {
		return nil, err
	}
	if !log.HasGap {
		return nil, nil
	}

	// The records behind a gap hold whole rows, so they usually stand on their own. But they also hold indexes and
	// counters that include the missing rows, and of those only the digests can be rebuilt.
	isConsistent := len(log.Later) == 0
	if !isConsistent {
		if isConsistent, err = in.rebuildAndCheck(ctx, env, fresh); err != nil {
			return nil, err
		}
	}
	if isConsistent {
		return &LogGap{KeptRecords: len(all)}, nil
	}
	return &LogGap{KeptRecords: len(log.Leading), OmittedRecords: len(log.Later)}, copyWith(log.Leading)
}

// rebuildAndCheck rebuilds the digests in a copy of the store, and reports whether it then has no faults.
func (dd *dataDir) rebuildAndCheck(ctx context.Context, env *sched.Env, path string) (isConsistent bool, _ error) {
	store, err := bolt.Open(env, path, dd.storeOptions())
	if err == nil {
		err = errors.Join(node.RebuildDigests(ctx, store), store.Close())
	}

	var report *node.CheckReport
	if err == nil {
		report, _, err = dd.checkStoreCopy(ctx, env, path)
	}
	if isMetadataDamage(err) || errors.Is(err, ErrSnapshotDamaged) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return report.Faulty == 0, nil
}
