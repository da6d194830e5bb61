//go:build linux

package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// mountLoopDevice creates dir and mounts a new file system there, as large as the free space around it.
//
// The file system has no journal, so that the device sees one flush per fsync, and none of the journal's own.
// Direct I/O keeps the data from being cached twice.
func mountLoopDevice(ctx context.Context, dir string) (unmount func() error, err error) {
	image := dir + ".img"
	defer os.Remove(image) // the device keeps it open
	var space unix.Statfs_t
	if err := errors.Join(os.Mkdir(dir, 0o700), unix.Statfs(dir, &space)); err != nil {
		return nil, err
	}
	size := fmt.Sprint(space.Bavail*uint64(space.Bsize)>>20, "M")
	if _, err := runTool(ctx, "mkfs.ext4", "-q", "-b", "4096", "-O", "^has_journal", image, size); err != nil {
		return nil, err
	}
	loop, err := runTool(ctx, "losetup", "--find", "--show", "--direct-io=on", image)
	if err != nil {
		return nil, err
	}
	// Without noinit_itable, the kernel would write the inode tables during the measurement.
	mountErr := unix.Mount(loop, dir, "ext4", unix.MS_NOATIME, "noinit_itable")
	// The kernel defers this until the file system is unmounted.
	_, detachErr := runTool(context.WithoutCancel(ctx), "losetup", "--detach", loop)
	if mountErr != nil {
		return nil, errors.Join(fmt.Errorf("mount %s: %w", loop, mountErr), detachErr)
	}
	return func() error { return errors.Join(unix.Unmount(dir, unix.MNT_DETACH), detachErr) }, nil
}

func runTool(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// device is the block device beneath a directory. Its counters are used because those of a process charge a
// whole cached folio for every small write.
type device struct{ dir, statFile string }

// deviceCounters are totals since the system started.
type deviceCounters struct{ writtenBytes, flushes int64 }

func findDevice(dir string) (device, error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return device{}, err
	}
	d := device{dir, fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(stat.Dev), unix.Minor(stat.Dev))}
	if _, err := d.readCounters(); err != nil {
		return d, fmt.Errorf("%s is not on a block device with counters; choose another -folder: %w", dir, err)
	}
	return d, nil
}

// readCounters reads the device's counters. Source: Documentation/block/stat.rst in Linux.
func (d device) readCounters() (deviceCounters, error) {
	const (
		sectorsWrittenField = 6
		flushesField        = 15
		sectorBytes         = 512
	)
	raw, err := os.ReadFile(d.statFile)
	if err != nil {
		return deviceCounters{}, err
	}
	fields := strings.Fields(string(raw))
	if len(fields) <= flushesField {
		return deviceCounters{}, fmt.Errorf("%s has only %d fields", d.statFile, len(fields))
	}
	sectors, sectorsErr := strconv.ParseInt(fields[sectorsWrittenField], 10, 64)
	flushes, flushesErr := strconv.ParseInt(fields[flushesField], 10, 64)
	return deviceCounters{sectors * sectorBytes, flushes}, errors.Join(sectorsErr, flushesErr)
}

// syncAndReadCounters first writes out the page cache, so that a store without fsync is charged in full.
func (d device) syncAndReadCounters() (deviceCounters, error) {
	f, err := os.Open(d.dir)
	if err != nil {
		return deviceCounters{}, err
	}
	defer f.Close()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return deviceCounters{}, fmt.Errorf("sync the file system of %s: %w", d.dir, err)
	}
	return d.readCounters()
}
