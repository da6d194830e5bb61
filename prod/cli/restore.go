package cli

import (
	"granary/prod/config"
	"granary/prod/daemon"
)

type restoreSnapshotCmd struct {
	Snapshot string `arg:"" optional:"" help:"Snapshot to restore. Omit it to list the snapshots."`
}

// snapshotJSON is the --json representation of a metadata snapshot.
type snapshotJSON struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
}

// Run restores a metadata snapshot, or lists the snapshots if none is named.
func (c restoreSnapshotCmd) Run(a *app) error {
	loaded, err := a.loadConfig(configFlags{})
	if err != nil {
		return err
	}
	folder := loaded.Config.Data.Folder
	if c.Snapshot == "" {
		return a.printSnapshots(folder)
	}
	done, err := daemon.RestoreSnapshot(a.ctx, loaded.Config, c.Snapshot)
	if err != nil {
		return err
	}
	out := map[string]any{"snapshot": done.Snapshot.Name, "replaced": done.Replaced, "blocks_gone": done.MissingBlocks}
	return a.printResult(out, func() {
		a.printf("Restored the metadata in %s from the snapshot of %s.\n", folder,
			done.Snapshot.Time.Format("2006-01-02 15:04:05 MST"))
		if done.Replaced != "" {
			a.printf("The previous metadata is saved in %s; delete the file when you no longer need it.\n",
				done.Replaced)
		}
		if done.MissingBlocks > 0 {
			a.printf("The disk no longer holds %s referenced by the snapshot; other nodes have them.\n",
				formatCount(done.MissingBlocks, "block"))
		}
	})
}

// printSnapshots lists the metadata snapshots in a data directory.
func (a *app) printSnapshots(folder string) error {
	list, err := daemon.ListSnapshots(folder)
	if err != nil {
		return err
	}
	lines := make([]snapshotJSON, len(list))
	for i, s := range list {
		lines[i] = snapshotJSON{s.Name, s.Bytes}
	}
	return a.printResult(lines, func() {
		t := a.newTable("SNAPSHOT", "SIZE")
		for _, s := range list {
			t.addRow(s.Name, config.Size(s.Bytes).FormatRounded())
		}
		t.flush("no snapshots in " + folder)
	})
}
