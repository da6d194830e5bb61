package integration

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
	"time"

	"granary/core/lib/pace"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/service/diagnosis"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

const mib = 1 << 20

// randomContent returns incompressible content that depends only on the seed.
func randomContent(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

// measurePut stores content through the first machine. It returns the time taken, as a multiple of the time for
// one copy at the given rate, and the bytes sent on the uplink per byte stored, until all copies have arrived.
func (c *client) measurePut(key string, content []byte, bitsPerSecond float64) (slowdown, amplification float64) {
	c.t.Helper()
	var took time.Duration
	usage, err := c.w.MeasureUplink("a", func() {
		took = c.expect(200, "PUT", "/photos/"+key, content).took
		c.awaitForwarding()
	})
	c.ok(err)
	size := float64(len(content))
	return took.Seconds() / (8 * size / bitsPerSecond), float64(usage.Sent) / size
}

// awaitForwarding runs the world until no node has copies left to forward.
func (c *client) awaitForwarding() {
	c.t.Helper()
	c.ok(c.w.Sched.RunUntil(10*time.Minute, func() bool {
		return !slices.ContainsFunc(c.w.Machines,
			func(m *world.Machine) bool { return m.Node != nil && m.Node.Blocks().Forwarder.Backlog().Blocks > 0 })
	}))
}

// Behind a slow uplink, an upload sends one copy, and content that the bucket holds sends none. Every replica
// receives every block once.
func TestUplinkCarriesOneCopy(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: forwarded copies are sent directly too") {
		w, c := withBucket(t, world.DefaultOptions(1, netsim.HomeTopology(1, 20e6, 20e6, 20e6)), mutant)
		content := randomContent(1, 24*mib)
		slowdown, amplification := c.measurePut("first", content, 20e6)
		t.Logf("%.2f times the bound, %.3f bytes sent per byte", slowdown, amplification)
		if ok := slowdown <= 1.3 && amplification <= 1.12; ok != (mutant == "") {
			t.Errorf("mutant %q: %.2f times the bound, %.2f bytes sent per byte", mutant, slowdown, amplification)
		}
		if mutant != "" {
			continue
		}
		if forwarded, fetched := w.Sched.Counter("block_forwarded_total"),
			w.Sched.Counter("block_resync_total"); forwarded != 24 || fetched != 0 {
			t.Errorf("%v blocks forwarded and %v fetched, want 24 and 0", forwarded, fetched)
		}
		if _, amplification = c.measurePut("second", content, 20e6); amplification > 0.05 {
			t.Errorf("the same content again: %.3f bytes sent per byte", amplification)
		}
		if got := c.from(2).expect(200, "GET", "/photos/second", nil); !bytes.Equal(got.Body.Bytes(), content) {
			t.Error("the deduplicated object differs")
		}
	}
}

// A fast uplink also carries only one copy once an upload has saturated it.
func TestSaturatedFastUplinkCarriesOneCopy(t *testing.T) {
	w, c := withBucket(t, world.DefaultOptions(1, netsim.HomeTopology(1, 400e6, 400e6, 400e6)))
	c.measurePut("first", randomContent(1, 96*mib), 400e6)
	if !w.Machines[0].Node.Cluster().Status().Uplink.Bottleneck {
		t.Fatal("the first upload has not saturated the uplink")
	}
	if _, amplification := c.measurePut("second", randomContent(2, 12*mib), 400e6); amplification > 1.12 {
		t.Errorf("%.2f bytes sent per byte", amplification)
	}
}

// A block is not forwarded through a relay in the coordinator's zone, where it would cross the uplink again.
func TestNoForwardingThroughOwnZone(t *testing.T) {
	for zones, want := range map[string]float64{"oon": 2, "onn": 0} {
		w, c := withBucket(t, natOptions(zones))
		w.mustRun(t, 20*time.Second)
		c.expect(200, "PUT", "/photos/k", randomContent(3, 2*mib))
		w.mustRun(t, 20*time.Second)
		if forwarded, fetched := w.Sched.Counter("block_forwarded_total"),
			w.Sched.Counter("block_resync_total"); forwarded != want || fetched != 0 {
			t.Errorf("%s: %v blocks forwarded and %v fetched, want %v and 0", zones, forwarded, fetched, want)
		}
	}
}

