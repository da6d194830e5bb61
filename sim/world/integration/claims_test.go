package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/node"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/disk"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/wire"
	"granary/sim/world"
)

// optionsWithSuccessor returns the options for one replica in each zone, followed by the gateway a2, which can take
// over from a1. The nodes watch their disks, as they do in production.
func optionsWithSuccessor(replicas int) world.Options {
	topology := netsim.UniformTopology("near", replicas, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	topology.Nodes = append(topology.Nodes, netsim.Node{Name: "a2", Zone: "a"})
	o := world.DefaultOptions(1, topology)
	o.Replicas = replicas
	o.Gateways = []string{"a2"}
	o.Partitions = 16
	o.WatchDisks = true
	o.PingInterval = 1500 * time.Millisecond
	o.GC = table.GCConfig{WriteMax: 12 * time.Hour, ReadMax: 12 * time.Hour, Interval: 30 * time.Second}
	return o
}

// unplugLastDisk does what the daemon does when the device of a disk has gone, even if it is the only one.
func (c *client) unplugLastDisk(m *world.Machine) {
	m.LastDisk().Dead = true
	c.onNode(m, func(context.Context, *node.Node) error {
		m.MarkLastDiskAbsentForTest()
		return nil
	})
}

// bootAndWait starts a machine that is down, and returns as soon as its node runs.
func (c *client) bootAndWait(m *world.Machine) {
	c.w.BootIfDown(m)
	c.ok(c.w.Sched.RunUntil(time.Minute, func() bool { return !m.Down() }))
}

func (c *client) fetchBriefStatus() statusapi.Status {
	c.t.Helper()
	return answerOf[statusapi.Status](c, "GET", "/v1/status?brief=true", "")
}

// expectWarningKind checks whether the status has a kind of warning, and returns the status.
func (c *client) expectWarningKind(kind string, want bool) statusapi.Status {
	c.t.Helper()
	s := c.fetchBriefStatus()
	if slices.ContainsFunc(s.Warnings, func(w health.Warning) bool { return w.Kind == kind }) != want {
		c.t.Fatalf("want the warning %s: %v; got:\n%v", kind, want, s.Warnings)
	}
	return s
}

// A single node has moved to a new machine, whose disk fails before the old machine has removed its blocks. The old
// machine keeps them until the disk has been replaced and filled again.
func TestHandoverWaitsForFailedDisk(t *testing.T) {
	testtier.SkipSlow(t)
	for name, fail := range map[string]func(*client, *world.Machine){
		"unplugged":  (*client).unplugLastDisk,
		"I/O errors": func(_ *client, m *world.Machine) { m.Disk.Dead = true },
		"hung":       func(_ *client, m *world.Machine) { m.Disk.Hung = true }, // noticed only after the first handover
	} {
		for _, mutant := range sched.MutantsToTest("block: a record on a failed disk completes a handover") {
			t.Run(name, func(t *testing.T) {
				w, c := withBucket(t, optionsWithSuccessor(1), mutant)
				objects := c.putBlockObjects(8)
				from := w.Machines[0]
				to := w.Machines[1]
				c.moveRole(from, to)
				w.mustSettle(t, 1)
				fail(c, to)
				w.mustRun(t, 2*time.Minute)
				if kept := len(from.Disk.Files()); (kept == len(objects)) != (mutant == "") {
					t.Fatalf("mutant %q: the old machine has %d of %d blocks", mutant, kept, len(objects))
				}
				if mutant != "" {
					return
				}
				c.expectWarningKind("node-still-needed", true)
				s := c.expectWarningKind(warning.BlocksUnconfirmed, true)
				if s.Stop.OKToStop || s.Integrity.Degraded == 0 {
					t.Errorf("%+v; %s", s.Stop, s.Integrity.Text)
				}
				c.expectRemoval(409, from)

				w.Crash(to)
				to.Disk.Restore(disk.NewImage())
				to.Disk.Dead, to.Disk.Hung = false, false
				c.bootAndWait(to)
				w.mustRun(t, 2*time.Minute)
				c.expectHealth(diagnosis.Healthy)
				if left, lost := len(from.Disk.Files()), c.countUnreadable(objects); left > 0 || lost > 0 {
					t.Errorf("%d blocks are left on the old machine, and %d objects are unreadable", left, lost)
				}
			})
		}
	}
}

// A handover is the first to notice that a disk is dead, while it reads a block that another disk can supply.
func TestHandoverNoticesFailureDuringItsReads(t *testing.T) {
	o := optionsWithSuccessor(1)
	o.ExtraDisks = 1
	w, c := withBucket(t, o)
	c.putBlockObjects(12)
	m := w.Machines[0]
	hashes, duplicated := slices.Concat(m.Disk.Files(), m.LastDisk().Files()), m.LastDisk().Files()[0]

	c.onNode(m, func(ctx context.Context, n *node.Node) error {
		var plans []migration.Plan
		for _, h := range hashes {
			view, err := n.Cluster().View(layout.PrefixOf(h[:]))
			if err != nil {
				return err
			}
			plans = append(plans, view.Plan())
		}
		disks := n.Blocks().Local.MemberDisks()
		stored, err := disks[1].Disk.Read(ctx, duplicated, nil)
		if err != nil {
			return err
		}
		if err := disks[0].Disk.Write(ctx, duplicated, stored); err != nil {
			return err
		}

		for _, isDead := range []bool{false, true} {
			m.LastDisk().Dead = isDead
			states := n.Blocks().Local.HandoverStates(ctx, hashes, plans)
			if slices.Contains(states, local.HandoverDone) == isDead {
				t.Errorf("dead: %v; the states are %v", isDead, states)
			}
		}
		return nil
	})
}

// One replica is still fetching blocks, and one of two disks hangs on another, so the third must not stop.
func TestHungDiskPreventsStopOfLastCompleteReplica(t *testing.T) {
	testtier.SkipSlow(t)
	o := optionsWithSuccessor(3)
	o.ExtraDisks = 1
	w, c := withBucket(t, o)
	behind, hung := w.Machines[1], w.Machines[2].LastDisk()
	w.Crash(behind)
	c.putBlockObjects(8)
	w.mustRun(t, 20*time.Second)
	c.bootAndWait(behind)
	behind.Node.Jobs().Find(repair.ResyncJob).Pause()

	for _, isHung := range []bool{true, false} {
		hung.Hung = isHung
		w.StartScrubs() // an idle node would not access the disk
		w.mustRun(t, time.Minute)
		if s := c.expectWarningKind(warning.BlocksUnconfirmed, isHung); s.Stop.OKToStop == isHung {
			t.Errorf("hung: %v; %+v", isHung, s.Stop)
		}
	}
}

// Files may have vanished while a node was stopped, so it counts as a replica only once it has searched its disk.
func TestRestartedReplicaCountsAfterSearch(t *testing.T) {
	testtier.SkipSlow(t)
	w, c := withBucket(t, optionsWithSuccessor(3))
	c.putBlockObjects(8)
	w.mustRun(t, 20*time.Second)
	m := w.Machines[2]
	w.Crash(m)
	m.Disk.Timing.Seek = func(*rand.Rand) time.Duration { return 3 * time.Second } // for each directory
	c.bootAndWait(m)
	w.mustRun(t, 15*time.Second)
	if s := c.expectWarningKind(warning.BlocksUnconfirmed, true); !s.Stop.OKToStop || s.Integrity.Degraded != 16 {
		t.Errorf("%+v; %s", s.Stop, s.Integrity.Text)
	}

	w.mustRun(t, 20*time.Second)
	c.expectHealth(diagnosis.Healthy)
}

// A failed upload has left a block on one node only, whose disk then hangs. Nothing waits for that block.
func TestNodeWithHungDiskCanBeReplaced(t *testing.T) {
	testtier.SkipSlow(t)
	w, c := withBucket(t, optionsWithSuccessor(3))
	objects := c.putBlockObjects(4)
	from := w.Machines[0]
	to := w.Machines[3]
	c.ok(w.Net.Model().Isolate(from.Name))
	w.Env.Go("upload", func() {
		body := string(uniqueContent("cut", blockObjectSize))
		_, _, _ = w.S3Client(c.key, time.Minute).Fetch(0, wire.Request{
			Method: "PUT",
			Target: "/photos/cut",
			Header: http.Header{},
			Body:   strings.NewReader(body),
			Length: blockObjectSize,
		})
	})
	w.mustRun(t, 500*time.Millisecond)
	w.Crash(from)
	c.bootAndWait(from)
	if len(from.Disk.Files()) == len(objects) {
		t.Fatal("the upload has left no block")
	}
	from.Disk.Hung = true
	w.Net.Model().ClearFaults()
	w.mustRun(t, 2*time.Minute)

	c.moveRole(from, to)
	w.mustSettle(t, 1)
	c.expectWarningKind("blocks-unavailable", false)
	if got := len(to.Disk.Files()); got != len(objects) {
		t.Errorf("the new node has %d of %d blocks", got, len(objects))
	}
}

// The successor of one of three replicas is too small, so the former replica keeps the third copy of some blocks.
func TestRemovalWaitsForThirdCopy(t *testing.T) {
	testtier.SkipSlow(t)
	w, c := withBucket(t, optionsWithSuccessor(3))
	c.putBlockObjects(8)
	from, to := w.Machines[0], w.Machines[3]
	limitBlocks(to, 4*blockObjectSize)
	c.moveRole(from, to)
	w.mustSettle(t, 1)
	w.mustRun(t, time.Minute)
	c.expectWarningKind("node-still-needed", true)
	c.expectRemoval(409, from)

	limitBlocks(to, 0)
	w.mustRun(t, 3*time.Minute)
	c.expectRemoval(200, from)
}

// A lowered capacity applies only once the data above it has been able to leave.
func TestLoweredCapacityWaitsForSurplus(t *testing.T) {
	testtier.SkipSlow(t)
	for _, obstacle := range []string{"offline replica", "full successor"} {
		t.Run(obstacle, func(t *testing.T) {
			o := optionsWithSuccessor(3)
			o.Capacity, o.WatchDisks = 8_000_000, false
			w, c := withBucket(t, o)
			for key := range strings.SplitSeq("abcdefghijklmnop", "") {
				c.store(key, 100_000)
			}
			shrunk := w.Machines[0]
			other := w.Machines[2]
			successor := w.Machines[3]
			if obstacle == "offline replica" {
				w.Crash(other)
			} else {
				limitBlocks(successor, 200_000)
			}
			c.ok(w.stage(shrunk, shrunk, 1_000_000))
			c.ok(w.stage(shrunk, successor, 7_000_000))
			c.ok(w.apply(shrunk))
			w.mustSettle(t, 1)
			if obstacle == "full successor" { // the layout with the larger capacity is then no longer the previous one
				c.setCapacity(other, 9_000_000)
				w.mustSettle(t, 2)
			}
			expectLimit := func(wantLowered bool) {
				t.Helper()
				c.ok(w.SkipTime(65 * time.Minute))
				w.mustRun(t, 10*time.Second)
				admission := shrunk.Node.Health().Space
				free, err := *admission.ScarceSpace(), admission.CheckContent()
				if err != nil || (free < 3_000_000) != wantLowered {
					t.Fatalf("%d bytes are free beside %d blocks: %v", free, len(shrunk.Disk.Files()), err)
				}
			}
			expectLimit(false)

			w.BootIfDown(other)
			limitBlocks(successor, 0)
			w.mustRun(t, 3*time.Minute)
			expectLimit(true)
		})
	}
}

// A scrub that stays paused for weeks is reported until it has run.
func TestOverdueScrubIsReported(t *testing.T) {
	testtier.SkipSlow(t)
	w, c := withBucket(t, optionsWithSuccessor(1))
	scrub := w.Machines[0].Node.Jobs().Find(repair.ScrubJob)
	scrub.Pause()
	c.expectWarningKind("scrub-overdue", false)

	c.ok(w.SkipTime(45 * 24 * time.Hour))
	w.mustRun(t, 10*time.Second)
	c.expectWarningKind("scrub-overdue", true)

	scrub.Resume()
	w.mustRun(t, 10*time.Second)
	c.expectWarningKind("scrub-overdue", false)
}

// The blocks on a disk that was offline have no records. A drain moves them too, and is finished only when all fit.
func TestDrainOfReturnedDisk(t *testing.T) {
	testtier.SkipSlow(t)
	for _, hasRoom := range []bool{true, false} {
		o := optionsWithSuccessor(1)
		o.ExtraDisks = 1
		w, c := withBucket(t, o)
		objects, m := c.putBlockObjects(12), w.Machines[0]
		c.unplugLastDisk(m)
		w.mustRun(t, 20*time.Second)
		expectDrain := func(want repair.DrainState) {
			t.Helper()
			w.mustRun(t, 30*time.Second)
			drains, left := answerOf[repairapi.ScrubStatus](c, "GET", "/v1/scrub", "").Drains, len(m.LastDisk().Files())
			if len(drains) != 1 || drains[0].State != string(want) || (left == 0) != (want == repair.DrainFinished) {
				t.Fatalf("the drains are %v with %d blocks left, want %s", drains, left, want)
			}
			c.expectWarningKind("drain-incomplete", want == repair.DrainIncomplete)
		}

		m.LastDisk().Dead = false
		w.DrainDisk(m)
		if !hasRoom {
			m.Disk.Capacity = m.Disk.UsedBytes()
			expectDrain(repair.DrainIncomplete)
			m.Disk.Capacity = 0
			w.StartScrubs()
		}
		expectDrain(repair.DrainFinished)
		if lost := c.countUnreadable(objects); lost > 0 {
			t.Errorf("%d objects are unreadable", lost)
		}
	}
}

// Small objects have no blocks whose absence would show that a node is behind.
func TestReturnedNodeIsIncompleteUntilCaughtUp(t *testing.T) {
	testtier.SkipSlow(t)
	const objects = 300
	for _, losesHints := range []bool{false, true} {
		w, c := withBucket(t, optionsWithSuccessor(3))
		returned := w.Machines[2]
		w.Crash(returned)
		for i := range objects {
			c.store(fmt.Sprint(i), 30_000)
		}
		if losesHints {
			w.Crash(w.Machines[0])
			c.bootAndWait(w.Machines[0])
		}
		w.mustRun(t, 20*time.Second)
		c.ok(w.Net.Model().SetZoneRates("c", 8e6, 8e6))
		c.bootAndWait(returned)

		countRows := func() int { return len(rowKeys(returned, replica.Object)) }
		w.mustRun(t, 3*time.Second)
		if losesHints {
			c.ok(w.pollUntil(time.Minute, func() bool { return countRows() > objects/2 }))
		}
		if s := c.expectWarningKind(warning.NodeCatchingUp, true); s.Health.State != diagnosis.Degraded {
			t.Errorf("%+v with %d of %d objects", s.Health, countRows(), objects)
		}

		c.ok(w.pollUntil(5*time.Minute, func() bool { return countRows() == objects }))
		w.mustRun(t, time.Minute)
		c.expectHealth(diagnosis.Healthy)
	}
}

// When a disk returns, the blocks that were unavailable are being checked, until they are found or prove to be gone.
func TestUnavailableBlocksAreRecheckedAfterOutage(t *testing.T) {
	testtier.SkipSlow(t)
	o := optionsWithSuccessor(1)
	o.ExtraDisks = 1
	w, c := withBucket(t, o)
	c.putBlockObjects(8)
	m := w.Machines[0]
	expectCheck := func(want bool) {
		t.Helper()
		for i := range w.Machines {
			s := c.from(i).expectWarningKind("blocks-unavailable", true)
			text := fmt.Sprint(s.Health, s.Warnings)
			if strings.Contains(text, "being checked") != want || strings.Contains(text, "no reachable node") == want {
				t.Fatalf("want a check: %v; got %s", want, text)
			}
		}
		if b := answerOf[repairapi.LostBlocks](c, "GET", "/v1/blocks/lost", "").Blocks[0]; b.BeingChecked != want {
			t.Fatalf("want a check: %v; got %+v", want, b)
		}
	}
	m.DisconnectLastDisk()
	w.mustRun(t, time.Minute)
	expectCheck(false)

	resync := m.Node.Jobs().Find(repair.ResyncJob)
	resync.Pause() // as if there were millions of blocks
	m.LastDisk().BreakSector(m.LastDisk().Files()[0])
	m.LastDisk().Dead = false
	w.mustRun(t, 20*time.Second)
	expectCheck(true)

	resync.Resume()
	w.mustRun(t, time.Minute)
	expectCheck(false)
}
