// Package harness runs a subcommand of the bench program. It provides the common flags, signal handling, the
// temporary directory and the output of reports.
//
// A subcommand declares its own flags in [Harness.Flags], calls [Harness.Setup], and then runs until it is
// done or its context is cancelled.
package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
)

// Command is a subcommand of the bench program.
type Command struct {
	Name    string
	Summary string // one line for the help
	Main    func(context.Context, *Harness) error
}

// Run runs the command with the given arguments, and then removes its temporary directory. The first SIGINT
// or SIGTERM cancels the command's context; a second one ends the process without cleaning up.
func (c Command) Run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)

	h := &Harness{Flags: flag.NewFlagSet(c.Name, flag.ExitOnError), args: args}
	h.Flags.Usage = func() {
		fmt.Fprintf(h.Flags.Output(), "bench %s: %s\n\nFlags:\n", c.Name, c.Summary)
		h.Flags.PrintDefaults()
	}
	err := errors.Join(c.Main(ctx, h), cluster.CheckPanics())
	if h.Dir == "" {
		return err
	}
	h.keep = h.keep || (err != nil && h.KeepOnFailure)
	return errors.Join(err, h.RemoveUnlessKept(h.Dir))
}

// Harness is the environment of one run of a subcommand.
type Harness struct {
	// Flags holds the subcommand's flags. Setup or Parse parses them.
	Flags *flag.FlagSet
	// Dir is the temporary directory for data and logs. Setup creates it.
	Dir string
	// MachineInfo describes the hardware, load and commit at the time of Setup.
	MachineInfo string
	// ResultsDir is the value of the flag declared by ResultsFlag. If it is empty, reports are only printed.
	ResultsDir string
	// KeepOnFailure preserves Dir if the subcommand fails.
	KeepOnFailure bool

	args []string
	keep bool
}

// ProgramFlag declares a flag that names an executable; see cluster.ProgramFlag.
func (h *Harness) ProgramFlag(path *string, name, value, usage string) {
	cluster.ProgramFlag(h.Flags, path, name, value, usage)
}

// GranaryFlag declares -granary, the binary under test.
func (h *Harness) GranaryFlag(path *string) {
	h.ProgramFlag(path, "granary", "bin/granary", "`path` of the granary binary")
}

// WANFlag declares -wan, the network emulator.
func (h *Harness) WANFlag(path *string) {
	h.ProgramFlag(path, "wan", "bin/wan", "`path` of the network emulator, built from netsim/cmd/wan")
}

// ResultsFlag declares -out, which sets ResultsDir.
func (h *Harness) ResultsFlag() {
	h.Flags.StringVar(&h.ResultsDir, "out", "bench/results", "`directory` for the results; empty: only print them")
}

// ParseFlags parses the command line, and exits if it is invalid or asks for help. Only subcommands that need no
// temporary directory call it directly; the others call Setup.
func (h *Harness) ParseFlags() error { return h.Flags.Parse(h.args) }

// Setup declares -folder and -keep, parses the command line, creates Dir, and prints MachineInfo.
func (h *Harness) Setup(ctx context.Context) (err error) {
	parent := h.Flags.String("folder", os.TempDir(), "parent `directory` for data and logs, on the disk to measure")
	h.Flags.BoolVar(&h.keep, "keep", false, "keep the data directories and logs")
	if err := h.ParseFlags(); err != nil {
		return err
	}
	if h.Flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", h.Flags.Arg(0))
	}
	if *parent, err = filepath.Abs(*parent); err != nil {
		return err
	}
	if h.Dir, err = os.MkdirTemp(*parent, "granary-"+h.Flags.Name()+"-"); err != nil {
		return err
	}
	if h.MachineInfo, err = report.DescribeMachine(ctx, h.Dir); err == nil {
		fmt.Println(h.MachineInfo)
	}
	return err
}

// RemoveUnlessKept deletes a directory, unless the run keeps its data.
func (h *Harness) RemoveUnlessKept(dir string) error {
	if h.keep {
		fmt.Println("data and logs are kept in", dir)
		return nil
	}
	return os.RemoveAll(dir)
}

// WriteReport prints a Markdown report, and writes it to the named file in ResultsDir if that is set.
func (h *Harness) WriteReport(file, text string) error {
	fmt.Print("\n", text)
	if h.ResultsDir == "" {
		return nil
	}
	if err := os.MkdirAll(h.ResultsDir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(h.ResultsDir, file), []byte(text), 0o644)
}

// Sleep waits for d. If ctx ends first, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
