package plan

import (
	"encoding/binary"
	"slices"

	"granary/core/rt"
)

// networkLink is the network link of a node or a zone, in one direction.
type networkLink struct {
	name  string
	speed float64 // bytes per second
	load  float64 // bytes to transfer
}

func (l *networkLink) seconds() float64 { return l.load / l.speed }

// trafficModel models the network links that a migration uses, and their loads.
type trafficModel struct {
	out, in            []networkLink // indexed like nodeTable.members
	zoneOf             []int         // indexed like nodeTable.members
	zoneOut            []networkLink // links to other zones; speed 0 means unlimited
	zoneIn             []networkLink
	bytes              float64
	groups             []moveGroup
	seconds            float64
	method, bottleneck string
}

// moveGroup combines the moves that have the same sources and the same destination zone. The linear program
// treats them as a single transfer.
type moveGroup struct {
	sources []int
	needed  int // see replicaCopy
	zone    int
	bytes   float64
}

// Values of MigrationEstimate.Method.
const (
	byProgram = "linear program"
	byGreedy  = "greedy"
)

// fillMigrationDuration estimates the minimum duration of the migration.
func (rb *reportBuilder) fillMigrationDuration() {
	t := rb.buildTraffic()
	if t == nil || t.bytes == 0 {
		return
	}
	t.assignGreedily(rb.moves)
	t.optimizeSources()
	rb.Migration.Seconds = &t.seconds
	rb.Migration.Method = t.method
	rb.Migration.Bottleneck = t.bottleneck
}

// buildTraffic returns the migration's network model, or nil if the bandwidth of a node involved is unknown.
func (rb *reportBuilder) buildTraffic() *trafficModel {
	t := &trafficModel{}
	var zones []string
	for i := range rb.nodeTable.members {
		c := &rb.nodeTable.members[i]
		zone := string(c.effectiveRole().Zone)
		z := slices.Index(zones, zone)
		if z < 0 {
			z = len(zones)
			zones = append(zones, zone)
			limit := networkLink{name: "zone " + zone, speed: float64(rb.in.ZoneBandwidth[c.effectiveRole().Zone])}
			t.zoneOut, t.zoneIn = append(t.zoneOut, limit), append(t.zoneIn, limit)
		}
		l := networkLink{name: rb.in.nodeName(c.id), speed: float64(rb.in.bandwidthOf(c.id))}
		t.out = append(t.out, l)
		t.in = append(t.in, l)
		t.zoneOf = append(t.zoneOf, z)
	}

	known := map[string]int{} // index into t.groups, by zone and sources
	for _, mv := range rb.moves {
		if len(mv.sources) < mv.needed {
			continue
		}
		for _, n := range append([]int{mv.to}, mv.sources...) {
			if t.out[n].speed == 0 {
				return nil
			}
		}

		bytes, zone := float64(mv.bytes), t.zoneOf[mv.to]
		t.in[mv.to].load += bytes * float64(mv.needed)
		t.bytes += bytes
		key := binary.AppendUvarint([]byte{byte(mv.needed)}, uint64(zone))
		for _, n := range mv.sources {
			key = binary.AppendUvarint(key, uint64(n))
		}

		g, ok := known[string(key)]
		if !ok {
			g = len(t.groups)
			known[string(key)] = g
			t.groups = append(t.groups, moveGroup{sources: mv.sources, needed: mv.needed, zone: zone})
		}
		t.groups[g].bytes += bytes
	}
	return t
}

// bandwidthOf returns a node's bandwidth, or 0 if it is unknown.
func (in *ReportInput) bandwidthOf(node rt.NodeID) uint64 {
	if speed := in.Bandwidth[node]; speed > 0 {
		return speed
	}
	return in.AnyBandwidth
}

// linksUsed returns the links that a transfer from a node to a zone crosses, excluding the receiver's own
// link.
func (t *trafficModel) linksUsed(from, zone int) []*networkLink {
	links := []*networkLink{&t.out[from]}
	if z := t.zoneOf[from]; z != zone {
		for _, l := range []*networkLink{&t.zoneOut[z], &t.zoneIn[zone]} {
			if l.speed > 0 {
				links = append(links, l)
			}
		}
	}
	return links
}

// assignGreedily assigns each move to the sources that would complete it soonest.
func (t *trafficModel) assignGreedily(moves []replicaCopy) {
	for _, mv := range moves {
		if len(mv.sources) < mv.needed {
			continue
		}
		unused := slices.Clone(mv.sources)
		for range mv.needed {
			i := t.soonestSource(unused, mv)
			for _, l := range t.linksUsed(unused[i], t.zoneOf[mv.to]) {
				l.load += float64(mv.bytes)
			}
			unused = slices.Delete(unused, i, i+1)
		}
	}
	t.findBottleneck(byGreedy)
}

// soonestSource returns the index of the source that would finish sending the move's bytes first.
func (t *trafficModel) soonestSource(sources []int, mv replicaCopy) (best int) {
	least := 0.0
	for i, from := range sources {
		worst := 0.0
		for _, l := range t.linksUsed(from, t.zoneOf[mv.to]) {
			worst = max(worst, (l.load+float64(mv.bytes))/l.speed)
		}
		if i == 0 || worst < least {
			best, least = i, worst
		}
	}
	return best
}

// findBottleneck sets the duration and the bottleneck from the slowest link. On a tie it prefers a receiving
// link.
func (t *trafficModel) findBottleneck(method string) {
	t.seconds, t.method = 0, method
	for _, links := range [][]networkLink{t.in, t.zoneIn, t.zoneOut, t.out} {
		for i := range links {
			l := &links[i]
			if l.load > 0 && l.speed > 0 && l.seconds() > t.seconds*(1+rowTolerance) {
				t.seconds, t.bottleneck = l.seconds(), l.name
			}
		}
	}
}

// optimizeSources splits each move group across its sources to minimize the time of the slowest link, unless
// the linear program is too large. The load on receivers is fixed. In the program, bytes are a fraction of
// the total to copy, and time is a fraction of the greedy result.
func (t *trafficModel) optimizeSources() {
	p := &linearProgram{}
	unit := t.seconds
	duration := p.addColumn(1)
	carried := map[*networkLink][]linearTerm{}
	var links []*networkLink // the keys of carried, in insertion order
	shares := make([][]int, len(t.groups))
	for g, group := range t.groups {
		var all []linearTerm
		for _, from := range group.sources {
			column := p.addColumn(0)
			shares[g] = append(shares[g], column)
			all = append(all, linearTerm{column, 1})
			if group.needed > 1 { // a source has only one fragment of each block
				p.atMost(group.bytes/t.bytes, linearTerm{column, 1})
			}
			for _, l := range t.linksUsed(from, group.zone) {
				if carried[l] == nil {
					links = append(links, l)
				}
				carried[l] = append(carried[l], linearTerm{column, 1})
			}
		}
		p.equalTo(float64(group.needed)*group.bytes/t.bytes, all...)
	}

	for _, l := range links {
		p.atMost(0, append(carried[l], linearTerm{duration, -l.speed * unit / t.bytes})...)
	}
	_, x, err := p.solve()
	if err != nil {
		return
	}

	for _, l := range links {
		l.load = 0
	}
	for g, group := range t.groups {
		for i, from := range group.sources {
			for _, l := range t.linksUsed(from, group.zone) {
				l.load += max(0, x[shares[g][i]]) * t.bytes
			}
		}
	}
	t.findBottleneck(byProgram)
}
