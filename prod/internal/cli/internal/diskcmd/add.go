package diskcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/clustercmd"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
	"granary/prod/textfile"
)

type addCmd struct {
	Path string `arg:"" help:"Mount point of the new disk, such as /mnt/disk1, or an empty directory on it."`
	choreFlags
}

// Run adds a block disk to the configuration, restarts the node, and raises its capacity.
func (cmd addCmd) Run(a *app.App) error {
	c, err := newChore(a, cmd.choreFlags)
	if err != nil {
		return err
	}
	path, err := c.chooseNewDir(cmd.Path)
	if err != nil {
		return err
	}

	disk := findDisk(c.running, path)
	if disk != nil && disk.State.HasFailed() {
		return fmt.Errorf("%s is already a disk of this node, and its state is %s. If it is a new disk in the place "+
			"of a failed one, run:\n  granary disk replace %s", path, disk.State, display.ShellQuoteIfNeeded(path))
	}

	// A directory that is configured already may have been listed by hand, or unmounted since an earlier run.
	if err := c.checkOwnDisk(path); err != nil {
		return err
	}
	if !c.isConfigured(path) {
		if err := c.planConfiguration(path); err != nil {
			return err
		}
	} else if c.AllowUnmounted && disk == nil {
		c.addStep(func() error { return c.createNewDir(path) }, "Allow that directory to share a disk.")
	}
	willRun := disk != nil
	if !willRun {
		if willRun, err = c.planRestart(path); err != nil {
			return err
		}
	}
	if willRun {
		c.planLargerCapacity(path)
	}

	if len(c.steps) > 0 {
		if err := c.confirmAndRun("To add the disk " + path + ", this command will:"); err != nil {
			return err
		}
	}
	return a.PrintResult(map[string]any{"path": path, "in_use": willRun}, func() {
		c.remindOfFstab(path)
		if willRun {
			a.PrintfUnlessJSON("%s is in use, and receives its share of the blocks in the background: "+
				"see granary disk list\n", path)
		} else {
			a.Printf("%s is configured. Next: %s the node, and repeat this command to raise its capacity.\n", path,
				display.Choose(c.running != nil, "stop and start", "start"))
		}
	})
}

// chooseNewDir returns the block directory for the argument of disk add. A mount point itself is not used, so that it
// can hold other files too, and the node cannot write there while the disk is not mounted.
func (c *chore) chooseNewDir(argument string) (string, error) {
	path, err := filepath.Abs(argument)
	if err != nil {
		return "", err
	}
	if strings.ContainsAny(path, "=\n") {
		return "", app.UsageError(fmt.Errorf("%q: the path of a disk cannot contain = or a line break", argument))
	}
	if c.isConfigured(path) {
		return path, nil
	}

	mount, err := diskfs.FindMountPoint(path)
	if err != nil {
		return "", err
	}
	resolved, _ := filepath.EvalSymlinks(path) // the directory need not exist
	if inside := filepath.Join(path, blockDirName); resolved == mount || c.isConfigured(inside) {
		return inside, nil
	}
	return path, nil
}

// planConfiguration plans the steps that create a directory and list it in data.disks.
func (c *chore) planConfiguration(path string) error {
	if err := c.checkNewDir(path); err != nil {
		return err
	}

	disks := slices.Clone(c.node.Data.Disks)
	if len(disks) == 0 {
		disks = []string{c.configured[0].Path}
	}
	disks = append(disks, path)
	list := config.FormatList(disks)
	next := c.node.Config
	next.Data.Disks = disks
	if err := c.node.Service.CheckSandbox(next); err != nil {
		return err
	}

	file := cmp.Or(c.node.File, filepath.Join(c.node.Data.Dir, config.FileName))
	for _, key := range []string{"data.disks", "data.block_dir"} {
		if origin := c.node.Origin(key); origin != "default" && !strings.HasPrefix(origin, file+":") {
			return fmt.Errorf("%s sets %s, and this command can only edit a file; nothing was changed.\nSet "+
				"data.disks to %s, restart the node, and repeat this command to raise its capacity", origin, key, list)
		}
	}

	if err := c.node.CheckEditable(file); err != nil {
		return fmt.Errorf("%w; nothing was changed.\nSet data.disks to %s yourself, restart the node, and repeat this "+
			"command to raise its capacity", err, list)
	}

	c.addStep(func() error { return c.createNewDir(path) }, "Create that directory for the node's user.")
	c.addStep(func() error { return c.configureDisks(file, disks) }, "Change the section [data] of %s to:\ndisks = %s",
		file, list)
	return nil
}

// createNewDir creates a block directory that the node's next start accepts.
func (c *chore) createNewDir(path string) error {
	if err := c.node.CreateDir(path); err != nil {
		return err
	}
	if !c.AllowUnmounted {
		return nil
	}
	return c.node.CreateDir(filepath.Join(path, diskfs.AllowUnmountedMarker))
}

// checkNewDir returns an error unless a directory can become a new block disk.
func (c *chore) checkNewDir(path string) error {
	if datadir.IsDevDataDir(c.node.Data.Dir) {
		return errors.New("a --dev store has one disk: make it a node with granary init first")
	}
	if _, err := os.Stat(c.node.Data.Dir); err != nil {
		return fmt.Errorf("there is no node in %s, so select one with --data: %w", c.node.Data.Dir, err)
	}
	if c.running != nil {
		for _, d := range c.running.Disks {
			if !c.isConfigured(filepath.Clean(d.Path)) {
				return fmt.Errorf("the running node uses the disk %s, which its configuration does not list: list "+
					"it, or restart the node, and repeat this command", d.Path)
			}
		}
	}

	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(filepath.Dir(path))
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !diskfs.IsIgnorable(entry.Name()) {
			return fmt.Errorf("%s is not empty, since it contains %q: name a new directory, such as %s", path,
				entry.Name(), filepath.Join(path, blockDirName))
		}
	}
	return nil
}

