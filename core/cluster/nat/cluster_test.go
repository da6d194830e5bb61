package nat

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/pace"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	simnet "granary/sim/net"
	"granary/sim/sched"
	"granary/sim/testcluster"
)

// testCluster is a set of simulated hosts that keep connections to each other open, as membership does.
type testCluster struct {
	t     *testing.T
	sched *sched.Sched
	net   *simnet.Net
	hosts []*host
}

// host is one machine. It implements Members, with its own view of who is a member.
type host struct {
	c                *testCluster
	name, zone, addr string
	identity         rpc.Identity
	id               rt.NodeID

	strangers []rt.NodeID // hosts that it does not count as members
	guests    []rt.NodeID // strangers that it admits nevertheless, like the keys of join tokens
	onChange  func()
	upload    pace.Timetable // its bandwidth limit from the next boot

	env      *sched.Env
	direct   *simnet.Transport
	nat      *Transport
	endpoint *rpc.Endpoint
}

// methodEcho returns its body, and the caller that the connection authenticated.
var methodEcho = rpc.NewMethod[struct{}, rt.NodeID]("test.echo", rpc.Bulk)

// newCluster boots perZone hosts in each zone of layout, which has an o for an open zone and an n for a zone
// behind NAT, and lets them connect.
func newCluster(t *testing.T, seed uint64, layout string, perZone int, mutants ...string) *testCluster {
	t.Helper()
	topo := netsim.UniformTopology("nat", len(layout), perZone, netsim.Path{Delay: 12 * time.Millisecond},
		netsim.Path{})
	for i := range topo.Zones {
		topo.Zones[i].NAT = strings.HasPrefix(layout[i:], "n")
	}
	c := &testCluster{t: t, sched: sched.New(testcluster.SchedOptions(seed, mutants...))}
	t.Cleanup(c.sched.Stop)
	model, err := netsim.NewModel(topo)
	c.must(err)
	c.net, err = simnet.New(c.sched, model, simnet.DefaultOptions())
	c.must(err)
	for _, n := range topo.Nodes {
		h := &host{c: c, name: n.Name, zone: n.Zone, addr: n.Addr()}
		copy(h.identity.Seed[:], n.Name)
		h.id = simnet.NodeIDOf(h.identity)
		c.hosts = append(c.hosts, h)
	}
	for _, h := range c.hosts {
		h.boot()
	}
	c.run(10 * time.Second)
	return c
}

func (c *testCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) run(d time.Duration) { c.t.Helper(); c.must(c.sched.Run(d)) }

func (c *testCluster) hostOf(id rt.NodeID) *host {
	return c.hosts[slices.IndexFunc(c.hosts, func(h *host) bool { return h.id == id })]
}

func (h *host) MemberAddr(id rt.NodeID) (string, bool) {
	for _, other := range h.c.hosts {
		if other.id == id {
			return other.addr, !slices.Contains(h.strangers, id)
		}
	}
	return "", false
}

func (h *host) MemberIDs() (ids []rt.NodeID) {
	for _, other := range h.c.hosts {
		if !slices.Contains(h.strangers, other.id) {
			ids = append(ids, other.id)
		}
	}
	slices.SortFunc(ids, rt.NodeID.Compare)
	return ids
}

func (h *host) OnChange(f func()) { h.onChange = f }

func (h *host) boot() {
	h.env = h.c.sched.NewEnv(h.id, h.name)
	var err error
	h.direct, err = h.c.net.NewTransport(h.env, h.name, h.identity)
	h.c.must(err)
	h.do(func(ctx context.Context) {
		group, cfg := rt.NewGroup(h.env, ctx), rpc.DefaultConfig()
		cfg.UploadLimit = h.upload
		cfg.Clock = hlc.New(h.env, 0, func(context.Context, hlc.Stamp) error { return nil })
		h.nat = New(Config{Env: h.env, Transport: h.direct, Members: h, Group: group})
		h.nat.Admit(func(id rt.NodeID) bool { return h.nat.isMember(id) || slices.Contains(h.guests, id) })
		h.endpoint = rpc.New(h.env, h.nat, cfg)
		h.endpoint.SetHooks(rpc.Hooks{
			OnCallback: h.nat.OnCallback,
			Route: func(id rt.NodeID) (rpc.Route, bool) {
				addr, ok := h.MemberAddr(id)
				return rpc.Route{Addr: addr}, ok
			},
			Zone: func(id rt.NodeID) string { return h.c.hostOf(id).zone },
		})
		rpc.HandleBody(h.endpoint, methodEcho,
			func(_ context.Context, from rt.NodeID, _ *struct{}, body io.Reader) (*rt.NodeID, rpc.Body, error) {
				data, err := io.ReadAll(body)
				return &from, rpc.BytesBody(data), err
			})
		h.nat.Attach(h.endpoint)
		h.nat.Start()
		h.endpoint.Start()
		group.Go("connect", func(ctx context.Context) error {
			for {
				for _, id := range h.MemberIDs() {
					h.endpoint.Preconnect(id)
				}
				if err := h.env.Sleep(ctx, time.Second); err != nil {
					return err
				}
			}
		})
	})
}

