package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"granary/bench/internal/harddisk"
	"granary/bench/internal/harness"
	"granary/bench/internal/proctest"
	"granary/bench/loopdisk"
)

const historyCommand = "history"

func init() {
	childCommands = []harness.Command{
		{Name: historyCommand, Main: runHistoryCommand},
		{Name: harddisk.DeviceCommand, Main: harddisk.DeviceMain},
	}
}

// resultFile is where the process of a history leaves its historyResult.
const resultFile = "result.json"

// historyResult describes a history that has not failed.
type historyResult struct {
	// Damage is the report of the file system's checker, if that has found damage. The history then does not count.
	Damage string
	// Counts has the number of steps and of faults by their kind, and 1 for each setting.
	Counts map[string]int
}

// TestErrors runs random histories in parallel, with consecutive seeds from -seed on. In each, the drive of a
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
// No history starts after one has failed.
func TestErrors(test *testing.T) {
	t := proctest.Start(test)
	skipIfUnsupported(t, loopdisk.CheckSupport(powerCutFileSystems))
	_, err := os.Stat("/dev/fuse")
	skipIfUnsupported(t, err)

	c := &errorCampaign{counts: map[string]int{}}
	t.Cleanup(func() {
		t.Logf("%d histories passed, and %d damaged the file system", c.passed, c.discounted)
		logCounts(t, c.counts)
	})
	for i := range uint64(max(*faultCount, 0)) {
		t.Run(fmt.Sprint(i), func(history *proctest.T) {
			history.Parallel()
			for seed := t.Seed + i; !t.Failed(); seed += uint64(*faultCount) {
				if c.count(history, runHistoryProcess(history, seed)) {
					return
				}
			}
		})
	}
}

// errorCampaign holds the totals of TestErrors.
type errorCampaign struct {
	mu                 sync.Mutex
	passed, discounted int
	counts             map[string]int // the sums of the histories that have passed
}

// count adds a result to the totals, and reports whether the history counts.
func (c *errorCampaign) count(t *proctest.T, result historyResult) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if result.Damage != "" {
		c.discounted++
		t.Logf("the history does not count, because the file system is damaged:\n%.1500s", result.Damage)
		if c.discounted > 5+c.passed {
			t.Fatal("most histories damage the file system, so the test proves nothing")
		}
		return false
	}
	c.passed++
	for name, n := range result.Counts {
		c.counts[name] += n
	}
	return true
}

// runHistoryProcess runs a history in a private mount namespace. Any namespace that another program creates would
// otherwise get a copy of the mount, which keeps the page cache alive across a remount.
func runHistoryProcess(t *proctest.T, seed uint64) (result historyResult) {
	t.Log("seed", seed)
	folder := t.Options().Folder
	steps := t.Own(os.Create(filepath.Join(folder, "steps.txt")))
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", historyCommand,
		"-granary", t.Binary, "-dir", folder, "-seed", fmt.Sprint(seed))
	cmd.Stdout, cmd.Stderr = steps, steps
	cmd.Env = append(os.Environ(), "GOGC=400") // saves CPU time in the many short processes
	// The process is never killed, because it has to unmount the file system while the drive still answers.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Unshareflags: syscall.CLONE_NEWNS,
		Setpgid:      true,
		Pdeathsig:    syscall.SIGTERM,
	}
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v\n%sTo repeat it: make crash ONLY=errors N=1 FLAGS='-seed %d'", err,
			t.Get(os.ReadFile(steps.Name())), seed)
	}
	t.Must(json.Unmarshal(t.Get(os.ReadFile(filepath.Join(folder, resultFile))), &result))
	return result
}

// historyOptions are the arguments of a history's process.
type historyOptions struct {
	Binary string
	Folder string // an empty directory for the image and the log
	Seed   uint64
	Logf   func(format string, args ...any) // prints a step
}

// runHistoryCommand runs one history, and prints its steps. Its failure is an error and not that of a test, because it
// counts only if the file system turns out to be intact.
func runHistoryCommand(ctx context.Context, h *harness.Harness) error {
	var o historyOptions
	h.GranaryFlag(&o.Binary)
	h.Flags.StringVar(&o.Folder, "dir", "", "")
	h.Flags.Uint64Var(&o.Seed, "seed", 0, "")
	if err := h.ParseFlags(); err != nil {
		return err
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
