package health

import (
	"slices"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block/transfer"
)

// singleFailureReplicasMax is the largest number of replicas whose write quorum tolerates only one failure.
const singleFailureReplicasMax = 4

// classifyReplicas divides a partition's reachable, in-sync replicas into complete ones and partial ones,
// which are missing blocks. lists select the partitions that count as incomplete from a node's report. A node
// that failed to report counts as partial, and so do the nodes of an emergency set, which serve without being in sync.
func (s ClusterSurvey) classifyReplicas(p int, lists ...func(nodeReport) []layout.Prefix) (complete,
	partial []rt.NodeID) {
	partitions := s.cluster.Needs.Partitions
	first, _ := layout.Partition(p).Range(len(partitions))
	for _, id := range partitions[p].Read.Set.Nodes {
		if !partitions[p].Read.Eligible(id) {
			continue
		}
		lacks := slices.ContainsFunc(lists, func(list func(nodeReport) []layout.Prefix) bool {
			_, found := slices.BinarySearch(list(s.reports[id]), first)
			return found
		})
		if lacks || s.lacksRows[id] || partitions[p].Read.Set.Emergency || s.reports[id].failed {
			partial = append(partial, id)
		} else {
			complete = append(complete, id)
		}
	}
	return complete, partial
}

// Status returns the cluster status, with each partition's read requirements adjusted for replicas that are
// missing blocks, and with every node's view of its connections. A block that no replica has does not prevent
// any node from stopping.
//
// An acknowledged block that is in transit was stored by a write quorum, so any quorum that survives has a copy,
// unless a replica has lost blocks. Only then does a replica that waits for such a block count as partial. Fragments
// are only known to survive one failure, so it also does with a code whose quorums tolerate more.
func (s ClusterSurvey) Status() membership.Status {
	c := s.withConnections(s.cluster)
	c.Nodes = slices.Clone(c.Nodes)
	s.markSharedKeys(c.Nodes)
	for i, n := range c.Nodes {
		c.Nodes[i].Panics = s.reports[n.ID].Panics
		c.Nodes[i].AssertionFailures = s.reports[n.ID].AssertionFailures
	}

	c.Needs.Partitions = slices.Clone(c.Needs.Partitions)
	recoverable := func(r nodeReport) []layout.Prefix { return r.Recoverable }
	inTransit := func(r nodeReport) []layout.Prefix { return r.InTransit }
	for p := range c.Needs.Partitions {
		complete, partial := s.classifyReplicas(p, recoverable)
		code := c.Needs.Partitions[p].Read.Set.Code
		if len(partial) > 0 || len(code.Holders) > singleFailureReplicasMax {
			complete, partial = s.classifyReplicas(p, recoverable, inTransit)
		}
		if len(complete) == 0 {
			c.Needs.Partitions[p].Partial = partial
		} else if len(partial) > 0 {
			c.Needs.Partitions[p].Complete = complete
		}

		// If the serving replicas are not known to have every block, the rest may be on a replica that does not
		// serve. It may only appear offline, as on a congested uplink, and must stay until the blocks are fetched.
		if len(partial) > 0 && len(complete) < max(1, code.Data) {
			needs := &c.Needs.Partitions[p]
			others := slices.DeleteFunc(slices.Clone(needs.Read.Set.Nodes), needs.Read.Eligible)
			needs.Partial = append(needs.Partial, others...)
		}

		// Former replicas keep the blocks that did not fit. Those count even if the latest survey has not found them.
		complete, partial = s.classifyReplicas(p, func(r nodeReport) []layout.Prefix { return r.Missing })
		if len(partial) > 0 && len(complete) < max(1, code.Data) {
			needs := &c.Needs.Partitions[p]
			needs.Partial = append(needs.Partial, s.possibleFormerReplicas(needs.Read.Set)...)
		}
	}
	return c
}

