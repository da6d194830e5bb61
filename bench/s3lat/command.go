package s3lat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"granary/bench/internal/harness"
	"granary/netsim"
	"granary/prod/textfile"
)

// options holds the flags of the s3lat subcommand.
type options struct {
	endpoint  Endpoint
	plan      Plan
	sizes     string
	rowKey    RowKey
	node, csv string
	topology  netsim.Topology
}

// Main runs the s3lat subcommand, which measures an endpoint over persistent connections and prints a table.
// It reads AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY from the environment;
// "granary env" prints them.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	o := &options{rowKey: RowKey{Source: Real}}
	h.Flags.StringVar(&o.endpoint.URL, "endpoint", cmp.Or(os.Getenv("AWS_ENDPOINT_URL"), "http://127.0.0.1:3900"),
		"`URL` of the server")
	h.Flags.StringVar(&o.endpoint.Region, "region", cmp.Or(os.Getenv("AWS_REGION"), "us-east-1"),
		"region of the server")
	h.Flags.StringVar(&o.endpoint.Bucket, "bucket", "s3lat", "bucket to use; created and removed again if missing")
	h.Flags.IntVar(&o.plan.Count, "n", 100, "measured requests per operation")
	h.Flags.IntVar(&o.plan.WarmUp, "warm", 10, "warm-up requests per operation")
	h.Flags.StringVar(&o.sizes, "sizes", "256,1048576", "sizes of objects in bytes")
	h.Flags.DurationVar(&o.plan.Idle, "idle", 0, "pause before each request")
	ops := h.Flags.String("operations", "", "operations to measure, separated by commas; empty: all")
	h.Flags.StringVar(&o.rowKey.System, "system", "s3", "name of the server, for the table")
	topology := h.Flags.String("topology", "",
		"netsim preset or file that describes the servers' network, for round trips and bounds")
	h.Flags.StringVar(&o.node, "node", "a1", "node of the topology that has the endpoint")
	h.Flags.StringVar(&o.csv, "csv", "", "CSV `file` to add the results to")
	if err := h.ParseFlags(); err != nil {
		return err
	}
	o.endpoint.Key, o.endpoint.Secret = os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	o.plan.Operations = BaseOperations
	if *ops != "" {
		o.plan.Operations = nil
		for name := range strings.SplitSeq(*ops, ",") {
			o.plan.Operations = append(o.plan.Operations, Operation(name))
		}
	}
	if *topology != "" {
		if o.topology, err = netsim.LoadTopology(*topology, textfile.ReadList); err != nil {
			return err
		}
		o.rowKey.Topology = o.topology.Name
	}
	return o.run(ctx)
}

// latencyBounds returns the round-trip time between zones and the minimum latency of a response from a
// majority of zones. Both are 0 without a topology.
func (o *options) latencyBounds() (round, quorum time.Duration, err error) {
	if o.topology.Name == "" {
		return 0, 0, nil
	}
	if round, err = NearestZoneRTT(o.topology, o.node); err == nil {
		quorum, err = QuorumLatencyBound(o.topology, o.node, len(o.topology.Zones)/2+1)
	}
	return round, quorum, err
}

func (o *options) run(ctx context.Context) (err error) {
	round, quorum, err := o.latencyBounds()
	if err != nil {
		return err
	}
	store, err := NewS3Store(o.endpoint)
	if err != nil {
		return err
	}
	made, err := store.MakeBucket(ctx)
	if err != nil {
		return fmt.Errorf("bucket %s: %w", o.endpoint.Bucket, err)
	}
	if made {
		defer func() { err = errors.Join(err, store.RemoveBucket(ctx)) }()
	}
	var rows []Row
	for text := range strings.SplitSeq(o.sizes, ",") {
		p := o.plan
		if p.Size, err = strconv.ParseInt(strings.TrimSpace(text), 10, 64); err != nil {
			return fmt.Errorf("size: %w", err)
		}
		times, err := Measure(ctx, store, RealSleep, p)
		if err != nil {
			return err
		}
		rows = append(rows, times.SummaryRows(o.rowKey, p, round, quorum)...)
	}
	fmt.Print(FormatTable(rows))
	if o.csv != "" {
		err = UpdateCSV(o.csv, rows, nil)
	}
	return err
}
