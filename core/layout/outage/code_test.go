package outage

import (
	"slices"
	"testing"

	"granary/core/rt"
)

func TestCodedReadsNeedKReplicas(t *testing.T) {
	tests := []struct {
		name           string
		data           int
		complete, lost []int
		reads          bool
	}{
		{"copies, read quorum left", 0, nil, []int{0, 1}, true},
		{"3+1, read quorum left", 3, nil, []int{0, 1}, false},
		{"3+1, k left", 3, nil, []int{0}, true},
		{"k complete replicas left", 2, []int{0, 1}, []int{2}, true},
		{"one complete replica left", 2, []int{0, 1}, []int{1}, false},
		{"fewer than k complete, no loss", 2, []int{0}, nil, true},
		{"fewer than k complete, any loss", 2, []int{0}, []int{3}, false},
	}
	for _, tt := range tests {
		p := ForLayout(version(t, 4, "a", "b", "c", "d")).Partitions[0]
		p.Read.Set.Code.Data = tt.data
		nodes := p.Read.Set.Nodes
		for _, i := range tt.complete {
			p.Complete = append(p.Complete, nodes[i])
		}
		lost := func(id rt.NodeID) bool { return slices.Contains(tt.lost, slices.Index(nodes, id)) }
		if reads := p.failuresWithout(lost).Reads == 0; reads != tt.reads {
			t.Errorf("%s: reads work: %v, want %v", tt.name, reads, tt.reads)
		}
	}
}
