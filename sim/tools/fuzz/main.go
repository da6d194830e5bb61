// Command fuzz runs the fuzz targets of the tree, one at a time, until each has had its share of CPU time.
//
// A directive above a target says who can send what it parses, and so how long it runs:
//
//	//fuzz:strangers   bytes that are parsed before a signature is checked: 30 minutes
//	//fuzz:others      bytes of users with a key, of operators, and of files: 5 minutes
//
// The command is run from the root of the repository. The times are kept in sim/FUZZING.md, so that the next
// run goes on, on any machine. The target with the least share of its goal is next. Inputs that reach code
// which the target's seeds do not reach are added to its seeds, in testdata/fuzz. An interrupt ends the run
// after its time is noted.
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

// ledgerFile has the time that each target has had.
const ledgerFile = "sim/FUZZING.md"

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "fuzz:", err)
		os.Exit(1)
	}
}

// campaign is one run of the command.
type campaign struct {
	targets []*target
	chosen  []*target
	times   int           // goals are so many times as long
	turn    time.Duration // the longest time that one target runs before the next
	cache   string        // folder of the inputs that Go has found
	bin     string        // folder of the test binaries
}

func run() error {
	only := flag.String("only", "", "names of targets or folders, separated by commas; empty: all")
	c := &campaign{}
	flag.IntVar(&c.times, "times", 1, "multiplies the goals")
	flag.DurationVar(&c.turn, "turn", 5*time.Minute, "how long a target runs before the next")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := c.prepare(ctx, *only)
	if err != nil {
		return err
	}
	defer os.RemoveAll(c.bin)
	var failed []error
	for ctx.Err() == nil {
		t := next(c.chosen, c.times)
		if t == nil {
			break
		}
		if err := c.fuzz(ctx, t); err != nil && ctx.Err() == nil {
			t.failed = true
			failed = append(failed, fmt.Errorf("%s: %w", t, err))
			fmt.Println(failed[len(failed)-1])
		}
		if err := writeLedger(ledgerFile, c.targets); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		fmt.Println("stopped:", context.Cause(ctx))
	}
	return errors.Join(failed...)
}

// prepare finds the targets and the time that they have had.
func (c *campaign) prepare(ctx context.Context, only string) (err error) {
	if c.targets, err = find("."); err != nil {
		return err
	}
	if err := readLedger(ledgerFile, c.targets); err != nil {
		return err
	}
	for _, t := range c.targets {
		if t.named(only) {
			c.chosen = append(c.chosen, t)
		}
	}
	if len(c.chosen) == 0 {
		return fmt.Errorf("no target has a name with %q", only)
	}
	cache, err := command(ctx, ".", "go", "env", "GOCACHE").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	c.cache = filepath.Join(strings.TrimSpace(string(cache)), "fuzz")
	c.bin, err = os.MkdirTemp("", "granary-fuzz-")
	return err
}

// fuzz gives a target one turn, and adds what it found to the seeds.
func (c *campaign) fuzz(ctx context.Context, t *target) error {
	fmt.Printf("%s %s: %v of %v\n", time.Now().Format(time.DateTime), t, t.spent.Round(time.Second),
		t.goal()*time.Duration(c.times))
	binary := filepath.Join(c.bin, "fuzz.test")
	build := command(ctx, ".", "go", "test", "-c", "-fuzz", t.pattern(), "-o", binary, "./"+t.folder)
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	// A target that was stopped just before its goal still gets a useful turn.
	turn := min(c.turn, max(10*time.Second, t.goal()*time.Duration(c.times)-t.spent))
	found := filepath.Join(c.cache, "granary", t.folder)
	cmd := command(ctx, t.folder, binary, "-test.run", "^$", "-test.fuzz", t.pattern(), "-test.parallel", "1",
		"-test.fuzztime", turn.String(), "-test.fuzzcachedir", found,
		"-test.fuzzminimizetime", "100x") // else Go spends up to a minute on shrinking each new input
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil { // with its worker
		t.spent += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, regexp.MustCompile(`(?m)^fuzz: elapsed.*\n`).ReplaceAll(out, nil))
	}
	return c.keep(ctx, t, filepath.Join(found, t.name))
}
