// Command fuzz runs the repository's fuzz targets, one at a time, until each has reached its CPU time goal.
//
// A directive above each target declares who controls its input, which determines the goal:
//
//	//fuzz:strangers   unauthenticated input, parsed before any signature check: 30 minutes
//	//fuzz:others      input from authenticated users, operators and files: 5 minutes
//
// Run it from the repository root. Accumulated times are kept in sim/FUZZING.md, so that a later run can
// resume on any machine. The target that is furthest from its goal runs next. Inputs that increase coverage
// are added to the target's seed corpus in testdata/fuzz. On an interrupt, the elapsed time is recorded
// before the command exits.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

const module = "granary"

// cpuTimesFile records the accumulated CPU time of each target.
const cpuTimesFile = "sim/FUZZING.md"

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "fuzz:", err)
		os.Exit(1)
	}
}

// fuzzSession holds the fuzz targets, time limits and working directories of one invocation of the command.
type fuzzSession struct {
	targets    []*target
	chosen     []*target
	multiplier int           // factor applied to every goal
	timeSlice  time.Duration // maximum time one target runs before the next is chosen
	cache      string        // directory of the Go fuzzer's generated corpus
	bin        string        // directory for test binaries
}

func run() error {
	only := flag.String("only", "", "comma-separated names of targets or directories to fuzz; empty means all")
	c := &fuzzSession{}
	flag.IntVar(&c.multiplier, "times", 1, "multiply the time goals by this factor")
	flag.DurationVar(&c.timeSlice, "turn", 5*time.Minute, "maximum time one target runs before the next is chosen")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := c.loadTargets(ctx, *only)
	if err != nil {
		return err
	}
	defer os.RemoveAll(c.bin)
	var failed []error
	for ctx.Err() == nil {
		t := leastFuzzedTarget(c.chosen, c.multiplier)
		if t == nil {
			break
		}
		if err := c.fuzzOneTimeSlice(ctx, t); err != nil && ctx.Err() == nil {
			t.failed = true
			failed = append(failed, fmt.Errorf("%s: %w", t, err))
			fmt.Println(failed[len(failed)-1])
		}
		if err := writeCPUTimes(cpuTimesFile, c.targets); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		fmt.Println("stopped:", context.Cause(ctx))
	}
	return errors.Join(failed...)
}

// loadTargets discovers the fuzz targets, loads their accumulated times and applies the -only filter.
func (fs *fuzzSession) loadTargets(ctx context.Context, only string) (err error) {
	if fs.targets, err = findTargets("."); err != nil {
		return err
	}
	if err := readCPUTimes(cpuTimesFile, fs.targets); err != nil {
		return err
	}
	for _, t := range fs.targets {
		if t.matchesFilter(only) {
			fs.chosen = append(fs.chosen, t)
		}
	}
	if len(fs.chosen) == 0 {
		return fmt.Errorf("no fuzz target matches %q", only)
	}
	cache, err := newCommand(ctx, ".", "go", "env", "GOCACHE").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	fs.cache = filepath.Join(strings.TrimSpace(string(cache)), "fuzz")
	fs.bin, err = os.MkdirTemp("", "granary-fuzz-")
	return err
}

// fuzzOneTimeSlice fuzzes a target for one time slice and adds useful inputs to its seed corpus.
func (fs *fuzzSession) fuzzOneTimeSlice(ctx context.Context, t *target) error {
	fmt.Printf("%s %s: %v of %v\n", time.Now().Format(time.DateTime), t, t.spent.Round(time.Second),
		t.timeGoal()*time.Duration(fs.multiplier))
	binary := filepath.Join(fs.bin, "fuzz.test")
	build := newCommand(ctx, ".", "go", "test", "-c", "-fuzz", t.runPattern(), "-o", binary, "./"+t.dir)
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	// Give a target that is just short of its goal enough time to be useful.
	turn := min(fs.timeSlice, max(10*time.Second, t.timeGoal()*time.Duration(fs.multiplier)-t.spent))
	found := filepath.Join(fs.cache, module, t.dir)
	cmd := newCommand(ctx, t.dir, binary, "-test.run", "^$", "-test.fuzz", t.runPattern(), "-test.parallel", "1",
		"-test.fuzztime", turn.String(), "-test.fuzzcachedir", found,
		"-test.fuzzminimizetime", "100x") // otherwise Go spends up to a minute minimizing each new input
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil { // the times include the fuzzing worker process
		t.spent += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, regexp.MustCompile(`(?m)^fuzz: elapsed.*\n`).ReplaceAll(out, nil))
	}
	return fs.extendSeedCorpus(ctx, t, filepath.Join(found, t.name))
}
