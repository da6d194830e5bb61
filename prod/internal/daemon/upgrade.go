package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/prod/internal/bolt"
	"granary/prod/internal/refusal"
)

// upgradesKept is the number of pre-upgrade snapshots to keep. It is two so that a downgrade does not delete
// the snapshot taken before the upgrade.
const upgradesKept = 2

func (d *Daemon) programInfo() membership.BuildInfo {
	return membership.BuildInfo{Version: d.opts.Version, Level: membership.LevelMax}
}

// snapshotBeforeUpgrade takes a snapshot if a different version last used the data directory. It runs before
// this version modifies any record.
func (d *Daemon) snapshotBeforeUpgrade(ctx context.Context) error {
	now := fmt.Sprintf("%s, feature level %d\n", d.opts.Version, membership.LevelMax)
	last, err := os.ReadFile(d.dir.filePath(versionName))
	if string(last) == now || err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	state, _, err := d.recorder.readState()
	if err != nil {
		return err
	}

	if state.isInCluster() && d.opts.Config.Metadata.Snapshots > 0 {
		d.log.Info("version changed since the last start; taking a metadata snapshot")
		s := d.newSnapshotter(job.NewRegistry(d.env))
		s.prefix, s.keep, s.pause = upgradePrefix, upgradesKept, 0
		switch err := s.takeSnapshot(ctx); {
		case errors.Is(err, ErrSnapshotDamaged), errors.Is(err, bolt.ErrValueFileMissing):
			// The node must run to be repaired. The failure begins a hold, which keeps the earlier snapshots.
		case errors.Is(err, fs.ErrPermission):
			return err
		case err != nil:
			return refusal.New(codeUpgradeSnapshot, fmt.Errorf("take a snapshot before the upgrade: %w", err),
				"Remove the cause, or start once without a snapshot:", "granary server --set metadata.snapshots=0")
		}
	}
	return writeDurable(d.dir.filePath(versionName), now)
}

// watchUpgradeLoop protects the pre-upgrade snapshots from a full disk while an upgrade is unfinished.
func (d *Daemon) watchUpgradeLoop(ctx context.Context) error {
	for d.env.Sleep(ctx, time.Minute) == nil {
		d.snapshots.upgradeFinished.Store(isUpgradeFinished(d.node.Cluster().Status(), d.programInfo()))
	}
	return nil
}

// isUpgradeFinished reports whether all members are known to run the given program, at its feature level.
func isUpgradeFinished(c membership.Status, program membership.BuildInfo) bool {
	return c.Level >= program.Level && !slices.ContainsFunc(c.Nodes, func(n membership.NodeStatus) bool {
		return !n.Removed && !n.Lost && (n.Program == nil || n.Program.Version != program.Version)
	})
}
