package main

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/bench/s3lat"
	"granary/netsim"
	"granary/sim/stopwatch"
	"granary/sim/testtier"
)

const ms = time.Millisecond

func mustOpen(t *testing.T, topology netsim.Topology, gateways ...string) *testCluster {
	t.Helper()
	p, err := openCluster(1, topology, talkReplicas, gateways...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.world.Close)
	return p
}

func mustLoad(t *testing.T, name string) netsim.Topology {
	t.Helper()
	topology, err := loadTopology(name)
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

// Every operation stays within the latency budget of its round trips on three zones with jitter, including
// after an idle period that resets the TCP congestion windows.
func TestLatencyBudgetAcrossZones(t *testing.T) {
	p := mustOpen(t, mustLoad(t, "3dc-100ms"))
	quorum, err := s3lat.QuorumLatencyBound(p.topology, "a1", 2)
	if err != nil {
		t.Fatal(err)
	}
	round := quorum * 105 / 100
	limits := map[int64]map[s3lat.Operation]time.Duration{
		smallSize: {
			s3lat.ListBuckets:  3 * ms,
			s3lat.ListObjects:  round,
			s3lat.GetObject:    round,
			s3lat.PutObject:    round,
			s3lat.RemoveObject: round,
		},
		mediumSize: {
			s3lat.ListBuckets:  3 * ms,
			s3lat.ListObjects:  round,
			s3lat.RemoveObject: round,
			s3lat.GetFirstByte: quorum * 110 / 100,
			s3lat.PutLastByte:  125 * ms,
		},
	}
	for _, plan := range latencyPlans(s3lat.BaseOperations) {
		t.Run(fmt.Sprintf("size=%d,idle=%v", plan.Size, plan.Idle), func(t *testing.T) {
			if plan.Size != smallSize || plan.Idle > 0 {
				testtier.SkipSlow(t)
			}
			plan.Count = 30 // with fewer samples, the jitter alone can move a mean beyond its limit
			rows, err := p.measurePlan(0, plan)
			if err != nil {
				t.Fatal(err)
			}
			held := 0
			for _, r := range rows {
				if most, ok := limits[plan.Size][r.Operation]; ok {
					held++
					if r.Mean > most {
						t.Errorf("%s of %d bytes after %v of rest: %v on the mean, want %v at most", r.Operation,
							r.Size, r.Idle, r.Mean, most)
					}
				}
			}
			if held != len(limits[plan.Size]) {
				t.Errorf("%d operations of %d were measured", held, len(limits[plan.Size]))
			}
		})
	}
}

// A large object achieves 80 % of the bandwidth between two zones. It is written in a storage zone and read
// through a gateway in a fourth zone. With jitter, up to a third of the PUTs are slower, so their median is judged.
func TestLargeObjectThroughputBudget(t *testing.T) {
	testtier.SkipSlow(t)
	for _, jitter := range []time.Duration{0, 10 * ms} {
		topology := mustLoad(t, gatewayTopology)
		topology.Between.Jitter = jitter
		p := mustOpen(t, topology, gateway)
		site, far := p.clients[0], p.clients[len(p.clients)-1]
		most := transmissionTime(topology.Between.Bandwidth, largeSize) * 10 / 8
		var puts []time.Duration
		transfers := testtier.Repetitions(2, 3)
		if jitter > 0 {
			transfers = testtier.Repetitions(2, 16)
		}
		for i := range transfers {
			var put, get stopwatch.RequestTiming
			err := p.world.Do(runTimeout, func(ctx context.Context) (err error) {
				if put, err = site.TimeRequest("PUT", "/bench/large", largeSize); err != nil {
					return err
				}
				if err = p.world.Env.Sleep(ctx, 10*time.Second); err != nil {
					return err
				}
				if get, err = far.TimeRequest("GET", "/bench/large", 0); err != nil {
					return err
				}
				return p.world.Env.Sleep(ctx, 10*time.Second)
			})
			if err != nil {
				t.Fatal(err)
			}
			if get.Bytes != largeSize {
				t.Errorf("%d bytes came back", get.Bytes)
			}
			t.Logf("jitter %v: PUT took %v, GET %v", jitter, put.Total, get.Total)
			if i == 0 {
				continue // the first opens the parallel connections
			}
			puts = append(puts, put.Total)
			if (jitter == 0 && put.Total > most) || get.Total > most {
				t.Errorf("jitter %v: PUT took %v, GET %v; want %v at most", jitter, put.Total, get.Total, most)
			}
		}

		slices.Sort(puts)
		if median := puts[len(puts)/2]; median > most {
			t.Errorf("jitter %v: the median PUT took %v; want %v at most", jitter, median, most)
		}
	}
}

// transmissionTime returns the time needed to send the given number of bytes at rate.
func transmissionTime(rate netsim.BitRate, bytes int64) time.Duration {
	return time.Duration(bytes * 8 * int64(time.Second) / int64(rate))
}
