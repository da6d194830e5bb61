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
		{name: "copies, read quorum left", data: 0, lost: []int{0, 1}, reads: true},
		{name: "3+1, read quorum left", data: 3, lost: []int{0, 1}},
		{name: "3+1, k left", data: 3, lost: []int{0}, reads: true},
		{name: "k complete replicas left", data: 2, complete: []int{0, 1}, lost: []int{2}, reads: true},
		{name: "one complete replica left", data: 2, complete: []int{0, 1}, lost: []int{1}},
		{name: "fewer than k complete, no loss", data: 2, complete: []int{0}, reads: true},
		{name: "fewer than k complete, any loss", data: 2, complete: []int{0}, lost: []int{3}},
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
