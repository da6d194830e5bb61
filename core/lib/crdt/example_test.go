package crdt_test

import (
	"fmt"

	"granary/core/lib/crdt"
)

// The write with the greater timestamp wins, in whichever order the replicas merge.
func ExampleLWW() {
	var register crdt.LWW[string]
	paris, lyon := register.Set(1, "red"), register.Set(2, "blue")
	fmt.Println(paris.Join(lyon).Value, lyon.Join(paris).Value)
	// Output: blue blue
}

// Lattices compose: a map from each replica to the maximum of its own count is a grow-only counter. Merging
// the same state twice counts nothing twice.
func ExampleMap() {
	type count = crdt.Max[uint64]
	var counter crdt.Map[crdt.StringKey, count]
	paris, lyon := counter.JoinKey("paris", count{Value: 2}), counter.JoinKey("lyon", count{Value: 3})
	total := uint64(0)
	for _, c := range paris.Join(lyon).Join(lyon).All() {
		total += c.Value
	}
	fmt.Println(total)
	// Output: 5
}
