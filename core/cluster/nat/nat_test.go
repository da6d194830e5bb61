package nat

import (
	"bytes"
	"context"
	"testing"
	"time"

	"granary/core/lib/pace"
	"granary/core/lib/rpc"
	"granary/netsim"
	"granary/sim/testtier"
)

func TestEveryPairUsesItsBestPath(t *testing.T) {
	for seed := range uint64(3) {
		c := newCluster(t, seed, "onn", 2)
		open := c.hosts[0]
		b1 := c.hosts[2]
		b2 := c.hosts[3]
		c1 := c.hosts[4]
		b1.wantPath(open, "direct")
		open.wantPath(b1, "reversed")
		b1.wantPath(b2, "direct") // behind the same NAT
		if relay := b1.pathTo(c1); relay != open.name && relay != c.hosts[1].name {
			t.Errorf("the path between two NATs is %s", relay)
		}
		c.wantFullMesh("after the start")
		c.must(open.echo(b1, 3<<20))
		c.must(b1.echo(c1, 3<<20))
	}
}

func TestParallelConnectionsAreReversedButNotRelayed(t *testing.T) {
	c := newCluster(t, 1, "onn", 1)
	for from, want := range []int{80, 0} {
		h, got := c.hosts[from], 0
		for range 2 {
			h.do(func(context.Context) { got, _ = h.endpoint.EnsureParallelConns(c.hosts[2].id, 80) })
			c.run(3 * time.Second)
		}
		if got != want {
			t.Errorf("%s has %d parallel connections, want %d", h.name, got, want)
		}
	}
}

// Invariant 6: with open ports no tunnel is ever opened, and a cut between two nodes stays a cut.
func TestOpenPortsUseNoTunnels(t *testing.T) {
	c := newCluster(t, 1, "ooo", 1)
	a, b := c.hosts[0], c.hosts[1]
	c.must(c.net.Model().Cut(a.name, b.name))
	c.run(time.Minute)
	a.wantPath(b, "none")
	c.net.Model().HealAllCuts()
	b.crash()
	c.run(7 * time.Second)
	b.boot()
	c.run(10 * time.Second)
	c.wantFullMesh("after a cut and a crash")
	for _, h := range c.hosts {
		for _, other := range c.hosts {
			if p := h.nat.peers[other.id]; p != nil && (p.undiallable || p.tunnels > 0) {
				t.Errorf("%s fell back to an indirect path to %s", h.name, other.name)
			}
		}
	}
	if n := c.sched.Counter("relayed_bytes_total"); n > 0 {
		t.Errorf("%v bytes were relayed", n)
	}
}

// Liveness: within 15 seconds of any sequence of faults, all running hosts can call each other, provided that one
// with an open port is among them. No tunnels are left over.
func TestConnectionsRecoverFromFaults(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(12) {
		c := newCluster(t, seed, "oonnn", 1)
		random := c.sched.Rand("test")
		for range 12 {
			h, closed := c.hosts[random.IntN(5)], c.hosts[2+random.IntN(3)]
			switch random.IntN(4) {
			case 0:
				c.must(c.net.ChangePublicAddress(closed.zone))
			case 1:
				c.must(c.net.SetNATTimeout(closed.zone, 300*time.Millisecond))
				c.run(2 * time.Second)
				c.must(c.net.SetNATTimeout(closed.zone, time.Minute))
			default:
				h.crash()
				if random.IntN(2) == 0 {
					c.net.MarkProcessKilled(h.name)
				}
				c.run(time.Duration(random.IntN(8000)) * time.Millisecond)
				h.boot()
			}
			c.run(time.Duration(random.IntN(4000)) * time.Millisecond)
		}
		c.run(15 * time.Second)
		c.hosts[seed%2].crash()
		c.run(45 * time.Second) // an idle Bulk connection notices a dead relay at its next ping
		c.wantFullMesh("after the faults")
		relay := c.hosts[1-seed%2]
		c.hosts[2].wantPath(relay, "direct")
		relay.wantPath(c.hosts[2], "reversed")
		c.run(streamIdleTimeout)
		if n := relay.forwarded(c.hosts[2]); n != 4 {
			t.Errorf("seed %d: %d relayed streams, want a Meta and a Bulk stream to each of two hosts", seed, n)
		}
	}
}

