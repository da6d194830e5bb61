package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"granary/bench/parallel"
	"granary/bench/report"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/testbed"
)

// This file repeats the simulations of P. Bailis, S. Venkataraman, M. Franklin, J. Hellerstein and I. Stoica,
// "Probabilistically Bounded Staleness for Practical Partial Quorums", VLDB 2012, for three replicas.

// delayMixture is a distribution of delays in ms: Pareto's with the probability share, and otherwise exponential.
type delayMixture struct{ share, scale, shape, rate float64 }

func (m delayMixture) draw(r *rand.Rand) time.Duration {
	ms := r.ExpFloat64() / m.rate
	if r.Float64() < m.share {
		ms = m.scale * math.Pow(1-r.Float64(), -1/m.shape)
	}
	return time.Duration(ms * 1e6)
}

// pbsProfile is one of the paper's fits to production latencies.
type pbsProfile struct {
	name          string
	write, others delayMixture  // of a write request, and of all other messages
	distance      time.Duration // added to every message between two nodes
	// visibility is the paper's time in ms after which 99.9 % of the reads see a write, with W = 1 and R = 1 or 2.
	visibility [2]float64
}

var (
	linkedInSSD  = delayMixture{0.9122, 0.235, 10, 1.66}
	linkedInDisk = delayMixture{0.38, 1.05, 1.51, 0.183}
	pbsProfiles  = []pbsProfile{
		{"LNKD-SSD", linkedInSSD, linkedInSSD, 0, [2]float64{1.85, 0}},
		{"LNKD-DISK", linkedInDisk, linkedInSSD, 0, [2]float64{45.5, 13.6}},
		{"YMMR", delayMixture{0.939, 3, 3.35, 0.0028}, delayMixture{0.982, 1.5, 3.8, 0.0217}, 0, [2]float64{1364, 202}},
		{"WAN", linkedInDisk, linkedInSSD, 75 * time.Millisecond, [2]float64{113, 30.2}},
	}
)

// methodExchange carries a new version, or 0 for a read, and returns the replica's version.
var methodExchange = rpc.NewMethod[int, int]("pbs.exchange", rpc.Meta)

// pbsNode holds a replica's version. The trials call it directly, so it has no use for the methods of a Store.
type pbsNode struct {
	testbed.Store
	node    *testbed.Node
	version int
}

// openNode starts a replica. The paper's delays are independent for each message, whereas a TCP connection keeps its
// messages in order, so the handler sleeps instead of the network delaying packets.
func (p pbsProfile) openNode(n *testbed.Node) (testbed.Store, error) {
	replica := &pbsNode{node: n}
	rpc.Handle(n.Endpoint, methodExchange, func(ctx context.Context, _ rt.NodeID, version *int) (*int, error) {
		request := p.others
		if *version > 0 {
			request = p.write
		}
		if err := n.Env.Sleep(ctx, request.draw(n.Env.Rand("delays"))); err != nil {
			return nil, err
		}
		replica.version = max(replica.version, *version)
		return new(replica.version), n.Env.Sleep(ctx, p.others.draw(n.Env.Rand("delays")))
	})
	return replica, nil
}

// pbsResult holds the percentage of reads that saw the last write, and the 99.9th percentiles of latency in ms.
type pbsResult struct{ consistent, read, write float64 }

// measure runs trials of a write and, after a pause, a read. Each has a random coordinator.
func (p pbsProfile) measure(seed uint64, q quorumSizes, pause time.Duration, trials int) (r pbsResult, err error) {
	topology := netsim.UniformTopology("pbs", 3, 1, netsim.Path{Delay: p.distance}, netsim.Path{})
	c, err := testbed.NewCluster(testbed.Config{Seed: seed, Topology: topology}, p.openNode)
	if err != nil {
		return r, err
	}
	defer c.Close()

	coordinators := c.Sched.Rand("coordinators")
	exchange := func(version, need int, latencies *[]float64) (newest int) {
		start, name := c.Sched.Now(), topology.Nodes[coordinators.IntN(3)].Name
		c.Sched.Fail(c.RunOn(name, time.Hour, func(ctx context.Context, s testbed.Store) error {
			n := s.(*pbsNode).node
			call := func(ctx context.Context, to rt.NodeID) (*int, error) {
				return methodExchange.Call(ctx, n.Endpoint, to, &version)
			}
			replies, err := testbed.CallQuorum(ctx, n, need, true, call)
			for _, reply := range replies {
				newest = max(newest, *reply)
			}
			return err
		}))
		*latencies = append(*latencies, report.Millis(c.Sched.Now()-start))
		return newest
	}
	var reads, writes []float64
	err = c.Do(1000*time.Hour, func(ctx context.Context) error {
		c.Env.Sleep(ctx, 10*time.Second) // the connections open; this context never ends
		for version := 1; version <= trials; version++ {
			exchange(version, q.write, &writes)
			c.Env.Sleep(ctx, pause)
			if exchange(0, q.read, &reads) == version {
				r.consistent += 100 / float64(trials)
			}
			c.Env.Sleep(ctx, 3*p.distance)
		}
		slices.Sort(reads)
		slices.Sort(writes)
		r.read, r.write = reads[trials*999/1000], writes[trials*999/1000]
		return nil
	})
	return r, err
}

// writePBS measures four cases for each profile, and writes them as CSV.
func writePBS(name string, p params) error {
	lines := make([]string, len(pbsProfiles))
	err := parallel.PerCPU(len(lines), func(i int) error {
		profile := pbsProfiles[i]
		pauses := []float64{0, profile.visibility[0], profile.visibility[1], 0}
		for k, q := range []quorumSizes{{1, 1}, {1, 1}, {1, 2}, {2, 2}} {
			r, err := profile.measure(p.seed, q, time.Duration(pauses[k]*1e6), 2*p.reads)
			if err != nil {
				return err
			}
			lines[i] += fmt.Sprintf("%s,%d,%d,%v,%d,%.2f,%.2f,%.2f\n", profile.name, q.write, q.read, pauses[k],
				2*p.reads, r.consistent, r.read, r.write)
		}
		return nil
	})
	if err != nil {
		return err
	}
	const header = "profile,write,read,pause_ms,trials,consistent_percent,read_p999_ms,write_p999_ms\n"
	return os.WriteFile(name, []byte(header+strings.Join(lines, "")), 0o644)
}
