package diskfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// IdentifyFileSystem returns an ID of the file system that holds a path. It is the same for all users and containers of
// a machine until that restarts, and differs between machines. Each Btrfs subvolume and ZFS dataset has its own ID.
func IdentifyFileSystem(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	machine := strings.TrimSpace(string(bootID))
	if err != nil { // only Linux has that file
		machine, err = os.Hostname()
	}
	return fmt.Sprintf("%s/%d", machine, info.Sys().(*syscall.Stat_t).Dev), err
}

// FindMountPoint returns the topmost directory of the file system that holds a path, or would hold it if it were
// created. The result is absolute and has no symbolic links. Bind mounts within one file system do not count, so a
// service in a sandbox gets the same result as a command outside of it.
func FindMountPoint(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	dir, err := filepath.EvalSymlinks(path)
	if errors.Is(err, os.ErrNotExist) {
		return FindMountPoint(filepath.Dir(path))
	}
	if err != nil {
		return "", err
	}

	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		var own, parent syscall.Stat_t
		if err := errors.Join(syscall.Stat(dir, &own), syscall.Stat(filepath.Dir(dir), &parent)); err != nil {
			return "", fmt.Errorf("find the mount point of %s: %w", path, err)
		}
		if own.Dev != parent.Dev {
			break
		}
	}
	return dir, nil
}

// MountPoint returns the result of FindMountPoint from the time of Open, or "" if that has failed. It needs no I/O.
func (d *Disk) MountPoint() string { return d.mount }

// MeasureFileSystem returns the mount point of the file system that contains path, and the bytes that all files take on
// it. Where only a part of the file system is mounted, as in a container, the mount point is that of the part.
func MeasureFileSystem(path string) (mountPoint string, used int64, err error) {
	stats, err := statFileSystem(path)
	if err != nil {
		return "", 0, err
	}
	used = int64(stats.Blocks-stats.Bfree) * blockUnit(stats)

	if mountPoint, err = filepath.Abs(path); err != nil {
		return "", 0, err
	}
	if mountPoint, err = filepath.EvalSymlinks(mountPoint); err != nil {
		return "", 0, err
	}
	id, err := IdentifyFileSystem(mountPoint)
	for err == nil && mountPoint != "/" {
		var parentID string
		parentID, err = IdentifyFileSystem(filepath.Dir(mountPoint))
		if parentID != id {
			break
		}
		mountPoint = filepath.Dir(mountPoint)
	}
	return mountPoint, used, err
}
