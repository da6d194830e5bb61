package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"granary/bench/s3lat"
	"granary/experiments/internal/baseline"
)

// measureOperations writes data.csv and prints it as a table. It covers all plans and all baseline stores in
// the setting of the talk. Existing rows from real processes are preserved.
func (e *experiment) measureOperations() error {
	rows, err := e.compareSystems(talkSetting(), baseline.Systems(), latencyPlans(s3lat.BaseOperations))
	if err != nil {
		return err
	}
	fmt.Print(s3lat.FormatTable(rows))
	return s3lat.UpdateCSV(filepath.Join(e.folder, "data.csv"), rows,
		func(b s3lat.RowKey) bool { return b.Source != s3lat.Real })
}

// compareSystems runs the plans on granary, and those without idle periods on the baselines. It adds the
// published results if s is the setting in which they were measured.
func (e *experiment) compareSystems(s setting, baselines []baseline.System, plans []s3lat.Plan) ([]s3lat.Row, error) {
	granary := make([][]s3lat.Row, len(plans))
	err := e.runSimulations(len(plans), func(i int) error {
		p, err := openCluster(e.seed, s.topology, s.replicas)
		if err != nil {
			return err
		}
		defer p.world.Close()
		granary[i], err = p.measurePlan(0, plans[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	plans = slices.DeleteFunc(slices.Clone(plans), func(p s3lat.Plan) bool { return p.Idle > 0 })
	others, err := baseline.Measure(e.seed, s.topology, baselines, plans)
	if err != nil {
		return nil, err
	}
	rows := append(slices.Concat(granary...), others...)
	for i := range rows {
		rows[i].Version = e.version
	}
	if s.isPublished() {
		rows = append(rows, publishedRows(s.topology.Name)...)
	}
	return rows, nil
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
			rows = append(rows, s3lat.Row{
				RowKey: s3lat.RowKey{
					Source:    s3lat.Published,
					System:    system,
					Topology:  topology,
					Operation: op,
					Size:      smallSize,
				},
				Mean: mean,
				Min:  mean,
				Max:  mean,
				P50:  mean,
				P99:  mean,
				RTT:  100 * time.Millisecond,
			})
		}
	}
	return rows
}
