package membership

import (
	"fmt"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
)

// changing returns the document of a cluster of 24 nodes in 4 zones during a migration, which a new node has
// caused.
func changing(b *testing.B, partitions int) document {
	b.Helper()
	params := layout.DefaultParams()
	params.Partitions = partitions
	var roles []layout.Role
	doc := document{ID: []byte("cluster"), Layouts: migration.Layouts{Stable: 1}}
	for i := range 24 {
		id := rt.NodeID{byte(i + 1)}
		roles = append(roles, layout.Role{
			Node:     id,
			Capacity: 1 << 40,
			Zone:     layout.ZoneName(fmt.Sprint("z", i%4)),
		})
		doc.Members = doc.Members.Join(memberDelta(id, 1, MemberInfo{Addr: "a", Name: fmt.Sprint("n", i)},
			migration.NodeProgress{Generation: 1, Store: []byte("s"), Synced: 1}))
	}
	var err error
	if doc.Before, err = layout.Assign(roles[:23], params, nil); err != nil {
		b.Fatal(err)
	}
	if doc.Layout, err = layout.Assign(roles, params, doc.Before); err != nil {
		b.Fatal(err)
	}
	return doc
}

// BenchmarkDerive measures what a node computes after each change of the document, during a migration and
// after it.
func BenchmarkDerive(b *testing.B) {
	for _, partitions := range []int{256, 16_384} {
		amidst := changing(b, partitions)
		after := amidst
		after.Stable = 2
		for name, doc := range map[string]document{"amidst": amidst, "after": after} {
			b.Run(fmt.Sprint(partitions, " ", name), func(b *testing.B) {
				b.ReportAllocs()
				was := deriveState(doc, encodeDocument(doc), &derivedState{})
				for b.Loop() {
					was = deriveState(doc, encodeDocument(doc), was)
					was.PreviousRetired()
					was.FenceableStep(rt.NodeID{1}, all, all)
				}
			})
		}
	}
}

func all(rt.NodeID) bool { return true }
