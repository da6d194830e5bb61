package console

import (
	"context"
	"fmt"
	"log"
	"runtime"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/stopwatch"
	"granary/sim/world"
)

// scenes make the clusters that can be shown.
var scenes = map[string]func() *cluster{
	"healthy":         small,
	"site-down":       func() *cluster { return sitesDown("lyon") },
	"two-sites-down":  func() *cluster { return sitesDown("lyon", "lille") },
	"disk-lost":       diskLost,
	"layout-changing": layoutChanging,
	"large":           large,
}

// form makes a cluster with as many nodes in each site.
func form(perSite int, capacity uint64, sites ...string) *cluster {
	t := netsim.Topology{Name: "console"}
	for _, site := range sites {
		t.Zones = append(t.Zones, netsim.Zone{Name: site})
	}
	for i := range perSite {
		for _, site := range sites {
			t.Nodes = append(t.Nodes, netsim.Node{Name: fmt.Sprint(site, "-", i+1), Zone: site})
		}
	}
	o := world.Default(1, t)
	o.Capacity, o.Replicas = capacity, min(3, len(sites))
	c := &cluster{World: must(world.New(o))}
	check(c.Form())
	return c
}

// store makes a bucket with some objects.
func (c *cluster) store(name string, objects int, size int64) {
	client := stopwatch.NewClient(c.World, 0, must(c.MakeBucket(name)))
	check(c.Do(time.Hour, func(context.Context) error {
		for i := range objects {
			must(client.Do("PUT", fmt.Sprintf("/%s/%03d.jpg", name, i), size))
		}
		return nil
	}))
}

func small() *cluster {
	c := form(2, 100e6, "paris", "lyon", "lille")
	c.store("photos", 60, 500e3)
	check(c.Sched.Run(time.Minute))
	return c
}

func sitesDown(sites ...string) *cluster {
	c := small()
	for _, m := range c.Machines {
		if slices.Contains(sites, m.Zone) {
			c.Crash(m)
		}
	}
	check(c.Sched.Run(time.Minute))
	return c
}

// diskLost gives a node an empty disk, and stops the time while the node fetches its blocks.
func diskLost() *cluster {
	c := small()
	m := c.Machines[1]
	c.Crash(m)
	c.LoseBlocks(m)
	c.Start(m)
	check(c.Sched.RunUntil(time.Minute, func() bool { return !m.Down() }))
	c.throttle()
	// A real node does that by itself, since a real disk that is new has another id.
	c.on(m, func(context.Context) { m.Node.Blocks().StartScrub() })
	check(c.Sched.Run(time.Minute))
	return c
}

// layoutChanging enlarges the first node, and stops the time while data moves there.
func layoutChanging() *cluster {
	c := small()
	m := c.Machines[0]
	c.throttle()
	c.on(m, func(ctx context.Context) {
		check(m.Node.Cluster().Stage(ctx, layout.Role{Node: m.ID, Zone: "paris", Capacity: 200e6}))
		check(m.Node.Cluster().Retire(ctx, c.Machines[3].ID))
		must(m.Node.Cluster().Apply(ctx))
	})
	check(c.Sched.Run(time.Minute))
	return c
}

// throttle lets copying take minutes.
func (c *cluster) throttle() {
	for _, m := range c.Machines {
		c.on(m, func(context.Context) {
			for _, j := range m.Node.Jobs().All() {
				m.Node.Jobs().Find(j.Name).SetSpeed(50e3)
			}
		})
	}
}

// large has 100 nodes and 10,000 buckets. To create each by consensus of all would take long. So a cluster of
// one node creates them, and all nodes merge its rows.
func large() *cluster {
	log.Print("forming a cluster of 100 nodes")
	c := form(20, 4e12, "paris", "lyon", "lille", "nantes", "nice")
	c.store("photos", 60, 1e3)
	log.Print("creating 10,000 buckets")
	rows := bucketRows(10_000)
	for _, m := range c.Machines {
		c.on(m, func(ctx context.Context) {
			for some := range slices.Chunk(rows, 500) {
				check(m.Node.Tables().Apply(ctx, replica.GlobalPK(), some))
			}
		})
	}
	check(c.Sched.Run(15 * time.Second))
	runtime.GC() // not while the first pages are timed
	return c
}

// bucketRows returns the rows of so many buckets, and of an access key for each hundred.
func bucketRows(n int) (rows []replica.Row) {
	c := form(1, 1e12, "source")
	defer c.Close()
	c.on(c.Machines[0], func(ctx context.Context) {
		store, key := c.Machines[0].Node.Buckets(), bucket.Key{}
		for i := range n {
			if i%100 == 0 {
				key = must(store.CreateKey(ctx, fmt.Sprintf("team-%02d", i/100), false))
			}
			must(store.Create(ctx, fmt.Sprintf("project-%04d", i), key.ID))
		}
		for _, saved := range must(store.Save(ctx)) {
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
