package diskcmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/clustercmd"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/layoutcmd"
	"granary/prod/internal/cli/internal/localnode"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir/fscheck"
	"granary/prod/internal/storage/diskfs"
)

const (
	// blockDirName is the directory that a node uses on a disk that was named by its mount point.
	blockDirName = "granary"
	// safeStopWait is how long a command waits until its node may stop. That covers another node's recent restart.
	safeStopWait = 30 * time.Second
	// adoptionWait is how long a running node gets to begin using a replaced disk.
	adoptionWait = 30 * time.Second
	// startWait is how long a command waits for its node to serve requests again.
	startWait = 10 * time.Minute
)

// choreFlags are the flags that add and replace share.
type choreFlags struct {
	Capacity *app.Size `placeholder:"SIZE" help:"New capacity of the node (default: follow the size of its disks)."`

	AllowUnmounted bool `help:"Use the directory even if it is not on a disk of its own."`
	Yes            bool `help:"Confirm the plan."`
}

// chore is one run of disk add or disk replace.
type chore struct {
	choreFlags
	a      *app.App
	node   *localnode.Node
	server *app.Client

	configured []config.BlockDisk  // with absolute paths
	running    *statusapi.DiskList // nil if the node is stopped
	status     statusapi.Status    // from before the first step; zero if the node is stopped
	capacity   uint64              // from the flag, or 0
	steps      []step
	stepsDone  int

	// acceptsFailures is set if the operator has agreed to a restart during which requests fail.
	acceptsFailures bool
}

// step is a line of the plan, and the function that carries it out.
type step struct {
	text string
	run  func() error
}

// newChore finds out how the node is configured, and whether it runs.
func newChore(a *app.App, flags choreFlags) (*chore, error) {
	c := &chore{choreFlags: flags, a: a}
	if flags.Capacity != nil {
		if *flags.Capacity == 0 {
			return nil, app.UsageError(errors.New("--capacity: must be more than 0"))
		}
		c.capacity = uint64(*flags.Capacity)
	}

	var err error
	if c.node, err = localnode.LoadForChange(a); err != nil {
		return nil, err
	}
	if c.node.Service != nil && os.Geteuid() != 0 {
		return nil, errors.New("this command restarts the service granary: run it with sudo")
	}
	data := c.node.Data
	if c.configured, err = data.BlockDisks(); err != nil {
		return nil, err
	}
	if len(c.configured) == 0 {
		path, err := filepath.Abs(cmp.Or(data.BlockDir, filepath.Join(data.Dir, "blocks")))
		if err != nil {
			return nil, err
		}
		c.configured = []config.BlockDisk{{Path: path, Capacity: -1}}
	}

	c.server = app.NewSocketClient(data.Dir)
	list, err := c.listDisks()
	if errors.Is(err, app.ErrNoServer) {
		return c, nil
	}
	if err != nil {
		return nil, err
	}
	c.running = &list
	if err := c.resolveDataDirLink(); err != nil {
		return nil, err
	}
	if err := admin.GetStatus.Call(a.Ctx, c.server, statusapi.StatusQuery{Brief: true}, &c.status); err != nil {
		return nil, err
	}
	if !c.node.Service.IsActive() {
		c.node.Service = nil // somebody has started the node by hand
	}
	return c, nil
}

// resolveDataDirLink gives the default block directory its real path, if this command and the running node reach the
// data directory by different ones. That path may be written to the configuration, which must not depend on a link
// that only the operator uses.
func (c *chore) resolveDataDirLink() error {
	data, used := c.node.Data, &c.running.Disks[0].Path
	isDefault := len(data.Disks) == 0 && data.BlockDir == "" && *used == filepath.Join(c.running.DataDir, "blocks")
	if !isDefault || c.isConfigured(*used) {
		return nil
	}
	dir, err := filepath.EvalSymlinks(filepath.Dir(c.configured[0].Path))
	*used = filepath.Join(dir, "blocks")
	c.configured[0].Path = *used
	return err
}

func (c *chore) listDisks() (list statusapi.DiskList, err error) {
	err = admin.ListDisks.Call(c.a.Ctx, c.server, nil, &list)
	return list, err
}

func (c *chore) isConfigured(path string) bool {
	return slices.ContainsFunc(c.configured, func(d config.BlockDisk) bool { return filepath.Clean(d.Path) == path })
}

