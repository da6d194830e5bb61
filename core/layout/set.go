package layout

import (
	"fmt"
	"slices"

	"granary/core/rt"
)

// Set is the nodes of one version that answer for a partition, or for the global tables, with their quorums.
//
// Without Zones a quorum is a number of nodes: Write or Read of them. With Zones it is a number of zones,
// each with enough of its own nodes. Every write quorum intersects every other one, and every read quorum;
// core/cluster/paxos's DESIGN.md has the proof.
type Set struct {
	Version uint64
	Nodes   []rt.NodeID // ascending
	Write   int         // W, in nodes, or in zones if there are Zones
	Read    int         // R, likewise
	Zones   []Zone      // by name, a partition of Nodes; nil: nodes are counted
}

// Zone is the nodes of a Set in one zone. A write quorum includes the zone if it has Write of its nodes, a
// read quorum if it has Read.
type Zone struct {
	Name  ZoneName
	Nodes []rt.NodeID // ascending
	Write int
	Read  int
}

// zonesMin is the least number of zones that are counted. With two zones, the loss of either leaves no
// majority of zones, so nodes are counted.
const zonesMin = 3

// Voters returns the set of nodes that decide by majority. With three zones or more that is a majority of the
// zones, each with a majority of its nodes; else it is a majority of the nodes. So the voters can decide
// after the loss of any one zone of three or more, however many nodes it had.
//
// Source: Kumar, "Hierarchical Quorum Consensus" (1991).
func Voters(version uint64, roles []Role) Set {
	var nodes []rt.NodeID
	var names []ZoneName
	zones := map[ZoneName][]rt.NodeID{}
	for _, r := range roles {
		if zones[r.Zone] == nil {
			names = append(names, r.Zone)
		}
		nodes, zones[r.Zone] = append(nodes, r.Node), append(zones[r.Zone], r.Node)
	}
	s := Majority(version, nodes)
	if len(names) < zonesMin {
		return s
	}
	slices.Sort(names)
	s.Write, s.Read = majority(len(names))
	for _, name := range names {
		w, r := majority(len(zones[name]))
		s.Zones = append(s.Zones, Zone{name, zones[name], w, r})
	}
	return s
}

// Majority returns a set whose quorums are majorities of the nodes, in whatever zones.
func Majority(version uint64, nodes []rt.NodeID) Set {
	w, r := majority(len(nodes))
	return Set{Version: version, Nodes: nodes, Write: w, Read: r}
}

// majority returns the least write quorum of n that intersects every other one, and the least read quorum
// that intersects all of them.
func majority(n int) (write, read int) { return n/2 + 1, n + 1 - (n/2 + 1) }

// Voters returns the set of a version's storage nodes, which decide for the whole cluster.
func (v *Version) Voters() Set {
	gateway := func(r Role) bool { return !r.Stores() }
	return Voters(v.Number, slices.DeleteFunc(slices.Clone(v.Roles), gateway))
}

// Writes reports whether the nodes for which has is true include a write quorum.
func (s Set) Writes(has func(rt.NodeID) bool) bool {
	if s.Zones == nil {
		return Count(s.Nodes, has) >= s.Write
	}
	held := 0
	for _, z := range s.Zones {
		if Count(z.Nodes, has) >= z.Write {
			held++
		}
	}
	return held >= s.Write
}

// Reads reports whether the nodes for which has is true include a read quorum: one that intersects every
// write quorum.
func (s Set) Reads(has func(rt.NodeID) bool) bool { return s.Reading().Writes(has) }

// Reading returns s with its read quorums in the place of write quorums, to count answers to a read.
func (s Set) Reading() Set {
	s.Write = s.Read
	s.Zones = slices.Clone(s.Zones)
	for i := range s.Zones {
		s.Zones[i].Write = s.Zones[i].Read
	}
	return s
}

// Lacking names the zones in which a write quorum misses nodes, with numbers. It returns none if nodes are
// counted.
func (s Set) Lacking(has func(rt.NodeID) bool) (zones []string) {
	for _, z := range s.Zones {
		if n := Count(z.Nodes, has); n < z.Write {
			zones = append(zones, fmt.Sprintf("zone %s (%d of %d nodes, %d needed)", z.Name, n, len(z.Nodes),
				z.Write))
		}
	}
	return zones
}

// Count returns the number of nodes for which has is true.
func Count(nodes []rt.NodeID, has func(rt.NodeID) bool) (n int) {
	for _, id := range nodes {
		if has(id) {
			n++
		}
	}
	return n
}

// Without returns s after some nodes are lost for good. A quorum needs as many nodes as before, or all that
// are left if those are fewer. A zone with fewer nodes than a read needs does not know its own votes. So it
// has no vote any more, unless all zones are like that. Every quorum of the result intersects every quorum of
// s, unless the result is no read quorum of s. If no node would be left, s stays as it is.
func (s Set) Without(gone func(rt.NodeID) bool) Set {
	left := slices.DeleteFunc(slices.Clone(s.Nodes), gone)
	if len(left) == 0 || len(left) == len(s.Nodes) {
		return s
	}
	if s.Zones == nil {
		s.Nodes, s.Write, s.Read = left, min(s.Write, len(left)), min(s.Read, len(left))
		return s
	}
	var complete, nonEmpty []Zone
	for _, z := range s.Zones {
		z.Nodes = slices.DeleteFunc(slices.Clone(z.Nodes), gone)
		n := len(z.Nodes)
		if n >= z.Read {
			complete = append(complete, z)
		}
		if z.Write, z.Read = min(z.Write, n), min(z.Read, n); n > 0 {
			nonEmpty = append(nonEmpty, z)
		}
	}
	if s.Zones = nonEmpty; len(complete) > 0 {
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
