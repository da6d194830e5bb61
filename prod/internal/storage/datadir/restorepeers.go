package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/node"
)

// ErrSnapshotPredatesPeers means that a snapshot would make a member of a replicated cluster run as a single node.
var ErrSnapshotPredatesPeers = errors.New("the snapshot was taken before the other nodes joined")

// readMemberships returns what the present store and the snapshots know about the cluster, as far as they are readable.
func (in *Inspection) readMemberships() (known []membership.StoreMembership) {
	paths := []string{in.filePath(metadataName)}
	snapshots, _ := ListRestorableSnapshots(in.opts.Config.Data)
	for _, s := range snapshots {
		paths = append(paths, s.path(in.path))
	}
	for _, path := range paths {
		if summary := in.peekAtStore(path); in.isOwnStore(summary) {
			known = append(known, summary.StoreMembership)
		}
	}
	return known
}

// hadReplicas reports whether the cluster of a store kept its data on several nodes when this node last ran.
func (in *Inspection) hadReplicas(s *node.StoreSummary) bool {
	return in.lastRun.hasReplicas && bytes.Equal(in.lastRun.cluster, s.Cluster)
}

// wouldForgetPeers reports whether other nodes have the data, but nothing is left that could name them to a restored
// store. The node would then reject them, and serve its snapshot as a cluster of its own.
func (in *Inspection) wouldForgetPeers(restored *node.StoreSummary) bool {
	if restored.HasPeers || !in.hadReplicas(restored) {
		return false
	}
	return !slices.ContainsFunc(in.readMemberships(), func(m membership.StoreMembership) bool {
		return m.HasPeers && bytes.Equal(m.Cluster, restored.Cluster)
	})
}

// redundancy describes the other nodes of a stopped node's cluster.
type redundancy struct {
	isSizeKnown bool // if false, no record of the cluster has survived
	hasPeers    bool
	hasReplicas bool // other nodes have received all of this node's data
}

func (r redundancy) isSingleNode() bool { return r.isSizeKnown && !r.hasPeers }

// findRedundancy uses the most recent record that has survived: that of the last run, the present store, or a snapshot.
// Either argument may be nil.
func (in *Inspection) findRedundancy(store, snapshot *node.StoreSummary) redundancy {
	if run := in.lastRun; run.isInCluster() {
		return redundancy{isSizeKnown: true, hasPeers: run.hasPeers, hasReplicas: run.hasReplicas && !run.isOnlySource}
	}
	if s := cmp.Or(store, snapshot); s != nil {
		return redundancy{isSizeKnown: true, hasPeers: s.HasPeers, hasReplicas: s.HasReplicas && !s.IsOnlySource}
	}
	return redundancy{}
}
