//go:build linux

package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

// benchmark holds the options and the shared state of one run.
type benchmark struct {
	*harness.Comparison[*trial]
	wan  string
	loop bool

	smallObjects, tinyObjects, steps, clients  int
	jobObjects, jobObjectBytes, versionsPerKey int
	resetObjects                               int
	purge                                      bool
	limit, fillLimit, idle, idleAfter          time.Duration

	// machine holds a token while a trial is working. Unlike a mutex, it serves waiting trials in order.
	machine chan struct{}
}

// Main runs the scale subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	b := &benchmark{machine: make(chan struct{}, 1)}
	b.declareFlags(h)
	if b.Comparison, err = harness.SetupComparison(ctx, h, allSystems, scenarios, "scale/data.csv"); err != nil {
		return err
	}
	if err := b.validateFlags(); err != nil {
		return err
	}
	err = b.runTrials(ctx)
	page, figures := formatPage(b.Results)
	if h.ResultsDir != "" {
		err = errors.Join(err, os.WriteFile(filepath.Join(h.ResultsDir, "scale/figures.toml"), []byte(figures), 0o644))
	}
	return errors.Join(err, h.WriteReport("scale/README.md", page), b.CheckTargets())
}

func (b *benchmark) declareFlags(h *harness.Harness) {
	f := h.Flags
	h.WANFlag(&b.wan)
	f.BoolVar(&b.loop, "loop", true, "count writes on a loop device, and not on the device of -folder")
	f.IntVar(&b.smallObjects, "small", 150_000, "objects in the scenario small")
	f.IntVar(&b.tinyObjects, "millions", 5_000_000, "objects in the scenario millions")
	f.IntVar(&b.steps, "steps", 5, "number of store sizes at which small and millions measure")
	f.IntVar(&b.clients, "clients", 16, "concurrent requests in small and millions")
	f.BoolVar(&b.purge, "purge", true, "take snapshots in small, and wait four minutes for the purge")
	f.IntVar(&b.jobObjects, "objects", 4000, "objects or versions that a background job works on")
	f.IntVar(&b.jobObjectBytes, "size", 64<<10, "`bytes` per object in catch-up, rebuild and free")
	f.IntVar(&b.resetObjects, "reset", 477, "objects of 2 MiB in the scenario reset")
	f.IntVar(&b.versionsPerKey, "versions", 4, "noncurrent versions per key in lifecycle")
	f.DurationVar(&b.limit, "limit", 15*time.Second,
		"report the rate reached after this time, for a job and for a deletion by -before or -garage")
	f.DurationVar(&b.fillLimit, "fill-limit", time.Hour, "-before and -garage begin no further step after this time")
	f.DurationVar(&b.idle, "idle", 5*time.Minute, "how long idle nodes are observed")
	f.DurationVar(&b.idleAfter, "idle-after", 90*time.Second, "time between the last request and that observation")
}

func (b *benchmark) validateFlags() error {
	var errs []error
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
func (b *benchmark) runTrials(ctx context.Context) (failed error) {
	var running sync.WaitGroup
	for _, s := range scenarios {
		for _, sys := range s.Systems {
			if !b.Includes(s.Name, sys) {
				continue
			}
			b.machine <- struct{}{}
			running.Go(func() {
				defer func() { <-b.machine }() // the token also protects failed
				if ctx.Err() != nil {
					return // an interrupted run must not replace the results of trials that it never began
				}
				err := b.RunTrial(s, sys, func(recorder report.Trial, o cluster.Options) error {
					return (&trial{benchmark: b, Trial: recorder, options: o}).run(ctx, s)
				})
				failed = errors.Join(failed, err) // only now, since other trials change it during RunTrial
			})
		}
	}
	running.Wait()
	return errors.Join(failed, ctx.Err())
}