func TestLosingARelayCostsAReconnect(t *testing.T) {
	c := newCluster(t, 1, "oonn", 1)
	a, b := c.hosts[2], c.hosts[3]
	used, spare := c.hosts[0], c.hosts[1]
	if a.pathTo(b) == spare.name {
		used, spare = spare, used
	}
	used.crash()
	c.run(6 * time.Second)
	a.wantPath(b, spare.name)
	c.must(a.echo(b, 100))
	spare.crash()
	c.run(6 * time.Second)
	a.wantPath(b, "none")
}

func TestPathsImproveWhenAPortOpens(t *testing.T) {
	c := newCluster(t, 1, "ono", 1)
	relay := c.hosts[0]
	closed := c.hosts[1]
	late := c.hosts[2]
	addr := late.addr
	late.crash()
	late.addr = "nowhere:1"
	late.boot()
	c.run(20 * time.Second)
	relay.wantPath(late, "reversed")
	closed.wantPath(late, relay.name)
	late.addr = addr
	c.run(probeBackoff.Max + 10*time.Second)
	relay.wantPath(late, "direct")
	closed.wantPath(late, "direct")
	late.wantPath(closed, "reversed")
	if n := relay.forwarded(closed) + relay.forwarded(late); n > 0 {
		t.Errorf("%d streams are still relayed", n)
	}
}

// Invariant 4: relayed data counts against the relay's limit, which does not time out the relayed pings.
func TestRelayedDataIsLimited(t *testing.T) {
	const rate, size = 125_000, 500_000
	c := newCluster(t, 1, "onn", 1)
	relay := c.hosts[0]
	relay.crash()
	var err error
	relay.upload, err = pace.ParseTimetable("limit", time.UTC, func(string) (int64, error) { return rate, nil })
	c.must(err)
	relay.boot()
	c.run(15 * time.Second)
	began := c.sched.Now()
	c.must(c.hosts[1].echo(c.hosts[2], size))
	if took, want := c.sched.Now()-began, 2*size/rate*time.Second; took < want*9/10 || took > want*13/10 {
		t.Errorf("the echo took %v, want about %v", took, want)
	}
}

// Invariant 4: a member can make a node neither dial it nor keep tunnels with it without bound.
func TestCallbacksAndTunnelsAreBounded(t *testing.T) {
	c := newCluster(t, 1, "on", 1)
	open, closed := c.hosts[0], c.hosts[1]
	open.do(func(context.Context) {
		for range 2 * callbacksMax {
			open.nat.OnCallback(closed.id)
		}
	})
	if n := open.nat.peers[closed.id].callbacks; n != callbacksMax {
		t.Errorf("%d callbacks in progress, want %d", n, callbacksMax)
	}

	for range tunnelsMax + 10 {
		closed.env.Go("silent tunnel", func() {
			to := rpc.Target{Addr: open.addr, Peer: open.id, Class: rpc.Tunnel}
			_, _ = closed.direct.Dial(closed.env.Background(), to)
		})
		c.run(time.Millisecond)
	}
	c.run(time.Second)
	if n := open.nat.peers[closed.id].tunnels; n != tunnelsMax {
		t.Errorf("%d tunnels, want %d", n, tunnelsMax)
	}
}

func TestCheckPortBehindFullQueue(t *testing.T) {
	c := newCluster(t, 1, "oo", 1)
	h := c.hosts[1]
	c.must(c.net.Model().Degrade(h.zone, netsim.AnyNode, netsim.Degradation{Delay: 2 * time.Second}))
	h.crash() // like a node that joins, it then has neither a connection nor a measurement
	h.boot()
	h.do(func(ctx context.Context) {
		if got, err := h.nat.CheckPort(ctx, c.hosts[0].id); err != nil || got.Failure != "" {
			t.Errorf("%+v, %v, want an open port", got, err)
		}
	})
}

func TestCheckPort(t *testing.T) {
	c := newCluster(t, 1, "oon", 1)
	check := func(h *host, want string) {
		t.Helper()
		h.do(func(ctx context.Context) {
			if got, err := h.nat.CheckPort(ctx, c.hosts[0].id); err != nil || got != (PortCheck{h.addr, want}) {
				t.Errorf("%s: %+v, %v, want the failure %q", h.name, got, err, want)
			}
		})
	}
	check(c.hosts[1], "")
	check(c.hosts[2], "no answer")
	c.hosts[2].addr = c.hosts[1].addr
	check(c.hosts[2], "another node answers at that address")
}

