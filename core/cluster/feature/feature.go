// Package feature lets any layer ask whether the cluster's feature level enables a behavior, without depending on
// package membership, which keeps that level.
//
// A feature is declared in the lowest package that checks it. Those that several of the lowest packages share are
// declared here. See "Add a feature level" in CONTRIBUTING.md.
//
// This package is part of granary's public API.
package feature

import "errors"

// Feature names one behavior that must wait until no member runs an older program. Its value is the feature level
// that enables it.
type Feature uint16

const (
	// FullNodes lets migrations end without waiting for the nodes that have run out of space. In return, a former
	// replica keeps each block until the current replicas have it.
	FullNodes Feature = 4
	// JobSchedule saves the times of periodic passes, the state of countdowns, and the progress of an interrupted
	// scrub across restarts.
	JobSchedule Feature = 5
	// ReadErrors lets nodes store their counts of read errors, and report them to each other.
	ReadErrors Feature = 6
)

// Gates decides which features are enabled, and returns the reason for one that is not. A node passes the same value,
// membership.Cluster.RequireFeature, to all of its components. The nil value enables no feature.
//
// The function must not block or take a lock, because it is called inside transactions.
type Gates func(Feature) error

var errDisabled = errors.New("the feature is not enabled")

// Require returns an error unless a feature is enabled. In a node, that error is membership.ErrUpgradeUnfinished.
func (g Gates) Require(f Feature) error {
	if g == nil {
		return errDisabled
	}
	return g(f)
}

// Has reports whether a feature is enabled.
func (g Gates) Has(f Feature) bool { return g.Require(f) == nil }

// All is the Gates that enables every feature, for code that runs outside a cluster.
func All(Feature) error { return nil }

// Select returns Gates that enable the features for which isEnabled returns true.
func Select(isEnabled func(Feature) bool) Gates {
	return func(f Feature) error {
		if !isEnabled(f) {
			return errDisabled
		}
		return nil
	}
}
