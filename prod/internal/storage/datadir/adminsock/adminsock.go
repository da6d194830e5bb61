package adminsock

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
)

// Name is the name of the socket in a data directory.
const Name = "admin.sock"

// pathMax is the maximum length of a Unix socket path, in bytes.
const pathMax = 100

// WithShortPath calls f with a socket path that fits the kernel's length limit. A long path is shortened by
// opening its directory and going through /proc/self/fd, which only Linux has.
func WithShortPath(path string, f func(string) error) error {
	if len(path) <= pathMax {
		return f(path)
	}
	if runtime.GOOS != "linux" {
		return fmt.Errorf("socket path %s has %d bytes, at most %d: choose a data directory with a shorter path", path,
			len(path), pathMax)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return f("/proc/self/fd/" + strconv.Itoa(int(dir.Fd())) + "/" + filepath.Base(path))
}
