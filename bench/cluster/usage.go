package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ResourceUsage is the CPU time and memory of processes.
type ResourceUsage struct {
	CPU     time.Duration // user and system time
	PeakRSS int64         // the largest resident size (VmHWM), in bytes
	RSS     int64         // the resident size now (VmRSS), in bytes
	Anon    int64         // resident size excluding mapped files such as the database (RssAnon), in bytes
}

// processUsage reads the usage of a process on Linux.
func processUsage(pid int) (ResourceUsage, error) {
	dir := "/proc/" + strconv.Itoa(pid)
	status, err := os.ReadFile(dir + "/status")
	if err != nil {
		return ResourceUsage{}, err
	}
	var cpu unix.Timespec
	if err := unix.ClockGettime(cpuClockID(pid), &cpu); err != nil {
		return ResourceUsage{}, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	u := ResourceUsage{CPU: time.Duration(cpu.Nano())}
	for name, to := range map[string]*int64{"VmHWM": &u.PeakRSS, "VmRSS": &u.RSS, "RssAnon": &u.Anon} {
		if *to, err = procStatusBytes(status, name); err != nil {
			return u, fmt.Errorf("%s/status: %w", dir, err)
		}
	}
	return u, nil
}

// FamilyCPU returns the CPU time of a process and its children. Those that have ended count in steps of 10 ms.
func FamilyCPU(pid int) (total time.Duration, err error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		stat, _ := os.ReadFile(file) // the process may just have ended
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		id, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if len(fields) < 15 || (id != pid && fields[1] != strconv.Itoa(pid)) {
			continue
		}
		usage, _ := processUsage(id)
		userTicks, _ := strconv.Atoi(fields[13])
		systemTicks, _ := strconv.Atoi(fields[14])
		total += usage.CPU + time.Duration(userTicks+systemTicks)*10*time.Millisecond
	}
	return total, err
}

// cpuClockID returns the ID of a process's CPU-time clock, like clock_getcpuclockid(3). The times in /proc have
// a resolution of only 10 ms.
func cpuClockID(pid int) int32 { return ^int32(pid)<<3 | 2 }

// procStatusBytes returns the named field of a /proc/PID/status file, in bytes.
func procStatusBytes(status []byte, name string) (int64, error) {
	for line := range strings.Lines(string(status)) {
		if rest, ok := strings.CutPrefix(line, name+":"); ok {
			n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
			return n << 10, err
		}
	}
	return 0, fmt.Errorf("no %s", name)
}

// DirectoryBytes returns the disk space allocated below dir. A file with several hard links counts once.
func DirectoryBytes(dir string) (total int64, err error) {
	seen := map[uint64]bool{}
	err = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) && path != dir { // the node has just removed it
			return nil
		}
		if err != nil {
			return err
		}
		if stat := info.Sys().(*syscall.Stat_t); !seen[stat.Ino] {
			seen[stat.Ino] = true
			total += stat.Blocks * 512
		}
		return nil
	})
	return total, err
}

// CountWakeUps returns how often the threads of all nodes have gone to sleep, which Linux counts as voluntary context
// switches. It omits threads that have exited.
func (c *Cluster) CountWakeUps() (total int64, err error) {
	for _, n := range c.Nodes {
		if !n.Running() {
			return 0, fmt.Errorf("node %s is not running", n.Name)
		}
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", n.proc.cmd.Process.Pid))
		for _, file := range files {
			status, err := os.ReadFile(file)
			if err != nil {
				continue // the thread has just exited
			}
			var count int64
			_, rest, _ := strings.Cut(string(status), "\nvoluntary_ctxt_switches:")
			if _, err := fmt.Sscan(rest, &count); err != nil {
				return 0, fmt.Errorf("context switches in %s: %w", file, err)
			}
			total += count
		}
	}
	return total, nil
}
