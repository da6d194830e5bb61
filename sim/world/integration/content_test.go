package integration

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/service/rebalance"
	"granary/core/service/verify"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

const (
	// tinyCapacity is less than a partition, so that a node with it holds none if another node can.
	tinyCapacity = 1 << 30
	// blockObjectSize is large enough for an object to be stored in a block.
	blockObjectSize = 40_000
)

// optionsWithSpare returns the options of a cluster whose last machine holds no partition until another one shrinks.
func optionsWithSpare(replicas int) world.Options {
	topology := netsim.UniformTopology("spare", replicas+1, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	o := world.DefaultOptions(1, topology)
	o.Replicas = replicas
	o.Partitions = 4
	o.PingInterval = 1500 * time.Millisecond
	o.Capacities = map[string]uint64{topology.Nodes[replicas].Name: tinyCapacity}
	o.GC = table.GCConfig{WriteMax: 20 * time.Second, ReadMax: 20 * time.Second, Interval: 5 * time.Second}
	return o
}

// setCapacity applies a layout in which a machine has the given capacity, and does not wait for the migration.
func (c *client) setCapacity(m *world.Machine, capacity uint64) {
	c.w.runAsClient(c.t, func(ctx context.Context) error { return c.w.Resize(ctx, m, capacity) })
	c.w.mustRun(c.t, time.Second)
}

// rowKeys returns the local keys of a machine's rows in one table.
func rowKeys(m *world.Machine, id replica.TableID) (keys [][]byte) {
	m.KV.Reader().AscendKeys([]byte{rowkey.First}, nil, func(key []byte) bool {
		if replica.TableID(rowkey.Table(key)) == id {
			keys = append(keys, bytes.Clone(key))
		}
		return true
	})
	return keys
}

// countBlockFiles returns the number of block files on all machines.
func (w *testWorld) countBlockFiles() (n int) {
	for _, m := range w.Machines {
		for _, d := range m.Disks() {
			n += len(d.Files())
		}
	}
	return n
}

// putBlockObjects writes objects with one block each, and returns their content by target.
func (c *client) putBlockObjects(n int) map[string]string {
	objects := map[string]string{}
	for i := range n {
		key := fmt.Sprint("block", i)
		c.store(key, blockObjectSize)
		objects["/photos/"+key] = string(uniqueContent(key, blockObjectSize))
	}
	return objects
}

// putSmallVersions enables versioning, writes versions of three keys, and returns their content by target.
func (c *client) putSmallVersions(n int) map[string]string {
	c.ok(c.w.SetVersioning("photos", bucket.Versioned))
	versions := map[string]string{}
	for i := range n {
		body := fmt.Sprint("version ", i)
		versions[c.putVersion(fmt.Sprint("k", i%3), body)] = body
	}
	return versions
}

// countUnreadable returns the number of targets whose content differs from the given one.
func (c *client) countUnreadable(objects map[string]string) (n int) {
	for _, target := range slices.Sorted(maps.Keys(objects)) {
		if c.do("GET", target, nil).Body.String() != objects[target] {
			n++
		}
	}
	return n
}

// interruptDrop moves all partitions away from a machine, and returns them once it has dropped some batches of their
// rows. It calls meanwhile in between.
func (c *client) interruptDrop(m *world.Machine, batches int, meanwhile func()) {
	w, job := c.w, m.Node.Jobs().Find(rebalance.JobName)
	w.Env.Go("operator", func() { c.ok(w.Resize(w.Env.Background(), m, tinyCapacity>>10)) })
	c.ok(w.Sched.RunUntil(time.Minute, func() bool {
		return w.Sched.Counter("rebalance_dropped_rows_total") >= float64(batches*256)
	}))
	job.Pause()
	c.ok(w.pollUntil(time.Minute, w.LayoutSettled))
	if len(rowKeys(m, replica.Content))+len(rowKeys(m, replica.Version)) == 0 {
		c.t.Fatal("the node has dropped all rows")
	}

	meanwhile()
	c.setCapacity(m, w.OptionsForTest().Capacity)
	job.Resume()
	c.ok(w.pollUntil(time.Minute, w.LayoutSettled))
}

// A node that regains a partition while it is dropping it keeps no version without its content, whichever batch was
// the last.
func TestRegainedPartitionKeepsContent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: rows are dropped in key order") {
		for batches := 1; batches <= 2; batches++ {
			w, c := withBucket(t, optionsWithSpare(1), mutant)
			versions := c.putSmallVersions(300)
			c.interruptDrop(w.Machines[0], batches, func() {})
			w.mustRun(t, 5*time.Second)
			if lost := c.countUnreadable(versions); (lost > 0) != (mutant != "") {
				t.Errorf("mutant %q: %d versions are unreadable after %d batches", mutant, lost, batches)
			}
		}
	}
}

