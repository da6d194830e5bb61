package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/bench/s3lat"
	"granary/sim/stopwatch"
)

// zoneRTTs lists the round-trip times between zones, in ms, that form the x axis of the line charts.
var zoneRTTs = []time.Duration{1, 3, 10, 30, 100, 200, 300}

// measureDistance writes distance.csv: the latency of every operation by round-trip time between zones, for
// small and medium objects. Jitter is a fifth of the round-trip time.
func (e *experiment) measureDistance() error {
	cells := make([][]s3lat.Row, 2*len(zoneRTTs))
	err := e.runSimulations(len(cells), func(i int) error {
		trip, size := zoneRTTs[i/2]*time.Millisecond, []int64{smallSize, mediumSize}[i%2]
		p, err := openCluster(e.seed, uniformZones(talkReplicas, trip, trip/5), talkReplicas)
		if err != nil {
			return err
		}
		defer p.world.Close()
		cells[i], err = p.measurePlan(0, s3lat.Plan{
			Count:      100,
			WarmUp:     10,
			Size:       size,
			Operations: s3lat.BaseOperations,
		})
		return err
	})
	if err != nil {
		return err
	}
	var out bytes.Buffer
	fmt.Fprintln(&out, "round_trip_ms,size_bytes,operation,min_ms,mean_ms,max_ms,bound_ms,round_trips")
	for i, rows := range cells {
		for _, row := range rows {
			fmt.Fprintf(&out, "%d,%d,%s,%s,%s,%s,%s,%.2f\n", zoneRTTs[i/2], row.Size, row.Operation,
				formatMillis(row.Min), formatMillis(row.Mean), formatMillis(row.Max), formatMillis(row.Bound),
				row.RoundTrips())
		}
	}
	return e.writeFile("distance.csv", out.Bytes())
}

func formatMillis(d time.Duration) string {
	return fmt.Sprintf("%.3f", float64(d)/float64(time.Millisecond))
}

// largeObjectSamples is the number of PUTs and GETs of an object of 64 MiB at each distance.
const largeObjectSamples = 5

// measureThroughput writes large.csv: the throughput for a 64 MiB object by round-trip time between zones.
// The object is written in a storage zone and read through a gateway in a fourth zone. Each request follows
// ten idle seconds.
func (e *experiment) measureThroughput() error {
	type cell struct{ put, get []stopwatch.RequestTiming }
	cells := make([]cell, len(zoneRTTs))
	base, err := loadTopology(gatewayTopology)
	if err != nil {
		return err
	}
	err = e.runSimulations(len(cells), func(i int) error {
		topology := base
		topology.Between.Delay = zoneRTTs[i] * time.Millisecond / 2
		topology.Inside.Delay = min(topology.Between.Delay, topology.Inside.Delay)
		p, err := openCluster(e.seed, topology, talkReplicas, gateway)
		if err != nil {
			return err
		}
		defer p.world.Close()
		return p.world.Do(runTimeout, func(ctx context.Context) error {
			for n := range largeObjectSamples + 1 {
				put, get, err := p.timeLargeObject(ctx)
				if err != nil {
					return err
				}
				if n > 0 { // the first transfer only opens connections
					cells[i].put, cells[i].get = append(cells[i].put, put), append(cells[i].get, get)
				}
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	var out bytes.Buffer
	fmt.Fprintln(&out, "round_trip_ms,operation,first_byte_ms,low_mbit_s,mean_mbit_s,high_mbit_s")
	for i, c := range cells {
		fmt.Fprintf(&out, "%d,PUT,,%s\n", zoneRTTs[i], formatRates(c.put))
		first := time.Duration(0)
		for _, lap := range c.get {
			first += lap.First / largeObjectSamples
		}
		fmt.Fprintf(&out, "%d,GET,%s,%s\n", zoneRTTs[i], formatMillis(first), formatRates(c.get))
	}
	return e.writeFile("large.csv", out.Bytes())
}

// timeLargeObject writes a large object through the first machine and reads it through the last, each after
// an idle period.
func (c *testCluster) timeLargeObject(ctx context.Context) (put, get stopwatch.RequestTiming, err error) {
	const rest = 10 * time.Second
	object := "/" + bucketName + "/large"
	if err = c.world.Env.Sleep(ctx, rest); err == nil {
		put, err = c.clients[0].TimeRequest("PUT", object, largeSize)
	}
	if err == nil {
		err = c.world.Env.Sleep(ctx, rest)
	}
	if err == nil {
		get, err = c.clients[len(c.clients)-1].TimeRequest("GET", object, 0)
	}
	return put, get, err
}

// formatRates returns the minimum, mean and maximum throughput of the large-object transfers, in Mbit/s, as
// CSV fields.
func formatRates(laps []stopwatch.RequestTiming) string {
	var all []float64
	sum := 0.0
	for _, lap := range laps {
		rate := float64(largeSize*8) / lap.Total.Seconds() / 1e6
		all, sum = append(all, rate), sum+rate
	}
	return fmt.Sprintf("%.1f,%.1f,%.1f", slices.Min(all), sum/float64(len(all)), slices.Max(all))
}