// possibleFormerReplicas returns the connected nodes outside a replica set that may be keeping blocks for it.
func (s ClusterSurvey) possibleFormerReplicas(set layout.QuorumSet) (nodes []rt.NodeID) {
	for _, n := range s.cluster.Nodes {
		r := s.reports[n.ID]
		hasSurplus := r.failed || r.Unreferenced > 0 || (n.Connected && s.mayKeepBlocks(n))
		if hasSurplus && !n.Lost && !slices.Contains(set.Nodes, n.ID) {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// mayKeepBlocks reports whether a node has no partitions, but may still have blocks.
func (s ClusterSurvey) mayKeepBlocks(n membership.NodeStatus) bool {
	// A count of 0 proves nothing: it omits offline disks, and the files that a replacement store has yet to find.
	return n.Partitions == 0 && !n.Removed && (s.reports[n.ID].Blocks > 0 || s.routing.WasStorageNode(n.ID))
}

// DependsOnFormerReplica reports whether a node that has left the layout may hold blocks that the current replicas
// lack. A migration can end in that state if the new replicas are full.
//
// A node that is online and still has blocks is needed while any replica lacks some. Any other node is needed only
// while less than a write quorum is complete, so that a dead one can be removed while a replica is catching up.
func (s ClusterSurvey) DependsOnFormerReplica(n membership.NodeStatus) bool {
	if !s.mayKeepBlocks(n) || n.Lost {
		return false
	}
	missing := func(r nodeReport) []layout.Prefix { return r.Missing }
	unused := func(r nodeReport) []layout.Prefix { return r.Unused } // a running upload may still commit those
	report := s.reports[n.ID]
	keepsBlocks := report.failed || report.Blocks > 0 || report.Unreferenced > 0
	for p, needs := range s.cluster.Needs.Partitions {
		if _, partial := s.classifyReplicas(p, missing); keepsBlocks && len(partial) > 0 {
			return true
		}
		complete, _ := s.classifyReplicas(p, missing, unused)
		if len(complete) < max(needs.Read.Set.Write, needs.Read.Set.Code.Data) {
			return true
		}
	}
	return false
}

// ReplicaCountHistogram returns a histogram of redundancy: entry i is the number of partitions with i complete
// replicas. The last entry counts the partitions at the layout's full replication factor.
func (s ClusterSurvey) ReplicaCountHistogram() []int {
	wanted := s.cluster.Layout.Params.Replicas
	counts := make([]int, wanted+1)
	for p := range s.cluster.Needs.Partitions {
		nodes, _ := s.classifyReplicas(p, func(r nodeReport) []layout.Prefix { return r.Missing })
		counts[min(wanted, len(nodes))]++
	}
	return counts
}

// DegradedPartitions returns the number of partitions with fewer complete replicas than the layout's
// replication factor.
func (s ClusterSurvey) DegradedPartitions() int {
	return len(s.cluster.Needs.Partitions) - s.ReplicaCountHistogram()[s.cluster.Layout.Params.Replicas]
}

// ForwardBacklog returns the total of the copies that the connected nodes have yet to forward. Its time left is
// that of the node that finishes last.
func (s ClusterSurvey) ForwardBacklog() (total transfer.ForwardBacklog) {
	for _, n := range s.cluster.Nodes {
		b := s.reports[n.ID].Forwarding
		total.Blocks, total.Bytes = total.Blocks+b.Blocks, total.Bytes+b.Bytes
		total.TimeLeft = max(total.TimeLeft, b.TimeLeft)
	}
	return total
}

// HasMissingBlocks reports whether node n reported any missing blocks.
func (s ClusterSurvey) HasMissingBlocks(n membership.NodeStatus) bool {
	return len(s.reports[n.ID].Missing) > 0 && !s.reports[n.ID].Unconfirmed
}

// HasUnconfirmedBlocks reports whether node n is a replica that cannot tell which blocks it has, because a disk is
// offline or has not been searched yet.
func (s ClusterSurvey) HasUnconfirmedBlocks(n membership.NodeStatus) bool {
	wasReplica := s.cluster.Before != nil && s.cluster.Before.IsStorageNode(n.ID)
	return s.reports[n.ID].Unconfirmed && (n.Partitions > 0 || wasReplica)
}

// IsCatchingUp reports whether node n is a replica that is receiving the rows that it missed during an outage.
func (s ClusterSurvey) IsCatchingUp(n membership.NodeStatus) bool {
	return s.lacksRows[n.ID] && n.Connected && n.Partitions > 0 && n.Disks&membership.NoRoomForRows == 0
}

// CorruptBlocks returns the number of corrupt blocks that a node reports.
func (s ClusterSurvey) CorruptBlocks(id rt.NodeID) int64 { return s.reports[id].Corrupt }
