package loopdisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"granary/bench/cluster"
)

// diskBytes is the size of a Disk. Its image is sparse.
const diskBytes = 2 << 30

// pollInterval is the interval between attempts to unmount a Disk.
const pollInterval = 20 * time.Millisecond

// Disk is a file system in an image file, whose power can be cut.
type Disk struct {
	Image, MountPoint string // absolute, and without symbolic links

	device string // the loop device's directory in sysfs; empty unless mounted
}

// CheckSupport returns errors.ErrUnsupported unless this process can create and mount the file systems.
func CheckSupport(fileSystems []string) error {
	if _, err := os.Stat("/dev/loop-control"); err != nil || os.Geteuid() != 0 {
		return fmt.Errorf("%w: it needs root and loop devices", errors.ErrUnsupported)
	}
	for _, name := range fileSystems {
		if _, err := exec.LookPath("mkfs." + name); err != nil {
			return fmt.Errorf("%w: %v: install e2fsprogs and xfsprogs", errors.ErrUnsupported, err)
		}
	}
	return nil
}

// New creates a file system, and mounts it on the new directory path.
func New(path, fileSystem string) (*Disk, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	path, err := filepath.Abs(path)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return nil, err
	}
	d := &Disk{Image: path + ".img", MountPoint: path}
	if err := errors.Join(os.WriteFile(d.Image, nil, 0o600), os.Truncate(d.Image, diskBytes)); err != nil {
		return nil, err
	}
	if out, err := exec.Command("mkfs."+fileSystem, "-q", d.Image).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("mkfs.%s: %w: %s", fileSystem, err, out)
	}
	return d, d.Mount()
}

// Mount mounts the file system again after Unmount.
func (d *Disk) Mount() error {
	if out, err := exec.Command("mount", "-o", "loop", d.Image, d.MountPoint).CombinedOutput(); err != nil {
		return fmt.Errorf("mount %s: %w: %s", d.Image, err, out)
	}
	root, device, err := d.OpenRoot()
	if err != nil {
		return errors.Join(err, unix.Unmount(d.MountPoint, 0))
	}
	d.device = device
	return root.Close()
}

// OpenRoot opens the mount point, and returns the sysfs directory of its device. It fails unless the descriptor
// belongs to a loop device that is backed by this disk's image.
func (d *Disk) OpenRoot() (root *os.File, device string, err error) {
	if root, err = os.Open(d.MountPoint); err != nil {
		return nil, "", err
	}
	var stat, parent unix.Stat_t
	err = errors.Join(unix.Fstat(int(root.Fd()), &stat), unix.Stat(filepath.Dir(d.MountPoint), &parent))
	device = fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(uint64(stat.Dev)), unix.Minor(uint64(stat.Dev)))
	if err == nil && (stat.Dev == parent.Dev || !d.isBackingFileOf(device)) {
		err = fmt.Errorf("%s is not the mount point of %s", d.MountPoint, d.Image)
	}
	if err != nil {
		return nil, "", errors.Join(err, root.Close())
	}
	return root, device, nil
}

func (d *Disk) isBackingFileOf(device string) bool {
	name, err := os.ReadFile(device + "/loop/backing_file")
	return err == nil && strings.TrimSuffix(string(name), "\n") == d.Image
}

// CutPower stops the file system at once, without writing its cached data or its journal.
//
// Source: FS_IOC_SHUTDOWN, which ext4 and XFS provide for tests. It would stop any file system, including the
// machine's own, so it is issued only on a descriptor that OpenRoot has verified.
func (d *Disk) CutPower() error {
	const shutdown, noLogFlush = 0x8004587d, 2
	root, _, err := d.OpenRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	return os.NewSyscallError("shut down "+d.MountPoint, unix.IoctlSetPointerInt(int(root.Fd()), shutdown, noLogFlush))
}

// Flush makes everything on the file system durable.
func (d *Disk) Flush() error {
	root, _, err := d.OpenRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(root.Fd())))
}

// Close unmounts a disk that will not be mounted again. The kernel frees the loop device once no mount namespace has a
// copy of the mount, which can be much later. No process may have files open on the disk.
func (d *Disk) Close(ctx context.Context) error {
	if d.device == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if err := cluster.Poll(ctx, pollInterval, func() error { return unix.Unmount(d.MountPoint, 0) }); err != nil {
		return fmt.Errorf("unmount %s: %w", d.MountPoint, err)
	}
	d.device = ""
	return nil
}

// Unmount is like Close, but waits until the loop device is gone too. Until then, a new mount would get the same file
// system, with all that it has cached.
func (d *Disk) Unmount(ctx context.Context) error {
	device := d.device
	if err := d.Close(ctx); err != nil || device == "" {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	return cluster.Poll(ctx, pollInterval, func() error {
		if d.isBackingFileOf(device) {
			return fmt.Errorf("%s is still attached to %s", d.Image, device)
		}
		return nil
	})
}
