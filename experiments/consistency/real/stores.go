package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/bench/report"
)

// store is a system with one setting of its consistency.
type store struct {
	system report.System
	level  string
	// isDefault means that the level is not set, so that the check holds a new bucket to its promises.
	isDefault bool
	// allowed lists the violations that granary's documentation permits at this level.
	allowed []column
	// isControl marks a store that reads a single replica. Unless it shows stale reads, the checks prove nothing.
	isControl bool
}

var stores = []store{
	{system: report.Current, level: "read-after-write", allowed: []column{nonlinear}},
	{system: report.Current, level: "monotonic", isDefault: true},
	{system: report.Current, level: "eventual", allowed: []column{stale, nonlinear, nonlinearCAS}, isControl: true},
	{system: report.Garage, level: "consistent"},
	{system: report.Garage, level: "degraded", isControl: true},
	{system: report.MinIO},
}

// String returns the store's name in the table.
func (s store) String() string { return strings.TrimSpace(string(s.system) + " " + s.level) }

// hasDefiniteRefusals reports whether status 412 is known to mean that a write had no effect.
func (s store) hasDefiniteRefusals() bool { return s.system == report.Current }

// checkPromises returns an error if granary has broken a promise, or if a control has no stale read in the scenario
// that is designed to cause them. The violations of other stores are results, not errors.
func checkPromises(results []result) error {
	var errs []error
	for _, r := range results {
		if r.store.isControl && r.scenario == slowLinks && r.count(stale) == 0 {
			errs = append(errs, fmt.Errorf("the control %s has no stale reads in %s, so the run proves nothing",
				r.store, r.scenario))
		}
		for _, c := range columns {
			isForbidden := r.store.system == report.Current && c != undecided && !slices.Contains(r.store.allowed, c)
			if isForbidden && r.count(c) > 0 {
				errs = append(errs, fmt.Errorf("%s broke a promise in %s: %d %s", r.store, r.scenario, r.count(c), c))
			}
		}
	}
	return errors.Join(errs...)
}
