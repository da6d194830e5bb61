package netsim

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// reach lists the pairs of nodes between which packets pass.
func reach(t interface{ Fatal(...any) }, m *Model) (pairs []string) {
	for _, a := range m.topo.Nodes {
		for _, b := range m.topo.Nodes {
			ok, err := m.Reaches(a.Name, b.Name)
			if err != nil {
				t.Fatal(err)
			}
			if ok && a != b {
				pairs = append(pairs, a.Name+">"+b.Name)
			}
		}
	}
	return pairs
}

func TestFaultsAffectOnlyNamedNodes(t *testing.T) {
	for _, c := range []struct {
		name string
		make func(*Model) error
		want []string
	}{
		{
			name: "none",
			make: func(*Model) error { return nil },
			want: []string{"a1>a2", "a1>b1", "a2>a1", "a2>b1", "b1>a1", "b1>a2"},
		},
		{
			name: "cut nodes",
			make: func(m *Model) error { return m.Cut("a1", "b1") },
			want: []string{"a1>a2", "a2>a1", "a2>b1", "b1>a2"},
		},
		{
			name: "cut one way",
			make: func(m *Model) error { return m.CutOneWay("a1", "b1") },
			want: []string{"a1>a2", "a2>a1", "a2>b1", "b1>a1", "b1>a2"},
		},
		{name: "cut zones", make: func(m *Model) error { return m.Cut("a", "b") }, want: []string{"a1>a2", "a2>a1"}},
		{
			name: "cut inside a zone",
			make: func(m *Model) error { return m.Cut("a", "a") },
			want: []string{"a1>b1", "a2>b1", "b1>a1", "b1>a2"},
		},
		{
			name: "node from zone",
			make: func(m *Model) error { return m.CutOneWay("a2", "b") },
			want: []string{"a1>a2", "a1>b1", "a2>a1", "b1>a1", "b1>a2"},
		},
		{
			name: "node from all",
			make: func(m *Model) error { return m.CutOneWay(AnyNode, "a1") },
			want: []string{"a1>a2", "a1>b1", "a2>b1", "b1>a2"},
		},
		{
			name: "isolate a node",
			make: func(m *Model) error { return m.Isolate("a1") },
			want: []string{"a2>b1", "b1>a2"},
		},
		{
			name: "isolate a zone",
			make: func(m *Model) error { return m.Isolate("a") },
			want: []string{"a1>a2", "a2>a1"},
		},
		{
			name: "certain loss",
			make: func(m *Model) error { return m.Degrade("a", "b", Degradation{Loss: TotalLoss}) },
			want: []string{"a1>a2", "a2>a1", "b1>a1", "b1>a2"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			topo := UniformTopology("x", 2, 2, Path{}, Path{})
			topo.Nodes = topo.Nodes[:3]
			m := mustModel(t, topo)
			if err := c.make(m); err != nil {
				t.Fatal(err)
			}
			if got := reach(t, m); !slices.Equal(got, c.want) {
				t.Errorf("got  %v\nwant %v", got, c.want)
			}
		})
	}
}

// Undoing a fault removes that fault and no other, in any order.
func TestFaultsAreUndone(t *testing.T) {
	names := []string{"a1", "b1", "a", "b", "c", AnyNode}
	rapid.Check(t, func(t *rapid.T) {
		m := mustModel(t, UniformTopology("x", 3, 2, Path{}, Path{}))
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		check(m.Cut("a2", "c1"))
		check(m.Isolate("b2"))
		before := reach(t, m)
		var undo []func() error
		for range rapid.IntRange(1, 8).Draw(t, "faults") {
			from, to := rapid.SampledFrom(names).Draw(t, "from"), rapid.SampledFrom(names).Draw(t, "to")
			switch rapid.IntRange(0, 3).Draw(t, "kind") {
			case 0:
				check(m.Cut(from, to))
				undo = append(undo, func() error { return m.Heal(from, to) })
			case 1:
				check(m.CutOneWay(from, to))
				undo = append(undo, func() error { return m.HealOneWay(from, to) })
			case 2:
				check(m.Isolate(from))
				undo = append(undo, func() error { return m.EndIsolation(from) })
			default:
				check(m.Degrade(from, to, Degradation{Loss: TotalLoss}))
				undo = append(undo, func() error { return m.Degrade(from, to, Degradation{}) })
			}
		}
		for _, u := range rapid.Permutation(undo).Draw(t, "order") {
			check(u())
		}
		if after := reach(t, m); !slices.Equal(before, after) {
			t.Fatalf("before %v\nafter  %v", before, after)
		}
		m.ClearFaults()
		if n := len(reach(t, m)); n != 30 {
			t.Fatalf("after Clear %d of 30 pairs pass", n)
		}
	})
}

func TestDegradeAddsUp(t *testing.T) {
	m := mustModel(t, UniformTopology("x", 2, 1, Path{Delay: 10 * ms}, Path{}))
	if err := errors.Join(
		m.Degrade("a", "b", Degradation{Delay: 100 * ms}),
		m.Degrade("a", "b", Degradation{Delay: 20 * ms}),
		m.Degrade("a1", AnyNode, Degradation{Delay: 5 * ms}),
	); err != nil {
		t.Fatal(err)
	}
	if at, _, _ := m.Send(0, "a1", "b1", 1, nil); at != 35*ms {
		t.Errorf("degraded: %v, want 35ms", at)
	}
	if at, _, _ := m.Send(0, "b1", "a1", 1, nil); at != 10*ms {
		t.Errorf("the other direction: %v, want 10ms", at)
	}
	m.ClearFaults()
	if at, _, _ := m.Send(0, "a1", "b1", 1, nil); at != 35*ms {
		t.Errorf("healed, but behind a slow packet: %v, want 35ms", at)
	}
	if at, _, _ := m.Send(100*ms, "a1", "b1", 1, nil); at != 110*ms {
		t.Errorf("healed: %v, want 110ms", at)
	}
}

func TestInvalidFaultsAreRejected(t *testing.T) {
	m := mustModel(t, UniformTopology("x", 2, 1, Path{}, Path{}))
	for _, err := range []error{m.Cut("a", "nowhere"), m.Heal("nowhere", "a"), m.Isolate("z"), m.EndIsolation("")} {
		if !errors.Is(err, ErrUnknownName) {
			t.Errorf("got %v, want ErrName", err)
		}
	}
	for _, e := range []Degradation{{Delay: -1}, {Jitter: ms}, {Loss: TotalLoss + 1}} {
		if err := m.Degrade("a", "b", e); !errors.Is(err, ErrTopology) {
			t.Errorf("%+v: got %v, want ErrTopology", e, err)
		}
	}
	if len(m.rules) != 0 {
		t.Errorf("refused faults left %v", m.rules)
	}
}

// HealAllCuts undoes every cut and no other fault.
func TestHealAll(t *testing.T) {
	m := mustModel(t, UniformTopology("x", 3, 1, Path{}, Path{}))
	for _, err := range []error{m.Cut("a", "b1"), m.CutOneWay(AnyNode, "b"), m.Cut(AnyNode, AnyNode), m.Isolate("c"),
		m.Degrade("a", "b", Degradation{Loss: TotalLoss})} {
		if err != nil {
			t.Fatal(err)
		}
	}
	m.HealAllCuts()
	if got, want := reach(t, m), []string{"b1>a1"}; !slices.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}
