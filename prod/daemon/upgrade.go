package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"

	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/lib/kv"
)

// upgradesKept is how many snapshots of upgrades stay. With two, going back does not remove the one from
// before the upgrade.
const upgradesKept = 2

func (d *Daemon) program() membership.Program {
	return membership.Program{Version: d.opts.Version, Level: membership.LevelMax}
}

// snapshotBeforeUpgrade takes a snapshot if another version ran on the data folder last, before this one
// changes any record.
func (d *Daemon) snapshotBeforeUpgrade(ctx context.Context) error {
	now := fmt.Sprintf("%s, feature level %d\n", d.opts.Version, membership.LevelMax)
	last, err := os.ReadFile(d.folder.file(versionName))
	if string(last) == now || err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	used := false
	err = d.kv.View(func(r kv.Reader) error {
		r.Ascend(nil, nil, func(_, _ []byte) bool { used = true; return false })
		return nil
	})
	if err != nil {
		return err
	}
	if used && d.opts.Config.Metadata.Snapshots > 0 {
		d.log.Info("another version ran here last: taking a snapshot of the metadata")
		s := d.snapshots(job.NewRegistry(d.env))
		s.prefix, s.keep, s.pause = upgradePrefix, upgradesKept, 0
		if err := s.take(ctx); err != nil {
			return fmt.Errorf("take a snapshot before the upgrade: %w; to start without one, set "+
				"metadata.snapshots to 0", err)
		}
	}
	return writeDurable(d.folder.file(versionName), now)
}
