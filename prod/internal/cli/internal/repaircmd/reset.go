package repaircmd

import (
	"errors"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/storage/datadir"
)

// NodeReset is the command granary node reset.
type NodeReset struct {
	Yes bool `help:"Confirm that this node forgets its cluster and its objects."`
}

// Run gives a stopped node an empty metadata store.
func (r NodeReset) Run(a *app.App) error {
	node, err := localnode.LoadForChange(a)
	if err != nil {
		return err
	}
	dir, err := node.Inspect()
	if err != nil {
		return err
	}
	defer dir.Close()

	done, err := dir.ResetNode(a.Ctx, r.Yes)
	if errors.Is(err, datadir.ErrNotConfirmed) && a.AskToContinue("this node will forget its cluster and all of its "+
		"objects, and can get them back only from other nodes or from a backup. If it is damaged, follow the advice "+
		"of granary check instead") {
		done, err = dir.ResetNode(a.Ctx, true)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(map[string]any{"replaced": done.Replaced, "new_identity": done.NewIdentity}, func() {
		a.Printf("The node in %s has an empty metadata store. Its blocks and snapshots are kept.\n",
			node.Data.Dir)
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
	node, err := localnode.LoadForChange(a)
	if err != nil {
		return err
	}
	dir, err := node.Inspect(func(o *datadir.Options) { o.Depth = datadir.RecordsOnly })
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