// findDisk returns the entry of a list for a directory, or nil. The list may be nil too.
func findDisk(list *statusapi.DiskList, path string) *statusapi.BlockDisk {
	if list == nil {
		return nil
	}
	for i, d := range list.Disks {
		if filepath.Clean(d.Path) == path {
			return &list.Disks[i]
		}
	}
	return nil
}

func (c *chore) addStep(run func() error, format string, args ...any) {
	c.steps = append(c.steps, step{text: fmt.Sprintf(format, args...), run: run})
}

// confirmAndRun shows the steps, asks, and carries them out.
func (c *chore) confirmAndRun(heading string) error {
	texts := phrase.FormatEach(c.steps, func(s step) string { return s.text })
	if err := c.a.ConfirmPlan(c.Yes, heading, texts); err != nil {
		return err
	}
	for i, s := range c.steps {
		if err := s.run(); err != nil {
			return fmt.Errorf("step %d failed: %w\nOnce that is corrected, repeat this command to continue", i+1, err)
		}
		c.stepsDone++
	}
	return nil
}

// checkOwnDisk returns an error if a directory is on the system disk, or shares its file system or its pool with
// another directory of the node. That usually means that its disk is not mounted. It also refuses a union of disks.
func (c *chore) checkOwnDisk(path string) error {
	if err := fscheck.RefuseUnion(path); err != nil {
		return err
	}
	if c.AllowUnmounted {
		return nil
	}
	var others []string
	for _, other := range append([]config.BlockDisk{{Path: c.node.Data.Dir}}, c.configured...) {
		disk := findDisk(c.running, other.Path)
		mayHang := disk != nil && disk.State.HasFailed()
		if filepath.Clean(other.Path) != path && !mayHang {
			others = append(others, other.Path)
		}
	}
	neighbor, err := diskfs.FindNeighbor(path, others)
	if err != nil {
		return err
	}
	if neighbor == "" {
		return nil
	}
	return fmt.Errorf("no disk of its own is mounted for %s, which would share the disk of %s; nothing was changed.\n"+
		"Format the new disk with ext4 or XFS, mount it at %s, add it to /etc/fstab, and repeat this command. To "+
		"store blocks there without a new disk, add --allow-unmounted", path, neighbor, guessMountPoint(path))
}

// guessMountPoint returns where the disk of a block directory belongs.
func guessMountPoint(path string) string {
	if filepath.Base(path) == blockDirName {
		return filepath.Dir(path)
	}
	return path
}

// checkInterruption returns an error if the node must not stop at present. It sets isSafe to false if the node
// can never stop without failing requests, or if their failure is accepted.
func (c *chore) checkInterruption() (isSafe bool, err error) { return c.askToStop(admin.CheckStop) }

// reserveStop keeps other nodes from stopping at the same time. The operator may have taken long to answer, so it also
// repeats checkInterruption.
func (c *chore) reserveStop() error {
	_, err := c.askToStop(admin.RequestStopPermit)
	return err
}

func (c *chore) askToStop(op route.Operation[clusterapi.StopCheckQuery, diagnosis.StopCheck]) (isSafe bool, err error) {
	if c.status.Cluster == nil || c.acceptsFailures {
		return false, nil
	}
	var now statusapi.Status
	if err := admin.GetStatus.Call(c.a.Ctx, c.server, statusapi.StatusQuery{Brief: true}, &now); err != nil {
		return false, err
	}
	if now.IsPartOfOutage(now.Node.ID) {
		return false, nil
	}

	s, err := clustercmd.AwaitSafeToStop(c.a, op, clusterapi.StopCheckQuery{}, time.Now().Add(safeStopWait))
	if err != nil {
		return false, err
	}
	if s.OKToStop || s.Until == "" {
		return s.OKToStop, nil
	}

	// The operator may know that the wait would never end, as for a dead node.
	concern := "the node has to restart, which is " + clustercmd.UnsafeStopReason(s)
	if !c.a.AskToContinue(concern + ", or go on regardless") {
		return false, fmt.Errorf("%s.\nTo go on regardless, stop the node yourself, and repeat this command", concern)
	}
	c.acceptsFailures = true
	return false, nil
}

// describeInterruption returns the sentence of a plan about the effect of a restart.
func describeInterruption(isSafe bool) string {
	return display.Choose(isSafe, "The other nodes serve the data meanwhile.", "Requests fail until it is back.")
}

