package crash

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

// loopDiskBytes is the size of a loopDisk. Its image is sparse.
const loopDiskBytes = 2 << 30

// loopDisk is a file system in an image file, whose power can be cut.
type loopDisk struct {
	image, mountPoint string // absolute, and without symbolic links
	device            string // the loop device's directory in sysfs; empty unless mounted
}

// checkLoopDiskSupport returns errors.ErrUnsupported unless this process can create and mount the file systems.
func checkLoopDiskSupport(fileSystems []string) error {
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

// newLoopDisk creates a file system, and mounts it on the new directory path.
func newLoopDisk(path, fileSystem string) (*loopDisk, error) {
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
	d := &loopDisk{image: path + ".img", mountPoint: path}
	if err := errors.Join(os.WriteFile(d.image, nil, 0o600), os.Truncate(d.image, loopDiskBytes)); err != nil {
		return nil, err
	}
	if out, err := exec.Command("mkfs."+fileSystem, "-q", d.image).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("mkfs.%s: %w: %s", fileSystem, err, out)
	}
	return d, d.mount()
}

func (d *loopDisk) mount() error {
	if err := runMount("-o", "loop", d.image, d.mountPoint); err != nil {
		return err
	}
	root, device, err := d.openRoot()
	if err != nil {
		return errors.Join(err, unix.Unmount(d.mountPoint, 0))
	}
	d.device = device
	return root.Close()
}

// openRoot opens the mount point, and returns the sysfs directory of its device. It fails unless the descriptor
// belongs to a loop device that is backed by this disk's image.
func (d *loopDisk) openRoot() (root *os.File, device string, err error) {
	if root, err = os.Open(d.mountPoint); err != nil {
		return nil, "", err
	}
	var stat, parent unix.Stat_t
	err = errors.Join(unix.Fstat(int(root.Fd()), &stat), unix.Stat(filepath.Dir(d.mountPoint), &parent))
	device = fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(uint64(stat.Dev)), unix.Minor(uint64(stat.Dev)))
	if err == nil && (stat.Dev == parent.Dev || !d.isBackingFileOf(device)) {
		err = fmt.Errorf("%s is not the mount point of %s", d.mountPoint, d.image)
	}
	if err != nil {
		return nil, "", errors.Join(err, root.Close())
	}
	return root, device, nil
}

func (d *loopDisk) isBackingFileOf(device string) bool {
	name, err := os.ReadFile(device + "/loop/backing_file")
	return err == nil && strings.TrimSuffix(string(name), "\n") == d.image
}

// cutPower stops the file system at once, without writing its cached data or its journal.
//
// Source: FS_IOC_SHUTDOWN, which ext4 and XFS provide for tests. It would stop any file system, including the
// machine's own, so it is issued only on a descriptor that openRoot has verified.
func (d *loopDisk) cutPower() error {
	const shutdown, noLogFlush = 0x8004587d, 2
	root, _, err := d.openRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	return os.NewSyscallError("shut down "+d.mountPoint, unix.IoctlSetPointerInt(int(root.Fd()), shutdown, noLogFlush))
}

// flush makes everything on the file system durable.
func (d *loopDisk) flush() error {
	root, _, err := d.openRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(root.Fd())))
}

// unmount waits until the loop device is gone too. Until then, a new mount would get the same file system, with all
// that it has cached. No process may have files open on the disk.
func (d *loopDisk) unmount(ctx context.Context) error {
	if d.device == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if err := cluster.Poll(ctx, operationPause, func() error { return unix.Unmount(d.mountPoint, 0) }); err != nil {
		return fmt.Errorf("unmount %s: %w", d.mountPoint, err)
	}
	device := d.device
	d.device = ""
	return cluster.Poll(ctx, operationPause, func() error {
		if d.isBackingFileOf(device) {
			return fmt.Errorf("%s is still attached to %s", d.image, device)
		}
		return nil
	})
}
