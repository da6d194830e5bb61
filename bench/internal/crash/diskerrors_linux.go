package crash

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"granary/bench/internal/harness"
	"granary/bench/loopdisk"
	"granary/bench/parallel"
)

// HistoryCommand is the name of the subcommand that runs HistoryMain.
const HistoryCommand = "crash-history"

// The files in which the process of a history leaves its steps and its historyResult.
const stepsFile, resultFile = "steps.txt", "result.json"

// historyResult describes a history that has not failed.
type historyResult struct {
	// Damage is the report of the file system's checker, if that has found damage. The history then does not count.
	Damage string
	// Counts has the number of steps and of faults by their kind, and 1 for each setting.
	Counts map[string]int
}

// CheckDiskErrors runs o.Histories random histories, with consecutive seeds from o.Seed on. In each, the drive of a
// single node fails several times in some part of the node's files, while the node is used, restarted and killed, and
// its file system is remounted or loses power. The binary needs no failpoints, but compacts more often with them.
//
// Whenever the drive works again, every acknowledged object must be readable after at most a restart, and a remount if
// the file system itself keeps failing. That must also hold after a final remount, and granary check must then pass. No
// read may ever return a wrong answer. A history after which e2fsck or xfs_repair finds damage is reported, and
// replaced with another.
//
// A seed determines the random choices, but neither the timing nor the positions of files, so a failure may take
// several attempts to repeat.
//
// Errors: errors.ErrUnsupported without root, FUSE or the mkfs programs. No history starts after one has failed, whose
// image and log are kept.
func CheckDiskErrors(ctx context.Context, o Options) error {
	if o.Histories < 0 || o.Parallel < 1 {
		return errors.New("-histories must not be negative, and -parallel must be positive")
	}
	if err := loopdisk.CheckSupport(powerCutFileSystems); err != nil {
		return err
	}
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return fmt.Errorf("%w: it needs FUSE: %v", errors.ErrUnsupported, err)
	}

	c := &errorCampaign{Options: o, counts: map[string]int{}}
	began := time.Now()
	err := parallel.All(o.Parallel, func(int) error {
		for seed, ok := c.takeSeed(); ok; seed, ok = c.takeSeed() {
			if err := c.runHistory(ctx, seed); err != nil {
				return err
			}
		}
		return nil
	})

	o.Logf("%d histories passed, %d failed, and %d damaged the file system, in %.0f s and %.0f CPU seconds",
		c.passed, c.failed, c.discounted, time.Since(began).Seconds(), c.cpuTime.Seconds())
	for _, name := range slices.Sorted(maps.Keys(c.counts)) {
		o.Logf("%6d  %s", c.counts[name], name)
	}
	return err
}

// errorCampaign is the state of CheckDiskErrors.
type errorCampaign struct {
	Options

	mu                                  sync.Mutex
	started, passed, failed, discounted int
	cpuTime                             time.Duration
	counts                              map[string]int // the sums of the histories that have passed
}

// takeSeed returns the seed of the next history, if one is needed.
func (c *errorCampaign) takeSeed() (seed uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed > 0 || c.started-c.discounted >= c.Histories {
		return 0, false
	}
	c.started++
	return c.Seed + uint64(c.started-1), true
}

// runHistory runs one history, and reports and counts its result.
func (c *errorCampaign) runHistory(ctx context.Context, seed uint64) error {
	folder := filepath.Join(c.Folder, fmt.Sprint("errors", seed-c.Seed))
	result, cpuTime, err := c.runHistoryProcess(ctx, seed, folder)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.cpuTime += cpuTime
	switch {
	case err != nil:
		c.failed++
		steps, readErr := os.ReadFile(filepath.Join(folder, stepsFile))
		return fmt.Errorf("the history of seed %d, in %s: %w\n%sTo repeat it: "+
			"go run ./bench crash -only errors -granary %s -histories 1 -seed %d",
			seed, folder, errors.Join(err, readErr), steps, c.Binary, seed)
	case result.Damage != "":
		c.discounted++
		c.Logf("seed %d does not count, because the file system is damaged:\n    %.1500s", seed,
			strings.ReplaceAll(result.Damage, "\n", "\n    "))
		if c.discounted > 5+c.passed {
			c.failed++
			return errors.New("most histories damage the file system, so the test proves nothing")
		}
	default:
		c.passed++
		for name, n := range result.Counts {
			c.counts[name] += n
		}
		c.Logf("seed %d passed (%d of %d)", seed, c.passed, c.Histories)
	}
	return os.RemoveAll(folder)
}

// runHistoryProcess runs HistoryMain in a private mount namespace. Any namespace that another program creates would
// otherwise get a copy of the mount, which keeps the page cache alive across a remount.
func (o Options) runHistoryProcess(ctx context.Context, seed uint64, folder string) (
	result historyResult, cpuTime time.Duration, err error) {
	if err := os.Mkdir(folder, 0o700); err != nil {
		return result, 0, err
	}
	steps, err := os.Create(filepath.Join(folder, stepsFile))
	if err != nil {
		return result, 0, err
	}
	defer steps.Close()

	cmd := exec.CommandContext(ctx, "/proc/self/exe", HistoryCommand,
		"-granary", o.Binary, "-dir", folder, "-seed", fmt.Sprint(seed))
	cmd.Stdout, cmd.Stderr = steps, steps
	cmd.Env = append(os.Environ(), "GOGC=400") // saves CPU time in the many short processes
	// The process is never killed, because it has to unmount the file system while the drive still answers.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Unshareflags: syscall.CLONE_NEWNS,
		Setpgid:      true,
		Pdeathsig:    syscall.SIGTERM,
	}
	if err := cmd.Start(); err != nil {
		return result, 0, err
	}
	err = cmd.Wait()
	cpuTime = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	if err != nil {
		return result, cpuTime, err
	}

	text, err := os.ReadFile(filepath.Join(folder, resultFile))
	if err == nil {
		err = json.Unmarshal(text, &result)
	}
	return result, cpuTime, err
}

// HistoryMain runs one history of CheckDiskErrors, and prints its steps.
func HistoryMain(ctx context.Context, h *harness.Harness) error {
	var o Options
	h.GranaryFlag(&o.Binary)
	h.Flags.StringVar(&o.Folder, "dir", "", "absolute path of an empty `directory` for the image and the log")
	h.Flags.Uint64Var(&o.Seed, "seed", 0, "seed of the history")
	if err := h.ParseFlags(); err != nil {
		return err
	}
	if !filepath.IsAbs(o.Folder) {
		return errors.New("-dir is required, and must be an absolute path")
	}
	began := time.Now()
	o.Logf = func(format string, args ...any) {
		fmt.Printf("%5.1f s  %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}

	result, err := runErrorHistory(ctx, o)
	if err != nil {
		return err
	}
	text, err := json.Marshal(result)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(o.Folder, resultFile), text, 0o600)
}
