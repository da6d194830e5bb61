package layout

import (
	"fmt"
	"maps"
	"slices"

	"granary/core/rt"
)

// QuorumSet is the set of nodes responsible for a partition, or for the global tables, in one layout version,
// together with its quorum sizes.
//
// If Zones is nil, a quorum is Write (or Read) nodes. Otherwise quorums are hierarchical: a quorum is Write
// (or Read) zones, each represented by a quorum of its own nodes. Every write quorum intersects every other
// write quorum and every read quorum; core/cluster/paxos/DESIGN.md has the proof.
type QuorumSet struct {
	Version uint64
	Nodes   []rt.NodeID  // sorted
	Write   int          // write quorum W, in nodes, or in zones if Zones is set
	Read    int          // read quorum R, in the same unit
	Zones   []ZoneQuorum // Nodes grouped by zone, sorted by name; nil if quorums count nodes
	Code    ErasureCode  // zero if the version has no erasure code, and for the global tables

	// Reduced is set if WithoutLostNodes has removed nodes.
	Reduced bool
	// Emergency is set if a loss has left too few nodes that are in sync. Every quorum then consists of all Nodes,
	// each of which contributes the data that it has. StandIns is also set if no node of the set that was in sync
	// has survived, in which case Nodes lists all surviving storage nodes.
	Emergency, StandIns bool
}

// ZoneQuorum is the part of a QuorumSet that lies in one zone. The zone counts toward a write quorum when
// Write of its nodes respond, and toward a read quorum when Read of them do.
type ZoneQuorum struct {
	Name  ZoneName
	Nodes []rt.NodeID // sorted
	Write int
	Read  int
}

// zonesMin is the minimum number of zones for hierarchical quorums. With two zones, losing either would leave
// no majority of zones, so quorums count nodes instead.
const zonesMin = 3

// Voters returns a QuorumSet with majority quorums over the given nodes. With three or more zones, a quorum
// is a majority of the zones, each with a majority of its nodes; otherwise it is a majority of the nodes.
// With three or more zones, the voters therefore survive the loss of any one zone, however many nodes it has.
//
// Source: Kumar, "Hierarchical Quorum Consensus" (1991).
func Voters(version uint64, roles []Role) QuorumSet {
	var nodes []rt.NodeID
	zones := map[ZoneName][]rt.NodeID{}
	for _, r := range roles {
		nodes, zones[r.Zone] = append(nodes, r.Node), append(zones[r.Zone], r.Node)
	}

	s := MajorityQuorumSet(version, nodes)
	if len(zones) < zonesMin {
		return s
	}

	s.Write, s.Read = majorityQuorums(len(zones))
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		w, r := majorityQuorums(len(zones[name]))
		s.Zones = append(s.Zones, ZoneQuorum{name, zones[name], w, r})
	}
	return s
}

// MajorityQuorumSet returns a QuorumSet whose quorums are majorities of the nodes, regardless of zones.
func MajorityQuorumSet(version uint64, nodes []rt.NodeID) QuorumSet {
	w, r := majorityQuorums(len(nodes))
	return QuorumSet{Version: version, Nodes: nodes, Write: w, Read: r}
}

// majorityQuorums returns the smallest write quorum of n members such that any two intersect, and the
// smallest read quorum that intersects every write quorum.
func majorityQuorums(n int) (write, read int) { return n/2 + 1, n + 1 - (n/2 + 1) }

// Voters returns the QuorumSet of the version's storage nodes, which makes cluster-wide decisions.
func (v *Version) Voters() QuorumSet {
	gateway := func(r Role) bool { return !r.IsStorageNode() }
	return Voters(v.Number, slices.DeleteFunc(slices.Clone(v.Roles), gateway))
}

// HasWriteQuorum reports whether the nodes that satisfy has include a write quorum.
func (s QuorumSet) HasWriteQuorum(has func(rt.NodeID) bool) bool {
	if s.Zones == nil {
		return CountNodes(s.Nodes, has) >= s.Write
	}
	zonesMet := 0
	for _, z := range s.Zones {
		if CountNodes(z.Nodes, has) >= z.Write {
			zonesMet++
		}
	}
	return zonesMet >= s.Write
}

// HasReadQuorum reports whether the nodes that satisfy has include a read quorum, which intersects every
// write quorum.
func (s QuorumSet) HasReadQuorum(has func(rt.NodeID) bool) bool {
	return s.ForReads().HasWriteQuorum(has)
}

// ForReads returns a copy of s whose write quorums are the read quorums of s, so that code that counts write
// acknowledgements can also count read responses.
func (s QuorumSet) ForReads() QuorumSet {
	s.Write = s.Read
	s.Zones = slices.Clone(s.Zones)
	for i := range s.Zones {
		s.Zones[i].Write = s.Zones[i].Read
	}
	return s
}

// ZonesBelowQuorum describes, for error messages, each zone in which the nodes that satisfy has fall short of
// a write quorum. It returns nil if quorums count nodes instead of zones.
func (s QuorumSet) ZonesBelowQuorum(has func(rt.NodeID) bool) (zones []string) {
	for _, z := range s.Zones {
		if n := CountNodes(z.Nodes, has); n < z.Write {
			zones = append(zones, fmt.Sprintf("zone %s (%d of %d nodes, %d needed)", z.Name, n, len(z.Nodes), z.Write))
		}
	}
	return zones
}

// CountNodes returns the number of nodes that satisfy has.
func CountNodes(nodes []rt.NodeID, has func(rt.NodeID) bool) (n int) {
	for _, id := range nodes {
		if has(id) {
			n++
		}
	}
	return n
}

// WithoutLostNodes returns s with permanently lost nodes removed. A quorum needs as many nodes as before, or all
// remaining nodes if there are fewer. A zone left with less than a read quorum cannot recall its own votes,
// so it loses its vote, unless that is true of every zone. Every quorum of the result intersects every quorum
// of s, provided that the remaining nodes form a read quorum of s. If no node would remain, s is returned
// unchanged. Code is not affected: a lost node keeps its position.
func (s QuorumSet) WithoutLostNodes(lost func(rt.NodeID) bool) QuorumSet {
	remaining := slices.DeleteFunc(slices.Clone(s.Nodes), lost)
	if len(remaining) == 0 || len(remaining) == len(s.Nodes) {
		return s
	}

	s.Reduced = true
	if s.Zones == nil {
		s.Nodes = remaining
		s.Write = min(s.Write, len(remaining))
		s.Read = min(s.Read, len(remaining))
		return s
	}

	var complete, nonEmpty []ZoneQuorum
	for _, z := range s.Zones {
		z.Nodes = slices.DeleteFunc(slices.Clone(z.Nodes), lost)
		n := len(z.Nodes)
		if n >= z.Read {
			complete = append(complete, z)
		}
		z.Write, z.Read = min(z.Write, n), min(z.Read, n)
		if n > 0 {
			nonEmpty = append(nonEmpty, z)
		}
	}

	s.Zones = nonEmpty
	if len(complete) > 0 {
		s.Zones = complete
	}
	s.Nodes = nil
	for i, z := range s.Zones {
		s.Zones[i].Write = min(z.Write, len(z.Nodes))
		s.Nodes = append(s.Nodes, z.Nodes...)
	}

	slices.SortFunc(s.Nodes, rt.NodeID.Compare)
	s.Write, s.Read = min(s.Write, len(s.Zones)), min(s.Read, len(s.Zones))
	return s
}
