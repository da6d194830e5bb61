package integration

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/world"
)

// newBucket returns a world of three zones with an empty bucket, and a client of its first machine.
func newBucket(t *testing.T, seed uint64, mutants ...string) (*testWorld, *client) {
	t.Helper()
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes)
	return withBucket(t, world.DefaultOptions(seed, topology), mutants...)
}

func oneOfEachZone(all []netsim.Node) (nodes []netsim.Node) {
	zones := map[string]bool{}
	for _, n := range all {
		if !zones[n.Zone] {
			zones[n.Zone] = true
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (w *testWorld) mustRun(t *testing.T, d time.Duration) {
	t.Helper()
	if err := w.Sched.Run(d); err != nil {
		t.Fatal(err)
	}
}

func findReplicaDifferences(t *testing.T, w *testWorld) []check.Violation {
	t.Helper()
	replicas, err := w.ReplicaSnapshots()
	if err != nil {
		t.Fatal(err)
	}
	return check.ReplicasConverged(replicas)
}

// A node is down while objects are written, replaced and deleted. Afterwards it catches up without any reads.
func TestCatchUpWithoutReads(t *testing.T) {
	for seed := range uint64(3) {
		w, c := newBucket(t, seed)
		put := func(i int, body string) {
			c.expect(200, "PUT", fmt.Sprintf("/photos/%03d", i), []byte(body))
		}
		for i := range 20 {
			put(i, "before")
		}
		late := w.Machines[2]
		w.Crash(late)
		for i := range 60 {
			if put(i, "meanwhile"); i%3 == 0 {
				c.expect(204, "DELETE", fmt.Sprintf("/photos/%03d", i), nil)
			}
		}
		w.mustRun(t, time.Minute)
		w.Boot(late)
		w.mustRun(t, time.Second)
		if seed == 0 && len(findReplicaDifferences(t, w)) == 0 {
			t.Error("it missed nothing")
		}
		w.mustRun(t, 2*time.Minute)
		for _, v := range findReplicaDifferences(t, w) {
			t.Errorf("seed %d: %v", seed, v)
		}
	}
}

// Only B, partitioned from A and C, stores X. A then receives X from B through anti-entropy, and B fails. A
// and C form a quorum and return X, so anti-entropy must have copied the payload along with the row.
func TestAntiEntropyCopiesPayloadWithRow(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("anti-entropy: row without its parts") {
		w, c := newBucket(t, 1, mutant)
		a := w.Machines[0]
		b := w.Machines[1]
		other := w.Machines[2]
		model := w.Net.Model()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c.expect(404, "GET", "/photos/x", nil)
		w.mustRun(t, 5*time.Second)
		must(model.Isolate(other.Name))
		must(model.CutOneWay(b.Name, a.Name)) // A coordinates, and never learns that B has admitted the write
		if got := c.do("PUT", "/photos/x", []byte("meow")); got.Code != 503 {
			t.Fatalf("stored by one of three: %d", got.Code)
		}
		model.ClearFaults()
		must(model.Isolate(other.Name))
		w.mustRun(t, 2*time.Minute) // A and B compare
		w.Crash(b)
		must(model.EndIsolation(other.Name))
		w.mustRun(t, 30*time.Second) // until they are connected
		c.at = 0
		got := c.do("GET", "/photos/x", nil)
		whole := got.Code == 200 && bytes.Equal(got.Body.Bytes(), []byte("meow"))
		if whole != (mutant == "") {
			t.Errorf("mutant %q: %s answers %d %q", mutant, a.Name, got.Code, got.Body)
		}
	}
}

// Anti-entropy reads a digest for each hash prefix that has rows, of which there are at most 65,536. An idle node does
// so only for its sessions, of which it has one a minute with each peer.
func TestIdleAntiEntropyRarelyReadsDigests(t *testing.T) {
	const blocks, passesPerMinute = 300, 6 // for each of two peers, twice to ask and once to answer
	o := idleOptions()
	o.BlockSize = 1024
	activity := countStoreActivity(&o)
	w, c := idleCluster(t, o)
	countReads := func() int {
		activity.reset()
		w.mustRun(t, 2*time.Minute)
		return activity.digestReads / 2 / len(w.Machines)
	}
	empty := countReads()
	c.store("large", blocks*o.BlockSize)
	w.mustRun(t, 30*time.Second)
	if added := countReads() - empty; added > (passesPerMinute+1)*blocks {
		t.Errorf("%d blocks cost a node %d reads a minute", blocks, added)
	}
}
