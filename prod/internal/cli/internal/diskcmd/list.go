package diskcmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type listCmd struct{}

// Run lists the block disks of a running node.
func (listCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.ListDisks, nil, printDisks)
}

func printDisks(a *app.App, list statusapi.DiskList) {
	t := a.NewTable("DISK", "SIZE", "FREE", "STATE")
	for _, d := range list.Disks {
		if d.Total == 0 {
			t.AddRow(d.Path, "", "", d.State)
		} else {
			t.AddRow(d.Path, display.Size(d.Total), display.Size(d.Free), d.State)
		}
	}
	t.Flush("no disks")
	a.Printf("\nThe metadata and the small objects take %s in %s.\n", display.Size(list.MetadataBytes), list.DataDir)

	for _, d := range list.Disks {
		if d.Cause != "" {
			a.Printf("\n%s: %s\n", d.Path, d.Cause)
		}
		if d.State.HasFailed() {
			a.Printf("Check its mount, and its cable or file server. To replace it, mount an empty disk in its "+
				"place, and run:\n"+
				"  granary disk replace %s%s\n", display.ShellQuoteIfNeeded(d.Path), a.FormatDataDirFlag())
		}
	}
}
