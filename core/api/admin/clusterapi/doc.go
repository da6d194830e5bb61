// Package clusterapi implements the admin operations on the members of a cluster: creating and joining it,
// restarting, connecting and removing nodes, merging replicas, and finishing upgrades.
//
// This package is not public API, and may change at any time.
package clusterapi
