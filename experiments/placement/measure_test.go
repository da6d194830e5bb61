package main

import (
	"math"
	"testing"
)

// small returns a cluster of four nodes in three zones, with tables that can be checked by hand.
func small() (c cluster, before, after placementTable) {
	c = cluster{}.withNode("", 0, 100).withNode("", 0, 50).withNode("", 1, 120).withNode("", 2, 120)
	before = placementTable{{0, 2, 3}, {0, 2, 3}, {0, 3, 2}, {1, 2, 3}}
	after = placementTable{{3, 2, 0}, {1, 2, 3}, {0, 1, 2}, {0, 2, 3}}
	return c, before, after
}

func TestMeasureByHand(t *testing.T) {
	c, before, after := small()
	if got := after.usableCapacity(c); got != 100 { // node 1 holds two of four rows in 50 GB
		t.Errorf("usable %v GB, want 100", got)
	}
	if got := before.usableCapacity(c); got != 120 { // nodes 2 and 3 hold every row in 120 GB
		t.Errorf("usable %v GB, want 120", got)
	}
	if got := after.zoneViolations(c); got != 0.25 {
		t.Errorf("violations %v, want the third row of four", got)
	}
	if got := after.countMoves(before); got != 3 { // 1 in row 2, 1 in row 3, 0 in row 4
		t.Errorf("%d moves, want 3", got)
	}
	// node 1, from one row to two
	if got := totalLoadIncrease(&placementState{c, before}, &placementState{c, after}); got != 1 {
		t.Errorf("gained %d, want 1", got)
	}
	grown := c.withNode("", 1, 1)
	if got := totalLoadIncrease(&placementState{c, before},
		&placementState{grown, placementTable{{4, 2, 3}, {4, 2, 3}}}); got != 2 {
		t.Errorf("a new node with two rows: gained %d, want 2", got)
	}
}

func TestDisperseByHand(t *testing.T) {
	c := cluster{}
	for zone := range 3 {
		c = c.withNode("", zone, 1).withNode("", zone, 1)
	}
	// The zones have nodes 0 1 | 2 3 | 4 5. In stiff the same three nodes always share rows; in loose each
	// node shares rows with every node of the other zones.
	stiff, loose := placementTable{}, placementTable{}
	for p := range partitions {
		stiff = append(stiff, replicaSet{p % 2, 2 + p%2, 4 + p%2})
		loose = append(loose, replicaSet{p % 2, 2 + p/2%2, 4 + p/4%2})
	}
	for _, try := range []struct {
		name  string
		table placementTable
		want  dispersion
	}{
		{name: "stiff", table: stiff, want: dispersion{pair: 0.5, excess: 2, partner: 1, partners: 0.5, rebuild: 0.5}},
		{
			name:  "loose",
			table: loose,
			want:  dispersion{pair: 0.25, excess: 1, partner: 0.5, partners: 1, rebuild: 0.25},
		},
	} {
		if got := measureDispersion(c, try.table, replicas); got != try.want {
			t.Errorf("%s: %+v, want %+v", try.name, got, try.want)
		}
	}
	// Without a minimum of zones, two nodes of one zone could share rows too, but do not.
	got := measureDispersion(c, loose, 1)
	if math.Abs(got.partners-0.8) > 1e-9 || math.Abs(got.excess-1.25) > 1e-9 {
		t.Errorf("loose, without zones: %+v, want 4 of 5 partners, and 64 rows where chance gives 51.2", got)
	}
}

// The expected number of shared rows equals the mean over random tables.
func TestExpectedSharingMatchesRandomTables(t *testing.T) {
	c := randomCluster(source(1), 1, 9, 3)
	got := measureDispersion(c, rendezvous(c, 1<<16), replicas)
	if got.excess < 1 || got.excess > 1.05 {
		t.Errorf("65,536 random rows share up to %.3f of what chance gives, want about 1", got.excess)
	}
}

// busiest is at most one row worse than the best choice of sources.
func TestBusiestSourceIsNearOptimal(t *testing.T) {
	for seed := range uint64(40) {
		r := source(seed)
		c := randomCluster(r, seed, 8, 4)
		rows := rendezvous(c, 32)
		for _, n := range c.nodes {
			var held placementTable
			for _, row := range rows {
				if row[0] == n.id || row[1] == n.id || row[2] == n.id {
					held = append(held, row)
				}
			}
			got, best := rows.busiestSourceRows(c, n.id), fewest(held, n.id, make([]int, c.idLimit()), len(held))
			if got != best && got != best+1 {
				t.Errorf("seed %d: the busiest source sends %d of %d rows, %d at the best", seed, got, len(held), best)
			}
		}
	}
}

// fewest returns the lowest maximum of rows that one source sends, or least if none is lower.
func fewest(held placementTable, lost int, sends []int, least int) int {
	if len(held) == 0 {
		busiest := 0
		for _, n := range sends {
			busiest = max(busiest, n)
		}
		return min(least, busiest)
	}
	for _, id := range held[0] {
		if id != lost && sends[id]+1 < least {
			sends[id]++
			least = fewest(held[1:], lost, sends, least)
			sends[id]--
		}
	}
	return least
}