// The forwarder of a backlog may stop, unless it holds the only intact copy of a block.
func TestStopCheckCountsCopiesInTransit(t *testing.T) {
	// A limit delays the copies without congestion, which could make the forwarder seem offline and so free to stop.
	limit, err := pace.ParseTimetable("1Mbit", time.UTC, func(string) (int64, error) { return 125_000, nil })
	if err != nil {
		t.Fatal(err)
	}
	opts := world.DefaultOptions(1, netsim.HomeTopology(1, 20e6, 20e6, 20e6))
	opts.UploadLimit = limit
	w, c := withBucket(t, opts)
	w.OptionsForTest().UploadLimit = pace.Timetable{} // the coordinator restarts without it
	w.Crash(w.Machines[0])
	w.mustRun(t, time.Second)
	w.Boot(w.Machines[0])
	w.mustRun(t, 10*time.Second)

	content := randomContent(4, 4*mib)
	c.expect(200, "PUT", "/photos/k", content)
	w.mustRun(t, 15*time.Second)
	forwarder := slices.IndexFunc(w.Machines,
		func(m *world.Machine) bool { return m.Node.Blocks().Forwarder.Backlog().Blocks > 0 })
	if forwarder < 0 {
		t.Fatal("no node has a backlog")
	}
	path := "/v1/ok-to-stop?node=" + w.Machines[forwarder].Name
	if s := answerOf[diagnosis.StopCheck](c, "GET", path, ""); !s.OKToStop {
		t.Errorf("with two copies: %+v", s)
	}
	w.Machines[0].Node.Jobs().Find(repair.ResyncJob).Pause()
	w.Machines[0].Disk.FlipBit(block.HashOf(content[:mib]), 1)
	c.hangUp = time.Second
	c.do("GET", "/photos/k", nil) // finds the damage
	w.mustRun(t, 3*time.Second)
	if s := answerOf[diagnosis.StopCheck](c, "GET", path, ""); s.OKToStop {
		t.Errorf("with one copy: %+v", s)
	}
	if n := w.Sched.Counter("block_resync_total") + w.Sched.Counter("block_forwards_dropped_total"); n > 0 {
		t.Errorf("%v copies were fetched or dropped instead of staying in transit", n)
	}
}

// putPresigned stores content with a URL that the client's key has presigned.
func (c *client) putPresigned(path string, content []byte) {
	c.t.Helper()
	signer := auth.Signer{Key: auth.KeyID(c.key.ID), Secret: auth.Secret(c.key.Secret), Region: "sim", Service: "s3"}
	query, err := signer.Presign(&auth.Request{Method: "PUT", Path: path, Host: "sim", Header: http.Header{}},
		c.w.Env.Wall(), time.Hour)
	c.ok(err)
	req := httptest.NewRequest("PUT", path+"?"+query, bytes.NewReader(content))
	req.Host = "sim"
	rec, done := httptest.NewRecorder(), false
	env, handler, _ := c.w.ServeS3(c.at)
	env.Go("http", func() { handler.ServeHTTP(rec, req.WithContext(env.Background())); done = true })
	c.ok(c.w.Sched.RunUntil(time.Minute, func() bool { return done }))
	if rec.Code != 200 {
		c.t.Fatalf("presigned PUT: status %d: %s", rec.Code, rec.Body)
	}
}

// Content is deduplicated only within a bucket, and only for a caller from whom no object can be hidden.
func TestDeduplicationRevealsNothing(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: deduplicated across buckets") {
		w, c := withBucket(t, world.DefaultOptions(1, netsim.HomeTopology(1, 20e6, 20e6, 20e6)), mutant)
		content := randomContent(2, 100_000)
		deduplicated := func(c *client, target string) bool {
			before := w.Sched.Counter("block_deduplicated_bytes_total")
			c.expect(200, "PUT", target, content)
			c.ok(w.Sched.Run(time.Second))
			return w.Sched.Counter("block_deduplicated_bytes_total") > before
		}
		if deduplicated(c, "/photos/secret/a") || !deduplicated(c, "/photos/b") {
			t.Error("want the second upload, and only that, to be deduplicated")
		}
		before := w.Sched.Counter("block_deduplicated_bytes_total")
		if c.putPresigned("/photos/link", content); w.Sched.Counter("block_deduplicated_bytes_total") > before {
			t.Error("deduplicated for the holder of a presigned URL")
		}
		key, err := w.MakeBucket("other")
		c.ok(err)
		if deduplicated(&client{t: t, w: w, key: key}, "/other/a") != (mutant != "") {
			t.Errorf("mutant %q: wrong decision for content of another bucket", mutant)
		}
		c.expect(204, "PUT", "/photos?policy", []byte(`{"Version":"2012-10-17","Statement":[{"Effect":"Deny",`+
			`"Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/secret/*"}]}`))
		if deduplicated(c, "/photos/c") {
			t.Error("deduplicated for a caller who may not read the whole bucket")
		}
	}
}

// Concurrent uploads over a very slow uplink advance evenly, and none of their blocks times out or is sent twice.
func TestConcurrentUploadsAdvanceEvenly(t *testing.T) {
	const uploads, size = 10, 3 * mib
	w, c := withBucket(t, world.DefaultOptions(1, netsim.HomeTopology(1, 5e6, 20e6, 20e6)))
	took, start := make([]time.Duration, uploads), w.Sched.Now()
	c.ok(w.Do(5*time.Minute, func(ctx context.Context) error {
		return rt.Each(ctx, w.Env, "upload", uploads, uploads, func(ctx context.Context, i int) error {
			a := &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched, from: start}
			err := c.ask(ctx, a, "PUT", &url.URL{Path: fmt.Sprint("/photos/", i)}, randomContent(byte(i), size), nil)
			if took[i] = a.took; err == nil && a.Code != 200 {
				err = fmt.Errorf("status %d: %s", a.Code, a.Body)
			}
			return err
		})
	}))
	bound := uploads * size * 8 * time.Second / 5e6
	t.Logf("%v, bound %v", took, bound)
	slices.Sort(took) // the first upload finds the window empty, and finishes early
	if took[1] < bound/2 || took[uploads-1] > bound*12/10 {
		t.Errorf("the uploads took %v; one copy of all takes %v", took, bound)
	}
	if n := w.Sched.Counter("block_write_hedges_total") + w.Sched.Counter("block_resync_total"); n > 0 {
		t.Errorf("%v blocks were hedged or fetched", n)
	}
}
