package integration

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/lib/kv/memkv"
	"granary/core/service/diagnosis"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

const handoverObjects, handoverSize = 12, 50_000

// moveToFullNode fills a single node, and starts to move its data to one that has room for a third of it.
func moveToFullNode(t *testing.T, configure func(*world.Options), mutants ...string) (c *client, from,
	to *world.Machine) {
	testtier.SkipSlow(t)
	o := world.DefaultOptions(1,
		netsim.UniformTopology("near", 2, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Replicas = 1
	o.Gateways = []string{"b1"}
	o.Partitions = 16
	o.GC = table.GCForRequestMax(time.Minute)
	configure(&o)
	w, c := withBucket(t, o, mutants...)
	for i := range handoverObjects {
		c.store(fmt.Sprint(i), handoverSize)
	}

	from, to = w.Machines[0], w.Machines[1]
	limitBlocks(to, 220_000)
	c.moveRole(from, to)
	return c, from, to
}

// limitBlocks divides a size in bytes among the machine's disks. 0 removes the limit.
func limitBlocks(m *world.Machine, size int64) {
	for _, d := range m.Disks() {
		d.Capacity = size / int64(len(m.Disks()))
	}
}

func (c *client) moveRole(from, to *world.Machine) {
	c.ok(c.w.stage(from, to, 1<<30))
	c.ok(c.w.stage(from, from, 0))
	c.ok(c.w.apply(from))
}

func (c *client) expectHandoverObjects() {
	c.t.Helper()
	for i := range handoverObjects {
		got := c.expect(200, "GET", fmt.Sprint("/photos/", i), nil).Body.Bytes()
		if !bytes.Equal(got, uniqueContent(fmt.Sprint(i), handoverSize)) {
			c.t.Errorf("object %d differs", i)
		}
	}
}

func (c *client) expectRemoval(want int, m *world.Machine) {
	c.t.Helper()
	if code, text := sendAdminRequest(c.t, c.w, 1, "DELETE", "/v1/nodes/"+m.Name, "", nil); code != want {
		c.t.Fatalf("removing %s: status %d, want %d: %s", m.Name, code, want, text)
	}
}

// A migration to a full node ends. The former replica serves the blocks that did not fit, and can neither stop nor
// leave until they do.
func TestFormerReplicaKeepsWhatDoesNotFit(t *testing.T) {
	c, from, to := moveToFullNode(t, func(*world.Options) {})
	c.w.mustSettle(t, 1)
	c.w.Crash(from)
	c.w.mustRun(t, 5*time.Minute)
	c.expectRemoval(409, from)
	c.w.BootIfDown(from)
	c.w.mustRun(t, 10*time.Minute)

	c.expectHandoverObjects()
	c.expectRemoval(409, from)
	status := answerOf[statusapi.Status](c, "GET", "/v1/status?brief=true", "")
	if status.Stop.OKToStop || status.Integrity.Degraded == 0 ||
		!strings.Contains(status.Warnings.String(), "keep it online") {
		t.Errorf("%+v; %s; warnings:\n%v", status.Stop, status.Integrity.Text, status.Warnings)
	}
	unavailable, err := to.Node.BlockRepair().CountUnavailable()
	unreadable := c.verify(`{"full":true}`).ObjectsWithFewerCopies(1)
	if unreadable > 0 || unavailable > 0 || err != nil {
		t.Errorf("%d objects count as unreadable, and %d blocks as unavailable: %v", unreadable, unavailable, err)
	}

	limitBlocks(to, 0)
	c.w.mustRun(t, 5*time.Minute)
	if left := len(from.Disk.Files()); left > 0 {
		t.Errorf("the former replica still has %d blocks", left)
	}
	c.expectHandoverObjects()
	c.expectRemoval(200, from)
}

// A node that regains a partition has no references to the blocks that it has kept until it has copied them again.
func TestMoveToFullNodeCanBeUndone(t *testing.T) {
	c, from, to := moveToFullNode(t, func(*world.Options) {})
	c.w.mustSettle(t, 1)
	c.w.mustRun(t, time.Minute)
	from.Node.Jobs().Find("rebalance").Pause()
	c.moveRole(to, from)
	c.w.mustRun(t, 5*time.Minute)
	from.Node.Jobs().Find("rebalance").Resume()
	c.w.mustSettle(t, 2)
	c.w.mustRun(t, 5*time.Minute)
	if kept, left := len(from.Disk.Files()), len(to.Disk.Files()); kept != handoverObjects || left > 0 {
		t.Errorf("%d blocks are back, and %d are left behind", kept, left)
	}
	c.expectHandoverObjects()
}

// The blocks on a disk that was offline have neither references nor presence records when it returns.
func TestFormerReplicaHandsOverReturnedDisk(t *testing.T) {
	c, from, to := moveToFullNode(t, func(o *world.Options) { o.ExtraDisks = 1 })
	c.w.mustSettle(t, 1)
	from.DisconnectLastDisk()
	c.w.mustRun(t, time.Minute)
	limitBlocks(to, 0)
	c.w.mustRun(t, 5*time.Minute)
	if len(from.LastDisk().Files()) == 0 {
		t.Fatal("the offline disk has no blocks")
	}

	from.LastDisk().Dead = false
	c.w.mustRun(t, 10*time.Minute)
	c.w.Crash(from)
	c.at = 1
	c.expediteGC() // an offline node without a role is no obstacle
	c.expectHandoverObjects()
}

// A new metadata store has no record of the blocks that the node was keeping.
func TestFormerReplicaHandsOverAfterLosingItsStore(t *testing.T) {
	c, from, to := moveToFullNode(t, func(*world.Options) {})
	c.w.mustSettle(t, 1)
	c.w.mustRun(t, time.Minute)
	c.w.Crash(from)
	c.w.mustRun(t, 5*time.Minute) // the new replica needs another survey to find the blocks
	from.KV = memkv.NewDiskImage()
	c.w.Boot(from)
	c.ok(c.w.Do(time.Minute, func(ctx context.Context) error { return c.w.Rejoin(ctx, from) }))
	c.w.mustRun(t, 5*time.Second)
	c.expectRemoval(409, from)
	if answerOf[statusapi.Status](c, "GET", "/v1/status?brief=true", "").Stop.OKToStop {
		t.Error("the former replica may stop")
	}

	limitBlocks(to, 0)
	c.w.mustRun(t, 10*time.Minute)
	c.expectRemoval(200, from)
	c.at = 1
	c.expectHandoverObjects()
}

// A node that has left the layout earlier is needed during a later migration, and finds its blocks without waiting.
func TestFormerReplicaDuringLaterMigration(t *testing.T) {
	c, from, to := moveToFullNode(t, func(o *world.Options) {
		o.Topology.Nodes = append(o.Topology.Nodes, netsim.Node{Name: "a2", Zone: "a"})
		o.Gateways = append(o.Gateways, "a2")
	})
	c.w.mustSettle(t, 1)
	job := c.w.Machines[2].Node.Jobs().Find("rebalance")
	job.Pause()
	c.moveRole(to, c.w.Machines[2])
	c.w.Crash(from)
	c.w.mustRun(t, time.Minute)
	from.KV = memkv.NewDiskImage()
	c.w.Boot(from)
	c.ok(c.w.Do(time.Minute, func(ctx context.Context) error { return c.w.Rejoin(ctx, from) }))
	c.w.mustRun(t, 2*time.Minute)
	if from.Node.Health().Blocks.Local.Index.UsedBytes() == 0 {
		t.Error("the former replica has not found its blocks")
	}

	limitBlocks(to, 0)
	c.w.mustRun(t, 5*time.Minute)
	_, text := sendAdminRequest(t, c.w, 2, "DELETE", "/v1/nodes/"+from.Name, "", nil)
	if !strings.Contains(text, "retry after the migration") {
		t.Fatalf("removal during the migration: %s", text)
	}
	job.Resume()
	c.ok(c.w.pollUntil(5*time.Minute, c.w.LayoutSettled))
	if code, text := sendAdminRequest(t, c.w, 2, "DELETE", "/v1/nodes/"+from.Name, "", nil); code != 200 {
		t.Errorf("removal after the migration: %s", text)
	}
}

// No object uses the block of a running upload, but its only holder must not be removed.
func TestRemovalWaitsForRunningUpload(t *testing.T) {
	testtier.SkipSlow(t)
	o := world.DefaultOptions(1,
		netsim.UniformTopology("near", 2, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Replicas = 1
	o.Gateways = []string{"b1"}
	o.Partitions = 16
	o.BlockSize = 1 << 20
	o.GC = table.GCForRequestMax(time.Hour)
	w, c := withBucket(t, o)
	from := w.Machines[0]
	to := w.Machines[1]
	content := uniqueContent("slow", 2<<20)
	c.at = 1
	finish := c.startSlowPut("/photos/k", content, nil)
	limitBlocks(to, 220_000)
	c.moveRole(from, to)
	w.mustSettle(t, 1)
	w.Crash(from)
	limitBlocks(to, 0)
	c.ok(w.pollUntil(5*time.Minute, func() bool {
		missing, _, unused, err := to.Node.Health().Blocks.Local.Index.Repairs.HasMissing(0, 0xffff)
		return unused && !missing && err == nil
	}))
	w.mustRun(t, 20*time.Second)
	c.expectRemoval(409, from)
	if status := finish(); status != 200 {
		t.Fatalf("the upload got status %d", status)
	}
	c.expectRemoval(409, from)

	w.BootIfDown(from)
	w.mustRun(t, 3*time.Minute)
	c.expectRemoval(200, from)
	if !bytes.Equal(c.expect(200, "GET", "/photos/k", nil).Body.Bytes(), content) {
		t.Error("the object differs")
	}
}

// The migration ends while the request to remove the old node waits for the report of a silent gateway.
func TestRemovalAtEndOfMigration(t *testing.T) {
	c, from, to := moveToFullNode(t, func(o *world.Options) {
		o.Topology.Nodes = append(o.Topology.Nodes, netsim.Node{Name: "a2", Zone: "a"})
		o.Gateways = append(o.Gateways, "a2")
	})
	to.Node.Jobs().Find("rebalance").Pause()
	c.w.mustRun(t, time.Minute)
	c.ok(c.w.Net.Model().Isolate("a2"))
	to.Node.Jobs().Find("rebalance").Resume()
	c.expectRemoval(409, from)
}

// withReplicaLackingRows returns three replicas and the gateway a2. The bucket "other" has two large objects.
// b1 has had no room for the block of "refused", nor for the small object "last" in the client's bucket.
func withReplicaLackingRows(t *testing.T, mutant string) (c, other *client) {
	testtier.SkipSlow(t)
	o := threeSites(1)
	o.Topology.Nodes = append(o.Topology.Nodes, netsim.Node{Name: "a2", Zone: "a"})
	o.Gateways = []string{"a2"}
	o.Partitions = 16
	o.GC = table.GCForRequestMax(time.Minute)
	o.DiskSizes = map[string]world.DiskSize{"b1": {Blocks: 1 << 30, Metadata: 500_000, Reserve: 400_000}}
	w, c := withBucket(t, o, mutant)
	key, err := w.MakeBucket("other")
	c.ok(err)
	other = &client{t: t, w: w, key: key}
	other.expect(200, "PUT", "/other/large", uniqueContent("large", handoverSize))
	w.mustRun(t, time.Second)
	limitBlocks(w.Machines[1], 1)
	other.expect(200, "PUT", "/other/refused", uniqueContent("refused", handoverSize))
	w.mustRun(t, time.Minute)

	for i := range 15 {
		c.store(fmt.Sprint(i), 30_000)
	}
	w.mustRun(t, time.Minute)
	c.store("last", 100)
	return c, other
}

// A straggler copies from a single replica of the new set, so that one must have all writes of the leaving one.
func TestFullReplicaWaitsForNewReplica(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("space: a full replica skips its copy before the new ones have theirs") {
		c, _ := withReplicaLackingRows(t, mutant)
		leaving := c.w.Machines[0]
		complete := c.w.Machines[2]
		joining := c.w.Machines[3]
		c.w.Crash(joining)
		c.moveRole(leaving, joining)
		c.w.mustRun(t, 4*time.Minute)

		c.w.Crash(complete)
		c.w.BootIfDown(joining)
		c.w.mustRun(t, 4*time.Minute)
		if code := c.do("GET", "/photos/last", nil).Code; (code == 200) != (mutant == "") {
			t.Errorf("mutant %q: status %d", mutant, code)
		}
	}
}

// A replica without room for rows stays in sync across a layout change, and holds up garbage collection only in the
// buckets whose rows it lacks.
func TestReplicaLackingRowsBlocksNoOtherBucket(t *testing.T) {
	c, other := withReplicaLackingRows(t, "")
	c.w.Machines[1].DiskSizeForTest().Metadata -= 50_000 // another program takes it past half of the reserve
	c.w.mustRun(t, 3*time.Minute)                        // resync stops trying to write
	c.moveRole(c.w.Machines[0], c.w.Machines[3])
	c.w.mustSettle(t, 1)
	c.expect(204, "DELETE", "/photos/last", nil)
	other.expect(204, "DELETE", "/other/large", nil)
	other.expect(204, "DELETE", "/other/refused", nil)
	c.w.mustRun(t, 10*time.Minute)
	for _, m := range c.w.Machines {
		if len(m.Disk.Files()) > 0 {
			t.Errorf("%s still has the deleted block", m.Name)
		}
	}
	if i := answerOf[diagnosis.Integrity](c, "GET", "/v1/verify", ""); i.Degraded == 0 {
		t.Errorf("the missing rows do not count against the redundancy: %s", i.Text)
	}
}