// checkDiskInUse returns an error unless the running node has a working disk at path.
func (c *chore) checkDiskInUse(path string) error {
	list, err := c.listDisks()
	if err != nil {
		return err
	}
	switch disk := findDisk(&list, path); {
	case disk == nil:
		return fmt.Errorf("the node does not use %s, probably because one of its flags or variables overrides "+
			"data.disks", path)
	case disk.State.HasFailed():
		return fmt.Errorf("the state of %s is %s: %s", path, disk.State, disk.Cause)
	}
	return nil
}

// findRole returns the node's role in the live layout, which is zero if it has none.
func (c *chore) findRole() (role layoutapi.Role, err error) {
	var s statusapi.Status
	if err := admin.GetStatus.Call(c.a.Ctx, c.server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		return role, err
	}
	if s.Cluster == nil {
		return role, nil
	}
	var live layoutapi.Layout
	if err := admin.GetLayout.Call(c.a.Ctx, c.server, nil, &live); err != nil {
		return role, err
	}
	if i := slices.IndexFunc(live.Roles, func(r layoutapi.Role) bool { return r.Node == s.Node.ID }); i >= 0 {
		role = live.Roles[i]
	}
	return role, nil
}

// adjustCapacity gives a storage node the capacity of the flag, or else the result of choose, which receives the
// present capacity and the one that suits the disks.
func (c *chore) adjustCapacity(choose func(present, suitable uint64) uint64) error {
	role, err := c.findRole()
	if err != nil {
		return err
	}
	if role.Capacity == 0 {
		c.a.PrintfUnlessJSON("The node stores no data in the present layout, so its capacity was not changed.\n")
		return nil
	}
	list, err := c.listDisks()
	if err != nil {
		return err
	}

	capacity := c.capacity
	if capacity == 0 {
		if slices.ContainsFunc(list.Disks, func(d statusapi.BlockDisk) bool { return d.State.HasFailed() }) {
			c.a.PrintfUnlessJSON("The capacity was not changed, because another disk has failed: " +
				"see granary disk list\n")
			return nil
		}
		capacity = choose(role.Capacity, list.DefaultCapacity)
	}
	if capacity == role.Capacity {
		return nil
	}

	if err := c.checkStagedRole(role); err != nil {
		return err
	}
	if err := clustercmd.AwaitReady(c.a, role.Node, time.Now().Add(startWait)); err != nil {
		return err
	}
	request := layoutapi.AssignRoleRequest{Node: role.Node, Capacity: capacity, Tags: role.Tags}
	change := layoutcmd.Change{
		Nodes: []string{role.Node},
		Stage: func() error { return admin.StageRole.Call(c.a.Ctx, c.server, request, nil) },
	}
	if s := c.status.Cluster; s != nil && s.FeatureLevel >= uint32(membership.FeatureScheduledRemoval) {
		change.Staying = role.Node // so that this command need not outlast a running migration
	}
	if err := change.Apply(c.a, c.server); err != nil {
		return err
	}

	var live layoutapi.Layout
	if err := admin.GetLayout.Call(c.a.Ctx, c.server, nil, &live); err != nil {
		return err
	}
	if len(live.Staged) > 0 {
		c.a.PrintfUnlessJSON("The node's capacity becomes %s after the running migration.\n", display.Size(capacity))
		return nil
	}
	c.a.PrintfUnlessJSON("The node's capacity is now %s, and the cluster can store %s. To see what limits that, run: "+
		"granary usage\n", display.Size(capacity), display.Size(live.Usable))
	return nil
}

// checkStagedRole returns an error if somebody has staged the removal of the node, or another zone for it. A node has
// only one staged role, so a new capacity would either cancel that change or apply it unasked.
func (c *chore) checkStagedRole(live layoutapi.Role) error {
	var current layoutapi.Layout
	if err := admin.GetLayout.Call(c.a.Ctx, c.server, nil, &current); err != nil {
		return err
	}
	for _, change := range current.Staged {
		staysInPlace := change.To != nil && change.To.Capacity > 0 && change.To.Zone == live.Zone
		if change.Node == live.Node && !staysInPlace {
			return errors.New("the capacity was not changed, because another change of this node is staged. Review " +
				"it with granary layout plan, and then run granary layout apply or granary layout revert")
		}
	}
	return nil
}

// remindOfFstab warns if the disk of a directory may not be mounted after a reboot.
func (c *chore) remindOfFstab(path string) {
	mount, err := diskfs.FindMountPoint(path)
	if err != nil || mount == "/" || c.node.Service == nil || diskfs.FindFstabMount(mount) == mount {
		return
	}
	c.a.PrintfUnlessJSON("/etc/fstab has no line for %s. Make sure that the disk is mounted after a reboot.\n", mount)
}
