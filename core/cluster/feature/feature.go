// Package feature lets any layer ask whether the cluster's feature level enables a behavior, without depending on
// package membership, which keeps that level.
//
// A feature is declared in the lowest package that checks it, or here if several of the lowest packages share it. Only
// a level above membership.LevelMin has features. See "Add a feature level" in CONTRIBUTING.md.
//
// This package is part of granary's public API.
package feature

import "errors"

// Feature names one behavior that must wait until no member runs an older program. Its value is the feature level
// that enables it.
type Feature uint16

// Gates decides which features are enabled, and returns the reason for one that is not. A node passes
// membership.Cluster.RequireFeature, to the components that have features. The nil value enables no feature.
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
