package net

import (
	"errors"
	"io"
	"testing"
	"time"

	"granary/core/lib/rpc"
	"granary/netsim"
	"granary/sim/sched"
)

// natWorld returns a world of three zones with two nodes each, in which b and c are behind NAT.
func natWorld(t *testing.T) *world {
	topo := netsim.HomeTopology(2, 0, 0, 0)
	topo.Zones[1].NAT, topo.Zones[2].NAT = true, true
	return newWorld(t, topo, sched.Options{Seed: 1}, DefaultOptions())
}

func TestDialIntoNATGetsNoAnswer(t *testing.T) {
	w := natWorld(t)
	w.pair("b1", "a1")
	w.pair("b1", "b2")
	for _, from := range []string{"a1", "c1"} {
		n, start := w.nodes[from], w.s.Now()
		w.run(n, func() {
			_, err := n.Dial(n.env.Background(), w.target("b1"))
			if took := w.s.Now() - start; !errors.Is(err, rpc.ErrUnreachable) || took < time.Minute {
				t.Errorf("dial from %s: %v after %v, want a timeout", from, err, took)
			}
		})
	}
}

func TestLostMappingBreaksTheConnection(t *testing.T) {
	for name, fault := range map[string]func(w *world) error{
		"idle": func(w *world) error { return w.s.Run(DefaultNATTimeout) },
		"short timeout, since restored": func(w *world) error {
			return errors.Join(w.net.SetNATTimeout("b", time.Second), w.s.Run(2*time.Second),
				w.net.SetNATTimeout("b", time.Hour))
		},
		"new address": func(w *world) error { return w.net.ChangePublicAddress("b") },
	} {
		t.Run(name, func(t *testing.T) {
			w := natWorld(t)
			inside, outside := w.pair("b1", "a1")
			// step sends one byte, and waits for a minute.
			step := func(node string, c rpc.Conn) {
				w.run(w.nodes[node], func() { c.Write([]byte{1}) })
				if err := w.s.Run(time.Minute); err != nil {
					t.Fatal(err)
				}
			}
			var got [2]int64
			var failed [2]error
			for i, end := range []rpc.Conn{inside, outside} {
				w.nodes[[]string{"b1", "a1"}[i]].env.Go("read", func() { got[i], failed[i] = io.Copy(io.Discard, end) })
			}
			for range 10 { // traffic keeps the mapping beyond its timeout
				step("a1", outside)
			}
			if err := fault(w); err != nil {
				t.Fatal(err)
			}
			step("a1", outside)
			if failed != [2]error{} {
				t.Fatalf("an inbound packet caused %v, want silence", failed)
			}
			step("b1", inside)
			if got[0] != 10 || !errors.Is(failed[0], ErrReset) || failed[1] != nil {
				t.Errorf("the inside end read %d bytes, want 10; errors %v, want only a reset inside", got[0], failed)
			}
			w.pair("b1", "a1")
		})
	}
}

func TestNATFaultsNeedANAT(t *testing.T) {
	if err := natWorld(t).net.ChangePublicAddress("a"); !errors.Is(err, netsim.ErrUnknownName) {
		t.Errorf("got %v", err)
	}
}
