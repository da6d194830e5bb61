package main

import (
	"context"
	"fmt"
	"time"

	"granary/bench/s3lat"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/stopwatch"
	"granary/sim/world"
)

const (
	bucketName = "bench"
	// runTimeout bounds the virtual time of a run.
	runTimeout = 100 * time.Hour
)

// testCluster is a simulated cluster with one bucket, in which computation takes simulated time.
type testCluster struct {
	world    *world.World
	topology netsim.Topology
	replicas int
	clients  []*stopwatch.Client // one per machine, in topology order
}

// openCluster forms a testCluster. The caller must close its world.
func openCluster(seed uint64, topology netsim.Topology, replicas int, gateways ...string) (*testCluster, error) {
	o := world.DefaultOptions(seed, topology)
	o.Replicas, o.Gateways = replicas, gateways
	o.Sched.CPU = sched.MeasuredCPU()
	w, err := world.New(o)
	if err != nil {
		return nil, err
	}
	p := &testCluster{world: w, topology: topology, replicas: replicas}
	if err := w.FormCluster(); err != nil {
		w.Close()
		return nil, err
	}
	key, err := w.MakeBucket(bucketName)
	if err != nil {
		w.Close()
		return nil, err
	}
	for i := range w.Machines {
		p.clients = append(p.clients, stopwatch.NewClient(w, i, key))
	}
	return p, nil
}

// measurePlan runs one plan against a machine and returns the result rows.
func (c *testCluster) measurePlan(machine int, plan s3lat.Plan) ([]s3lat.Row, error) {
	node := c.topology.Nodes[machine].Name
	round, err := s3lat.NearestZoneRTT(c.topology, node)
	if err != nil {
		return nil, err
	}
	// The bound assumes that reads and writes have quorums of one size, and that no zone has two replicas.
	var quorum time.Duration
	if c.replicas%2 == 1 && c.replicas <= len(c.topology.Zones) {
		if quorum, err = s3lat.QuorumLatencyBound(c.topology, node, c.replicas/2+1); err != nil {
			return nil, err
		}
	}
	var times s3lat.Latencies
	err = c.world.Do(runTimeout, func(ctx context.Context) (err error) {
		c.world.Net.Model().Synchronize(c.world.Sched.Now(), c.world.Sched.Seed(), 0)
		times, err = s3lat.Measure(ctx, s3latAdapter{c.clients[machine]}, c.world.Env.Sleep, plan)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%s at %s, %d bytes: %w", c.topology.Name, node, plan.Size, err)
	}
	like := s3lat.RowKey{Source: s3lat.Simulated, System: "granary", Topology: c.topology.Name}
	return times.SummaryRows(like, plan, round, quorum), nil
}

// s3latAdapter adapts a stopwatch.Client to s3lat.Store.
type s3latAdapter struct{ client *stopwatch.Client }

// Do sends an S3 operation to the simulated cluster and returns its latency in virtual time.
func (s s3latAdapter) Do(_ context.Context, op s3lat.Operation, key string, size int64) (s3lat.Timing, error) {
	object := "/" + bucketName + "/" + key
	switch op {
	case s3lat.ListBuckets:
		return s.wholeLatency(s.client.TimeRequest("GET", "/", 0))
	case s3lat.ListObjects:
		return s.wholeLatency(s.client.TimeRequest("GET", "/"+bucketName+"?list-type=2&prefix="+
			s3lat.ListPrefix(key), 0))
	case s3lat.RemoveObject:
		return s.wholeLatency(s.client.TimeRequest("DELETE", object, 0))
	case s3lat.PutObject:
		lap, err := s.client.TimeRequest("PUT", object, size)
		return s3lat.Timing{Total: lap.Total, Part: lap.Tail}, err
	case s3lat.GetObject:
		lap, err := s.client.TimeRequest("GET", object, 0)
		if err == nil && lap.Bytes != size {
			err = fmt.Errorf("%d bytes of %q, want %d", lap.Bytes, key, size)
		}
		return s3lat.Timing{Total: lap.Total, Part: lap.First}, err
	}
	return s3lat.Timing{}, fmt.Errorf("operation %q is not a request", op)
}

func (s3latAdapter) wholeLatency(lap stopwatch.RequestTiming, err error) (s3lat.Timing, error) {
	return s3lat.Timing{Total: lap.Total}, err
}
