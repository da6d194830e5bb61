package repaircmd

import (
	"errors"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/prod/internal/datadir"
)

// NodeReset is the command granary node reset.
type NodeReset struct {
	Yes bool `help:"Confirm that this node forgets its cluster and its objects."`
}

// Run gives a stopped node an empty metadata store.
func (r NodeReset) Run(a *app.App) error {
	loaded, err := loadLocalConfig(a)
	if err != nil {
		return err
	}
	dir, err := datadir.Inspect(a.Ctx, a.DataDirOptions(loaded.Config))
	if err != nil {
		return err
	}
	defer dir.Close()

	done, err := dir.ResetNode(a.Ctx, r.Yes)
	if err != nil {
		return err
	}
	return a.PrintResult(map[string]any{"replaced": done.Replaced, "new_identity": done.NewIdentity}, func() {
		a.Printf("The node in %s has an empty metadata store. Its blocks and snapshots are kept.\n",
			loaded.Config.Data.Dir)
		printReplacedStore(a, done.Replaced)
		if done.NewIdentity {
			a.Printf("Its key is lost, so it will be a new node.\n")
		}
		a.Printf("Now rejoin the cluster with granary join. If the node is a service, start that first.\n")
	})
}

type snapshotReleaseCmd struct {
	Yes bool `help:"Confirm that objects which the metadata has lost can no longer be salvaged."`
}

// Run ends the recovery hold. The node may be running or stopped.
func (c snapshotReleaseCmd) Run(a *app.App) error {
	loaded, err := loadLocalConfig(a)
	if err != nil {
		return err
	}
	opts := a.DataDirOptions(loaded.Config)
	opts.Depth = datadir.RecordsOnly
	dir, err := datadir.Inspect(a.Ctx, opts)
	if err != nil {
		return err
	}
	defer dir.Close()

	released, err := dir.ReleaseHold(a.Ctx, c.Yes)
	if err != nil {
		return err
	}
	return a.PrintResult(map[string]any{"released": released}, func() {
		if released {
			a.Printf("Released. Old snapshots expire again, and unreferenced blocks are deleted.\n")
		} else {
			a.Printf("This node holds no snapshots or blocks for recovery.\n")
		}
	})
}

// loadLocalConfig loads the configuration for a command that changes the files of a node on this machine. Such a
// command must not act on that node if the operator has named another one.
func loadLocalConfig(a *app.App) (*config.Loaded, error) {
	if a.Admin != "" {
		return nil, app.UsageError(
			errors.New("this command changes local files, so it does not accept --admin: run it " +
				"on the node's machine"))
	}
	return a.LoadConfig(app.ConfigFlags{})
}
