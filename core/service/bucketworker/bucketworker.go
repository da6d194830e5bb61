// Package bucketworker selects the node that runs the background work for a bucket.
//
// A bucket is assigned to the first of its replicas that is reachable and holds all acknowledged data. Every
// node evaluates this from its own view of the cluster, without an election or a lease. While views differ,
// two nodes may work on the same bucket, so the work must be safe to repeat.
//
// This package is not public API, and may change at any time.
package bucketworker

import (
	"errors"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// ErrUnassigned means that no node is eligible to work on a bucket.
var ErrUnassigned = errors.New("no in-sync replica of the bucket is reachable")

// Topology locates replicas. *membership.Cluster implements it.
type Topology interface {
	// FirstInSyncReplica returns the first reachable replica of a partition that holds all acknowledged data.
	FirstInSyncReplica(layout.Prefix) (rt.NodeID, bool)
}

// NodeForBucket returns the node to which a bucket is assigned, or ErrUnassigned.
func NodeForBucket(t Topology, b bucket.BucketID) (rt.NodeID, error) {
	node, ok := t.FirstInSyncReplica(model.HashPrefixOf(b))
	if !ok {
		return node, ErrUnassigned
	}
	return node, nil
}

// IsAssignedHere reports whether a bucket is assigned to the node of env.
func IsAssignedHere(env rt.Env, t Topology, b bucket.BucketID) bool {
	node, err := NodeForBucket(t, b)
	return err == nil && node == env.Self()
}
