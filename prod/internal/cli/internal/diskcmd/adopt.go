package diskcmd

import (
	"fmt"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/storage/datadir"
)

type diskAdoptCmd struct {
	Path string `arg:"" help:"Block directory, as configured in data.disks or data.block_dir."`
	Yes  bool   `help:"Confirm that the right disk is mounted there, and that no other node needs its blocks."`

	AllowUnmounted bool `help:"Use the directory even if its former file system is no longer mounted."`
	NewNode        bool `help:"Prepare a new node to join with copies of another node's block disks."`
}

// Run makes a configured directory a block disk of the stopped node.
func (c diskAdoptCmd) Run(a *app.App) error {
	warning := fmt.Sprintf("this node will store blocks in %s, whichever disk is mounted there, and will delete "+
		"the blocks in it that none of its objects needs", c.Path)
	dir, err := inspectIfConfirmed(a, c.Yes, warning)
	if err != nil {
		return err
	}
	defer dir.Close()

	next := "Start the node; it then checks which blocks it lacks."
	if c.NewNode {
		next = "Now run granary join; the node then fetches only the blocks that it lacks."
		err = dir.AdoptCopiedDisks(a.Ctx, c.Path)
	} else {
		err = dir.AdoptDisk(c.Path, c.AllowUnmounted)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(map[string]string{"adopted": c.Path}, func() {
		a.Printf("%s is a block disk of this node. %s\n", c.Path, next)
	})
}

type diskForgetCmd struct {
	Path string `arg:"" help:"Directory or ID of the former disk."`
	Yes  bool   `help:"Confirm that this node gives up the blocks on that disk."`
}

// Run removes a disk that is no longer configured from the records of the stopped node.
func (c diskForgetCmd) Run(a *app.App) error {
	warning := fmt.Sprintf("objects with blocks in %s become unreadable, unless other disks or nodes have them", c.Path)
	dir, err := inspectIfConfirmed(a, c.Yes, warning)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := dir.ForgetDisk(c.Path); err != nil {
		return err
	}
	return a.PrintResult(map[string]string{"forgotten": c.Path}, func() {
		a.Printf("%s is no longer a block disk of this node. Its files are unchanged.\n", c.Path)
	})
}

// inspectIfConfirmed opens the data directory of the stopped node, once the user has accepted the warning.
func inspectIfConfirmed(a *app.App, yes bool, warning string) (*datadir.Inspection, error) {
	node, err := localnode.LoadForChange(a)
	if err != nil {
		return nil, err
	}
	if !yes && !a.AskToContinue(warning) {
		return nil, fmt.Errorf("%s; nothing was changed: confirm with --yes", warning)
	}
	return node.Inspect()
}
