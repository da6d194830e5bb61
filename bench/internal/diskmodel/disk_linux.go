package diskmodel

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"granary/bench/cluster"
)

// FileSystem is the kernel's name of a type of file system.
type FileSystem string

// The supported file systems.
const (
	Ext4 FileSystem = "ext4"
	XFS  FileSystem = "xfs"
)

// Format creates a sparse image of the given size with an empty file system. The inode tables and the journal of ext4
// are marked as zeroed, so that they take no space, and the kernel does not write them during a measurement. That needs
// e2fsprogs 1.47 or later.
func Format(image string, fileSystem FileSystem, gibibytes int) error {
	if err := os.RemoveAll(image); err != nil {
		return err
	}
	size := fmt.Sprintf("%dG", gibibytes)
	args := []string{"-q", "-F", "-E", "assume_storage_prezeroed=1", "-J", "size=128", image, size}
	if fileSystem == XFS {
		args = []string{"-q", "-d", "file,size=" + size, image}
	}
	_, err := runTool("mkfs."+string(fileSystem), args...)
	return err
}

// CopyImage copies an image that is not mounted, with its holes.
func CopyImage(from, to string) error {
	_, err := runTool("cp", "--sparse=always", from, to)
	return err
}

func runTool(name string, args ...string) (string, error) {
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// Disk is a mounted image. It needs root.
type Disk struct {
	Dir string // the mount point

	fileSystem FileSystem
	fuseDir    string
	server     *exec.Cmd // nil if the disk has no delays
	loop       *os.File  // keeps the loop device attached
	mounted    bool
}

// Mount mounts an image on the directory "mnt" below dir. server returns a command that calls Serve for the image and
// the given directory. If it is nil, the disk has no delays, counters or faults, which fills an image quickly.
func Mount(ctx context.Context, image, dir string, fileSystem FileSystem,
	server func(fuseDir string) *exec.Cmd) (_ *Disk, err error) {
	d := &Disk{Dir: filepath.Join(dir, "mnt"), fileSystem: fileSystem, fuseDir: filepath.Join(dir, "device")}
	if err := errors.Join(os.MkdirAll(d.Dir, 0o700), os.MkdirAll(d.fuseDir, 0o700)); err != nil {
		return nil, err
	}
	if server != nil {
		image = filepath.Join(d.fuseDir, deviceName)
		err = d.startServer(ctx, server(d.fuseDir))
	}
	if err == nil {
		err = d.attachLoopDevice(image)
	}
	if err == nil {
		err = d.mountFileSystem()
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func (d *Disk) startServer(ctx context.Context, server *exec.Cmd) error {
	server.Stderr, server.SysProcAttr = os.Stderr, cluster.DieWithParent()
	if err := server.Start(); err != nil {
		return err
	}
	d.server = server
	return retry(ctx, func() error { _, err := d.ReadCounters(); return err })
}

// attachLoopDevice gives the file a block device with the queue settings of a hard disk. Direct I/O keeps the data
// from being cached a second time.
func (d *Disk) attachLoopDevice(file string) error {
	loop, err := runTool("losetup", "--find", "--show", "--direct-io=on", file)
	if err != nil {
		return err
	}
	d.loop, err = os.Open(loop)
	_, detachErr := runTool("losetup", "--detach", loop) // takes effect when the last user has closed it
	queue := filepath.Join("/sys/block", filepath.Base(loop), "queue")
	return errors.Join(err, detachErr, os.WriteFile(queue+"/scheduler", []byte("mq-deadline"), 0),
		os.WriteFile(queue+"/read_ahead_kb", []byte("1024"), 0), os.WriteFile(queue+"/rotational", []byte("1"), 0))
}

// mountFileSystem needs Linux 5.13 or later. By default, ext4 reads all of its block bitmaps at a random time in the
// seconds after a mount. That is about a hundred seeks, which would fall into some measurements and not into others.
func (d *Disk) mountFileSystem() error {
	options := ""
	if d.fileSystem == Ext4 {
		options = "no_prefetch_block_bitmaps"
	}
	if err := unix.Mount(d.loop.Name(), d.Dir, string(d.fileSystem), 0, options); err != nil {
		return fmt.Errorf("mount %s: %w", d.loop.Name(), err)
	}
	d.mounted = true
	return nil
}

func (d *Disk) unmountFileSystem() error {
	if !d.mounted {
		return nil
	}
	d.mounted = false
	if err := unmount(d.Dir); err != nil {
		return err
	}

	// A mount namespace that another program has created meanwhile keeps the file system and its cache alive.
	device, err := os.OpenFile(d.loop.Name(), os.O_RDONLY|os.O_EXCL, 0)
	if err != nil {
		return fmt.Errorf("the disk is still mounted elsewhere; run the benchmark under \"unshare --mount\": %w", err)
	}
	return device.Close()
}

// DropCache writes out and forgets all that the kernel has cached of this disk, and of no other. No process may have
// files open on it. A Fault applies while the file system is unmounted, and ends before it is mounted again.
func (d *Disk) DropCache() error {
	if err := d.unmountFileSystem(); err != nil {
		return err
	}
	if err := unix.IoctlSetInt(int(d.loop.Fd()), unix.BLKFLSBUF, 0); err != nil {
		return fmt.Errorf("drop the buffers of %s: %w", d.loop.Name(), err)
	}
	if d.server != nil {
		if err := d.SetFault(Fault{}); err != nil {
			return err
		}
	}
	return d.mountFileSystem()
}

// CheckFileSystem replays the journal, unmounts the disk, and runs the file system's own checker, which repairs
// nothing. It returns the checker's report if that has found damage, and otherwise "". Only Close may follow.
func (d *Disk) CheckFileSystem() (damage string, err error) {
	mountErr := d.DropCache() // a damaged file system may refuse the mount
	if err := d.unmountFileSystem(); err != nil {
		return "", err
	}

	// e2fsck adds 8 to its exit code if the damage keeps it from finishing.
	checker, damageCodes := exec.Command("e2fsck", "-f", "-n", d.loop.Name()), []int{4, 12}
	if d.fileSystem == XFS {
		checker, damageCodes = exec.Command("xfs_repair", "-n", d.loop.Name()), []int{1}
	}
	report, err := checker.CombinedOutput()
	if slices.Contains(damageCodes, checker.ProcessState.ExitCode()) {
		return string(report), nil
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", checker, err, report)
	}
	return "", mountErr
}

// ReadCounters returns the totals of a disk that has delays.
func (d *Disk) ReadCounters() (c Counters, err error) {
	text, err := os.ReadFile(filepath.Join(d.fuseDir, countersName))
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	return c, err
}

// SetDelays switches the delays of a disk that has them. Without delays, the Counters still advance. They are then
// realistic only for work whose requests do not depend on timers, or on each other's timing.
func (d *Disk) SetDelays(on bool) error { return d.writeControlFile(delaysName, on) }

// SetFault replaces the fault of a disk that has a server. The zero Fault makes the disk work again.
func (d *Disk) SetFault(f Fault) error { return d.writeControlFile(faultName, f) }

func (d *Disk) writeControlFile(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(d.fuseDir, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Close())
}

// Close unmounts the disk. No process may have files open on it.
func (d *Disk) Close() error {
	err := d.unmountFileSystem()
	if d.loop != nil {
		err = errors.Join(err, d.loop.Close())
	}
	if d.server != nil {
		err = errors.Join(err, unmount(d.fuseDir))
		_ = d.server.Process.Kill() // it has exited, unless the unmount has failed
		_ = d.server.Wait()
	}
	return err
}

// unmount retries, because the kernel releases the files of a process or a loop device in the background.
func unmount(dir string) error {
	if err := retry(context.Background(), func() error { return unix.Unmount(dir, 0) }); err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

func retry(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return cluster.Poll(ctx, 20*time.Millisecond, f)
}
