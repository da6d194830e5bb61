package plan

import (
	"cmp"
	"encoding/binary"
	"slices"

	"granary/core/rt"
)

// networkLink is the network link of a node, in one direction.
type networkLink struct {
	name  string
	speed float64 // bytes per second
	load  float64 // bytes to transfer
}

func (l *networkLink) seconds() float64 { return l.load / l.speed }

// trafficModel models the network links that a migration uses, and their loads.
type trafficModel struct {
	out, in            []networkLink // indexed like nodeTable.members
	bytes              float64
	groups             []moveGroup
	seconds            float64
	method, bottleneck string
}

// moveGroup combines the moves that have the same sources. The linear program treats them
// as a single transfer.
type moveGroup struct {
	sources []int
	needed  int // see replicaCopy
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
	for i := range rb.nodeTable.members {
		c := &rb.nodeTable.members[i]
		l := networkLink{name: rb.in.nodeName(c.id), speed: float64(rb.in.bandwidthOf(c.id))}
		t.out = append(t.out, l)
		t.in = append(t.in, l)
	}

	known := map[string]int{} // index into t.groups, by sources
	for _, mv := range rb.moves {
		if len(mv.sources) < mv.needed {
			continue
		}
		for _, n := range append([]int{mv.to}, mv.sources...) {
			if t.out[n].speed == 0 {
				return nil
			}
		}

		bytes := float64(mv.bytes)
		t.in[mv.to].load += bytes * float64(mv.needed)
		t.bytes += bytes
		key := []byte{byte(mv.needed)}
		for _, n := range mv.sources {
			key = binary.AppendUvarint(key, uint64(n))
		}

		g, ok := known[string(key)]
		if !ok {
			g = len(t.groups)
			known[string(key)] = g
			t.groups = append(t.groups, moveGroup{sources: mv.sources, needed: mv.needed})
		}
		t.groups[g].bytes += bytes
	}
	return t
}

// bandwidthOf returns a node's bandwidth, or 0 if it is unknown.
func (in *ReportInput) bandwidthOf(node rt.NodeID) uint64 {
	return cmp.Or(in.Bandwidth[node], in.AnyBandwidth)
}

// assignGreedily assigns each move to the sources that would complete it soonest.
func (t *trafficModel) assignGreedily(moves []replicaCopy) {
	for _, mv := range moves {
		if len(mv.sources) < mv.needed {
			continue
		}
		sources := slices.Clone(mv.sources)
		finish := func(from int) float64 { return (t.out[from].load + float64(mv.bytes)) / t.out[from].speed }
		slices.SortStableFunc(sources, func(a, b int) int { return cmp.Compare(finish(a), finish(b)) })
		for _, from := range sources[:mv.needed] {
			t.out[from].load += float64(mv.bytes)
		}
	}
	t.findBottleneck(byGreedy)
}

// findBottleneck sets the duration and the bottleneck from the slowest link. On a tie it prefers a receiving
// link.
func (t *trafficModel) findBottleneck(method string) {
	t.seconds, t.method = 0, method
	for _, l := range slices.Concat(t.in, t.out) {
		if l.load > 0 && l.seconds() > t.seconds*(1+rowTolerance) {
			t.seconds, t.bottleneck = l.seconds(), l.name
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
	carried := make([][]linearTerm, len(t.out))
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
			carried[from] = append(carried[from], linearTerm{column, 1})
		}
		p.equalTo(float64(group.needed)*group.bytes/t.bytes, all...)
	}

	for from, terms := range carried {
		if terms != nil {
			p.atMost(0, append(terms, linearTerm{duration, -t.out[from].speed * unit / t.bytes})...)
		}
	}
	_, x, err := p.solve()
	if err != nil {
		return
	}

	for i := range t.out {
		t.out[i].load = 0
	}
	for g, group := range t.groups {
		for i, from := range group.sources {
			t.out[from].load += max(0, x[shares[g][i]]) * t.bytes
		}
	}
	t.findBottleneck(byProgram)
}
