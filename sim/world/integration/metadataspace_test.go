package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/layoutapi"
	"granary/core/layout"
	"granary/core/service/health"
	"granary/core/store/object/model"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

const smallObjectSize = 20 << 10

// withMetadataDisks gives the named machines a large block disk, and a metadata disk with a reserve of 1 MiB.
func withMetadataDisks(o world.Options, size int64, names ...string) world.Options {
	o.DiskSizes = map[string]world.DiskSize{}
	for _, name := range names {
		o.DiskSizes[name] = world.DiskSize{Blocks: 1 << 40, Metadata: size, Reserve: 1 << 20}
	}
	return o
}

func (c *client) storeSmallObjects(count int) {
	for i := range count {
		c.store(fmt.Sprint(i), smallObjectSize)
	}
}

// fillMetadataDisk writes small objects until m refuses them. It returns how many it wrote after the status had begun
// to warn about that disk, with the remedy that helps.
func (c *client) fillMetadataDisk(m *world.Machine) (afterWarning int) {
	namesDisk := func(w health.Warning) bool {
		return w.Kind == "node-nearly-full" && strings.Contains(w.Title, "the metadata disk of node "+m.Name) &&
			strings.Contains(w.Remedy, "move its data directory") && !strings.Contains(w.Remedy, "add a disk")
	}
	hasWarned := false
	for i := 0; m.MetadataDiskPercent() < 100; i++ {
		if i%5 == 0 && !hasWarned {
			c.w.mustRun(c.t, time.Second)
			hasWarned = slices.ContainsFunc(c.fetchBriefStatus().Warnings, namesDisk)
			if hasWarned && m.MetadataDiskPercent() < health.WarnPercent {
				c.t.Errorf("a warning at %d %%", m.MetadataDiskPercent())
			}
		}
		if c.do("PUT", fmt.Sprint("/photos/", i), uniqueContent(fmt.Sprint(i), smallObjectSize)).Code != 200 {
			break
		}
		if hasWarned {
			afterWarning++
		}
	}
	c.w.mustRun(c.t, 5*time.Second)
	return afterWarning
}

// One bucket's small objects fill the metadata disks of its replicas, in a cluster that is otherwise empty. The status
// warns before the first write is refused, and does not go on offering the space of the block disks.
func TestMetadataDisksFill(t *testing.T) {
	testtier.SkipSlow(t)
	o := world.DefaultOptions(1,
		netsim.UniformTopology("eight", 4, 2, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	w, c := withBucket(t, withMetadataDisks(o, 3<<20, "a1", "a2", "b1", "b2", "c1", "c2", "d1", "d2"))
	w.mustRun(t, 5*time.Second)
	if usage := c.usageReport(); usage.Free < usage.Usable/2 {
		t.Errorf("the empty cluster offers %d of %d bytes", usage.Free, usage.Usable)
	}

	prefix := layout.PrefixOf(model.PartitionKeyOf(w.bucketOf(t, "photos").ID))
	replicas := w.Machines[0].Node.Cluster().Layouts().Layout.QuorumSet(prefix).Nodes
	replica := w.Machines[slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return m.ID == replicas[0] })]
	if count := c.fillMetadataDisk(replica); count < 10 {
		t.Errorf("%d writes succeeded after the warning", count)
	}
	c.do("PUT", "/photos/last", uniqueContent("last", smallObjectSize)) // the replicas differ by a few bytes
	c.expect(507, "PUT", "/photos/refused", uniqueContent("refused", smallObjectSize))
	if usage := c.usageReport(); usage.Free > 0 || usage.Buckets[0].FreeBytes > 0 {
		t.Errorf("the cluster offers %d bytes, and the bucket %d", usage.Free, usage.Buckets[0].FreeBytes)
	}
}

// Clients notice nothing when one replica refuses small objects, so the status of another node must warn before then.
func TestOneMetadataDiskFills(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("space: the metadata disk is not reported") {
		w, c := withBucket(t, withMetadataDisks(threeSites(1), 3<<20, "c1"), mutant)
		if count := c.fillMetadataDisk(w.Machines[2]); (count < 10) != (mutant != "") {
			t.Errorf("mutant %q: %d writes succeeded after the warning", mutant, count)
		}
	}
}

