package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"granary/bench/s3lat"
	"granary/experiments/internal/baseline"
)

// measureOperations writes data.csv and prints it as a table. It covers granary, the baseline stores on the
// same network, and published measurements. Existing rows from real processes are preserved.
func (e *experiment) measureOperations() error {
	var granary [4][]s3lat.Row
	topology, err := loadTopology("3dc-100ms")
	if err != nil {
		return err
	}
	all := latencyPlans(s3lat.BaseOperations)
	err = e.runSimulations(len(all), func(i int) error {
		p, err := openCluster(e.seed, topology)
		if err != nil {
			return err
		}
		defer p.world.Close()
		granary[i], err = p.measurePlan(0, all[i])
		return err
	})
	if err != nil {
		return err
	}
	others, err := baseline.Measure(e.seed, topology, all[:2])
	if err != nil {
		return err
	}
	rows := slices.Concat(slices.Concat(granary[:]...), others, publishedRows(topology.Name))
	fmt.Print(s3lat.FormatTable(rows))
	return s3lat.UpdateCSV(filepath.Join(e.folder, "data.csv"), rows,
		func(b s3lat.RowKey) bool { return b.Source != s3lat.Real && b.Topology == topology.Name })
}

// publishedRows returns the mean latencies, in ms, read off the chart that this experiment reproduces. The
// chart does not state the object size.
//
// Source: Garage's website, "S3 endpoint latency in a geo-distributed cluster": 100 measurements, 6 nodes in
// 3 zones, 100 ms round-trip time and 20 ms jitter between zones, 0.5 ms within a zone, no contention.
func publishedRows(topology string) (rows []s3lat.Row) {
	means := map[s3lat.Operation][2]time.Duration{
		s3lat.ListBuckets:  {1, 111},
		s3lat.GetObject:    {112, 528},
		s3lat.PutObject:    {109, 1103},
		s3lat.ListObjects:  {228, 255},
		s3lat.RemoveObject: {217, 1262},
	}
	for _, op := range s3lat.BaseOperations {
		for i, system := range []string{"Garage 0.5", "MinIO 2021-11"} {
			mean := means[op][i] * time.Millisecond
			rows = append(rows, s3lat.Row{RowKey: s3lat.RowKey{Source: s3lat.Published, System: system,
				Topology: topology, Operation: op, Size: smallSize}, Mean: mean, Min: mean, Max: mean,
				P50: mean, P99: mean, RTT: 100 * time.Millisecond})
		}
	}
	return rows
}
