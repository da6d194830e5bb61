package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/world"
)

func (c *client) usageReport() statusapi.UsageReport {
	c.t.Helper()
	c.w.mustRun(c.t, 5*time.Second)
	return answerOf[statusapi.UsageReport](c, "GET", "/v1/usage", "")
}

// A node uses its full advertised capacity and no more. It warns before it is full, and raising the capacity
// restores writes.
func TestCapacityIsALimit(t *testing.T) {
	const size = 500_000
	o := threeSites(1)
	o.Capacity = 20 * size
	w, c := withBucket(t, o)
	for i := range int64(20) {
		f := c.usageReport()
		left := (20 - i) * size
		if f.Free > left || f.Free < left-size/5 || (len(f.Warnings) > 0) != (i >= 17) {
			t.Fatalf("with %d objects: room for %d, warnings %q", i, f.Free, f.Warnings)
		}
		c.store(fmt.Sprint(i), size)
	}
	for _, m := range w.Machines[:2] {
		w.Crash(m)
		w.BootIfDown(m)
	}
	w.mustRun(t, 30*time.Second)
	c.expect(507, "PUT", "/photos/large", uniqueContent("large", size))
	c.expect(507, "PUT", "/photos/small", []byte("small"))
	c.expect(200, "GET", "/photos/0", nil)
	c.expect(204, "DELETE", "/photos/0", nil)
	if s := answerOf[statusapi.Status](c, "GET", "/v1/status", ""); s.Space.Free != 0 ||
		!strings.Contains(s.FaultTolerance.Text, "stopped now: writes") {
		t.Errorf("room for %d; survives %s", s.Space.Free, s.FaultTolerance.Text)
	}

	number := w.Machines[0].Node.Cluster().LayoutNumber()
	c.ok(w.stage(w.Machines[0], w.Machines[0], 10*size))
	if _, text := sendAdminRequest(t, w, 0, "POST", "/v1/layout/apply", `{"yes":true}`, nil); !strings.Contains(text,
		"insufficient_space") {
		t.Errorf("a capacity below the data: %s", text)
	}
	for _, m := range w.Machines {
		c.ok(w.stage(w.Machines[0], m, 40*size))
	}
	answerOf[layoutapi.ApplyResult](c, "POST", "/v1/layout/apply", "")
	w.mustSettle(t, number)
	if f := c.usageReport(); f.Nodes[0].Percent != 50 {
		t.Errorf("with twice the capacity: %+v", f.Nodes)
	}
	c.store("large", size)
}

// shrink gives a machine the capacity of a megabyte.
func (c *client) shrink(m *world.Machine) {
	number := m.Node.Cluster().LayoutNumber()
	for i := range uint64(2) { // twice, so that the former capacity does not hold for a while
		c.ok(c.w.stage(m, m, 1_000_000+int64(i)))
		c.ok(c.w.apply(m))
		c.w.mustSettle(c.t, number+i)
	}
}

// A full node repairs its corrupt blocks and rows, regardless of how many new blocks are waiting for free
// space.
func TestRepairAtCapacity(t *testing.T) {
	w, c := withBucket(t, threeSites(2))
	small := w.Machines[2]
	c.shrink(small)
	c.store("a-inline", 100)
	damaged := c.store("block", padding)
	c.store("filler", 1_040_000)
	w.mustRun(t, 5*time.Second)
	for i := range 100 {
		c.store(fmt.Sprint("new", i), manySize)
	}
	small.Disk.FlipBit(damaged, 9)
	draws := []uint64{0, 300}
	small.KV.FlipValueBitFrom(rowsOf(small, replica.Content)[0],
		func() (n uint64) { n, draws = draws[0], draws[1:]; return })
	for _, want := range []int{2, 0} {
		r := c.verify(`{"full":true}`)
		if len(r.Nodes) != 1 || int(r.Nodes[0].Damaged) != want || r.Nodes[0].Missing != 100 {
			t.Fatalf("%+v, want %d damaged and 100 missing", r.Nodes, want)
		}
		w.mustRun(t, time.Minute)
	}
	c.ok(w.stage(small, small, 1<<30))
	c.ok(w.apply(small))
	w.mustRun(t, 3*time.Minute)
	c.expectReport(c.verify(`{"full":true}`), "intact, 103 with 3 in 3")
}

// Repairs do not fill a small node beyond its capacity, and the partitions that it lacks are counted.
func TestRepairRespectsCapacity(t *testing.T) {
	w, c := withBucket(t, threeSites(2))
	small := w.Machines[2]
	c.shrink(small)
	for i := range 5 {
		w.mustRun(t, 3*time.Second)
		c.store(fmt.Sprint(i), 500_000)
	}
	w.mustRun(t, 3*time.Minute)
	if i := answerOf[diagnosis.Integrity](c, "GET", "/v1/verify", ""); i.Degraded != 3 ||
		len(small.Disk.Files()) != 2 || c.usageReport().LimitedBy != small.Name {
		t.Errorf("%d blocks on the small node; %s", len(small.Disk.Files()), i.Text)
	}
}

// A deleted object's space is freed even if nodes restart more often than the deletion delay.
func TestSpaceIsFreedAcrossRestarts(t *testing.T) {
	o := threeSites(3)
	o.GC = table.GCForRequestMax(6 * time.Minute)
	w, c := withBucket(t, o)
	c.store("k", 1_000_000)
	before := c.usageReport()
	c.expect(204, "DELETE", "/photos/k", nil)
	for i := range 24 {
		w.Kill(w.Machines[i%3])
		w.BootIfDown(w.Machines[i%3])
		w.mustRun(t, time.Minute)
	}
	if after := c.usageReport(); after.Free < before.Free+990_000 {
		t.Errorf("before %+v, after %+v", before.Nodes, after.Nodes)
	}
}

// At 1 MB per hour, 240 MB are forecast to fill in ten days. The forecast survives a restart.
func TestCapacityForecast(t *testing.T) {
	o := threeSites(4)
	o.Topology.Nodes = o.Topology.Nodes[:1]
	o.Replicas = 1
	o.Capacity = 240_000_000
	w, c := withBucket(t, o)
	for i := range 3 {
		c.store(fmt.Sprint(i), 1_000_000)
		w.mustRun(t, time.Hour)
	}
	w.Crash(w.Machines[0])
	w.BootIfDown(w.Machines[0])
	if f := c.usageReport(); f.DaysLeft != 10 || !strings.Contains(fmt.Sprint(f.Warnings), "full within 10 days") {
		t.Errorf("%+v, warnings %q", f.ClusterSpace, f.Warnings)
	}
}

// A member that joins again, with a new disk, has the capacity that it was given.
func TestRejoinKeepsCapacity(t *testing.T) {
	w, _ := withBucket(t, threeSites(5))
	w.OptionsForTest().Capacity /= 2
	w.loseStoreAndRejoin(t, w.Machines[1], w.Machines[0])
	if staged := w.Machines[0].Node.Cluster().Status().Pending; len(staged) > 0 {
		t.Errorf("staged: %+v", staged)
	}
}
