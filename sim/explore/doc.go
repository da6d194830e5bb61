// Package explore searches deterministic simulations for failures, and makes them understandable. It runs many
// seeds in parallel ([RunSeeds]), minimizes a failing plan ([Shrink]), and writes its report with a space-time
// diagram ([Report], [Recorder]).
//
// The package does not know what is simulated. Package campaign uses it for granary, and package testbed for
// other stores. It is part of the testbed's API, for simulations with their own type of plan.
//
// This package is part of granary's public API.
package explore
