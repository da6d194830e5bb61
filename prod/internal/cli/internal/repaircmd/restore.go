package repaircmd

import (
	"errors"

	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/cli/internal/statuscmd"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
)

type snapshotCreateCmd struct{}

// Run takes a metadata snapshot on a running node.
func (snapshotCreateCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.CreateSnapshot, nil, func(s repairapi.SnapshotResult) {
		if s.Complete {
			a.Printf("Took the metadata snapshot %s.\n", s.Name)
		} else {
			a.Printf("The snapshot continues in the background; granary job list shows its progress.\n")
		}
	})
}

type snapshotRestoreCmd struct {
	Snapshot string `arg:"" help:"Name from granary snapshot list; metadata.db accepts the present store."`

	LastResort bool `help:"Restore a member of a replicated cluster, because the other replicas are damaged too."`
	Yes        bool `help:"Restore without asking, even if value files of the snapshot are missing or damaged."`
}

// snapshotJSON is the --json representation of a metadata snapshot.
type snapshotJSON struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
}

// Run restores a metadata snapshot.
func (c snapshotRestoreCmd) Run(a *app.App) error {
	node, err := localnode.LoadForChange(a)
	if err != nil {
		return err
	}
	folder := node.Data.Dir
	dir, err := node.Inspect()
	if err != nil {
		return err
	}
	defer dir.Close()
	done, err := dir.RestoreSnapshot(a.Ctx, c.Snapshot, datadir.RestoreOptions{
		LastResort:        c.LastResort,
		ConfirmIncomplete: func(warning string) bool { return c.Yes || a.AskToContinue(warning) },
	})
	if err != nil {
		return err
	}

	out := map[string]any{
		"snapshot":       done.Snapshot.Name,
		"replaced":       done.Replaced,
		"blocks_missing": done.MissingBlocks,
		"damaged_values": done.DamagedValues,
	}
	if done.LogGap != nil {
		out["log_gap"] = done.LogGap
	}
	return a.PrintResult(out, func() {
		if done.IsCurrentStore {
			a.Printf("Accepted the metadata in %s as it is.\n", folder)
		} else {
			a.Printf("Restored the metadata in %s from the snapshot of %s.\n", folder,
				done.Snapshot.Time.Format("2006-01-02 15:04:05 MST"))
		}
		printLogGap(a, done.LogGap)
		printReplacedStore(a, done.Replaced)
		outcome := "The node fetches them from other replicas."
		if done.OnlyReplica {
			outcome = "No other node has them."
			a.Printf("The node keeps its present snapshots and frees no blocks until you run granary snapshot " +
				"release.\nWhen it starts, it pauses lifecycle rules and bucket replication until you run " +
				"granary node confirm-recovery.\n")
		}
		if done.DamagedValues > 0 {
			a.Printf("The value files of the snapshot are unreadable, damaged or missing for %s. %s\n",
				display.Count(int(done.DamagedValues), "row"), outcome)
		}
		if done.MissingBlocks > 0 {
			a.Printf("The disk no longer holds, or cannot read, %s referenced by the snapshot. %s\n",
				display.Count(done.MissingBlocks, "block"), outcome)
			a.Printf("An unreadable block may still be intact. Do not discard the disk before you have started the "+
				"node and looked for read errors in granary status%s\n", a.FormatDataDirFlag())
		}
		if done.OnlyReplica {
			a.Printf("%s", statuscmd.RollbackNotice)
		}
	})
}

// printLogGap describes the changes that an accepted store may lack, if its log had a gap.
func printLogGap(a *app.App, gap *datadir.LogGap) {
	if gap == nil {
		return
	}
	a.Printf("A part of its write-ahead log is unreadable or damaged. Kept %s. The uploads, deletions and other "+
		"changes in that part are missing; they are among the last that the node made before it stopped.\n",
		display.Count(gap.KeptRecords, "earlier record"))
	if gap.OmittedRecords > 0 {
		a.Printf("Left out %s, which may depend on that part. Recover their objects with granary salvage and "+
			"granary import.\n", display.Count(gap.OmittedRecords, "later record"))
	}
}

// printReplacedStore says where a restore or a reset has put the previous store, if there was one.
func printReplacedStore(a *app.App, path string) {
	if path != "" {
		a.Printf("The previous metadata is saved in %s*. granary salvage reads it if you name that file as a further "+
			"source; delete these files when you no longer need them.\n", path)
	}
}

type snapshotListCmd struct{}

// Run lists the metadata snapshots. The node may be running or stopped.
func (snapshotListCmd) Run(a *app.App) error {
	loaded, err := a.LoadConfig(app.ConfigFlags{})
	if err != nil {
		return err
	}

	folder := loaded.Config.Data.Dir
	hungErr := datadir.SkipHungSnapshots(loaded.Config.Data)
	list, err := datadir.ListRestorableSnapshots(loaded.Config.Data)
	if err != nil {
		return err
	}

	lines := make([]snapshotJSON, len(list))
	for i, s := range list {
		lines[i] = snapshotJSON{s.Name, s.Bytes}
	}

	err = a.PrintResult(lines, func() {
		t := a.NewTable("SNAPSHOT", "SIZE")
		for _, s := range list {
			t.AddRow(s.Name, config.Size(s.Bytes).FormatRounded())
		}
		t.Flush("no snapshots in " + folder)
	})
	return errors.Join(err, hungErr)
}
