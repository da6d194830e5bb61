//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"granary/bench/internal/diskmodel"
	"granary/bench/internal/harness"
)

// system names one of the stores that are compared.
type system string

const (
	current system = "granary"
	before  system = "before"
	garage  system = "Garage"
	minIO   system = "MinIO"
)

var allSystems = []system{current, before, garage, minIO}

func (s system) isGranary() bool { return s == current || s == before }

// scenario is one experiment, which runs once for each of its systems.
type scenario struct {
	name    string
	systems []system
	measure func(*trial, context.Context) error
}

var scenarios = []scenario{
	{"disk", []system{current}, (*trial).measureDisk},
	{"cold", allSystems, (*trial).measureColdStore},
	{"sizes", allSystems, (*trial).measureSizes},
	{"split", []system{current, before}, (*trial).measureSplitDisks},
	{"replica", []system{current, before}, (*trial).measureSlowReplica},
}

// benchmark holds the options and the results of one run.
type benchmark struct {
	harness  *harness.Harness
	binaries map[system]*string

	stores                              string
	objects, clients, slowdown, laggard int
	coldTime, phaseTime                 time.Duration

	results results
}

// Main runs the harddisk subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	b := &benchmark{harness: h,
		binaries: map[system]*string{current: new(""), before: new(""), garage: new(""), minIO: new("")}}
	var names []string
	for _, s := range scenarios {
		names = append(names, s.name)
	}
	b.declareFlags()
	only := h.Flags.String("only", strings.Join(names, ","), "comma-separated `scenarios`")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	selected := strings.Split(*only, ",")
	for _, name := range selected {
		if !slices.Contains(names, name) {
			return fmt.Errorf("-only: unknown scenario %q, want one of %v", name, names)
		}
	}
	if min(b.objects, b.clients, b.slowdown, b.laggard) < 1 || b.phaseTime <= 0 || b.coldTime <= 0 {
		return errors.New("-objects, -clients, -slowdown, -replica-slowdown, -time and -cold-time must be positive")
	}
	if os.Geteuid() != 0 {
		return errors.New("the emulated disk needs root")
	}

	var failed error
	for _, s := range scenarios {
		for _, sys := range s.systems {
			if slices.Contains(selected, s.name) && *b.binaries[sys] != "" && ctx.Err() == nil {
				failed = errors.Join(failed, (&trial{benchmark: b, scenario: s, system: sys}).run(ctx))
			}
		}
	}
	if ctx.Err() != nil {
		return errors.Join(failed, ctx.Err())
	}
	page, missed := b.formatReport()
	return errors.Join(failed, missed, h.WriteReport("harddisk.md", page))
}

func (b *benchmark) declareFlags() {
	h, f := b.harness, b.harness.Flags
	h.GranaryFlag(b.binaries[current])
	h.ProgramFlag(b.binaries[before], "before", "", "`path` of an earlier granary binary to compare with")
	h.ProgramFlag(b.binaries[garage], "garage", "", "`path` of a Garage 2 binary to compare with")
	h.ProgramFlag(b.binaries[minIO], "minio", "", "`path` of a MinIO binary to compare with")
	h.ResultsFlag()
	f.StringVar(&b.stores, "stores", "", "`directory` that keeps the filled images of the scenario cold")
	f.IntVar(&b.objects, "objects", 200_000, "objects in the store of the scenario cold")
	f.IntVar(&b.clients, "clients", 64, "concurrent requests in cold and replica")
	f.IntVar(&b.slowdown, "slowdown", 1, "`factor` for all delays of the disk, except in replica")
	f.IntVar(&b.laggard, "replica-slowdown", 20, "`factor` for the delays of the slow replica's disk")
	f.DurationVar(&b.coldTime, "cold-time", 3*time.Minute, "duration of the PUTs in cold")
	f.DurationVar(&b.phaseTime, "time", 20*time.Second, "duration of each kind of request in the other scenarios")
}

// DeviceCommand is the name of the subcommand that runs DeviceMain. Main starts it as a child process.
const DeviceCommand = "harddisk-fuse"

// DeviceMain serves an image with the delays of a hard disk, until its directory is unmounted.
func DeviceMain(_ context.Context, h *harness.Harness) error {
	image := h.Flags.String("image", "", "`path` of the image")
	dir := h.Flags.String("dir", "", "`directory` to mount on")
	slowdown := h.Flags.Int("slowdown", 1, "`factor` for all delays")
	if err := h.ParseFlags(); err != nil {
		return err
	}
	if *image == "" || *dir == "" || *slowdown < 1 {
		return errors.New("-image and -dir are required, and -slowdown must be positive")
	}
	return diskmodel.Serve(*image, *dir, *slowdown)
}
