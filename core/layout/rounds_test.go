package layout

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/rt"
)

// TestTransferRounds replays the transfer rounds of random changes, covering all parameters and kinds of
// nodes, and checks the guarantees after each round.
func TestTransferRounds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := genCluster().Draw(t, "cluster")
		prev, err := Assign(c.Roles, c.Params, nil)
		if err != nil {
			return
		}
		for range rapid.IntRange(1, 3).Draw(t, "changes") {
			c = changeCluster(t, c)
		}
		next, err := Assign(c.Roles, c.Params, prev)
		if err != nil {
			return
		}
		perNode := rapid.IntRange(1, 4).Draw(t, "perNode")
		var down []rt.NodeID
		if rapid.Bool().Draw(t, "down") {
			down = append(down, rapid.SampledFrom(prev.Roles).Draw(t, "node").Node)
		}
		replay(t, prev, next, perNode, down)
	})
}

func replay(t *rapid.T, prev, next *Version, perNode int, down []rt.NodeID) {
	partitions := next.Params.Partitions
	zone := func(n rt.NodeID) ZoneName {
		role, ok := next.Role(n)
		if !ok {
			role, _ = prev.Role(n)
		}
		return role.Zone
	}
	spread := func(row []rt.NodeID) (zones, regions int) {
		names, areas := map[ZoneName]bool{}, map[string]bool{}
		for _, n := range row {
			names[zone(n)], areas[zone(n).Region()] = true, true
		}
		return len(names), len(areas)
	}
	rows := make([][]rt.NodeID, partitions)
	for p := range rows {
		rows[p] = slices.Clone(previousNodes(prev, p, partitions))
	}
	moves := 0
	for _, round := range TransferRounds(prev, next, perNode, down) {
		in := map[rt.NodeID]int{}
		out := map[rt.NodeID]int{}
		of := map[Partition]int{}
		for _, m := range round {
			row := rows[m.Partition]
			holders := previousNodes(prev, int(m.Partition), partitions)
			zones, regions := spread(row)
			finalZones, finalRegions := spread(next.Replicas(m.Partition))
			if slices.Contains(row, m.To) || (!m.Drop.IsZero() && !slices.Contains(row, m.Drop)) {
				t.Fatalf("%v of row %v", m, row)
			}
			if m.From.IsZero() != !slices.ContainsFunc(holders, func(n rt.NodeID) bool {
				return !slices.Contains(down, n)
			}) || (!m.From.IsZero() && (!slices.Contains(holders, m.From) || slices.Contains(down, m.From))) {
				t.Fatalf("%v: held by %v, of which %v are down", m, holders, down)
			}
			row = append(slices.DeleteFunc(row, func(n rt.NodeID) bool { return n == m.Drop }), m.To)
			if z, r := spread(row); z < min(zones, finalZones) || r < min(regions, finalRegions) {
				t.Fatalf("%v leaves %v in %d zones of %d regions, want %d of %d", m, row, z, r,
					min(zones, finalZones), min(regions, finalRegions))
			}
			rows[m.Partition] = row
			in[m.To]++
			of[m.Partition]++
			if !m.From.IsZero() {
				out[m.From]++
			}
			moves++
			if in[m.To] > perNode || out[m.From] > perNode ||
				of[m.Partition] > max(1, next.Params.Replicas-next.Params.WriteQuorum()) {
				t.Fatalf("too much in one round: %v", round)
			}
		}
	}
	if want := next.CountMovesFrom(prev); moves != want {
		t.Fatalf("%d moves, want %d", moves, want)
	}
	for p, row := range rows {
		for _, n := range next.Replicas(Partition(p)) {
			if !slices.Contains(row, n) {
				t.Fatalf("partition %d ends on %v, want %v", p, row, next.Replicas(Partition(p)))
			}
		}
	}
}

// TestRoundCount checks that changes to the reference cluster take the minimum number of rounds that the
// busiest receiver allows.
func TestRoundCount(t *testing.T) {
	first := assign(t, talk(), DefaultParams(), nil)
	zone := append(talk(), role(8, "mars", 5*terabyte), role(9, "mars", 5*terabyte))
	zone = append(zone, role(10, "mars", 9*terabyte))
	for name, roles := range map[string][]Role{
		"remove a node of neptune": talk()[:6],
		"unchanged":                talk(),
		"add a node in neptune":    append(talk(), role(8, "neptune", 10*terabyte)),
		"a new zone of nodes":      zone,
	} {
		next := assign(t, roles, DefaultParams(), first)
		gained, busiest := map[uint16]int{}, 0
		for p := range Partition(256) {
			for _, i := range next.ReplicaIndices(p) {
				if !slices.Contains(first.Replicas(p), next.Roles[i].Node) {
					gained[i]++
					busiest = max(busiest, gained[i])
				}
			}
		}
		for _, perNode := range []int{1, 4, 16} {
			want := (busiest + perNode - 1) / perNode
			if got := len(TransferRounds(first, next, perNode, nil)); got != want {
				t.Errorf("%s: %d rounds of %d a node, want %d", name, got, perNode, want)
			}
		}
	}
}

// TestMigrationSteps checks that a partition's step is the step of its last replica, that steps never
// decrease between rounds, and that none exceeds LastStep.
func TestMigrationSteps(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := genCluster().Draw(t, "cluster")
		prev, err := Assign(c.Roles, c.Params, nil)
		if err != nil {
			return
		}
		c = changeCluster(t, c)
		next, err := Assign(c.Roles, c.Params, prev)
		if err != nil {
			return
		}
		last := make([]int, next.Params.Partitions) // by partition: its last round
		rounds := TransferRounds(prev, next, TransfersPerNode, nil)
		for i, round := range rounds {
			for _, m := range round {
				last[m.Partition] = i
			}
		}
		byRound := make([]int, max(1, len(rounds)))
		for p, step := range MigrationSteps(prev, next) {
			if step <= GlobalStep || step > LastStep {
				t.Fatalf("partition %d: step %d", p, step)
			}
			if was := byRound[last[p]]; was != 0 && was != step {
				t.Fatalf("round %d has steps %d and %d", last[p], was, step)
			}
			byRound[last[p]] = step
		}
		byRound = slices.DeleteFunc(byRound, func(step int) bool { return step == 0 })
		if !slices.IsSorted(byRound) {
			t.Fatalf("steps by round: %v", byRound)
		}
	})
}
