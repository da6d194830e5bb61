package integration

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table"
	"granary/sim/machine"
	"granary/sim/sched"
	"granary/sim/world"
)

// purgeTime is enough for a cluster of newPurgingCluster to purge a tombstone.
const purgeTime = 5 * time.Minute

func newPurgingCluster(t *testing.T, replicas int) (*testWorld, *client) {
	o := replicaOptions(replicas)
	o.GC = table.GCConfig{WriteMax: time.Minute, ReadMax: time.Minute, Interval: 10 * time.Second}
	return withBucket(t, o)
}

// restoreImage restarts a machine from an image, and runs until its node has noticed that and restarted again.
func (w *testWorld) restoreImage(t *testing.T, m *world.Machine, image machine.Backup) {
	w.Crash(m)
	w.mustRun(t, time.Second)
	w.RollBack(m, image)
	w.Boot(m)
	w.mustRun(t, 3*time.Second)
}

// An image may hold the proposal of a conditional write whose object has since been deleted and purged.
func TestRestoredProposalRevivesNoObject(t *testing.T) {
	for step := range 5 {
		w, c := newPurgingCluster(t, 3)
		w.Kill(w.Machines[2]) // so that the write takes the slow path
		w.mustRun(t, 10*time.Second)
		c.from(1).startCreation("/photos/a", "deleted")
		w.mustRun(t, time.Duration(step)*replicaRoundTrip)
		m := w.Machines[0]
		image := m.Backup()
		w.Boot(w.Machines[2])
		w.mustRun(t, 20*time.Second)
		c.expect(200, "GET", "/photos/a", nil)
		c.expect(204, "DELETE", "/photos/a", nil)
		w.mustRun(t, purgeTime)

		w.restoreImage(t, m, image)
		w.mustRun(t, time.Minute)
		if status := c.do("GET", "/photos/a", nil).Code; status != 404 || !m.InSync() {
			t.Errorf("image after %d round trips: status %d, in sync: %t", step, status, m.InSync())
		}
	}
}

// A store gets a new identity in two ways, and must discard the acceptors of its image in both. Once it is in sync
// again, nothing else distinguishes their proposals from current ones.
func TestRestoredStoreDiscardsAcceptors(t *testing.T) {
	for _, tc := range []struct {
		mutant  string
		restore func(*testWorld, *world.Machine, machine.Backup)
	}{
		{
			mutant:  "revert: a restored store keeps its acceptors",
			restore: func(w *testWorld, m *world.Machine, image machine.Backup) { w.restoreImage(t, m, image) },
		},
		{
			mutant: "conditional: a snapshot keeps its acceptors",
			restore: func(w *testWorld, m *world.Machine, image machine.Backup) {
				if err := w.RestoreSnapshot(m, image); err != nil {
					t.Fatal(err)
				}
			},
		},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutant) {
			w, c := withBucket(t, replicaOptions(3), mutant)
			m := w.Machines[0]
			c.from(1).startCreation("/photos/a", "x")
			c.ok(w.Sched.RunUntil(time.Minute, func() bool { return hasAcceptor(m) }))
			w.mustRun(t, replicaRoundTrip/3)
			image := m.Backup()
			w.mustRun(t, 20*time.Second)

			tc.restore(w, m, image)
			if kept := hasAcceptor(m); kept != (mutant != "") {
				t.Errorf("mutant %q: the restored store has an acceptor: %t", mutant, kept)
			}
		}
	}
}

func hasAcceptor(m *world.Machine) (found bool) {
	prefix := []byte(keyspace.RowAcceptor)
	m.KV.Reader().Ascend(prefix, nil, func(key, _ []byte) bool {
		found = bytes.HasPrefix(key, prefix)
		return false
	})
	return found
}

// itemsViaSecondNode returns a K2V client for the client's bucket.
func (c *client) itemsViaSecondNode(t *testing.T) *k2vConditionCluster {
	items := k2vClient(c.w, 1, c.key)
	items.Bucket = "photos"
	return &k2vConditionCluster{T: t, testWorld: c.w, clients: []*k2v.Client{items}}
}

// abandonInsert restarts the second node after it has sent the Prepare of a conditional write, and runs until the
// replicas have resolved the write.
func (cc *k2vConditionCluster) abandonInsert(sortKey string, c k2v.Condition) {
	cc.Env.Go("client",
		func() { _, _ = cc.clients[0].InsertIf(cc.Env.Background(), "pk", sortKey, c, k2v.Value("new")) })
	cc.mustRun(cc.T, replicaRoundTrip*2/3)
	cc.Restart(cc.Machines[1], cc.Machines[1].Env)
	cc.mustRun(cc.T, 2*time.Minute)
}

// An abandoned conditional write of a purged item leaves a row that holds only a ballot. That row must still supersede
// the deleted value in an image, and the value must not keep the restored node from syncing.
func TestAbandonedWriteRevivesNoItem(t *testing.T) {
	for _, replicas := range []int{2, 3} {
		w, c := newPurgingCluster(t, replicas)
		f := c.itemsViaSecondNode(t)
		token, err := f.insert(0, "a", k2v.Condition{Absent: true}, k2v.Value("deleted"))
		c.ok(err)
		w.mustRun(t, 5*time.Second)
		m := w.Machines[0]
		image := m.Backup()
		_, err = f.insert(0, "a", k2v.Condition{Token: token}, nil)
		c.ok(err)
		w.mustRun(t, purgeTime)

		w.restoreImage(t, m, image)
		f.abandonInsert("a", k2v.Condition{Absent: true})
		if got := f.values(0, "a"); !strings.Contains(got, "no such item") || !m.InSync() {
			t.Errorf("%d replicas: the item is %s, in sync: %t", replicas, got, m.InSync())
		}
	}
}

// A row that holds only a ballot has no partition key. It must not appear in the index, and must be collected.
func TestAbandonedWriteLeavesIndexUnchanged(t *testing.T) {
	w, c := newPurgingCluster(t, 3)
	f := c.itemsViaSecondNode(t)
	_, err := f.insert(0, "live", k2v.Condition{Absent: true}, k2v.Value("kept"))
	c.ok(err)
	token, err := f.insert(0, "a", k2v.Condition{Absent: true}, k2v.Value("deleted"))
	c.ok(err)
	_, err = f.insert(0, "a", k2v.Condition{Token: token}, nil)
	c.ok(err)
	describe := func() (text string) {
		w.mustRun(t, purgeTime)
		c.ok(w.Do(time.Minute, func(ctx context.Context) error {
			index, err := f.clients[0].ReadIndex(ctx, k2v.Search{})
			text = fmt.Sprintf("%+v, %d rows", index, len(itemKeys(w.Machines[0])))
			return err
		}))
		return text
	}

	before := describe()
	f.abandonInsert("a", k2v.Condition{Absent: true})
	if after := describe(); after != before {
		t.Errorf("the index is %s, want %s", after, before)
	}
}
