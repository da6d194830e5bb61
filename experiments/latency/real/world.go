//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
	"granary/bench/s3lat"
	"granary/netsim"
)

// testbed is a running cluster together with its emulated network.
type testbed struct {
	topology netsim.Topology
	network  *cluster.Emulator // nil until started
	cluster  *cluster.Cluster
	scenario scenario
}

// startTestbed starts the network of a scenario and a cluster on it, with data directories under folder.
func (e *experiment) startTestbed(ctx context.Context, s scenario, folder string) (_ *testbed, err error) {
	w := &testbed{scenario: s}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.close())
		}
	}()
	if w.topology, err = netsim.LoadTopology(s.topology, os.ReadFile); err != nil {
		return nil, err
	}
	flags := []string{"-queue", e.queue.String()}
	for setting, value := range s.sysctl {
		flags = append(flags, "-sysctl", setting+"="+value)
	}
	if w.network, err = cluster.StartEmulator(e.wan, s.topology, flags...); err != nil {
		return nil, err
	}
	options := cluster.Options{Binary: e.programs[s.system].Path, Folder: folder}
	if s.system != report.Current {
		w.cluster, err = w.network.StartSystem(ctx, s.system, options)
		return w, err
	}
	w.network.Gateways = []string{s.gateway}
	w.cluster, err = cluster.StartFromSpecs(ctx, options, w.network.Specs())
	if err != nil {
		return nil, err
	}
	return w, w.cluster.WaitLayoutStable(ctx)
}

func (t *testbed) close() error {
	var errs []error
	if t.cluster != nil {
		errs = append(errs, t.cluster.Close())
	}
	if t.network != nil {
		errs = append(errs, t.network.Shutdown())
	}
	return errors.Join(errs...)
}

// newS3Client returns an S3 client that connects from inside the node's network namespace.
func (t *testbed) newS3Client(node, bucket string) (*s3lat.S3Store, error) {
	return s3lat.NewS3Store(s3lat.Endpoint{
		URL:    "http://" + t.cluster.Nodes[0].S3,
		Region: cluster.Region,
		Key:    t.cluster.Key.ID,
		Secret: t.cluster.Key.Secret,
		Bucket: bucket,
		Dial: func(ctx context.Context, network, addr string) (c net.Conn, err error) {
			err = t.network.RunInNamespace(node, func() (err error) {
				var d net.Dialer
				c, err = d.DialContext(ctx, network, addr)
				return err
			})
			return c, err
		},
	})
}

// measureWithRetries runs one measurement, and repeats it if the network emulation was inaccurate during the
// attempt.
func (e *experiment) measureWithRetries(ctx context.Context, w *testbed, m measurement) error {
	name := w.scenario.measurementName(m)
	for range e.attempts {
		fmt.Printf("%s: %d × %v\n", name, m.plan.Count, m.plan.Operations)
		rows, exact, err := e.measureOnce(ctx, w, m)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		fmt.Print(s3lat.FormatTable(rows))
		if exact {
			e.rows = append(e.rows, rows...)
			return nil
		}
		fmt.Println("Measurement discarded: the machine was too busy.")
	}
	e.discarded = append(e.discarded, name)
	return nil
}

func (e *experiment) measureOnce(ctx context.Context, w *testbed, m measurement) (rows []s3lat.Row, exact bool,
	err error) {
	store, err := w.newS3Client(m.node, "bench")
	if err != nil {
		return nil, false, err
	}
	if _, err := store.MakeBucket(ctx); err != nil {
		return nil, false, err
	}
	if _, err := w.network.Stats(true); err != nil {
		return nil, false, err
	}
	times, err := s3lat.Measure(ctx, store, s3lat.RealSleep, m.plan)
	if err != nil {
		return nil, false, err
	}
	if exact, err = w.checkNetworkAccuracy(m); err != nil {
		return nil, false, err
	}
	round, err := s3lat.NearestZoneRTT(w.topology, m.node)
	if err != nil {
		return nil, false, err
	}
	quorum, err := s3lat.QuorumLatencyBound(w.topology, m.node, 2)
	if err != nil {
		return nil, false, err
	}
	like := s3lat.RowKey{Source: s3lat.Real, System: string(w.scenario.system), Topology: w.topology.Name}
	if e.congestion != "" {
		like.System += ", " + e.congestion
	}
	if w.scenario.stress != "" {
		like.Topology += stressSeparator + w.scenario.stress
	}
	rows = times.SummaryRows(like, m.plan, round, quorum)
	for i := range rows {
		rows[i].Version = e.programs[w.scenario.system].Version
	}
	if m.rate > 0 {
		rows = throughputRows(rows, m.rate)
	}
	return rows, exact, nil
}

// throughputRows keeps only the whole-request GET and PUT rows, and sets their lower bound to the object's
// transmission time at the given rate.
func throughputRows(rows []s3lat.Row, rate int64) []s3lat.Row {
	var whole []s3lat.Row
	for _, row := range rows {
		if row.Operation == s3lat.GetObject || row.Operation == s3lat.PutObject {
			row.Bound = time.Duration(row.Size * 8 * int64(time.Second) / rate)
			whole = append(whole, row)
		}
	}
	return whole
}

// latenessMax is the highest 99th percentile of packet lateness at which a measurement of small objects is
// accepted. It does not apply to blocks, which arrive as a burst whose last packets wait until the machine
// has delivered the first.
const latenessMax = 500 * time.Microsecond

// checkNetworkAccuracy prints the emulator's timing statistics for a measurement and reports whether they are
// acceptable.
func (t *testbed) checkNetworkAccuracy(m measurement) (bool, error) {
	stats, err := t.network.Stats(true)
	if err != nil {
		return false, err
	}
	fmt.Println(stats)
	return m.plan.Size > smallSize || t.scenario.resync || stats.Errors.Quantile(990) <= latenessMax, nil
}
