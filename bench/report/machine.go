// Package report holds the results of benchmarks, checks them against targets, and writes their reports.
//
// A [Trial] runs one scenario on one [System], and records its measurements in [Results], which are saved as a CSV
// file. A [Target] bounds a measurement of the current build. Reports are generated from the results alone.
//
// This package is not public API, and may change at any time.
package report

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// DescribeMachine returns a one-line description of the test environment: CPU, memory, kernel, fsync latency in the
// given directory, and the git commit.
func DescribeMachine(ctx context.Context, folder string) (string, error) {
	sync, err := medianFsyncLatency(folder)
	if err != nil {
		return "", err
	}
	text := fmt.Sprintf("%d CPUs (%s), %s of memory, %s, %s; ", runtime.NumCPU(),
		procField("/proc/cpuinfo", "model name"), procField("/proc/meminfo", "MemTotal"), runtime.Version(),
		kernelVersion())
	text += fmt.Sprintf("a write of 4 KiB with fsync takes %.2f ms (median of %d)", Millis(sync), syncSamples)
	if load, err := os.ReadFile("/proc/loadavg"); err == nil {
		text += "; load before: " + strings.Join(strings.Fields(string(load))[:3], " ")
	}
	if commit, err := exec.CommandContext(ctx, "git", "rev-parse", "--short", "HEAD").Output(); err == nil {
		text += "; commit " + strings.TrimSpace(string(commit))
		if exec.CommandContext(ctx, "git", "diff", "--quiet", "HEAD").Run() != nil {
			text += " with changes"
		}
	}
	return text, nil
}

// procField returns the value of a line "name: value" of a file in /proc.
func procField(path, name string) string {
	raw, err := os.ReadFile(path)
	if err != nil {
		return "unknown"
	}
	for line := range strings.Lines(string(raw)) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return "unknown"
}

func kernelVersion() string {
	raw, err := os.ReadFile("/proc/sys/kernel/osrelease")
	if err != nil {
		return runtime.GOOS
	}
	return "Linux " + strings.TrimSpace(string(raw))
}

// syncSamples is the number of writes that medianFsyncLatency measures.
const syncSamples = 41

// medianFsyncLatency returns the median time of appending 4 KiB to a file and syncing it.
func medianFsyncLatency(folder string) (time.Duration, error) {
	f, err := os.Create(filepath.Join(folder, "sync"))
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	var took []time.Duration
	for range syncSamples {
		began := time.Now()
		if _, err := f.Write(make([]byte, 4096)); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[len(took)/2], nil
}
