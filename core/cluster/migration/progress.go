package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Progress summarizes a running migration, as known to this node.
type Progress struct {
	From, To uint64
	// Partitions is the number of partitions plus one for the global tables. Of these, Readable are read from the
	// new replica set, and Retired no longer use the old one.
	Partitions, Readable, Retired int
	// Syncing lists the nodes that are not in sync with the new layout, Transferring the nodes that have not
	// transferred their Paxos registers, and Fencing the nodes that have not read-fenced the old layout. All
	// are sorted by ID. An unreachable node that is leaving the layout is omitted if the others can do without it.
	Syncing, Transferring, Fencing []rt.NodeID
}

// Progress returns the progress of the running migration, or nil if there is none.
func (s *RoutingState) Progress(reachable func(rt.NodeID) bool) *Progress {
	if !s.Migrating() {
		return nil
	}
	j := s.NewestNumber()
	p := &Progress{From: s.Before.Number, To: j, Partitions: len(s.Partitions) + 1}
	for v := range s.allViews() {
		if v.ReadSet().Version == j {
			p.Readable++
		}
		if len(v.Live) == 1 {
			p.Retired++
		}
	}

	lacking := func(v *layout.Version, done func(NodeProgress) bool) []rt.NodeID {
		return slices.DeleteFunc(v.StorageNodes(),
			s.progressMatches(func(n NodeProgress) bool { return n.Lost || done(n) }))
	}

	p.Syncing = s.UnsyncedNodes()
	p.Transferring = lacking(s.Before, func(n NodeProgress) bool { return n.RegistersTransferred >= j })
	p.Fencing = lacking(s.Before, func(n NodeProgress) bool { return n.ReadFenced >= j })
	if s.canRetireWith(reachable) {
		isGone := func(id rt.NodeID) bool { return !reachable(id) && !s.Layout.IsStorageNode(id) }
		p.Transferring, p.Fencing = slices.DeleteFunc(p.Transferring, isGone), slices.DeleteFunc(p.Fencing, isGone)
	}
	return p
}

// canRetireWith reports whether the reachable nodes include a write quorum of every live set of the previous version,
// which is enough to transfer its registers and to retire it.
func (s *RoutingState) canRetireWith(reachable func(rt.NodeID) bool) bool {
	available := map[rt.NodeID]bool{}
	for _, id := range s.outgoing {
		available[id] = reachable(id) && !s.Node(id).Lost
	}
	isAvailable := func(id rt.NodeID) bool { return available[id] }
	lacksQuorum := func(v View) bool { return len(v.Live) > 1 && !v.Live[0].HasWriteQuorum(isAvailable) }
	return !s.hasView(lacksQuorum)
}

// FirstInSyncReplica returns the first replica of a partition that is reachable and holds all acknowledged
// data. The order of the replicas is rotated by prefix to spread load. ok is false if there is no such
// replica.
func (s *RoutingState) FirstInSyncReplica(prefix layout.Prefix, reachable func(rt.NodeID) bool) (first rt.NodeID,
	ok bool) {
	if len(s.Partitions) == 0 {
		return first, false
	}
	v := s.Partitions[layout.PartitionOf(prefix, len(s.Partitions))]
	set := v.ReadSet()
	for i := range set.Nodes {
		id := set.Nodes[(i+int(prefix))%len(set.Nodes)]
		if !set.StandIns && s.Node(id).holdsData(set.Version, v.Step) && reachable(id) {
			return id, true
		}
	}
	return first, false
}

// IsInSyncReplica reports whether a node belongs to the replica set that serves a partition's reads, or to a newer one,
// and holds all data that the set has acknowledged. An older set does not count although it is live: other nodes may
// know that it is retired, and have collected tombstones without it.
func (s *RoutingState) IsInSyncReplica(id rt.NodeID, prefix layout.Prefix) bool {
	if len(s.Partitions) == 0 {
		return false
	}
	v := s.Partitions[layout.PartitionOf(prefix, len(s.Partitions))]
	return slices.ContainsFunc(v.Live[v.Read:], func(set layout.QuorumSet) bool {
		return slices.Contains(set.Nodes, id) && s.Node(id).holdsData(set.Version, v.Step)
	})
}

// ReplicaHistogram returns a histogram of replica availability: entry i is the number of partitions with i replicas
// that are reachable and hold all acknowledged data.
func (s *RoutingState) ReplicaHistogram(reachable func(rt.NodeID) bool) (counts []int) {
	for _, v := range s.Partitions {
		set := v.ReadSet()
		n := layout.CountNodes(set.Nodes, func(id rt.NodeID) bool {
			return !set.StandIns && s.Node(id).holdsData(set.Version, v.Step) && reachable(id)
		})
		for len(counts) <= n {
			counts = append(counts, 0)
		}
		counts[n]++
	}
	return counts
}
