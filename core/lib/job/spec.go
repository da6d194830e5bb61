package job

import (
	"cmp"
	"slices"

	"granary/core/rt"
)

// Spec describes a kind of job.
type Spec struct {
	// Name identifies the job in commands, settings and metrics. A released name never changes.
	Name string
	// Unit is a plural noun for the items that the job counts.
	Unit string
	// CanThrottle is set if the job passes the bytes that it processes to [Job.Rest]. Any other job would ignore a
	// speed limit, and therefore refuses one.
	CanThrottle bool
	// Speed is the default speed limit in bytes per second; 0 means unlimited. It requires CanThrottle.
	Speed int64
}

// declared is sorted by name. It changes only while packages are initialized.
var declared []Spec

// Declare adds a job of a node to the list that [Declared] returns, and returns spec. It must be called only to
// initialize a package-level variable. It panics if the name is taken.
func Declare(spec Spec) Spec {
	at, isTaken := slices.BinarySearchFunc(declared, spec, func(a, b Spec) int { return cmp.Compare(a.Name, b.Name) })
	if isTaken {
		rt.Break("the job %q is declared twice", spec.Name)
	}
	declared = slices.Insert(declared, at, spec)
	return spec
}

// Declared returns the jobs that the packages of this program declare, sorted by name. Unlike a [Registry], it is
// available before a node exists, for example to validate a configuration.
func Declared() []Spec { return slices.Clone(declared) }

// ListThrottleable returns the sorted names of the declared jobs that accept a speed limit.
func ListThrottleable() (names []string) {
	for _, spec := range declared {
		if spec.CanThrottle {
			names = append(names, spec.Name)
		}
	}
	return names
}