// isServed reports whether an endpoint has taken over the other end of conn, which it shows by sending its hello.
func isServed(conn rpc.Conn, err error) bool {
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return err == nil
}

// attacks are attempts to get more than the invariants allow. Each reports whether it succeeded, and has the name
// of the mutant that lets it. The cluster has a relay and two hosts behind NAT.
var attacks = []struct {
	mutant string
	run    func(relay, a, b *host) (succeeded bool)
}{
	{
		mutant: "nat: a join token may open tunnels",
		run: func(relay, a, b *host) (ok bool) {
			relay.remove(a)
			relay.guests = append(relay.guests, a.id)
			a.do(func(ctx context.Context) {
				ok = isServed(a.direct.DialOver(a.openTunnel(ctx, relay, header{op: opForward, node: b.id}),
					rpc.Target{Peer: b.id}))
			})
			return ok
		},
	},
	{
		mutant: "nat: the target need not be a member",
		run: func(relay, a, b *host) (ok bool) {
			// The relay still has a connection to b, as it does to notify a removed member.
			relay.strangers = append(relay.strangers, b.id)
			a.do(func(ctx context.Context) {
				r, err := methodCanRelay.Call(ctx, a.endpoint, relay.id, &canRelayRequest{Target: b.id})
				ok = err != nil || r.Yes
			})
			return ok
		},
	},
	{
		mutant: "nat: the relay's admission is trusted",
		run: func(relay, a, b *host) (ok bool) {
			b.remove(a)
			b.guests = append(b.guests, a.id)
			a.do(func(ctx context.Context) {
				ok = isServed(a.direct.DialOver(a.openTunnel(ctx, relay, header{op: opForward, node: b.id}),
					rpc.Target{Peer: b.id}))
			})
			return ok
		},
	},
	{
		mutant: "nat: a relay may pose as the caller",
		run: func(relay, a, b *host) (ok bool) {
			relay.do(func(ctx context.Context) {
				tun, err := relay.nat.requestTunnel(ctx, b.id)
				relay.c.must(err)
				relay.c.must(tun.sendHeader(header{op: opRelayed, node: a.id}))
				ok = isServed(relay.direct.DialOver(tun, rpc.Target{Peer: b.id}))
			})
			return ok
		},
	},
	{
		mutant: "nat: streams outlive a removal",
		run: func(relay, a, b *host) bool {
			relay.remove(a) // b has not heard of it
			relay.c.run(time.Second)
			return a.pathTo(b) != "none" || b.pathTo(a) != "none"
		},
	},
	{
		mutant: "nat: streams are not bounded",
		run: func(relay, a, b *host) bool {
			a.do(func(ctx context.Context) {
				for range 2 * pairStreamsMax {
					a.openTunnel(ctx, relay, header{op: opForward, node: b.id})
				}
			})
			relay.c.run(50 * time.Millisecond)
			return relay.forwarded(a) > pairStreamsMax
		},
	},
}

func TestAttacksFail(t *testing.T) {
	for _, attack := range attacks {
		c := newCluster(t, 1, "onn", 1)
		if attack.run(c.hosts[0], c.hosts[1], c.hosts[2]) {
			t.Errorf("the attack succeeded: %s", attack.mutant)
		}
	}
}

func TestSilentAndMalformedTunnelsAreClosed(t *testing.T) {
	c := newCluster(t, 1, "on", 1)
	open, closed := c.hosts[0], c.hosts[1]
	for _, head := range []header{{op: 0}, {op: opCalls, class: rpc.Tunnel}, {op: opCallback},
		{op: opForward, node: closed.id}, {op: opForward, node: open.id}, {op: opRelayed, node: closed.id}} {
		closed.do(func(ctx context.Context) {
			began := closed.env.Now()
			if isServed(closed.openTunnel(ctx, open, head), nil) ||
				closed.env.Now()-began > setupTimeoutMax+2*sweepInterval {
				t.Errorf("%+v was served, or closed only after %v", head, closed.env.Now()-began)
			}
		})
	}
}

//fuzz:others
func FuzzHeader(f *testing.F) {
	f.Add(header{op: opForward, node: [32]byte{1}}.encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		if h, err := readHeader(bytes.NewReader(data)); err == nil && !bytes.HasPrefix(data, h.encode()) {
			t.Errorf("%x was decoded as %+v", data, h)
		}
	})
}
