package block

import (
	"fmt"
	"slices"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block/transfer"
)

// nodesNamed returns one node for each letter.
func nodesNamed(letters string) (nodes []rt.NodeID) {
	for _, letter := range []byte(letters) {
		nodes = append(nodes, rt.NodeID{letter})
	}
	return nodes
}

// replicaSet returns a set with a majority quorum, in which each node is a failure domain. k is 0 for no code.
func replicaSet(letters string, k int) layout.QuorumSet {
	set := layout.QuorumSet{Nodes: nodesNamed(letters), Write: len(letters)/2 + 1}
	if k > 0 {
		set.Code.Data = k
		for i, id := range set.Nodes {
			set.Code.Holders = append(set.Code.Holders, layout.FragmentHolder{Node: id, Position: i, Domain: i})
		}
	}
	return set
}

func describePlan(p writePlan) string {
	var names []byte
	for _, id := range p.Targets {
		names = append(names, id[0])
	}
	text := fmt.Sprintf("copies to %s", names[:p.Direct])
	if p.k > 0 {
		text = fmt.Sprintf("%d of %d fragments to %s", p.k, p.n, names[:p.Direct])
	}
	if p.Forwarder != transfer.NoForwarder {
		text += fmt.Sprintf(", %c forwards to %s", names[p.Forwarder], names[p.Direct:])
	}
	return text + fmt.Sprintf(", %d urgent", p.Urgent)
}

func TestPlanWrite(t *testing.T) {
	type sets = []layout.QuorumSet
	three, five, coded := sets{replicaSet("abc", 0)}, sets{replicaSet("abcde", 0)}, sets{replicaSet("abc", 2)}
	classOf := map[rune]transfer.LinkClass{'n': transfer.Near, 'r': transfer.Remote, 'o': transfer.Offline}

	for _, c := range []struct {
		name      string
		live      sets
		classes   string // of the nodes in alphabetical order, which is also their order by distance
		preferred byte
		accepting string // the nodes that accept fragments, or empty if the block must be sent as copies
		want      string
	}{
		{"fast uplink", three, "", 0, "", "copies to abc, 2 urgent"},
		{"slow uplink", three, "nrr", 'b', "", "copies to ab, b forwards to c, 2 urgent"},
		{"the farther zone is preferred", three, "nrr", 'c', "", "copies to ac, c forwards to b, 2 urgent"},
		{"no nearby replica", three, "rrr", 'c', "", "copies to ca, c forwards to b, 2 urgent"},
		{"one remote replica", three, "nro", 'b', "", "copies to abc, 2 urgent"},
		{"a nearby quorum", five, "nnnrr", 'd', "", "copies to abcde, 3 urgent"},
		{"offline replicas come last", five, "norrr", 'd', "", "copies to adc, d forwards to eb, 3 urgent"},
		{"the quorum needs all connected replicas", five, "nrroo", 'c', "", "copies to abcde, 3 urgent"},
		{"an offline replica never forwards", five, "norrr", 'b', "", "copies to abcde, 3 urgent"},
		{"migration", sets{three[0], replicaSet("abd", 0)}, "nrrr", 'b', "", "copies to abcd, 4 urgent"},

		{"fragments", coded, "", 0, "abc", "2 of 3 fragments to abc, 3 urgent"},
		{"fragments are not forwarded", coded, "nrr", 'b', "abc", "2 of 3 fragments to abc, 3 urgent"},
		{"a standard block under a code", coded, "", 0, "", "copies to abc, 2 urgent"},
		{"no code", three, "", 0, "abc", "copies to abc, 2 urgent"},
		{"k fragments survive no failure", coded, "nrr", 'b', "ab", "copies to ab, b forwards to c, 2 urgent"},
		{"a wide code spares a replica", sets{replicaSet("abcde", 3)}, "", 0, "abcd",
			"3 of 5 fragments to abcde, 5 urgent"},
		{"a migration keeps the positions", sets{coded[0], replicaSet("abd", 2)}, "", 0, "abcd",
			"2 of 3 fragments to abcd, 4 urgent"},
		{"a migration swaps positions", sets{coded[0], replicaSet("bad", 2)}, "", 0, "abcd",
			"copies to abcd, 4 urgent"},
		{"the new set has no fragment quorum", sets{coded[0], replicaSet("abd", 2)}, "", 0, "abc",
			"copies to abcd, 4 urgent"},
		{"a migration changes k", sets{coded[0], replicaSet("defg", 3)}, "", 0, "abcdefg",
			"copies to abcdefg, 7 urgent"},
	} {
		view := migration.View{Live: c.live}
		replicas := slices.SortedFunc(slices.Values(view.Targets()), rt.NodeID.Compare)
		links := writeLinks{replicas: slices.Clone(replicas), preferred: rt.NodeID{c.preferred}}
		for _, class := range c.classes {
			links.classes = append(links.classes, classOf[class])
		}
		if c.accepting != "" {
			links.acceptsFragments = func(id rt.NodeID) bool { return slices.Contains(nodesNamed(c.accepting), id) }
		}

		plan := planWrite(view, links)
		if got := describePlan(plan); got != c.want {
			t.Errorf("%s: %s; want %s", c.name, got, c.want)
		}
		for _, set := range c.live {
			if !set.HasWriteQuorum(func(id rt.NodeID) bool { return slices.Contains(plan.Targets[:plan.Direct], id) }) {
				t.Errorf("%s: the direct targets are no write quorum", c.name)
			}
		}
		if !slices.Equal(links.replicas, replicas) {
			t.Errorf("%s: planWrite reordered its argument", c.name)
		}
	}
}
