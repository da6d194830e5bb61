package diskcmd

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/lib/phrase"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/storage/diskfs"
)

type replaceCmd struct {
	Path string `arg:"" help:"Directory of the failed disk, as granary disk list shows it, or its mount point."`
	choreFlags
}

const lostDataDirAdvice = "If the disk of the data directory has failed, run granary status on another node, and " +
	"replace this node as that advises. For a single node, see \"Lost data directory\" in docs/how-to/recover.md"

// Run makes the node use an empty disk at the path of a failed one.
func (cmd replaceCmd) Run(a *app.App) error {
	c, err := newChore(a, cmd.choreFlags)
	if err != nil {
		return err
	}
	if c.running == nil && !datadir.HoldsNode(c.node.Data.Dir) {
		return fmt.Errorf("there is no node in %s; nothing was changed.\nIf it is elsewhere, mount its disk, or "+
			"select it with --data.\n%s", c.node.Data.Dir, lostDataDirAdvice)
	}
	path, err := c.findConfiguredDir(cmd.Path)
	if err != nil {
		return err
	}

	// A disk that works is the result of an earlier run, unless the operator has misunderstood the command.
	heading := path + " works, so only the last step of a replacement can be left. To retire a working disk instead, " +
		"see \"Drain a disk\" in docs/how-to/disks.md. This command will:"
	disk := findDisk(c.running, path)
	needsReplacement := disk == nil || disk.State.HasFailed()
	willRun := true
	if needsReplacement {
		heading = "To replace the disk " + path + ", this command will:"
		if err := c.checkEmptyDisk(path, disk); err != nil {
			return err
		}
		c.addStep(func() error { return c.markReplacement(path) }, "Mark the empty disk, so that the node uses it, "+
			"and gives up the blocks of the old one.\n%s", describeLoss(c.status.Cluster))
		if disk != nil {
			c.addStep(func() error { return c.awaitAdoption(path) }, "Wait until the node uses it.%s", display.Choose(
				c.node.Service != nil, " Restart the service only if its sandbox hides the new disk.", ""))
		} else if willRun, err = c.planRestart(path); err != nil {
			return err
		}
	}
	adoptionSteps := len(c.steps)
	if willRun {
		c.planFittingCapacity()
	}
	if err := c.confirmAndRun(heading); err != nil {
		// A repetition finds a working disk, so this is the only chance to say what has become of the old blocks.
		if needsReplacement && c.stepsDone == adoptionSteps {
			c.printRefillAdvice(path)
		}
		return err
	}

	return a.PrintResult(map[string]any{"path": path, "in_use": willRun}, func() {
		c.remindOfFstab(path)
		if !willRun {
			a.Printf("%s is ready. Next: %s the node, and repeat this command to adjust its capacity.\n", path,
				display.Choose(c.running != nil, "stop and start", "start"))
		} else if needsReplacement {
			c.printRefillAdvice(path)
		} else {
			a.Printf("%s is in use.\n", path)
		}
	})
}

// findConfiguredDir returns the block directory that the argument of disk replace names.
func (c *chore) findConfiguredDir(argument string) (string, error) {
	path, err := filepath.Abs(argument)
	if err != nil {
		return "", err
	}
	if dataDir, _ := filepath.Abs(c.node.Data.Dir); path == dataDir {
		return "", fmt.Errorf("%s is the data directory, without which the node cannot run. %s", path,
			lostDataDirAdvice)
	}

	// Root creates this directory, so it is never taken from a configuration that the node might have written.
	for _, candidate := range []string{path, filepath.Join(path, blockDirName)} {
		if c.isConfigured(candidate) {
			return candidate, nil
		}
	}
	paths := phrase.FormatEach(c.configured, func(d config.BlockDisk) string { return d.Path })
	return "", fmt.Errorf("%s is not a disk of this node, which has %s. Mount the new disk in the place of the failed "+
		"one, and name that directory", path, strings.Join(paths, ", "))
}

