package study

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/sim/testtier"
)

// homeStudy runs granary on three of four homes, 24 ms apart. Home a has an uplink of 20 Mbit/s.
const homeStudy = `topology = "clean20"
duration = "60s"
warmup = "0s"
seeds = 1
systems = [{ type = "granary", nodes = ["a1", "b1", "c1"] }]
`

// Pings bypass the system, reach a node that is not part of it, and are lost like any other packet.
func TestPings(t *testing.T) {
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms-flat"
		duration = "10s"
		seeds = 1
		faults = ["4s one-way b>a for 2s"]
		systems = [{ type = "local", nodes = ["a1", "b1"] }]
		clients = [{ at = ["a1"], ping = "b2", rate = 20, arrivals = "regular" }]`), Options{Stores: localStores})
	row := r.readRows(t, "summary.csv", Row{"operation": "ping", "phase": "all"})[0]
	checkNear(t, row, "requests", 200, 0)
	checkNear(t, row, "failed", 40, 1)
	checkNear(t, row, "max_ms", 100, 0.1)
	checkNear(t, row, "uplink_mb", 200*pingSize/1e6, 0.005) // the nodes send a little too
	checkNear(t, r.readRows(t, "requests.csv", Row{"failure": "timeout"})[0], "latency_ms", 5000, 0)
}

// The groups with a count take turns, go through their keys in order, and end the measured period.
func TestSequence(t *testing.T) {
	r := mustRun(t, writeStudy(t, localStudy+`clients = [
		{ name = "other", at = ["b1"], rate = 10, arrivals = "regular", mix = { put = 100 } },
		{ name = "up", prefix = "p", at = ["a1"], concurrency = 1, count = 3, keys = 2, mix = { put = 100 }, `+
		`size = "1MB" },
		{ name = "down", prefix = "p", at = ["a1"], concurrency = 1, count = 3, keys = 3, mix = { get = 100 }, `+
		`pause = "1s", arrivals = "regular" },
	]`), Options{Stores: localStores, Seeds: 1})

	var got []string
	for _, row := range r.readRows(t, "requests.csv", Row{"node": "a1"}) {
		start := row.Number("start_s")
		got = append(got, fmt.Sprintf("%.2f %s %s %s", start, row["operation"], row["key"], row["size"]))
	}
	want := []string{"0.00 put p/1 1000000", "0.01 put p/2 1000000", "0.02 put p/1 1000000",
		"1.03 get p/1 1000000", "2.04 get p/2 1000000", "3.05 get p/3 0"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("requests (-want +got):\n%s", diff)
	}
	checkNear(t, r.readRows(t, "summary.csv", Row{"clients": "up"})[0], "request_mbit_s", 792, 1)
	other := r.readRows(t, "summary.csv", Row{"clients": "other"})[0]
	checkNear(t, other, "requests", 30.5, 0.5)
	checkNear(t, other, "ok_per_s", 10, 0.3)
}

// The traffic and the stored bytes of a sequence include the copies that are made after its last response.
func TestContentDeterminesTraffic(t *testing.T) {
	testtier.SkipSlow(t)
	r := mustRun(t, writeStudy(t, homeStudy+`sweep.content = ["random", "repeated", "go-sources"]
		clients = [
		  { at = ["a1"], concurrency = 1, count = 2, mix = { put = 100 }, size = "4MiB", content = "$content" },
		  { name = "ping", at = ["a1"], ping = "d1", rate = 20 },
		]`), Options{})
	const megabytes = 4 << 20 / 1e6
	readUploads := func(content string) Row {
		return r.readRows(t, "summary.csv", Row{"content": content, "operation": "put"})[0]
	}
	checkNear(t, readUploads("random"), "stored_mb", 6*megabytes, 0.3)
	checkNear(t, readUploads("random"), "uplink_mb", 3*megabytes, megabytes)
	checkNear(t, readUploads("random"), "catch_up_s", 1, 1)
	checkNear(t, readUploads("repeated"), "stored_mb", 3*megabytes, 0.3)
	checkNear(t, readUploads("go-sources"), "stored_mb", megabytes, megabytes)

	pings := r.readRows(t, "summary.csv", Row{"content": "random", "operation": "ping"})[0]
	if !(pings.Number("mean_ms") > 30) {
		t.Errorf("the pings did not wait behind the upload: %v", pings)
	}
}

// A node that has missed or lost 8 MiB needs at least the time in which they cross its downlink.
func TestCatchUp(t *testing.T) {
	r := mustRun(t, writeStudy(t, homeStudy+`network.zone = [{ name = "c", down = "16Mbit/s" }]
		faults = ["$fault"]
		sweep.fault = ["0s kill c1 for 15s", "15s lost-blocks c1 for 1s", "0s kill c1 for 58s"]
		clients = [{ at = ["b1"], concurrency = 1, count = 1, mix = { put = 100 }, size = "8MiB" }]`), Options{})
	rows := r.readRows(t, "summary.csv", Row{"phase": "all"})
	for _, row := range rows[:2] {
		checkNear(t, row, "stored_mb", 3*8<<20/1e6, 0.3)
		checkNear(t, row, "catch_up_s", 4.2+10, 10)
	}
	if seconds := rows[2]["catch_up_s"]; seconds != "" {
		t.Errorf("a catch-up that did not finish took %s s", seconds)
	}
}

// A listing of objects needs a quorum, whereas every node has the list of buckets.
func TestListings(t *testing.T) {
	r := mustRun(t, writeStudy(t, homeStudy+`clients = [
		{ at = ["a1"], concurrency = 1, count = 20, keys = 3, mix = { list = 50, list-buckets = 50 } },
	]`), Options{})
	for operation, want := range map[string]float64{listObjects: 25, listBuckets: 0} {
		row := r.readRows(t, "summary.csv", Row{"operation": operation, "failed": "0"})[0]
		checkNear(t, row, "mean_ms", want, 2)
	}
}

// A client that waits out an outage begins no requests, but the timeline must not join the points around it.
func TestOutageIsAGapInTheTimeline(t *testing.T) {
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms-flat"
		duration = "12s"
		seeds = 1
		faults = ["4s isolate c1 for 3s"]
		systems = [{ type = "raft", nodes = ["a1", "b1", "c1"] }]
		clients = [{ at = ["c1"], concurrency = 1, mix = { put = 100 }, keys = 1 }]`), Options{})
	r.readRows(t, "timeline.csv", Row{"start_s": "5.000000", "requests": "0", "p50_ms": ""})
}
