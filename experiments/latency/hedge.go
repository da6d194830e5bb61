package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/sched"
)

// readStrategy is a policy for reading from two of three replicas, one of which is local to the reader.
type readStrategy struct {
	name  string
	first int  // number of replicas contacted initially
	hedge bool // contact the third replica after the mean round-trip time plus four deviations
}

// strategies lists the policies that jitter.csv compares. "nearest" contacts only as many replicas as it
// needs, "hedged" contacts another when a reply is late, and "broadcast" contacts all, as granary does for
// small requests.
var strategies = []readStrategy{{"nearest", 2, false}, {"hedged", 2, true}, {"broadcast", 3, false}}

// jitterLevels ranges from 0 to the full one-way delay of 50 ms.
var jitterLevels = []time.Duration{0, 5, 10, 20, 30, 40, 50}

// readsPerRun is the number of requests for each strategy and jitter.
const readsPerRun = 1_000

// stallDelay is added to 3 % of the replies in the second half of jitter.csv. It models a machine pause or a
// lost packet.
const stallDelay = 500 * time.Millisecond

type empty struct{}

var methodAsk = rpc.NewMethod[empty, empty]("latency.ask", rpc.Meta)

// measureJitter writes jitter.csv: the latency of a quorum read by strategy and jitter, with and without
// stalls.
func (e *experiment) measureJitter() error {
	type cell struct {
		strategy readStrategy
		jitter   time.Duration
		stalls   bool
		times    []time.Duration
	}
	var cells []cell
	for _, stalls := range []bool{false, true} {
		for _, s := range strategies {
			for _, j := range jitterLevels {
				cells = append(cells, cell{strategy: s, jitter: j * time.Millisecond, stalls: stalls})
			}
		}
	}
	err := e.runSimulations(len(cells), func(i int) (err error) {
		c := &cells[i]
		c.times, err = measureQuorumReads(e.seed, c.strategy, c.jitter, c.stalls)
		return err
	})
	if err != nil {
		return err
	}
	var out bytes.Buffer
	fmt.Fprintln(&out, "strategy,stalls,jitter_ms,mean_ms,p50_ms,p99_ms")
	for _, c := range cells {
		slices.Sort(c.times)
		sum := time.Duration(0)
		for _, d := range c.times {
			sum += d
		}
		fmt.Fprintf(&out, "%s,%t,%d,%s,%s,%s\n", c.strategy.name, c.stalls, c.jitter.Milliseconds(),
			formatMillis(sum/readsPerRun), formatMillis(c.times[readsPerRun/2]),
			formatMillis(c.times[readsPerRun*99/100]))
	}
	return e.writeFile("jitter.csv", out.Bytes())
}

// measureQuorumReads returns the latencies of readsPerRun quorum reads coordinated by one replica.
func measureQuorumReads(seed uint64, how readStrategy, jitter time.Duration, stalls bool) ([]time.Duration, error) {
	s := sched.New(sched.Options{Seed: seed<<8 | uint64(jitter/time.Millisecond)})
	defer s.Stop()
	a, err := newQuorumReader(s, jitter, stalls)
	if err != nil {
		return nil, err
	}
	var times []time.Duration
	done := false
	a.env.Go("ask", func() {
		for i := range readsPerRun + 10 {
			var took time.Duration
			if took, err = a.timeQuorumRead(how); err != nil {
				break
			}
			if i >= 10 { // the first ten reads warm up the round-trip estimate
				times = append(times, took)
			}
			if err = a.env.Sleep(a.env.Background(), 300*time.Millisecond); err != nil {
				break
			}
		}
		done = true
	})
	return times, errors.Join(s.RunUntil(runTimeout, func() bool { return done }), err)
}

// quorumReader is the first of three replicas and coordinates the reads.
type quorumReader struct {
	env      *sched.Env
	endpoint *rpc.Endpoint
	engine   *quorum.RoundRunner
	replicas []rt.NodeID // the local replica is first
}

// frozenClock is an HLC stub that never advances; this experiment issues no timestamps.
type frozenClock struct{}

func (frozenClock) Last() hlc.Stamp { return 1 }
func (frozenClock) Merge(hlc.Stamp) {}

func newQuorumReader(s *sched.Sched, jitter time.Duration, stalls bool) (*quorumReader, error) {
	topology := netsim.UniformTopology("jitter", 3, 1, netsim.Path{Delay: 50 * time.Millisecond, Jitter: jitter},
		netsim.Path{})
	model, err := netsim.NewModel(topology)
	if err != nil {
		return nil, err
	}
	network, err := net.New(s, model, net.DefaultOptions())
	if err != nil {
		return nil, err
	}
	a := &quorumReader{}
	addrs := map[rt.NodeID]string{}
	for i, site := range topology.Nodes {
		var id rpc.Identity
		binary.BigEndian.PutUint64(id.Seed[:], uint64(i+1))
		self := net.NodeIDOf(id)
		addrs[self] = site.Addr()
		a.replicas = append(a.replicas, self)
		env := s.NewEnv(self, site.Name)
		transport, err := network.NewTransport(env, site.Name, id)
		if err != nil {
			return nil, err
		}
		transport.Admit(func(rt.NodeID) bool { return true })
		cfg := rpc.DefaultConfig()
		cfg.Clock = frozenClock{}
		endpoint := rpc.New(env, transport, cfg)
		endpoint.SetHooks(rpc.Hooks{Route: func(id rt.NodeID) (rpc.Route, bool) {
			addr, ok := addrs[id]
			return rpc.Route{Addr: addr}, ok
		}})
		rpc.Handle(endpoint, methodAsk, func(ctx context.Context, _ rt.NodeID, _ *empty) (*empty, error) {
			if stalls && i > 0 && env.Rand("stall").IntN(100) < 3 {
				return nil, env.Sleep(ctx, stallDelay)
			}
			return nil, nil
		})
		env.Go("start", endpoint.Start)
		if i == 0 {
			a.env, a.endpoint = env, endpoint
			a.engine = quorum.New(env, rt.NewGroup(env, env.Background()))
		}
	}
	return a, nil
}

// timeQuorumRead performs one quorum read and returns its latency.
func (r *quorumReader) timeQuorumRead(how readStrategy) (time.Duration, error) {
	ctx := r.env.Background()
	start := r.env.Now()
	round := quorum.StartRound(r.engine, r.replicas, how.first, time.Minute,
		func(ctx context.Context, to rt.NodeID) (struct{}, error) {
			_, err := methodAsk.Call(ctx, r.endpoint, to, &empty{})
			return struct{}{}, err
		})
	for heard := 0; heard < 2; {
		wait := time.Duration(0)
		if how.hedge {
			wait = r.endpoint.Estimate(r.replicas[1]).RTT.Upper()
		}
		reply, err := round.Next(ctx, wait)
		switch {
		case errors.Is(err, rt.ErrTimeout):
			round.CallNext()
		case err != nil:
			return 0, err
		case reply.Err != nil:
			return 0, reply.Err
		default:
			heard++
		}
	}
	took := r.env.Now() - start
	round.FinishInBackground(0)
	return took, nil
}
