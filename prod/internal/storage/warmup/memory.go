package warmup

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// cgroupFiles names the files of the memory controller in one version of Linux's control groups.
type cgroupFiles struct {
	controller string // as listed in /proc/self/cgroup
	mountPoint string
	limits     []string
	usage      string
	statPrefix string // of the entries in memory.stat that include the group's descendants
}

var cgroupVersions = []cgroupFiles{
	{mountPoint: "sys/fs/cgroup", limits: []string{"memory.max", "memory.high"}, usage: "memory.current"},
	{
		controller: "memory",
		mountPoint: "sys/fs/cgroup/memory",
		limits:     []string{"memory.limit_in_bytes"},
		usage:      "memory.usage_in_bytes",
		statPrefix: "total_",
	},
}

// SpareMemory returns how many bytes the page cache of this process can have, or 0 if that is unknown.
func SpareMemory() int64 { return readSpareMemory(os.DirFS("/")) }

// Fits reports whether a file can stay cached in the spare memory. A quarter of that is left for other files, and for
// the process to grow.
func Fits(fileBytes, spareBytes int64) bool { return fileBytes <= spareBytes/4*3 }

// readSpareMemory returns how many bytes the page cache of this process can have, including what is cached now. That
// is the least that the machine and any enclosing control group allow. It returns 0 if the amount is unknown.
func readSpareMemory(root fs.FS) int64 {
	availableKiB, _ := readNumber(root, "proc/meminfo", "MemAvailable:")
	spare := availableKiB << 10
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // ID, controllers and path
		for _, v := range cgroupVersions {
			if len(fields) < 3 || !slices.Contains(strings.Split(fields[1], ","), v.controller) {
				continue
			}
			// A container may have its own group at the mount point, and none of the directories of its path.
			for group := path.Join("/", fields[2]); ; group = path.Dir(group) {
				spare = v.capByGroup(root, path.Join(v.mountPoint, group), spare)
				if group == "/" {
					break
				}
			}
		}
	}
	return max(spare, 0)
}

// capByGroup reduces spare to what the limits of the control group in dir leave for the page cache.
func (f cgroupFiles) capByGroup(root fs.FS, dir string, spare int64) int64 {
	for _, name := range f.limits {
		if limit, ok := readNumber(root, path.Join(dir, name), ""); ok && limit < 1<<60 {
			used, _ := readNumber(root, path.Join(dir, f.usage), "")
			active, _ := readNumber(root, path.Join(dir, "memory.stat"), f.statPrefix+"active_file ")
			inactive, _ := readNumber(root, path.Join(dir, "memory.stat"), f.statPrefix+"inactive_file ")
			spare = min(spare, limit-max(used-active-inactive, 0))
		}
	}
	return spare
}

// readNumber returns the number that follows prefix in the first line that starts with it.
func readNumber(root fs.FS, name, prefix string) (n int64, ok bool) {
	text, _ := fs.ReadFile(root, name)
	for line := range strings.Lines(string(text)) {
		if rest, found := strings.CutPrefix(line, prefix); found {
			n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}