// Objects are deleted while a node has dropped their rows, but not yet their content. After its return, nothing tells
// it of that content.
func TestRegainedPartitionLeaksNoContent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("reclaim: abandoned content stays") {
		w, c := withBucket(t, optionsWithSpare(1), mutant)
		deleted, a := c.putBlockObjects(5), w.Machines[0]
		kept := map[string]string{}
		for i := range 300 {
			target := fmt.Sprint("/photos/small", i)
			kept[target] = target
			c.expect(200, "PUT", target, []byte(target))
		}
		c.interruptDrop(a, 1, func() {
			targets := slices.Sorted(maps.Keys(deleted))
			for _, target := range targets[1:] {
				c.expect(204, "DELETE", target, nil)
			}

			// The row of a conditional write names the object that it has replaced.
			kept[targets[0]] = "new"
			c.expectStep(200, moveStep{targets[0], "new", []string{"If-Match", "*"}})
		})

		err := w.pollUntil(15*time.Minute, func() bool { return w.countBlockFiles() == 0 })
		leaked := len(rowKeys(a, replica.Content)) - len(kept)
		if (err != nil || leaked != 0) != (mutant != "") {
			t.Errorf("mutant %q: %d content rows and %d files have leaked", mutant, leaked, w.countBlockFiles())
		}
		if lost := c.countUnreadable(kept); lost > 0 {
			t.Errorf("%d other objects are unreadable", lost)
		}
	}
}

// Versions 0.1 and 0.2 could leave versions that count as complete, but have no content. The scrub gets it from another
// replica, and a verification reports the versions for which there is none.
func TestScrubRestoresMissingContent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("scrub: a row without its parts counts as complete") {
		w, c := withBucket(t, replicaOptions(2), mutant)
		c.putSmallVersions(10)
		all := rowKeys(w.Machines[0], replica.Content)
		for i, keys := range [][][]byte{all, all[:1]} {
			c.onNode(w.Machines[i], func(ctx context.Context, n *node.Node) error {
				return n.Tables().Store.KV().Update(ctx, func(w kv.Writer) error {
					for _, key := range keys {
						w.Delete(key)
					}
					return nil
				})
			})
		}

		w.Machines[0].Node.Tables().Repairer.StartScrub()
		w.Machines[1].Node.Tables().Repairer.StartScrub()
		w.mustRun(t, 20*time.Second)
		faults, err := w.CheckIntegrity()
		restored := len(rowKeys(w.Machines[0], replica.Content))
		if healed := restored == 9 && len(faults) == 0 && err == nil; healed != (mutant == "") {
			t.Errorf("mutant %q: %d content rows were restored; faults: %v, %v", mutant, restored, faults, err)
		}
		if r := c.verify(""); r.Verdict != verify.Unreadable || r.ObjectsWithFewerCopies(1) != 1 {
			t.Errorf("the version without any content is not reported: %+v", r)
		}
	}
}

// onNode runs f in a task of a machine.
func (c *client) onNode(m *world.Machine, f func(context.Context, *node.Node) error) {
	c.t.Helper()
	c.w.runAsClient(c.t, func(ctx context.Context) error { return c.w.RunOn(ctx, m, f) })
}
