package diskfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// blockDevice is the sysfs path of a block device, or "" if a file system has no single such device.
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
	return blockDevice(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(dev), unix.Minor(dev)))
}

// check returns an error if file is on the device, and the kernel has detached the device or taken it offline. Its
// file system stays mounted in both cases, and keeps answering from the cache.
func (d blockDevice) check(file string) error {
	if d == "" || d != sysfsPathOf(file) {
		return nil
	}
	return d.checkState()
}

// checkState runs every second, so it lets the kernel resolve the link, which filepath does one element at a time.
func (d blockDevice) checkState() error {
	if _, err := os.Stat(string(d)); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("device %s was detached", filepath.Base(string(d)))
	}
	for _, file := range []string{"/device/state", "/../device/state"} { // the second if d is a partition
		raw, _ := os.ReadFile(string(d) + file)
		if state := strings.TrimSpace(string(raw)); state == "offline" || state == "dead" {
			dir, _ := os.Readlink(string(d))
			return fmt.Errorf("device %s is %s", filepath.Base(dir), state)
		}
	}
	return nil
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
