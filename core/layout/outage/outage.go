// Package outage says which requests stop when nodes are lost.
//
// A Cluster has the quorums that its requests need: as things are now (core/cluster/migration makes it), or in a
// planned layout (Of). Without says what stops without some nodes. Survey says what the loss of any single
// site or node would stop. All of it is pure.
package outage

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Quorum is met while the nodes that count include a write quorum of Set.
type Quorum struct {
	Set    layout.Set // of a read quorum, layout.Set.Reading
	Counts func(rt.NodeID) bool
}

func (q Quorum) met(lost func(rt.NodeID) bool) bool {
	return q.Set.Writes(func(id rt.NodeID) bool { return q.Counts(id) && !lost(id) })
}

// Needs are the quorums of some data. A write needs all of its quorums.
type Needs struct {
	Read  Quorum
	Write []Quorum
	// Whole are the replicas that have all blocks, if others lack some. Reads need one of them, too.
	Whole []rt.NodeID
	// Partial are the replicas if none is whole. Each may have the only copy of a block, so reads need all.
	Partial []rt.NodeID
}

func (n Needs) writable(lost func(rt.NodeID) bool) bool {
	return !slices.ContainsFunc(n.Write, func(q Quorum) bool { return !q.met(lost) })
}

// Cluster is what the requests of a cluster need.
type Cluster struct {
	// Global has the quorums of buckets, access keys and layouts. Every request needs its read quorum.
	Global Needs
	Parts  []Needs // of the partitions
	// Zones has the zones of all storage nodes.
	Zones map[rt.NodeID]layout.ZoneName
}

// Effect is what stops.
type Effect struct {
	Reads, Writes int  // number of partitions
	Changes       bool // of buckets, access keys and layouts
}

// Nothing reports whether all requests go on.
func (e Effect) Nothing() bool { return e == Effect{} }

func (e Effect) plus(o Effect) Effect {
	return Effect{e.Reads + o.Reads, e.Writes + o.Writes, e.Changes || o.Changes}
}

// Of returns what the requests of a version need once every node is up and has its data.
func Of(v *layout.Version) Cluster {
	all := func(rt.NodeID) bool { return true }
	needs := func(s layout.Set) Needs {
		return Needs{Read: Quorum{s.Reading(), all}, Write: []Quorum{{s, all}}}
	}
	c := Cluster{Global: needs(v.Voters()), Zones: Zones(v)}
	for p := range layout.Partition(v.Params.Partitions) {
		first, _ := p.Range(v.Params.Partitions)
		c.Parts = append(c.Parts, needs(v.Set(first)))
	}
	return c
}

// Zones returns the zones of the storage nodes of some versions. For a node that moves, the last one counts.
func Zones(versions ...*layout.Version) map[rt.NodeID]layout.ZoneName {
	zones := map[rt.NodeID]layout.ZoneName{}
	for _, v := range versions {
		for _, r := range v.Roles {
			if r.Stores() {
				zones[r.Node] = r.Zone
			}
		}
	}
	return zones
}

// Without returns what stops, or has stopped already, without the lost nodes.
//
// Cost: O(P·n + N) for P partitions of n replicas and N nodes.
func (c Cluster) Without(lost func(rt.NodeID) bool) Effect {
	all, changes := c.global(lost)
	if all {
		return c.everything()
	}
	e := Effect{Changes: changes}
	for _, p := range c.Parts {
		e = e.plus(p.effect(lost))
	}
	return e
}

// global reports whether all requests stop for want of the global tables, and whether their changes do.
func (c Cluster) global(lost func(rt.NodeID) bool) (all, changes bool) {
	return !c.Global.Read.met(lost), !c.Global.writable(lost)
}

func (c Cluster) everything() Effect { return Effect{len(c.Parts), len(c.Parts), true} }

// effect is that on one partition.
func (n Needs) effect(lost func(rt.NodeID) bool) (e Effect) {
	if !n.Read.met(lost) || len(n.Whole) > 0 && layout.Count(n.Whole, lost) == len(n.Whole) ||
		slices.ContainsFunc(n.Partial, lost) {
		e.Reads = 1
	}
	if !n.writable(lost) {
		e.Writes = 1
	}
	return e
}

// Stopped returns what has stopped in the partition of a hash prefix.
func (c Cluster) Stopped(x layout.Prefix) Effect {
	if all, _ := c.global(nobody); all || len(c.Parts) == 0 {
		return Effect{1, 1, true}
	}
	return c.Parts[layout.PartitionOf(x, len(c.Parts))].effect(nobody)
}

func nobody(rt.NodeID) bool { return false }
