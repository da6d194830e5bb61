package cluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"granary/bench/report"
)

// StartSystem starts one or three nodes of a system, with an access key.
func StartSystem(ctx context.Context, system report.System, o Options, nodes int) (*Cluster, error) {
	if system == report.MinIOWithTLS {
		system = report.MinIO
		o.MinIOTLS = true
	}
	switch {
	case system == report.Garage:
		g, err := StartGarage(ctx, o, nodes)
		if err != nil {
			return nil, err
		}
		return &g.Cluster, nil
	case system == report.MinIO && nodes == 1:
		return StartMinIO(ctx, o)
	case system == report.MinIO:
		return StartMinIOCluster(ctx, o)
	case nodes > 1:
		return StartThreeNodes(ctx, o)
	}
	c, err := StartFirstNode(ctx, o, 1)
	if err != nil {
		return nil, err
	}
	if err := c.CreateDefaultKey(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// ProgramFlag declares a flag that names an executable, either by its path or by a name in $PATH. A non-empty value
// is made absolute, because child processes may run in other directories. A missing file is not an error, because a
// run may not need every program that has a default path.
func ProgramFlag(flags *flag.FlagSet, path *string, name, value, usage string) {
	set := func(value string) (err error) {
		if _, err := os.Stat(value); err != nil {
			if found, err := exec.LookPath(value); err == nil {
				value = found
			}
		}
		*path = value
		if value != "" {
			*path, err = filepath.Abs(value)
		}
		return err
	}
	_ = set(value) // without a working directory, the run fails anyway
	flags.Func(name, usage, set)
	flags.Lookup(name).DefValue = value
}

// Selection holds the scenarios and systems that the command line has chosen.
type Selection struct {
	Scenarios []string
	Binaries  map[report.System]*string // the path is empty unless the system is chosen
}

// SelectionFlags declares -granary, a flag for the binary of each other system, and -only if there are scenarios.
func SelectionFlags(flags *flag.FlagSet, systems []report.System, scenarios []string) *Selection {
	s := &Selection{Scenarios: scenarios, Binaries: map[report.System]*string{}}
	for _, system := range systems {
		value, usage := "", fmt.Sprintf("`path` of a %s binary to compare with", system)
		switch system {
		case report.Current:
			value, usage = "bin/granary", "`path` of the granary binary"
		case report.Before:
			usage = "`path` of an earlier granary binary to compare with"
		}
		s.Binaries[system] = new("")
		ProgramFlag(flags, s.Binaries[system], strings.ToLower(string(system)), value, usage)
	}
	if scenarios == nil {
		return s
	}
	flags.Func("only", "comma-separated `scenarios`, of "+strings.Join(scenarios, ", "), func(list string) error {
		s.Scenarios = strings.Split(list, ",")
		if slices.ContainsFunc(s.Scenarios, func(name string) bool { return !slices.Contains(scenarios, name) }) {
			return fmt.Errorf("want some of %v", scenarios)
		}
		return nil
	})
	return s
}

// Includes reports whether a scenario is to run on a system.
func (s *Selection) Includes(scenario string, system report.System) bool {
	return slices.Contains(s.Scenarios, scenario) && *s.Binaries[system] != ""
}

// WithTempFolder calls f with a new directory for a cluster, and then removes it, unless keep is set.
func WithTempFolder(keep bool, f func(folder string) error) error {
	folder, err := os.MkdirTemp("", "granary-")
	if err != nil {
		return err
	}
	if keep {
		defer fmt.Println("kept:", folder)
		return f(folder)
	}
	return errors.Join(f(folder), os.RemoveAll(folder))
}