// configureDisks writes data.disks to the configuration file, provided that the node would start with it.
func (c *chore) configureDisks(file string, disks []string) error {
	list := config.FormatList(disks)
	if err := c.node.RunCommand("config", "check", "--set=data.block_dir=", "--set=data.disks="+list); err != nil {
		return err
	}

	// Another command, or an editor, may have changed the disks while this one was waiting for its confirmation.
	// Overwriting that would leave out a disk that already has blocks.
	unlock, err := lockDirOf(file)
	if err != nil {
		return err
	}
	defer unlock()
	present, err := c.a.LoadConfig(app.ConfigFlags{})
	if err != nil {
		return err
	}
	if !slices.Equal(present.Data.Disks, c.node.Data.Disks) || present.Data.BlockDir != c.node.Data.BlockDir {
		return fmt.Errorf("the disks in %s have been changed since the plan was made", file)
	}

	// Root must not write to a directory of the node, which is where a node without a service has its configuration.
	if !localnode.IsControlledByRoot(file) {
		if err := c.node.BecomeUser(); err != nil {
			return err
		}
	}
	if target, err := filepath.EvalSymlinks(file); err == nil {
		file = target
	}
	text, err := textfile.Read(file, textfile.DocumentMax) // so it is saved as UTF-8 with LF, whatever it was
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	edited, err := config.SetDisks(string(text), disks)
	if err == nil {
		err = replaceFile(file, edited)
	}
	if err != nil {
		return fmt.Errorf("change %s: %w\nSet data.disks to %s yourself", file, err, list)
	}
	return nil
}

// lockDirOf keeps other runs of disk add from editing a file. It locks the directory, because the file is replaced.
func lockDirOf(file string) (unlock func() error, err error) {
	dir, err := os.OpenFile(filepath.Dir(file), os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}

	// Some file systems cannot lock a directory, which is no reason to fail.
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		dir.Close()
		return nil, fmt.Errorf("another command is changing %s", file)
	}
	return dir.Close, nil
}

// replaceFile changes the content of a file in one step, and keeps its owner and permissions.
func replaceFile(path, text string) error {
	var former syscall.Stat_t
	existed := syscall.Stat(path, &former) == nil
	return durable.WriteFile(path, []byte(text), func(step string) error {
		if step != "created" || !existed {
			return nil
		}
		if err := os.Chown(path+".tmp", int(former.Uid), int(former.Gid)); err != nil {
			return err
		}
		return os.Chmod(path+".tmp", fs.FileMode(former.Mode).Perm())
	})
}

// planRestart plans the step after which the node uses the configured disk at path. It returns false if the operator
// must do that, because no service runs the node, and it is stopped or cannot restart itself without failing requests.
func (c *chore) planRestart(path string) (isPlanned bool, err error) {
	service := c.node.Service
	if c.running == nil {
		if service == nil {
			return false, nil
		}
		c.addStep(func() error { return c.startService(path) }, "Start the service.")
		return true, nil
	}

	isSafe, err := c.checkInterruption()
	if err != nil {
		return false, err
	}
	canRestartItself := isSafe && c.status.Ready
	if service == nil && !canRestartItself {
		return false, nil
	}

	restart := func() error {
		if err := clustercmd.RestartNode(c.a, c.status.Node.ID, time.Now().Add(startWait)); err != nil {
			return err
		}
		return c.checkDiskInUse(path)
	}
	if service != nil {
		restart = func() error { return c.restartService(path) }
	}
	c.addStep(restart, "Restart the node. %s", describeInterruption(isSafe))
	return true, nil
}

// restartService restarts the running service once that is safe. Only systemd can apply a change of the sandbox, which
// the new disk at path may have needed.
func (c *chore) restartService(path string) error {
	if err := c.node.RunCommand("config", "check"); err != nil {
		return err
	}
	if err := c.reserveStop(); err != nil {
		return err
	}
	return c.startService(path)
}

// startService starts or restarts the service, and checks that it uses the disk at path.
func (c *chore) startService(path string) error {
	if err := c.node.Service.Restart(c.a.Ctx); err != nil {
		return err
	}
	return c.checkDiskInUse(path)
}

// planLargerCapacity plans the step that lets the node use the space of the disk at path.
func (c *chore) planLargerCapacity(path string) {
	raise := func() error {
		return c.adjustCapacity(func(present, suitable uint64) uint64 { return max(present, suitable) })
	}
	if c.capacity > 0 {
		c.addStep(raise, "Set the node's capacity to %s.", display.Size(c.capacity))
		return
	}

	// A directory that shares a disk adds no space, although the node counts it.
	if c.AllowUnmounted {
		return
	}
	amount := ""
	if mount, err := diskfs.FindMountPoint(path); err == nil && c.running != nil {
		size, _, _ := diskfs.UsableSpace(mount, -1) // this is only an estimate
		if findDisk(c.running, path) != nil {
			size = 0
		}
		suitable := c.running.DefaultCapacity + uint64(size)
		if role, err := c.findRole(); err == nil && role.Capacity >= suitable {
			c.addStep(raise, "Keep the node's capacity of %s, unless its disks hold more. To change it, give "+
				"--capacity.", display.Size(role.Capacity))
			return
		}
		amount = ", about " + display.Size(suitable)
	}
	c.addStep(raise, "Raise the node's capacity to the size of its disks%s. To use less, give --capacity.", amount)
}
