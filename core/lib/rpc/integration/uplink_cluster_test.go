package integration

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/sched"
	"granary/sim/testtier"
)

const (
	mbit     = 1_000_000 / 8 // in bytes per second
	ms       = time.Millisecond
	mebibyte = 1 << 20
)

var (
	methodUpload   = rpc.NewMethod[number, number]("uplinktest.upload", rpc.Bulk)
	methodDownload = rpc.NewMethod[number, number]("uplinktest.download", rpc.Bulk)
	methodForward  = rpc.NewMethod[number, number]("uplinktest.forward", rpc.Bulk) // uploads its body to b1
	methodLookUp   = rpc.NewMethod[[]byte, number]("uplinktest.look_up", rpc.Meta)
)

// homesSpec describes three zones with three nodes each. The third node of a zone does not pace, and stands
// for the household's other computers.
type homesSpec struct {
	up     int64 // bytes per second, for every zone; 0 is unlimited
	queue  time.Duration
	path   netsim.Path
	tune   func(node string, cfg *rpc.Config)
	mutant string
}

// dsl is a 20 Mbit/s uplink with a long queue.
var dsl = homesSpec{up: 20 * mbit, queue: 200 * ms, path: netsim.Path{Delay: 12 * ms, Jitter: ms}}

type homes struct {
	t     *testing.T
	s     *sched.Sched
	model *netsim.Model
	nodes map[string]*homeNode
	flows []*flow
}

// homeNode is a node whose monotonic clock can be offset and can drift.
type homeNode struct {
	*sched.Env
	ep       *rpc.Endpoint
	offset   time.Duration
	driftPPM time.Duration
}

func (n *homeNode) Now() time.Duration {
	now := n.Env.Now()
	return now + n.offset + now/1e6*n.driftPPM
}

// flow is an endless series of transfers.
type flow struct {
	bytes   int64 // received so far
	stopped bool
}

