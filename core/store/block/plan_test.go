package block_test

import (
	"fmt"
	"slices"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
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

func describePlan(p transfer.Route, k, n int) string {
	var names []byte
	for _, id := range p.Targets {
		names = append(names, id[0])
	}
	text := fmt.Sprintf("copies to %s", names[:p.Direct])
	if k > 0 {
		text = fmt.Sprintf("%d of %d fragments to %s", k, n, names[:p.Direct])
	}
	if p.Forwarder != transfer.NoForwarder {
		text += fmt.Sprintf(", %c forwards to %s", names[p.Forwarder], names[p.Direct:])
	}
	return text + fmt.Sprintf(", %d urgent", p.Urgent)
}

func TestPlanWrite(t *testing.T) {
	type sets = []layout.QuorumSet
	three := sets{replicaSet("abc", 0)}
	five := sets{replicaSet("abcde", 0)}
	coded := sets{replicaSet("abc", 2)}
	classOf := map[rune]transfer.LinkClass{'n': transfer.Near, 'r': transfer.Remote, 'o': transfer.Offline}

	for _, c := range []struct {
		name      string
		live      sets
		classes   string // of the nodes in alphabetical order, which is also their order by distance
		preferred byte
		accepting string // the nodes that accept fragments, or empty if the block must be sent as copies
		want      string
	}{
		{name: "fast uplink", live: three, preferred: 0, want: "copies to abc, 2 urgent"},
		{
			name:      "slow uplink",
			live:      three,
			classes:   "nrr",
			preferred: 'b',
			want:      "copies to ab, b forwards to c, 2 urgent",
		},
		{
			name:      "the farther zone is preferred",
			live:      three,
			classes:   "nrr",
			preferred: 'c',
			want:      "copies to ac, c forwards to b, 2 urgent",
		},
		{
			name:      "no nearby replica",
			live:      three,
			classes:   "rrr",
			preferred: 'c',
			want:      "copies to ca, c forwards to b, 2 urgent",
		},
		{name: "one remote replica", live: three, classes: "nro", preferred: 'b', want: "copies to abc, 2 urgent"},
		{name: "a nearby quorum", live: five, classes: "nnnrr", preferred: 'd', want: "copies to abcde, 3 urgent"},
		{
			name:      "offline replicas come last",
			live:      five,
			classes:   "norrr",
			preferred: 'd',
			want:      "copies to adc, d forwards to eb, 3 urgent",
		},
		{
			name:      "the quorum needs all connected replicas",
			live:      five,
			classes:   "nrroo",
			preferred: 'c',
			want:      "copies to abcde, 3 urgent",
		},
		{
			name:      "an offline replica never forwards",
			live:      five,
			classes:   "norrr",
			preferred: 'b',
			want:      "copies to abcde, 3 urgent",
		},
		{
			name:      "migration",
			live:      sets{three[0], replicaSet("abd", 0)},
			classes:   "nrrr",
			preferred: 'b',
			want:      "copies to abcd, 4 urgent",
		},

		{name: "fragments", live: coded, preferred: 0, accepting: "abc", want: "2 of 3 fragments to abc, 3 urgent"},
		{
			name:      "fragments are not forwarded",
			live:      coded,
			classes:   "nrr",
			preferred: 'b',
			accepting: "abc",
			want:      "2 of 3 fragments to abc, 3 urgent",
		},
		{name: "a standard block under a code", live: coded, preferred: 0, want: "copies to abc, 2 urgent"},
		{name: "no code", live: three, preferred: 0, accepting: "abc", want: "copies to abc, 2 urgent"},
		{
			name:      "k fragments survive no failure",
			live:      coded,
			classes:   "nrr",
			preferred: 'b',
			accepting: "ab",
			want:      "copies to ab, b forwards to c, 2 urgent",
		},
		{
			name:      "a wide code spares a replica",
			live:      sets{replicaSet("abcde", 3)},
			preferred: 0,
			accepting: "abcd",
			want:      "3 of 5 fragments to abcde, 5 urgent",
		},
		{
			name:      "a migration keeps the positions",
			live:      sets{coded[0], replicaSet("abd", 2)},
			preferred: 0,
			accepting: "abcd",
			want:      "2 of 3 fragments to abcd, 4 urgent",
		},
		{
			name:      "a migration swaps positions",
			live:      sets{coded[0], replicaSet("bad", 2)},
			preferred: 0,
			accepting: "abcd",
			want:      "copies to abcd, 4 urgent",
		},
		{
			name:      "the new set has no fragment quorum",
			live:      sets{coded[0], replicaSet("abd", 2)},
			preferred: 0,
			accepting: "abc",
			want:      "copies to abcd, 4 urgent",
		},
		{
			name:      "a migration changes k",
			live:      sets{coded[0], replicaSet("defg", 3)},
			preferred: 0,
			accepting: "abcdefg",
			want:      "copies to abcdefg, 7 urgent",
		},
	} {
		view := migration.View{Live: c.live}
		replicas := slices.SortedFunc(slices.Values(view.Targets()), rt.NodeID.Compare)
		var classes []transfer.LinkClass
		for _, class := range c.classes {
			classes = append(classes, classOf[class])
		}
		var accepts func(rt.NodeID) bool
		if c.accepting != "" {
			accepts = func(id rt.NodeID) bool { return slices.Contains(nodesNamed(c.accepting), id) }
		}

		plan, k, n := block.PlanWriteForTest(view, replicas, accepts, classes, rt.NodeID{c.preferred})
		if got := describePlan(plan, k, n); got != c.want {
			t.Errorf("%s: %s; want %s", c.name, got, c.want)
		}
		for _, set := range c.live {
			if !set.HasWriteQuorum(func(id rt.NodeID) bool { return slices.Contains(plan.Targets[:plan.Direct], id) }) {
				t.Errorf("%s: the direct targets are no write quorum", c.name)
			}
		}
		if !slices.IsSortedFunc(replicas, rt.NodeID.Compare) {
			t.Errorf("%s: planWrite reordered its argument", c.name)
		}
	}
}
