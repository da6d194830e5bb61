package rpctest_test

import (
	"testing"
	"time"

	"granary/core/lib/rpc"
	"granary/core/lib/rpc/rpctest"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// world is two nodes 10 ms apart on a line that loses packets.
func world(t testing.TB, s *sched.Sched) rpctest.World {
	line := netsim.Path{Delay: 5 * time.Millisecond, Jitter: time.Millisecond, Loss: 2000}
	topo := netsim.UniformTopology("pair", 2, 1, line, netsim.Path{})
	m, err := netsim.NewModel(topo)
	if err != nil {
		t.Fatal(err)
	}
	n, err := net.New(s, m, net.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	var w rpctest.World
	var envs [2]*sched.Env
	for i, node := range topo.Nodes {
		id := rpc.Identity{Seed: [32]byte{byte(i + 1)}}
		envs[i] = s.NewEnv(net.NodeIDOf(id), node.Name)
		tr, err := n.NewTransport(envs[i], node.Name, id)
		if err != nil {
			t.Fatal(err)
		}
		w.Nodes[i] = rpctest.Node{Env: envs[i], Transport: tr}
	}
	w.Run = func(f func()) {
		done := false
		envs[0].Go("test", func() {
			f()
			done = true
		})
		if err := s.RunUntil(time.Hour, func() bool { return done }); err != nil {
			t.Fatal(err)
		}
	}
	w.Cut = func(on bool) {
		m.ClearFaults()
		if on {
			if err := m.Cut(topo.Nodes[0].Name, topo.Nodes[1].Name); err != nil {
				t.Fatal(err)
			}
		}
	}
	return w
}

func options(seed uint64) sched.Options {
	return sched.Options{Seed: seed, Shuffle: seed%2 == 0, YieldPerMille: int(seed%4) * 50}
}

// TestStorm runs the stress test under many schedules.
func TestStorm(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(20) {
		s := sched.New(options(seed))
		rpctest.RunStressTest(t, world(t, s))
		s.Stop()
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// FuzzConnection: no sequence of frames breaks an endpoint, or leaves memory reserved.
//
//fuzz:others
func FuzzConnection(f *testing.F) {
	for _, sample := range rpctest.FuzzSeeds() {
		f.Add(sample)
	}
	f.Fuzz(func(t *testing.T, sent []byte) {
		s := sched.New(options(1))
		defer s.Stop()
		rpctest.CheckSurvivesInput(t, world(t, s), sent)
	})
}

// Two runs with the same seed have the same trace hash.
func TestSameSeedSameTrace(t *testing.T) {
	var hash [2]uint64
	for i := range hash {
		s := sched.New(options(7))
		rpctest.RunStressTest(t, world(t, s))
		hash[i] = s.TraceHash()
		s.Stop()
	}
	if hash[0] != hash[1] {
		t.Errorf("two runs of a seed have the hashes %x and %x", hash[0], hash[1])
	}
}
