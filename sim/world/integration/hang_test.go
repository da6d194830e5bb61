package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/rt"
	"granary/core/service/alert"
	"granary/core/service/diagnosis"
	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// hangCluster is a cluster with one replica on each node, whose alerts are recorded.
type hangCluster struct {
	*client
	alerts  string // the titles and texts so far
	uploads int
}

func newHangCluster(t *testing.T, nodes, disks int) *hangCluster {
	testtier.SkipSlow(t)
	topology := netsim.UniformTopology("hang", nodes, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	o := world.DefaultOptions(1, topology)
	o.Replicas = nodes
	o.Partitions = 4
	o.ExtraDisks = disks - 1
	o.WatchDisks = true
	w, s3 := withBucket(t, o)
	s3.disableBackupReminder()
	c := &hangCluster{client: s3}
	w.ReceiveAlert = func(_ context.Context, _ *world.Machine, _ string, m alert.Message) error {
		c.alerts += m.Title + "\n" + m.Text
		return nil
	}
	sendAdminRequest(t, w, 0, "PUT", "/v1/alerts/phone", `{"url":"`+alertURL+`"}`, nil)
	w.mustRun(t, time.Minute)
	c.alerts = ""
	return c
}

// startUploads starts more uploads through a node than it has buffers. The result is set when all have ended.
func (c *hangCluster) startUploads(at int) *error {
	const n = 80
	result, s3 := new(fmt.Errorf("uploads through node %d are still running", at)), &benchClient{w: c.w, key: c.key}
	c.w.Env.Go("uploads", func() {
		*result = rt.Each(c.w.Env.Background(), c.w.Env, "upload", n, n, func(ctx context.Context, _ int) error {
			c.uploads++
			key := fmt.Sprint("upload", c.uploads)
			return s3.do(ctx, at, "PUT", "/photos/"+key, uniqueContent(key, blockObjectSize))
		})
	})
	return result
}

// Within a minute, a hung disk is reported everywhere and the cluster works without it, if it can.
// The disk returns by itself.
func TestHungDisk(t *testing.T) {
	for _, test := range []struct {
		nodes, disks int
		fault        string
		isReady      bool
	}{
		{3, 2, "writes", true}, {3, 1, "all", true}, {3, 1, "metadata", false},
		{1, 2, "all", true}, {1, 1, "writes", false}, {1, 1, "metadata", false},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			c := newHangCluster(t, test.nodes, test.disks)
			w := c.w
			m := c.w.Machines[0]
			objects := c.putBlockObjects(6)
			name := m.DiskName()
			if test.fault == "metadata" {
				name = world.DataDir
			}
			isHung := map[string]*bool{
				"writes":   &m.Disk.Frozen,
				"all":      &m.Disk.Hung,
				"metadata": &m.StoreHung,
			}[test.fault]
			*isHung = true
			c.startUploads(0)
			w.mustRun(t, time.Minute)
			if !strings.Contains(c.alerts, name+" does not respond") {
				t.Errorf("alerts: %q", c.alerts)
			}
			c.ok(w.CheckHangReported(m, name))
			if err := m.Node.CheckServing(); (err == nil) != test.isReady {
				t.Errorf("readiness: %v", err)
			}
			for at := range test.nodes {
				if at > 0 || test.isReady {
					err := c.startUploads(at)
					w.mustRun(t, 5*time.Second)
					c.ok(*err)
				}
			}
			if used := m.Node.Blocks().BuffersUsed(); used > 0 && test.fault != "metadata" {
				t.Errorf("%d buffers are in use", used)
			}

			*isHung = false
			w.mustRun(t, 2*time.Minute)
			c.ok(m.Node.CheckServing())
			c.expectHealth(diagnosis.Healthy)
			if lost := c.countUnreadable(objects); lost > 0 || len(m.Node.BlockRepair().CorruptDisks()) > 0 {
				t.Errorf("%d objects are unreadable, or a block was taken for corrupt", lost)
			}
		})
	}
}

// A commit may take any time while the metadata disk completes its reads. Once those end, the usual timeout applies.
func TestBusyMetadataDiskIsNotHung(t *testing.T) {
	c := newHangCluster(t, 1, 1)
	m := c.w.Machines[0]
	m.StoreHung = true
	c.startUploads(0)
	for range 3 {
		m.StoreProgressAt = m.Env.Now()
		c.w.mustRun(t, 30*time.Second)
		c.ok(m.Node.CheckServing())
	}
	c.w.mustRun(t, 6*time.Second)
	if !m.Node.IsMetadataHung() {
		t.Error("the hang is not noticed")
	}
}

func (c *client) expectHealth(want string) {
	c.t.Helper()
	for at := range c.w.Machines {
		var s statusapi.Status
		sendAdminRequest(c.t, c.w, at, "GET", "/v1/status", "", &s)
		if s.Health.State != want {
			c.t.Errorf("node %d: %+v, want %s; warnings: %v", at, s.Health, want, s.Warnings)
		}
	}
}

// A disk that takes 30 seconds to spin up fails no request, raises no alert and starts no rebuild.
func TestDiskSpinsUp(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		c := newHangCluster(t, nodes, 2)
		w, m := c.w, c.w.Machines[0]
		m.Disk.Hung = true
		w.Sched.After(30*time.Second, func() { m.Disk.Hung = false })
		w.mustRun(t, time.Second)
		c.ok(w.CheckHangReported(m, ""))
		c.expectHealth(diagnosis.Healthy)
		err := c.startUploads(0)
		w.mustRun(t, 2*time.Minute)
		if *err != nil || c.alerts != "" || w.Sched.Counter("disk_failures_total") > 0 {
			t.Errorf("%d nodes: the disk went offline, or: %v; alerts: %q", nodes, *err, c.alerts)
		}
	}
}

// The only disk stays in use when its writes fail, but its node is not healthy.
func TestOnlyDiskCannotWrite(t *testing.T) {
	for _, isReadOnly := range []bool{false, true} {
		c := newHangCluster(t, 1, 1)
		m := c.w.Machines[0]
		m.Disk.ReadOnly, m.Disk.Dead = isReadOnly, !isReadOnly
		c.startUploads(0)
		c.w.mustRun(t, time.Minute)
		c.expectHealth(diagnosis.Offline)
		if !strings.Contains(c.alerts, m.DiskName()) {
			t.Errorf("alerts: %q", c.alerts)
		}
		m.Disk.ReadOnly, m.Disk.Dead = false, false
		c.putBlockObjects(1)
		c.w.mustRun(t, 10*time.Second)
		c.expectHealth(diagnosis.Healthy)
	}
}
