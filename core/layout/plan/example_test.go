package plan_test

import (
	"fmt"
	"log"

	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/core/rt"
)

// Three replicas in three zones: the smallest zone limits the usable capacity, so only its disks have a price.
func ExampleSolvePlacement() {
	const terabyte = 1e12
	var roles []layout.Role
	names := map[rt.NodeID]string{}
	add := func(name string, zone layout.ZoneName, capacity uint64) {
		id := layout.NodeIDFromName(name)
		names[id] = name
		roles = append(roles, layout.Role{Node: id, Zone: zone, Capacity: capacity})
	}
	add("io", "jupiter", 20*terabyte)
	add("drosera", "atuin", 20*terabyte)
	add("datura", "atuin", 10*terabyte)
	add("digitale", "atuin", 10*terabyte)
	add("celeri", "neptune", 5*terabyte)
	add("concombre", "neptune", 5*terabyte)
	add("courgette", "neptune", 5*terabyte)

	optimum, err := plan.SolvePlacement(roles, layout.DefaultParams())
	if err != nil {
		log.Fatal(err)
	}
	for _, n := range optimum.Nodes {
		fmt.Printf("%-9s share %.3f, shadow price %.0f\n", names[n.Node], n.Share, n.ShadowPrice)
	}
	table, err := layout.Assign(roles, layout.DefaultParams(), nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("optimum %.2f TB, table %.2f TB\n", optimum.Usable/terabyte, float64(table.UsableCapacity())/terabyte)
	// Output:
	// celeri    share 0.333, shadow price 1
	// concombre share 0.333, shadow price 1
	// courgette share 0.333, shadow price 1
	// datura    share 0.286, shadow price 0
	// digitale  share 0.286, shadow price 0
	// drosera   share 0.429, shadow price 0
	// io        share 1.000, shadow price 0
	// optimum 15.00 TB, table 14.88 TB
}
