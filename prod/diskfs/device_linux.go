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

// blockDevice is the sysfs directory of a block device, or "" if a file system has no single such device.
type blockDevice string

// findBlockDevice returns the device that stores a file.
func findBlockDevice(file string) blockDevice {
	var s syscall.Stat_t
	if syscall.Stat(file, &s) != nil {
		return ""
	}
	dev := uint64(s.Dev)
	dir, _ := filepath.EvalSymlinks(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(dev), unix.Minor(dev)))
	return blockDevice(dir)
}

// check returns an error if the kernel has detached the device or taken it offline. Its file system stays mounted
// in both cases, and keeps answering from the cache.
func (d blockDevice) check() error {
	if d == "" {
		return nil
	}
	name := filepath.Base(string(d))
	if _, err := os.Stat(string(d)); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("device %s was detached", name)
	}
	for _, drive := range []string{string(d), filepath.Dir(string(d))} { // the second if d is a partition
		raw, _ := os.ReadFile(filepath.Join(drive, "device", "state"))
		if state := strings.TrimSpace(string(raw)); state == "offline" || state == "dead" {
			return fmt.Errorf("device %s is %s", name, state)
		}
	}
	return nil
}