// A layout moves 2 MB of small objects to two new nodes. It is applied only if its migration can finish.
func TestMigrationWithoutRoom(t *testing.T) {
	testtier.SkipSlow(t)
	for _, test := range []struct {
		name       string
		smallDisks []string
		capacity   int64
		notice     string
	}{
		{"enough room", nil, 1 << 40, ""},
		{"one small disk", []string{"e1"}, 1 << 40, "low_metadata_space"},
		{"two small disks", []string{"d1", "e1"}, 1 << 40, "insufficient_space"},
		{"small capacities", nil, 1 << 20, "insufficient_space"},
	} {
		for _, mutant := range sched.MutantsToTest("space: the planner ignores rows") {
			o := withMetadataDisks(equalSites(5), 2<<20, test.smallDisks...)
			o.Gateways = []string{"d1", "e1"}
			w, c := withBucket(t, o, mutant)
			c.storeSmallObjects(100)
			for i, capacity := range []int64{0, 0, test.capacity, test.capacity} {
				c.ok(w.stage(w.Machines[0], w.Machines[i+1], capacity))
			}

			const content = 2 * 100 * smallObjectSize
			moved := answerOf[layoutapi.Plan](c, "GET", "/v1/layout/plan", "").Migration.Bytes
			code, text := sendAdminRequest(t, w, 0, "POST", "/v1/layout/apply", `{}`, nil)
			isRight := moved >= content && moved < content*11/10 && (code == 200) == (test.notice == "") &&
				strings.Contains(text, test.notice)
			if isRight != (mutant == "") {
				t.Errorf("%s, mutant %q: %d bytes to move; %d %s", test.name, mutant, moved, code, text)
			}
			if mutant != "" {
				return
			}

			code, _ = sendAdminRequest(t, w, 0, "POST", "/v1/layout/apply", `{"yes":true}`, nil)
			if (code != 200) != (test.notice == "insufficient_space") {
				t.Errorf("%s: status %d after a confirmation", test.name, code)
			}
			hasFinished := func() bool { return !w.Machines[0].Node.Cluster().Layouts().Migrating() }
			c.ok(w.pollUntil(20*time.Minute, hasFinished))
			c.store("later", 100)
		}
	}
}

// A single node switches to three replicas only once the new nodes have room for its small objects.
func TestGrowthWaitsForRoomForMetadata(t *testing.T) {
	o := withMetadataDisks(equalSites(3), 3<<19, "b1")
	o.Replicas = 1
	o.Spares = []string{"b1", "c1"}
	w, c := withBucket(t, o)
	c.storeSmallObjects(40)
	for _, zone := range []string{"b", "c"} {
		_, err := w.JoinSpare(zone)
		c.ok(err)
	}
	hasGrown := func() bool { return w.Machines[0].Node.Cluster().Layouts().Layout.Params.Replicas == 3 }
	if w.pollUntil(time.Minute, hasGrown) == nil {
		t.Fatal("the cluster has grown onto a node without room")
	}
	w.MoveDataDirectory(w.Machines[1], 64<<20, false)
	c.ok(w.pollUntil(2*time.Minute, hasGrown))
}

// K2V items count like small objects.
func TestMetadataReportsCountItems(t *testing.T) {
	o := withMetadataDisks(equalSites(4), 64<<20, "a1", "b1")
	o.Gateways = []string{"d1"}
	w, c := withBucket(t, o)
	w.mustRun(t, 5*time.Second)
	w.runAsClient(t, func(ctx context.Context) error {
		_, err := c.itemsOfPhotos().Insert(ctx, "p", "s", "", uniqueContent("item", smallObjectSize))
		return err
	})
	w.mustRun(t, 5*time.Second)
	if nodes := c.usageReport().Nodes; nodes[0].MetadataDisk == nil || nodes[1].MetadataDisk == nil {
		t.Errorf("the metadata disks are %v and %v", nodes[0].MetadataDisk, nodes[1].MetadataDisk)
	}

	c.ok(w.stage(w.Machines[0], w.Machines[3], 1<<40))
	plan := answerOf[layoutapi.Plan](c, "GET", "/v1/layout/plan", "")
	if plan.Usable.Stored < smallObjectSize {
		t.Errorf("%d bytes are stored; warnings: %v", plan.Usable.Stored, plan.Warnings)
	}
}
