package outage

import (
	"fmt"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

// BenchmarkSurvey surveys large layouts.
func BenchmarkSurvey(b *testing.B) {
	for _, size := range []struct{ nodes, partitions int }{
		{nodes: 9, partitions: 256},
		{nodes: 100, partitions: 1024},
		{nodes: 1000, partitions: 16384},
	} {
		var roles []layout.Role
		for i := range size.nodes {
			roles = append(roles, layout.Role{
				Node:     rt.NodeID{byte(i >> 8), byte(i), 1},
				Zone:     layout.ZoneName(fmt.Sprint("z", i%10)),
				Capacity: 1 << 40,
			})
		}
		v, err := layout.Assign(roles, layout.Params{Replicas: 3, Partitions: size.partitions}, nil)
		if err != nil {
			b.Fatal(err)
		}
		b.Run(fmt.Sprintf("%dx%d", size.nodes, size.partitions), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if ForLayout(v).FaultTolerance().Survives() != AnyZone {
					b.Fatal("the loss of a zone fails some requests")
				}
			}
		})
	}
}
