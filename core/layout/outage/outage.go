// Package outage determines which requests fail when nodes or zones are lost.
//
// A [ClusterQuorums] describes the quorums that requests depend on, either for the running cluster (built by
// core/cluster/migration) or for a planned layout ([ForLayout]). [ClusterQuorums.FailuresWithout] evaluates
// the loss of a
// given set of nodes, and [ClusterQuorums.FaultTolerance] evaluates the loss of each single zone and node.
// All functions are
// pure.
//
// This package is part of granary's public API.
package outage

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// QuorumRequirement is a quorum requirement. It is met while the eligible nodes include a write quorum of Set.
type QuorumRequirement struct {
	Set      layout.QuorumSet // for a read quorum, the result of ForReads
	Eligible func(rt.NodeID) bool
}

func (q QuorumRequirement) isMet(lost func(rt.NodeID) bool) bool {
	return q.Set.HasWriteQuorum(func(id rt.NodeID) bool { return q.Eligible(id) && !lost(id) })
}

// PartitionQuorums lists the quorums and replicas needed to read and write a partition or the global tables. A
// write needs every quorum in Write.
type PartitionQuorums struct {
	Read  QuorumRequirement
	Write []QuorumRequirement
	// Complete lists the replicas that have all blocks, if other replicas are missing some. Reads also need
	// one of these replicas, or k of them if Read.Set has an erasure code.
	Complete []rt.NodeID
	// Partial lists the replicas that may each hold the only copy of a block or of a needed fragment, so that
	// none of them may be lost. It can include replicas that are not eligible at the moment.
	Partial []rt.NodeID
}

func (pq PartitionQuorums) isWritable(lost func(rt.NodeID) bool) bool {
	return !slices.ContainsFunc(pq.Write, func(q QuorumRequirement) bool { return !q.isMet(lost) })
}

// ClusterQuorums describes the quorums that a cluster's requests depend on.
type ClusterQuorums struct {
	// Global holds the quorums for buckets, access keys and layouts. Every request needs its read quorum.
	Global     PartitionQuorums
	Partitions []PartitionQuorums // indexed by partition
	// Zones maps each storage node, and each node that Links mentions, to its zone.
	Zones map[rt.NodeID]layout.ZoneName
	// Links lists the pairs of nodes that depend on relays or are disconnected. Set it with WithLinks.
	Links []IndirectLink
}

// FailedRequests describes the requests that fail during an outage.
type FailedRequests struct {
	Reads   int  `cbor:"1,keyasint,omitempty"` // number of partitions that cannot be read
	Writes  int  `cbor:"2,keyasint,omitempty"` // number of partitions that cannot be written
	Changes bool `cbor:"3,keyasint,omitempty"` // whether changes to buckets, access keys and layouts fail
}

// IsZero reports whether no requests are affected.
func (r FailedRequests) IsZero() bool { return r == FailedRequests{} }

func (r FailedRequests) plus(o FailedRequests) FailedRequests {
	return FailedRequests{r.Reads + o.Reads, r.Writes + o.Writes, r.Changes || o.Changes}
}

// ForLayout returns the quorum requirements of a layout version, assuming that every node is up and in sync.
func ForLayout(v *layout.Version) ClusterQuorums {
	all := func(rt.NodeID) bool { return true }
	needs := func(s layout.QuorumSet) PartitionQuorums {
		return PartitionQuorums{Read: QuorumRequirement{s.ForReads(), all}, Write: []QuorumRequirement{{s, all}}}
	}
	c := ClusterQuorums{Global: needs(v.Voters()), Zones: NodeZones(v)}
	for p := range layout.Partition(v.Params.Partitions) {
		first, _ := p.Range(v.Params.Partitions)
		c.Partitions = append(c.Partitions, needs(v.QuorumSet(first)))
	}
	return c
}

// NodeZones maps the storage nodes of the given versions to their zones. If a node changes zone, the last version
// wins.
func NodeZones(versions ...*layout.Version) map[rt.NodeID]layout.ZoneName {
	zones := map[rt.NodeID]layout.ZoneName{}
	for _, v := range versions {
		for _, r := range v.Roles {
			if r.IsStorageNode() {
				zones[r.Node] = r.Zone
			}
		}
	}
	return zones
}

// FailuresWithout returns the requests that would fail without the lost nodes, including requests that
// already fail. If the remaining nodes could not all communicate, it considers the worst affected one.
//
// Cost: that of QuorumFailuresWithout, once and for each node that cannot reach all others.
func (c ClusterQuorums) FailuresWithout(lost func(rt.NodeID) bool) FailedRequests {
	return c.QuorumFailuresWithout(lost).worst(c.failuresAtDisconnected(lost, nil))
}

// QuorumFailuresWithout is like FailuresWithout, but assumes that the remaining nodes are all connected.
//
// Cost: O(P·n + N) for P partitions of n replicas and N nodes.
func (c ClusterQuorums) QuorumFailuresWithout(lost func(rt.NodeID) bool) FailedRequests {
	all, changes := c.globalOutage(lost)
	if all {
		return c.totalOutage()
	}
	e := FailedRequests{Changes: changes}
	for _, p := range c.Partitions {
		e = e.plus(p.failuresWithout(lost))
	}
	return e
}

// globalOutage reports whether the global tables lose their read quorum, which fails all requests, and
// whether they lose their write quorum, which fails changes to them.
func (c ClusterQuorums) globalOutage(lost func(rt.NodeID) bool) (all, changes bool) {
	return !c.Global.Read.isMet(lost), !c.Global.isWritable(lost)
}

func (c ClusterQuorums) totalOutage() FailedRequests {
	return FailedRequests{len(c.Partitions), len(c.Partitions), true}
}

// failuresWithout returns the effect of losing nodes on a single partition.
func (pq PartitionQuorums) failuresWithout(lost func(rt.NodeID) bool) (e FailedRequests) {
	if !pq.Read.isMet(lost) || (len(pq.Complete) > 0 && layout.CountNodes(pq.Complete, lost) == len(pq.Complete)) ||
		slices.ContainsFunc(pq.Partial, lost) || !pq.hasEnoughFragments(lost) {
		e.Reads = 1
	}
	if !pq.isWritable(lost) {
		e.Writes = 1
	}
	return e
}

// hasEnoughFragments reports whether erasure-coded blocks can be decoded without the lost nodes. That takes k
// replicas that have all blocks. If there are fewer such replicas already, any replica may hold a needed fragment.
func (pq PartitionQuorums) hasEnoughFragments(lost func(rt.NodeID) bool) bool {
	set := pq.Read.Set
	if !set.Code.Enabled() {
		return true
	}
	serves := func(id rt.NodeID) bool { return pq.Read.Eligible(id) && !lost(id) }
	serving := layout.CountNodes(set.Nodes, serves)
	switch {
	case serving < set.Code.Data:
		return false
	case len(pq.Complete) == 0:
		return true
	}
	return layout.CountNodes(pq.Complete, serves) >= set.Code.Data ||
		serving == layout.CountNodes(set.Nodes, pq.Read.Eligible)
}

// CurrentFailuresAt returns the requests that currently fail in the partition that contains prefix x.
func (c ClusterQuorums) CurrentFailuresAt(x layout.Prefix) FailedRequests {
	if all, _ := c.globalOutage(noneLost); all || len(c.Partitions) == 0 {
		return FailedRequests{1, 1, true}
	}
	return c.Partitions[layout.PartitionOf(x, len(c.Partitions))].failuresWithout(noneLost)
}

func noneLost(rt.NodeID) bool { return false }
