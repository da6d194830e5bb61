//go:build linux

package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/bench/internal/harness"
)

// system names one of the stores that are compared.
type system string

const (
	current system = "granary"
	before  system = "before"
	garage  system = "Garage"
)

// benchmark holds the options and the shared state of one run.
type benchmark struct {
	harness  *harness.Harness
	binaries map[system]*string
	wan      string
	loop     bool

	smallObjects, tinyObjects, steps, clients  int
	jobObjects, jobObjectBytes, versionsPerKey int
	purge                                      bool
	limit, fillLimit, idle, idleAfter          time.Duration

	results resultsDir
	// machine holds a token while a trial is working. Unlike a mutex, it serves waiting trials in order.
	machine chan struct{}
}

// Main runs the scale subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	b := &benchmark{harness: h, machine: make(chan struct{}, 1),
		binaries: map[system]*string{current: new(""), before: new(""), garage: new("")}}
	b.declareFlags()
	only := h.Flags.String("only", strings.Join(scenarioNames(), ","), "comma-separated `scenarios`")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	selected := strings.Split(*only, ",")
	if err := b.validateFlags(selected); err != nil {
		return err
	}
	b.results.path = filepath.Join(h.ResultsDir, "scale")
	if h.ResultsDir == "" {
		b.results.path = h.Dir
	}
	if err := os.MkdirAll(b.results.path, 0o755); err != nil {
		return err
	}
	failed := b.runTrials(ctx, selected)
	return errors.Join(failed, b.results.writePage(selected))
}

func (b *benchmark) declareFlags() {
	h, f := b.harness, b.harness.Flags
	h.GranaryFlag(b.binaries[current])
	h.ProgramFlag(b.binaries[before], "before", "", "`path` of an earlier granary binary to compare with")
	h.ProgramFlag(b.binaries[garage], "garage", "", "`path` of a Garage 2 binary to compare with")
	h.WANFlag(&b.wan)
	h.ResultsFlag()
	f.BoolVar(&b.loop, "loop", true, "count writes on a loop device, and not on the device of -folder")
	f.IntVar(&b.smallObjects, "small", 150_000, "objects in the scenario small")
	f.IntVar(&b.tinyObjects, "millions", 5_000_000, "objects in the scenario millions")
	f.IntVar(&b.steps, "steps", 5, "number of store sizes at which small and millions measure")
	f.IntVar(&b.clients, "clients", 16, "concurrent requests in small and millions")
	f.BoolVar(&b.purge, "purge", true, "take snapshots in small, and wait four minutes for the purge")
	f.IntVar(&b.jobObjects, "objects", 4000, "objects or versions that a background job works on")
	f.IntVar(&b.jobObjectBytes, "size", 64<<10, "`bytes` per object in catch-up, rebuild and free")
	f.IntVar(&b.versionsPerKey, "versions", 4, "noncurrent versions per key in lifecycle")
	f.DurationVar(&b.limit, "limit", 15*time.Second,
		"report the rate reached after this time, for a job and for a deletion by -before or -garage")
	f.DurationVar(&b.fillLimit, "fill-limit", time.Hour, "-before and -garage begin no further step after this time")
	f.DurationVar(&b.idle, "idle", 5*time.Minute, "how long idle nodes are observed")
	f.DurationVar(&b.idleAfter, "idle-after", 90*time.Second, "time between the last request and that observation")
}

func (b *benchmark) validateFlags(selected []string) error {
	var errs []error
	for _, name := range selected {
		if !slices.Contains(scenarioNames(), name) {
			errs = append(errs, fmt.Errorf("-only: unknown scenario %q, want one of %v", name, scenarioNames()))
		}
	}
	if min(b.steps, b.clients, b.versionsPerKey) < 1 || min(b.limit, b.fillLimit, b.idle) <= 0 {
		errs = append(errs, errors.New("-steps, -clients, -versions, -limit, -fill-limit and -idle must be positive"))
	}
	if min(b.smallObjects, b.tinyObjects) < b.steps || b.jobObjects < b.versionsPerKey {
		errs = append(errs, errors.New("-small and -millions must be at least -steps, and -objects at least -versions"))
	}
	if b.jobObjectBytes <= 32<<10 || b.jobObjectBytes > objectBytesMax {
		errs = append(errs, fmt.Errorf("-size %d: want one block, of over 32 KiB and up to 1 MiB", b.jobObjectBytes))
	}
	return errors.Join(errs...)
}

// runTrials runs the selected scenarios on every system that has a binary. A failure does not stop the others.
func (b *benchmark) runTrials(ctx context.Context, selected []string) (failed error) {
	var running sync.WaitGroup
	for _, s := range scenarios {
		for _, sys := range s.systems {
			if !slices.Contains(selected, s.name) || *b.binaries[sys] == "" {
				continue
			}
			b.machine <- struct{}{}
			running.Go(func() {
				defer func() { <-b.machine }() // the token also protects failed
				if ctx.Err() != nil {
					return // an interrupted run must not replace the results of trials that it never began
				}
				t := &trial{benchmark: b, scenario: s, system: sys}
				if err := t.run(ctx); err != nil {
					t.logf("failed: %v", err)
					failed = errors.Join(failed, fmt.Errorf("%s, %s: %w", s.name, sys, err))
				}
			})
		}
	}
	running.Wait()
	return errors.Join(failed, ctx.Err())
}