// do runs f as a task of the host, and advances time until it returns.
func (h *host) do(f func(context.Context)) {
	h.c.t.Helper()
	done := false
	h.env.Go("test", func() { f(h.env.Background()); done = true })
	h.c.must(h.c.sched.RunUntil(time.Hour, func() bool { return done }))
}

// crash cuts the host's power.
func (h *host) crash() {
	h.c.sched.After(0, h.env.Kill)
	h.c.run(time.Millisecond)
}

// remove makes the host forget a member, as membership does when it learns of a removal.
func (h *host) remove(other *host) {
	h.do(func(context.Context) {
		h.strangers = append(h.strangers, other.id)
		h.onChange()
		h.endpoint.Disconnect(other.id)
	})
}

// pathTo describes the host's path to another: direct, reversed, the name of the relay, or none.
func (h *host) pathTo(other *host) (text string) {
	h.do(func(context.Context) {
		switch path, ok := h.endpoint.PathTo(other.id); {
		case !ok:
			text = "none"
		case path.Kind == rpc.Relayed:
			text = h.c.hostOf(path.Relay).name
		default:
			text = path.Kind.String()
		}
	})
	return text
}

func (h *host) wantPath(other *host, want string) {
	h.c.t.Helper()
	if got := h.pathTo(other); got != want {
		h.c.t.Errorf("the path from %s to %s is %s, want %s", h.name, other.name, got, want)
	}
}

// echo sends size bytes to another host and back, and fails the test if they or the caller's ID are altered.
func (h *host) echo(other *host, size int) (err error) {
	data := bytes.Repeat([]byte(h.name+other.name+"."), size)[:size]
	h.do(func(ctx context.Context) {
		ctx, cancel := h.env.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		var caller *rt.NodeID
		var body io.ReadCloser
		if caller, body, err = methodEcho.CallBody(ctx, h.endpoint, other.id, &struct{}{},
			rpc.BytesBody(data)); err != nil {
			return
		}
		defer body.Close()
		var back []byte
		if back, err = io.ReadAll(body); err == nil && (*caller != h.id || !bytes.Equal(back, data)) {
			h.c.t.Errorf("%s called %s as %s, and got %d of %d bytes", h.name, other.name, caller.Short(),
				len(back), size)
		}
	})
	return err
}

// wantFullMesh checks that every running host can call every other one.
func (c *testCluster) wantFullMesh(when string) {
	c.t.Helper()
	for _, a := range c.hosts {
		for _, b := range c.hosts {
			if a == b || a.env.Dead() || b.env.Dead() {
				continue
			}
			if err := a.echo(b, 100); err != nil || a.pathTo(b) == "none" {
				c.t.Fatalf("seed %d, %s: %s to %s, path %s: %v", c.sched.Seed(), when, a.name, b.name, a.pathTo(b),
					err)
			}
		}
	}
}

// openTunnel dials a tunnel and sends a header, bypassing the host's own checks.
func (h *host) openTunnel(ctx context.Context, to *host, head header) rpc.Conn {
	raw, err := h.direct.Dial(ctx, rpc.Target{Addr: to.addr, Peer: to.id, Class: rpc.Tunnel})
	if err != nil {
		rt.Break("tunnel from %s to %s: %v", h.name, to.name, err)
	}
	_, _ = raw.Write(head.encode())
	return raw
}

// forwarded returns the number of streams that the host relays for another.
func (h *host) forwarded(from *host) (n int) {
	h.do(func(context.Context) {
		n = len(h.nat.tunnelsWhere(func(tun *tunnel) bool { return tun.Peer() == from.id && !tun.forwardsTo.IsZero() }))
	})
	return n
}
