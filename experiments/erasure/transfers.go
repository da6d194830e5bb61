package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"granary/core/store/bucket"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/stopwatch"
	"granary/sim/world"
)

const (
	bucketName  = "bench"
	objectBytes = 24 << 20
	// settleTime lets background transfers finish. It is too short for copies to be trimmed to fragments, so the
	// disk usage shows whether an upload fell back to copies.
	settleTime = 30 * time.Second
	mbit       = netsim.BitRate(1_000_000)
)

// networks returns the topologies to measure. Clients use the first node.
func networks() []netsim.Topology {
	talk := netsim.HomeTopology(3, 100*mbit, 100*mbit, 100*mbit)
	talk.Nodes = append(talk.Nodes[:1], talk.Nodes[3:]...) // zones of 1, 3 and 3 nodes
	all := []netsim.Topology{talk, netsim.HomeTopology(1, 20*mbit, 20*mbit, 20*mbit),
		netsim.HomeTopology(1, 100*mbit, 20*mbit, 20*mbit), netsim.HomeTopology(1, 20*mbit, 100*mbit, 100*mbit)}
	for i, name := range []string{"talk 100", "homes 20/20/20", "homes 100/20/20", "homes 20/100/100"} {
		all[i].Name = name
	}
	return all
}

// transferResult holds the measurements of one upload and one download. Traffic and disk are multiples of the
// object's size.
type transferResult struct {
	put, get                            stopwatch.RequestTiming
	putUplink, putAllLinks, getAllLinks float64
	disk                                float64
}

// measureTransfers uploads and downloads an object of the given storage class on a new cluster with the code 2+1.
func measureTransfers(seed uint64, t netsim.Topology, class string, size int64) (r transferResult, err error) {
	o := world.DefaultOptions(seed, t)
	o.Code, o.Sched.CPU = "2+1", sched.MeasuredCPU()
	w, err := world.New(o)
	if err != nil {
		return r, err
	}
	defer w.Close()
	if err := w.FormCluster(); err != nil {
		return r, err
	}
	key, err := w.MakeBucket(bucketName)
	if err != nil {
		return r, err
	}
	err = w.WithBucket(bucketName, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetStorageClass(ctx, b, class)
	})
	if err != nil {
		return r, err
	}
	client := stopwatch.NewClient(w, 0, key)
	var uplinks []float64
	if r.put, uplinks, err = timeRequest(w, t, client, "PUT", size); err != nil {
		return r, err
	}
	r.putUplink = uplinks[0] / float64(size)
	for _, sent := range uplinks {
		r.putAllLinks += sent / float64(size)
	}
	for _, m := range w.Machines {
		r.disk += float64(m.Disk.UsedBytes()) / float64(size)
	}
	if r.get, uplinks, err = timeRequest(w, t, client, "GET", 0); err != nil {
		return r, err
	}
	for _, sent := range uplinks {
		r.getAllLinks += sent / float64(size)
	}
	if r.get.Bytes != size {
		return r, fmt.Errorf("downloaded %d bytes, want %d", r.get.Bytes, size)
	}
	return r, nil
}

// timeRequest returns the latency of a request for the object, and the bytes that each zone sent until the cluster
// had settled.
func timeRequest(w *world.World, t netsim.Topology, client *stopwatch.Client, method string,
	size int64) (timing stopwatch.RequestTiming, uplinks []float64, err error) {
	w.Net.Model().ResetTraffic()
	err = w.Do(time.Hour, func(ctx context.Context) (err error) {
		if timing, err = client.TimeRequest(method, "/"+bucketName+"/object", size); err != nil {
			return err
		}
		return w.Env.Sleep(ctx, settleTime)
	})
	if err != nil {
		return timing, nil, err
	}
	for _, z := range t.Zones {
		traffic, err := w.Net.Model().Traffic(z.Name)
		if err != nil {
			return timing, nil, err
		}
		uplinks = append(uplinks, float64(traffic.Sent))
	}
	return timing, uplinks, nil
}

// transfersCSV measures both storage classes on every network.
func transfersCSV(seed uint64) (string, error) {
	var b strings.Builder
	b.WriteString("network,class,put_s,get_s,get_first_ms,put_uplink,put_all_links,get_all_links,disk\n")
	for _, t := range networks() {
		for _, class := range []string{"STANDARD", "STANDARD_IA"} {
			r, err := measureTransfers(seed, t, class, objectBytes)
			if err != nil {
				return "", fmt.Errorf("%s, %s: %w", t.Name, class, err)
			}
			fmt.Fprintf(&b, "%s,%s,%.2f,%.2f,%d,%.2f,%.2f,%.2f,%.2f\n", t.Name, class, r.put.Total.Seconds(),
				r.get.Total.Seconds(), r.get.First.Milliseconds(), r.putUplink, r.putAllLinks, r.getAllLinks, r.disk)
		}
	}
	return b.String(), nil
}
