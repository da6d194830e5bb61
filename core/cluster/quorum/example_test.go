package quorum_test

import (
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/rt"
)

func replicaSet(version uint64, names ...string) layout.QuorumSet {
	var nodes []rt.NodeID
	for _, name := range names {
		nodes = append(nodes, layout.NodeIDFromName(name))
	}
	return layout.MajorityQuorumSet(version, nodes)
}

// A write to three replicas is acknowledged by the second one that stores it.
func ExampleTally() {
	view := migration.View{Layout: 1, Live: []layout.QuorumSet{replicaSet(1, "A", "B", "C")}}
	tally := quorum.NewTally(view, true)
	for _, name := range []string{"A", "C"} {
		tally.Add(layout.NodeIDFromName(name), quorum.WriteAnswer{Vote: quorum.Newest})
		fmt.Println(name, "answers; acknowledged:", tally.Verdict(false) == quorum.Acked)
	}
	// Output:
	// A answers; acknowledged: false
	// C answers; acknowledged: true
}

// While the replicas {A, B, C} become {A, D, E}, a write needs a quorum in both sets.
func ExampleTally_layoutChange() {
	view := migration.View{
		Layout: 2,
		Live:   []layout.QuorumSet{replicaSet(1, "A", "B", "C"), replicaSet(2, "A", "D", "E")},
	}
	tally := quorum.NewTally(view, true)
	for _, name := range []string{"A", "B", "E"} {
		tally.Add(layout.NodeIDFromName(name), quorum.WriteAnswer{Vote: quorum.Newest})
		fmt.Println(name, "answers; acknowledged:", tally.Verdict(false) == quorum.Acked)
	}
	// Output:
	// A answers; acknowledged: false
	// B answers; acknowledged: false
	// E answers; acknowledged: true
}
