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
	dir, err := filepath.EvalSymlinks(string(d))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("device %s was detached", filepath.Base(string(d)))
	}
	for _, drive := range []string{dir, filepath.Dir(dir)} { // the second if d is a partition
		raw, _ := os.ReadFile(filepath.Join(drive, "device", "state"))
		if state := strings.TrimSpace(string(raw)); state == "offline" || state == "dead" {
			return fmt.Errorf("device %s is %s", filepath.Base(dir), state)
		}
	}
	return nil
}
