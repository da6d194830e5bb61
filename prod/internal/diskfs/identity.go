package diskfs

import (
	"fmt"
	"os"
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