// markReplacement creates the block directory at path, with the marker that makes the node adopt it.
func (c *chore) markReplacement(path string) error {
	marker := filepath.Join(path, diskfs.ReplacementMarker)
	dirs := []string{path, marker}
	if c.AllowUnmounted {
		dirs = append(dirs, filepath.Join(marker, diskfs.AllowUnmountedMarker))
	}
	for _, dir := range dirs {
		if err := c.node.CreateDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// awaitAdoption waits until the running node uses the marked disk at path.
func (c *chore) awaitAdoption(path string) error {
	err := c.checkDiskInUse(path)
	for end := time.Now().Add(adoptionWait); err != nil && time.Now().Before(end); err = c.checkDiskInUse(path) {
		c.a.SleepPollInterval()
	}
	if err == nil || c.node.Service == nil || c.a.Ctx.Err() != nil {
		return err
	}
	return c.restartService(path)
}

// describeLoss returns the sentences of a plan about giving up the blocks of a disk. cluster is nil if the node is
// stopped, in which case the number of replicas is unknown.
func describeLoss(cluster *diagnosis.ClusterStatus) string {
	const keep = "Keep the old disk until the status is healthy, in case no other node has some of them."
	const loss = "every object with a block on the old disk becomes UNREADABLE\nuntil you restore it from a backup. " +
		"If the old disk still works, do not continue:\nmount it again instead, and restart the node."
	switch {
	case cluster == nil:
		return keep + "\nIf the cluster has only one replica, " + loss
	case cluster.Replicas == 1 && cluster.Migration != nil:
		return "Unless a node that is leaving still has a copy, " + loss
	case cluster.Replicas == 1:
		return "The cluster has only one replica, so " + loss
	}
	return keep
}

// checkEmptyDisk returns an error unless a new disk is mounted at path.
func (c *chore) checkEmptyDisk(path string, disk *statusapi.BlockDisk) error {
	mountAdvice := fmt.Sprintf("Unmount it, mount the new disk at %s, update /etc/fstab, and repeat this command. If "+
		"the old disk is busy, stop the node first", guessMountPoint(path))
	if disk != nil && disk.State == statusapi.DiskHung {
		// Looking at the directory could block this process too.
		return fmt.Errorf("the node is still waiting for the old disk at %s, so stop the node.\n%s", path, mountAdvice)
	}
	if err := c.checkOwnDisk(path); err != nil {
		return err
	}

	hasBlocks, err := diskfs.HasBlocks(path)
	if err != nil {
		return fmt.Errorf("the disk at %s is unreadable, so it is probably the old one: %w\n%s", path, err, mountAdvice)
	}
	if hasBlocks {
		return fmt.Errorf("the disk at %s has blocks, so it is not a new one; nothing was changed.\n%s.\nIf it is "+
			"this node's own disk or a copy of it, and only its DISK file is damaged, stop the node, and run:\n"+
			"  granary disk adopt %s", path, mountAdvice, display.ShellQuoteIfNeeded(path))
	}
	return nil
}

// planFittingCapacity plans the step that keeps the node from being promised more than a smaller disk can hold. The
// size of the old disk is unknown, so a capacity below that of the disks may be deliberate, and is not raised.
func (c *chore) planFittingCapacity() {
	choose := func(present, suitable uint64) uint64 {
		tolerance := suitable / 20 // disks of one nominal size differ, and the reserve may have been counted
		if present > suitable+tolerance {
			return suitable
		}
		if present < suitable-tolerance {
			c.a.PrintfUnlessJSON("The node's capacity is %s, but its disks hold %s. To use all of that, "+
				"repeat this command with --capacity %d\n", display.Size(present), display.Size(suitable), suitable)
		}
		return present
	}
	adjust := func() error { return c.adjustCapacity(choose) }

	if c.capacity > 0 {
		c.addStep(adjust, "Set the node's capacity to %s.", display.Size(c.capacity))
	} else {
		c.addStep(adjust, "Lower the node's capacity if its disks are now too small for it.")
	}
}

// printRefillAdvice prints the steps that restore the blocks of the old disk.
func (c *chore) printRefillAdvice(path string) {
	var s statusapi.Status
	if err := admin.GetStatus.Call(c.a.Ctx, c.server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		s = c.status
	}
	if s.Cluster == nil {
		c.a.PrintfUnlessJSON("%s is in use. To learn whether any data is lost, run: granary status\n", path)
		return
	}
	if s.Cluster.Replicas == 1 {
		c.a.PrintfUnlessJSON("%s is in use, but no other node has the blocks of the old disk. Get them back "+
			"from the backup, and then list what is still lost:\n  granary backup restore\n  granary lost list\n", path)
		return
	}
	c.a.PrintfUnlessJSON("%s is in use, and the node is copying its blocks back from the other nodes. That is "+
		"finished when `granary status` says healthy.\nThen erase the old disk, which may hold secrets.\n", path)
}
