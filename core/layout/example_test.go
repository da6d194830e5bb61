package layout_test

import (
	"fmt"
	"log"

	"granary/core/layout"
)

// A cluster of three zones gets its first layout. A fourth node then joins the smallest zone, which doubles
// the usable capacity. Only the replicas that the new node receives have to move.
func ExampleAssign() {
	const terabyte = 1e12
	role := func(name string, zone layout.ZoneName, capacity uint64) layout.Role {
		return layout.Role{Node: layout.NodeIDFromName(name), Zone: zone, Capacity: capacity}
	}
	roles := []layout.Role{role("ada", "paris", 2*terabyte), role("bob", "lyon", terabyte),
		role("eve", "lille", 4*terabyte)}
	first, err := layout.Assign(roles, layout.DefaultParams(), nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("usable TB:", first.UsableCapacity()/terabyte, "partitions per node:", first.PartitionCounts())

	second, err := layout.Assign(append(roles, role("joe", "lyon", terabyte)), layout.DefaultParams(), first)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("usable TB:", second.UsableCapacity()/terabyte, "partitions per node:", second.PartitionCounts())
	fmt.Println("replicas to move:", second.CountMovesFrom(first))
	// Output:
	// usable TB: 1 partitions per node: [256 256 256]
	// usable TB: 2 partitions per node: [256 128 256 128]
	// replicas to move: 128
}
