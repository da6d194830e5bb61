package console

import (
	"context"
	"fmt"
	"log"
	"runtime"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/stopwatch"
	"granary/sim/world"
)

// scenarios maps each value of the -scene flag to a function that builds a simulated cluster in that state.
var scenarios = map[string]func() *simCluster{
	"healthy":         smallCluster,
	"site-down":       func() *simCluster { return clusterWithZonesDown("lyon") },
	"two-sites-down":  func() *simCluster { return clusterWithZonesDown("lyon", "lille") },
	"disk-lost":       clusterWithLostDisk,
	"layout-changing": clusterInMigration,
	"coded":           codedCluster,
	"large":           largeCluster,
}

// formCluster creates a cluster with perZone nodes in each of the given zones.
func formCluster(perZone int, capacity uint64, zones ...string) *simCluster {
	return formClusterWithCode("", perZone, capacity, zones...)
}

// formClusterWithCode is formCluster with an erasure code, such as "2+1", or "" for none.
func formClusterWithCode(code string, perZone int, capacity uint64, zones ...string) *simCluster {
	t := netsim.Topology{Name: "console"}
	for _, zone := range zones {
		t.Zones = append(t.Zones, netsim.Zone{Name: zone})
	}
	for i := range perZone {
		for _, zone := range zones {
			t.Nodes = append(t.Nodes, netsim.Node{Name: fmt.Sprint(zone, "-", i+1), Zone: zone})
		}
	}
	o := world.DefaultOptions(1, t)
	o.Capacity = capacity
	o.Replicas = min(3, len(zones))
	o.Code = code
	c := &simCluster{World: must(world.New(o))}
	fatalOnError(c.FormCluster())

	// Each scenario should show only the warnings that it provokes.
	m := c.Machines[0]
	c.runOnMachine(m, func(ctx context.Context) { fatalOnError(m.Node.BackupLog().SetReminder(ctx, false)) })
	return c
}

// populateBucket creates a bucket with the given number of objects.
func (c *simCluster) populateBucket(name string, objects int, size int64) {
	client := stopwatch.NewClient(c.World, 0, must(c.MakeBucket(name)))
	fatalOnError(c.Do(time.Hour, func(context.Context) error {
		for i := range objects {
			must(client.TimeRequest("PUT", fmt.Sprintf("/%s/%03d.jpg", name, i), size))
		}
		return nil
	}))
}

func smallCluster() *simCluster {
	c := formCluster(2, 100e6, "paris", "lyon", "lille")
	c.populateBucket("photos", 60, 500e3)
	fatalOnError(c.Sched.Run(time.Minute))
	return c
}

func codedCluster() *simCluster {
	c := formClusterWithCode("2+1", 1, 100e6, "paris", "lyon", "lille")
	c.populateBucket("photos", 10, 500e3)
	fatalOnError(c.Sched.Run(time.Minute))
	return c
}

func clusterWithZonesDown(zones ...string) *simCluster {
	c := smallCluster()
	for _, m := range c.Machines {
		if slices.Contains(zones, m.Zone) {
			c.Crash(m)
		}
	}
	fatalOnError(c.Sched.Run(time.Minute))
	return c
}

// clusterWithLostDisk returns a cluster in which one node has an empty disk, paused while the node resyncs its blocks.
func clusterWithLostDisk() *simCluster {
	c := smallCluster()
	m := c.Machines[1]
	c.Crash(m)
	c.LoseBlocks(m)
	c.BootIfDown(m)
	fatalOnError(c.Sched.RunUntil(time.Minute, func() bool { return !m.Down() }))
	c.throttleJobs()
	// A real node starts this scrub automatically, because a new physical disk has a different ID.
	c.runOnMachine(m, func(context.Context) { m.Node.BlockRepair().StartScrub() })
	fatalOnError(c.Sched.Run(time.Minute))
	return c
}

// clusterInMigration returns a cluster whose first node has been enlarged, paused in the middle of the layout
// migration.
func clusterInMigration() *simCluster {
	c := smallCluster()
	m := c.Machines[0]
	c.throttleJobs()
	c.runOnMachine(m, func(ctx context.Context) {
		layouts := m.Node.Cluster().LayoutChanger()
		fatalOnError(layouts.StageRole(ctx, layout.Role{Node: m.ID, Zone: "paris", Capacity: 200e6}))
		fatalOnError(layouts.StageRoleRemoval(ctx, c.Machines[3].ID))
		must(layouts.ApplyStaged(ctx))
	})
	fatalOnError(c.Sched.Run(time.Minute))
	return c
}

// throttleJobs limits the speed of all background jobs, so that copying data takes minutes.
func (c *simCluster) throttleJobs() {
	for _, m := range c.Machines {
		c.runOnMachine(m, func(context.Context) {
			for _, j := range m.Node.Jobs().States() {
				_ = m.Node.Jobs().Find(j.Name).SetSpeedLimit(50e3) // some jobs cannot be throttled
			}
		})
	}
}

// largeCluster returns a cluster with 100 nodes and 10,000 buckets. Creating each bucket by consensus would
// be slow, so a single-node cluster creates them and all nodes merge its rows.
func largeCluster() *simCluster {
	log.Print("forming a cluster of 100 nodes")
	c := formCluster(20, 4e12, "paris", "lyon", "lille", "nantes", "nice")
	c.populateBucket("photos", 60, 1e3)
	log.Print("creating 10,000 buckets")
	rows := bucketRows(10_000)
	for _, m := range c.Machines {
		c.runOnMachine(m, func(ctx context.Context) {
			for some := range slices.Chunk(rows, 500) {
				fatalOnError(m.Node.Tables().Apply(ctx, replica.GlobalPK(), some))
			}
		})
	}
	fatalOnError(c.Sched.Run(15 * time.Second))
	runtime.GC() // collect now, so that it does not distort the timing of the first pages
	return c
}

// bucketRows returns the table rows for n buckets, with one access key per hundred buckets.
func bucketRows(n int) (rows []replica.Row) {
	c := formCluster(1, 1e12, "source")
	defer c.Close()
	c.runOnMachine(c.Machines[0], func(ctx context.Context) {
		store, key := c.Machines[0].Node.Buckets(), identity.Key{}
		for i := range n {
			if i%100 == 0 {
				key = must(store.Identities().CreateKey(ctx, fmt.Sprintf("team-%02d", i/100), false))
			}
			must(store.Create(ctx, fmt.Sprintf("project-%04d", i), key.ID))
		}
		for _, saved := range must(store.BackupConfig(ctx)) {
			value := saved.Row[2 : len(saved.Row)-4] // without the kind, version and checksum of codec.Seal
			row := replica.Row{Table: replica.Bucket, Sort: []byte(saved.Bucket), Value: value}
			if saved.Bucket == "" {
				row.Table, row.Sort = replica.Key, []byte(saved.Key)
			}
			rows = append(rows, row)
		}
	})
	return rows
}
