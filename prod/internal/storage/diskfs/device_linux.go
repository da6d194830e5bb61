package diskfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// blockDevice is the sysfs path of a block device, or of a Btrfs file system, which manages its own devices. It is ""
// for other file systems without a device, such as NFS and ZFS.
type blockDevice string

// findBlockDevice returns the device that stores a file.
func findBlockDevice(file string) blockDevice {
	d := sysfsPathOf(file)
	if _, err := os.Stat(string(d)); err != nil {
		return ""
	}
	return d
}

func sysfsPathOf(file string) blockDevice {
	var s syscall.Stat_t
	if syscall.Stat(file, &s) != nil {
		return ""
	}
	dev := uint64(s.Dev)
	if isAnonymous := unix.Major(dev) == 0; isAnonymous {
		return findBtrfs(filepath.Dir(file))
	}
	return blockDevice(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(dev), unix.Minor(dev)))
}

// findBtrfs returns the sysfs path of the file system that holds dir, or "" unless that is Btrfs. The mount table would
// name only one of its devices, and by a path in /dev, which a sandbox hides.
func findBtrfs(dir string) blockDevice {
	if s, err := statFileSystem(dir); err != nil || uint32(s.Type) != unix.BTRFS_SUPER_MAGIC {
		return ""
	}
	f, err := os.Open(dir)
	if err != nil {
		return ""
	}
	defer f.Close()

	// BTRFS_IOC_FS_INFO needs no privileges. Source: struct btrfs_ioctl_fs_info_args in linux/btrfs.h.
	const fsInfoRequest = 0x8400941f
	var info [1024]byte
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fsInfoRequest, uintptr(unsafe.Pointer(&info))); errno != 0 {
		return ""
	}
	id := info[16:32]
	return blockDevice(fmt.Sprintf("/sys/fs/btrfs/%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:]))
}

// check returns an error if file is on the device, and the kernel has detached its drive or taken it offline. Its
// file system stays mounted in both cases, and keeps answering from the cache.
func (d blockDevice) check(file string) error {
	if d == "" {
		return nil
	}
	if err := d.checkState(); err != nil && d == sysfsPathOf(file) {
		return err
	}
	return nil
}

// checkState runs every second, so it lets the kernel resolve the links, which filepath does one element at a time.
func (d blockDevice) checkState() error {
	if _, err := os.Stat(string(d)); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("device %s was detached", filepath.Base(string(d)))
	}
	whole := string(d)
	if _, err := os.Stat(whole + "/partition"); err == nil {
		whole += "/.."
	}
	raw, _ := os.ReadFile(whole + "/device/state")
	if state := strings.TrimSpace(string(raw)); state == "offline" || state == "dead" {
		dir, _ := os.Readlink(string(d))
		return fmt.Errorf("device %s is %s", filepath.Base(dir), state)
	}

	// A mapped device and a Btrfs file system outlive their drives, and are left with dangling links to them. One drive
	// may suffice, as in a mirror. The links are listed anew each time, because a volume can move while it is in use.
	var err error
	for _, list := range []string{whole + "/slaves/", whole + "/devices/"} {
		links, _ := os.ReadDir(list)
		for _, link := range links {
			if err = blockDevice(list + link.Name()).checkState(); err == nil {
				return nil
			}
		}
	}
	return err
}

// isOneRotationalDrive reports whether the kernel calls the device rotational, and does not build it from several
// others, which could serve reads in parallel.
func (d blockDevice) isOneRotationalDrive() bool {
	dir, err := filepath.EvalSymlinks(string(d))
	if d == "" || err != nil {
		return false
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		dir = filepath.Dir(dir)
	}
	if parts, _ := filepath.Glob(filepath.Join(dir, "slaves", "*")); len(parts) > 0 {
		return len(parts) == 1 && blockDevice(parts[0]).isOneRotationalDrive()
	}
	raw, _ := os.ReadFile(filepath.Join(dir, "queue", "rotational"))
	return strings.TrimSpace(string(raw)) == "1"
}

// ListBranches returns the directories of which mergerfs composes a path or, if that is missing, its nearest ancestor.
// It returns nil for any other file system.
func ListBranches(path string) []string {
	value := make([]byte, 64<<10)
	n, err := unix.Getxattr(path, "user.mergerfs.allpaths", value)
	if errors.Is(err, os.ErrNotExist) && path != filepath.Dir(path) {
		return ListBranches(filepath.Dir(path))
	}
	return strings.FieldsFunc(string(value[:max(n, 0)]), func(r rune) bool { return r == 0 })
}