func (f *flow) Write(p []byte) (int, error) {
	f.bytes += int64(len(p))
	return len(p), nil
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// newHomes starts the named nodes, connects them, and lets them exchange pings for a few seconds.
func newHomes(t *testing.T, spec homesSpec, names ...string) *homes {
	t.Helper()
	testtier.SkipSlow(t)
	topology := netsim.UniformTopology("homes", 3, 3, spec.path, netsim.Path{})
	for i := range topology.Zones {
		topology.Zones[i].Up, topology.Zones[i].Queue = netsim.BitRate(8*spec.up), spec.queue
	}
	options := sched.Options{Seed: 1, Shuffle: true, Mutants: []string{spec.mutant}}
	h := &homes{t: t, s: sched.New(options), nodes: map[string]*homeNode{}}
	t.Cleanup(h.s.Stop)
	var err error
	h.model, err = netsim.NewModel(topology)
	h.check(err)
	network, err := net.New(h.s, h.model, net.DefaultOptions())
	h.check(err)
	nameOf := map[rt.NodeID]string{}
	for i, name := range names {
		identity := rpc.Identity{Seed: [32]byte{byte(i + 1)}}
		n := &homeNode{Env: h.s.NewEnv(net.NodeIDOf(identity), name), offset: time.Duration(i%3) * time.Hour}
		h.nodes[name], nameOf[n.Self()] = n, name
		transport, err := network.NewTransport(n.Env, name, identity)
		h.check(err)
		transport.Admit(func(rt.NodeID) bool { return true })
		cfg := rpc.DefaultConfig()
		if cfg.Clock = (stopped{}); spec.tune != nil {
			spec.tune(name, &cfg)
		}
		hooks := rpc.Hooks{Route: func(id rt.NodeID) (rpc.Route, bool) { return rpc.Route{Addr: nameOf[id]}, true }}
		if name[1] != '3' {
			hooks.Zone = func(id rt.NodeID) string { return nameOf[id][:1] }
		}
		h.run(name, func() {
			n.ep = rpc.New(n, transport, cfg)
			n.ep.SetHooks(hooks)
			h.registerHandlers(n.ep)
			n.ep.Start()
		})
	}
	for _, name := range names {
		h.run(name, func() {
			for _, peer := range names {
				h.nodes[name].ep.Preconnect(h.nodes[peer].Self())
			}
		})
	}
	h.pass(8 * time.Second)
	return h
}

func (h *homes) registerHandlers(ep *rpc.Endpoint) {
	rpc.Handle(ep, methodLookUp, func(context.Context, rt.NodeID, *[]byte) (*number, error) { return &number{}, nil })
	rpc.HandleBody(ep, methodForward, func(ctx context.Context, _ rt.NodeID, flow *number,
		body io.Reader) (*number, rpc.Body, error) {
		_, _, err := methodUpload.CallBody(ctx, ep, h.nodes["b1"].Self(), flow, rpc.ReaderBody(body))
		return nil, rpc.Body{}, err
	})
	rpc.HandleBody(ep, methodUpload, func(_ context.Context, _ rt.NodeID, flow *number,
		body io.Reader) (*number, rpc.Body, error) {
		_, err := io.Copy(h.flows[flow.N], body)
		return nil, rpc.Body{}, err
	})
	rpc.HandleBody(ep, methodDownload, func(_ context.Context, _ rt.NodeID, size *number,
		_ io.Reader) (*number, rpc.Body, error) {
		return nil, rpc.ReaderBody(io.LimitReader(zeros{}, int64(size.N))), nil
	})
}

func (h *homes) check(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *homes) pass(d time.Duration) { h.t.Helper(); h.check(h.s.Run(d)) }

// run runs f as a task of a node.
func (h *homes) run(node string, f func()) {
	h.t.Helper()
	done := false
	h.nodes[node].Go("test", func() { f(); done = true })
	h.check(h.s.RunUntil(time.Hour, func() bool { return done }))
}

// startFlow runs transfer over and over in each of several tasks of a node.
func (h *homes) startFlow(node string, tasks int, p rpc.Priority,
	transfer func(ctx context.Context, id int) error) *flow {
	f, id := &flow{}, len(h.flows)
	h.flows = append(h.flows, f)
	for range tasks {
		h.nodes[node].Go("flow", func() {
			for ctx := rpc.WithPriority(h.nodes[node].Background(), p); !f.stopped; {
				if err := transfer(ctx, id); err != nil {
					h.t.Errorf("transfer of node %s: %v", node, err)
					return
				}
			}
		})
	}
	return f
}

// upload sends blocks in request bodies, several at a time.
func (h *homes) upload(from, to string, tasks int, p rpc.Priority) *flow {
	return h.startFlow(from, tasks, p, func(ctx context.Context, id int) error {
		body := rpc.ReaderBody(io.LimitReader(zeros{}, mebibyte))
		_, _, err := methodUpload.CallBody(ctx, h.nodes[from].ep, h.nodes[to].Self(), &number{N: id}, body)
		return err
	})
}

// download fetches blocks in response bodies, several at a time.
func (h *homes) download(from, to string, tasks int, p rpc.Priority) *flow {
	return h.startFlow(to, tasks, p, func(ctx context.Context, id int) error {
		_, body, err := methodDownload.CallBody(ctx, h.nodes[to].ep, h.nodes[from].Self(), &number{N: mebibyte},
			rpc.Body{})
		if err == nil {
			_, err = io.Copy(h.flows[id], body)
		}
		return err
	})
}

// Read makes a flow the source of an endless body.
func (f *flow) Read(p []byte) (int, error) {
	if f.stopped {
		return 0, io.EOF
	}
	return len(p), nil
}

// compete starts a single plain TCP flow out of zone a.
func (h *homes) compete() *flow {
	return h.startFlow("a3", 1, rpc.Foreground, func(ctx context.Context, id int) error {
		_, _, err := methodUpload.CallBody(ctx, h.nodes["a3"].ep, h.nodes["b1"].Self(), &number{N: id},
			rpc.ReaderBody(h.flows[id]))
		return err
	})
}

// measurement holds the median queueing delay on zone a's uplink, and the flows' rates in bytes per second.
type measurement struct {
	delay time.Duration
	rates []int64
	total int64
}

func (h *homes) measure(d time.Duration, flows ...*flow) (m measurement) {
	h.t.Helper()
	for _, f := range flows {
		m.rates = append(m.rates, -f.bytes)
	}
	var delays []time.Duration
	for range d / (20 * ms) {
		h.pass(20 * ms)
		delay, err := h.model.UplinkDelay(h.s.Now(), "a")
		h.check(err)
		delays = append(delays, delay)
	}
	slices.Sort(delays)
	m.delay = delays[len(delays)/2]
	for i, f := range flows {
		m.rates[i] = (m.rates[i] + f.bytes) * 1000 / d.Milliseconds()
		m.total += m.rates[i]
	}
	h.t.Logf("until %v: median queue %v, rates %v bytes/s", h.s.Now().Round(ms), m.delay.Round(ms), m.rates)
	return m
}

// percentOf is the range from low to high percent of a rate.
type percentOf struct{ rate, low, high int64 }

// wantShare checks that a rate is within a range.
func (h *homes) wantShare(what string, rate int64, want percentOf) {
	h.t.Helper()
	if percent := rate * 100 / want.rate; percent < want.low || percent > want.high {
		h.t.Errorf("%s is %d %% of %d bytes/s, want %d to %d %%", what, percent, want.rate, want.low, want.high)
	}
}

// wantFullAndShort checks that the flows fill an uplink of the given rate, but not its queue. TCP's headers
// take 3 % of the rate.
func (h *homes) wantFullAndShort(m measurement, rate int64, delayMax time.Duration) {
	h.t.Helper()
	h.wantShare("the total rate", m.total, percentOf{rate: rate, low: 92, high: 100})
	if m.delay > delayMax {
		h.t.Errorf("the median queueing delay is %v, want at most %v", m.delay, delayMax)
	}
}

func (h *homes) uplink(node string) (s rpc.UplinkStatus) {
	h.run(node, func() { s = h.nodes[node].ep.Uplink() })
	return s
}
