package outage

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

// version returns a layout of nodes in these zones, each of which offers as much.
func version(t *testing.T, replicas int, zones ...string) *layout.Version {
	t.Helper()
	var roles []layout.Role
	for i, zone := range zones {
		roles = append(roles, layout.Role{
			Node:     rt.NodeID{byte(i + 1)},
			Zone:     layout.ZoneName(zone),
			Capacity: 1 << 30,
		})
	}
	v, err := layout.Assign(roles, layout.Params{Replicas: replicas, Partitions: 16}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// naive counts what stops in a layout while only the good nodes answer, from the definition of the quorums.
func naive(v *layout.Version, good func(rt.NodeID) bool) (e FailedRequests) {
	count := func(ids []rt.NodeID) (n int) {
		for _, id := range ids {
			if good(id) {
				n++
			}
		}
		return n
	}
	nodes, zones := v.StorageNodes(), map[layout.ZoneName][]rt.NodeID{}
	for _, id := range nodes {
		r, _ := v.Role(id)
		zones[r.Zone] = append(zones[r.Zone], id)
	}
	// that many of of answer, which are more than half, or which meet each half
	writes := func(n, of int) bool { return 2*n > of }
	reads := func(n, of int) bool { return n > of-(of/2+1) }
	quorum := func(enough func(n, of int) bool) bool {
		if len(zones) < 3 {
			return enough(count(nodes), len(nodes))
		}
		n := 0
		for _, ids := range zones {
			if enough(count(ids), len(ids)) {
				n++
			}
		}
		return enough(n, len(zones))
	}
	if !quorum(reads) {
		return FailedRequests{v.Params.Partitions, v.Params.Partitions, true}
	}
	e.Changes = !quorum(writes)
	for p := range layout.Partition(v.Params.Partitions) {
		n := count(v.Replicas(p))
		if !reads(n, v.Params.Replicas) {
			e.Reads++
		}
		if !writes(n, v.Params.Replicas) {
			e.Writes++
		}
	}
	return e
}

// TestSurveyMatchesExhaustiveLosses compares FaultTolerance with evaluating the loss of each zone and node
// separately, on random layouts with some nodes down.
func TestSurveyMatchesExhaustiveLosses(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	seen := map[SurvivableFailure]int{}
	for range 400 {
		zones := make([]string, 1+random.IntN(9))
		for i := range zones {
			zones[i] = fmt.Sprint("z", random.IntN(1+random.IntN(6)))
		}
		v := version(t, 1+random.IntN(min(5, len(zones))), zones...)
		down := map[rt.NodeID]bool{}
		for range random.IntN(3) {
			down[rt.NodeID{byte(1 + random.IntN(len(zones)))}] = true
		}
		up := func(id rt.NodeID) bool { return !down[id] }
		c := of(v, up)
		got := c.FaultTolerance()
		if want := naive(v, up); got.Now != want {
			t.Fatalf("%v, %d replicas, down %v: stopped %+v, want %+v", zones, v.Params.Replicas, down, got.Now, want)
		}
		var want []LossImpact
		for _, l := range c.candidateLosses(v.StorageNodes()) {
			lost := c.LostBy(l)
			l.Stops = naive(v, func(id rt.NodeID) bool { return up(id) && !lost(id) })
			if l.Stops != got.Now {
				want = append(want, l)
			}
		}
		if !slices.Equal(got.Losses, want) {
			t.Fatalf("%v, %d replicas, down %v:\ngot  %+v\nwant %+v", zones, v.Params.Replicas, down, got.Losses, want)
		}
		seen[got.Survives()]++
	}
	for _, s := range []SurvivableFailure{AnyZone, AnyNode, Nothing} {
		if seen[s] < 10 {
			t.Errorf("%d of the random clusters survive %s", seen[s], s)
		}
	}
}

// of returns the needs of a version of which only some nodes answer.
func of(v *layout.Version, up func(rt.NodeID) bool) ClusterQuorums {
	c := ForLayout(v)
	for _, n := range append(c.Partitions, c.Global) {
		n.Write[0].Eligible = up
	}
	c.Global.Read.Eligible = up
	for i := range c.Partitions {
		c.Partitions[i].Read.Eligible = up
	}
	return c
}

// TestText checks the summaries shown to operators.
func TestText(t *testing.T) {
	for _, tt := range []struct {
		replicas int
		zones    []string
		down     []byte
		want     string
	}{
		{replicas: 3, zones: []string{"paris", "lyon", "lille"}, want: "any zone"},
		{
			replicas: 3,
			zones:    []string{"paris", "paris", "lyon"},
			want:     "any node; without zone paris, everything stops",
		},
		{
			replicas: 3,
			zones:    []string{"paris", "paris", "paris"},
			want:     "any node; without zone paris, everything stops",
		},
		{
			replicas: 2,
			zones:    []string{"paris", "lyon"},
			want:     "nothing; without node n2 or n1, writes and changes of buckets and keys stop",
		},
		{replicas: 1, zones: []string{"paris"}, want: "nothing; without node n1, everything stops"},
		{
			replicas: 3,
			zones:    []string{"paris", "lyon", "lille"},
			down:     []byte{2},
			want:     "nothing; without node n3 or n1, everything stops",
		},
		{
			replicas: 3,
			zones:    []string{"paris", "lyon", "lille"},
			down:     []byte{2, 3},
			want:     "nothing; stopped now: everything",
		},
		{
			replicas: 3,
			zones:    []string{"a", "a", "b", "b", "c", "c"},
			down:     []byte{1},
			want: "nothing; without node n3, n4, n5 or n6, some reads, some writes and changes of buckets and " +
				"keys stop",
		},
	} {
		v := version(t, tt.replicas, tt.zones...)
		s := of(v, func(id rt.NodeID) bool { return !slices.Contains(tt.down, id[0]) }).FaultTolerance()
		if got := s.Text(func(id rt.NodeID) string { return fmt.Sprint("n", id[0]) }); got != tt.want {
			t.Errorf("%d replicas in %v, down %v:\ngot  %s\nwant %s", tt.replicas, tt.zones, tt.down, got, tt.want)
		}
	}
}

// TestWorseThan checks that a layout counts as worse if a single zone or node can fail more kinds of
// requests.
func TestWorseThan(t *testing.T) {
	three := ForLayout(version(t, 3, "a", "b", "c")).FaultTolerance()
	twoSites := ForLayout(version(t, 3, "a", "a", "b")).FaultTolerance()
	twoCopies := ForLayout(version(t, 2, "a", "b", "c")).FaultTolerance()
	four := ForLayout(version(t, 3, "a", "b", "c", "d")).FaultTolerance()
	for _, tt := range []struct {
		name          string
		after, before FaultTolerance
		want          bool
	}{
		{name: "unchanged", after: three, before: three, want: false},
		{name: "one zone fewer", after: twoSites, before: three, want: true},
		{name: "one zone more", after: three, before: twoSites, want: false},
		{name: "one copy less", after: twoCopies, before: three, want: true},
		{name: "a fourth zone", after: four, before: three, want: false},
	} {
		if got := tt.after.WorseThan(tt.before); got != tt.want {
			t.Errorf("%s: worse: %v", tt.name, got)
		}
	}
}
