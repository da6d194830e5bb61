package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"granary/bench/cluster"
	"granary/bench/report"
)

// Scenario is a workload that runs once on each of its systems. T is the state of such a trial.
type Scenario[T any] struct {
	Name        string
	Description string   // Markdown for the report
	Flags       []string // the flags that affect the results
	Systems     []report.System
	Measure     func(T, context.Context) error
	Targets     []report.Target
}

// Comparison runs scenarios on several systems. A trial replaces only the saved results of its own scenario and
// system, so a report can be built from several runs.
type Comparison[T any] struct {
	*cluster.Selection
	Results *report.Results

	harness   *Harness
	scenarios []Scenario[T]
	dataFile  string
}

// SetupComparison declares the flags for the systems, the scenarios and the results, calls h.Setup, and loads the
// named file from the results directory.
func SetupComparison[T any](ctx context.Context, h *Harness, systems []report.System, scenarios []Scenario[T],
	dataFile string) (c *Comparison[T], err error) {
	var names []string
	for _, s := range scenarios {
		names = append(names, s.Name)
	}
	c = &Comparison[T]{Selection: cluster.SelectionFlags(h.Flags, systems, names), harness: h, scenarios: scenarios}
	h.ResultsFlag()
	if err := h.Setup(ctx); err != nil {
		return nil, err
	}
	c.dataFile = filepath.Join(cmp.Or(h.ResultsDir, h.Dir), dataFile)
	c.Results, err = report.Load(c.dataFile)
	return c, err
}

// RunTrial calls run with options for a cluster in a new directory. It saves the results even if run fails, so that
// an interrupted benchmark keeps what it has measured.
func (c *Comparison[T]) RunTrial(s Scenario[T], system report.System,
	run func(report.Trial, cluster.Options) error) error {
	dir, err := os.MkdirTemp(c.harness.Dir, s.Name)
	if err != nil {
		return err
	}
	t := report.Trial{Results: c.Results, Scenario: s.Name, System: system}
	command := fmt.Sprintf("bench %s -only %s", c.harness.Flags.Name(), s.Name)
	for _, name := range s.Flags {
		command += fmt.Sprintf(" -%s=%s", name, c.harness.Flags.Lookup(name).Value)
	}
	t.DiscardEarlier()
	t.Notef("%s", c.harness.MachineInfo)
	t.Notef("`%s`", command)

	// The empty GOGC leaves garbage collection at the node's own default.
	err = run(t, cluster.Options{Binary: *c.Binaries[system], Folder: dir, LogFolder: dir, Env: []string{"GOGC="}})
	if err != nil {
		t.Notef("the trial did not finish")
		t.Logf("failed: %v", err)
		err = fmt.Errorf("%s, %s: %w", s.Name, system, err)
	}
	return errors.Join(err, c.Results.Save(c.dataFile), c.harness.RemoveUnlessKept(dir))
}

// CheckTargets returns an error for each target that a selected scenario has missed.
func (c *Comparison[T]) CheckTargets() (missed error) {
	for _, s := range c.scenarios {
		if slices.Contains(c.Scenarios, s.Name) {
			missed = errors.Join(missed, c.Results.CheckTargets(s.Name, s.Targets))
		}
	}
	return missed
}
