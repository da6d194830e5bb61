package datadir

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/block"
)

// startSnapshots enables snapshots on request and starts the periodic ones, as far as they are configured.
func (st *Storage) startSnapshots() {
	if st.opts.Config.Metadata.Snapshots == 0 {
		return
	}
	s := st.newSnapshotter(st.node.Jobs())
	s.onDamage = st.onDamagedSnapshot
	tasks := rt.NewGroup(st.env, st.env.Background())
	st.takeSnapshot = func(ctx context.Context) (string, error) {
		return s.takeRequestedSnapshot(ctx, tasks, st.disk.snapshotter.Load())
	}
	if s.interval > 0 {
		s.job.StartEvery(tasks, s.nextDelay, s.takeSnapshotIfDue)
	}
}

// takeRequestedSnapshot takes a snapshot and updates the disk snapshot, regardless of their schedules. It continues
// if ctx ends first.
func (s *snapshotter) takeRequestedSnapshot(ctx context.Context, tasks *rt.Group,
	disk *diskSnapshotter) (name string, err error) {
	if !s.isInCluster() {
		return "", errors.New("this node belongs to no cluster, so it has no metadata to take a snapshot of")
	}
	if s.requested.Swap(true) {
		return "", errors.New("the snapshot of an earlier request is still being written: see granary job list")
	}

	return rt.Await(ctx, tasks, "requested snapshot", func() (string, error) {
		defer s.requested.Store(false)
		name, err := func() (string, error) { // the lock must not wait for a block disk, which may hang
			s.mu.Lock()
			defer s.mu.Unlock()
			err := s.takeSnapshot(s.env.Background())
			s.job.SetError(err)
			return s.lastName, err
		}()
		if err != nil {
			return "", err
		}
		if err := disk.update(s.env.Background(), true); err != nil {
			return name, fmt.Errorf("%s is complete, but the snapshot on a block disk is not: %w", name, err)
		}
		return name, nil
	})
}

// untilDue returns the time until the next periodic snapshot. The caller holds s.mu.
func (s *snapshotter) untilDue() time.Duration {
	list, err := s.listSnapshots()
	age := time.Since(s.lastSkip)
	if err == nil && len(list) > 0 {
		if newest := time.Since(list[len(list)-1].Time); newest >= 0 { // otherwise the clock was set back
			age = min(age, newest)
		}
	}
	interval := s.interval
	if tree, _ := s.kv.FileBytes(); tree+s.copiedValueBytes() > s.tuning.LargeSnapshotBytes {
		interval = max(interval, s.tuning.LargeSnapshotInterval)
	}
	return interval - age
}

// nextDelay returns the time until the schedule is looked at again. That is at most the configured interval,
// because a large store may shrink meanwhile.
func (s *snapshotter) nextDelay() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return min(max(s.tuning.SnapshotRetry, s.untilDue()), s.interval)
}

// takeSnapshotIfDue takes a periodic snapshot, unless it is too early or the newest snapshot is still current.
//
// A skipped snapshot displaces the oldest one, as if it had been taken. Otherwise an idle node would keep its old
// snapshots for ever, and with them the deleted values that they link.
func (s *snapshotter) takeSnapshotIfDue(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.untilDue() > 0 || !s.isInCluster() {
		return nil
	}
	list, err := s.listSnapshots()
	hasLastSnapshot := err == nil && len(list) > 0 && list[len(list)-1].Name == s.lastName
	if !hasLastSnapshot || s.kv.Revision() != s.lastRevision {
		return s.takeSnapshot(ctx)
	}
	s.skips++
	s.lastSkip = time.Now()
	return s.removeOldSnapshots(max(1, s.keep-s.skips))
}

// snapshotWarnings reports failed snapshots. A lack of space in the data directory has its own warning.
func (st *Storage) snapshotWarnings() (list health.Warnings) {
	err := st.snapshotFailure.Get()
	if err != nil && !errors.Is(err, block.ErrDiskFull) {
		list.Add(health.Warning{
			Kind:   warning.SnapshotFailed,
			Title:  "the last metadata snapshot failed",
			Cause:  fmt.Sprintf("The error was: %v.", err),
			Remedy: "Check the disk. If the metadata is damaged, see docs/how-to/recover.md.",
		})
	}
	if s := st.disk.snapshotter.Load(); s != nil {
		err := s.failure.Get()
		if err != nil {
			list.Add(health.Warning{
				Kind:    warning.SnapshotFailed,
				Subject: "disk",
				Title:   "the metadata snapshot on a block disk needs attention",
				Cause:   fmt.Sprintf("The node reports: %v.", err),
				Remedy:  "Correct that, as docs/how-to/last-resorts.md#metadata-snapshots describes.",
			})
		}
	}
	return list
}
