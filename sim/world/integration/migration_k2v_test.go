package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zeebo/blake3"

	k2v "granary/core/api/k2v/client"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/repair"
	"granary/netsim"
	"granary/sim/inventory"
	"granary/sim/sched"
	"granary/sim/world"
)

// delayMessagesFrom delays the messages of a machine to others.
func delayMessagesFrom(t *testing.T, w *testWorld, m *world.Machine, late time.Duration, to ...*world.Machine) {
	t.Helper()
	for _, o := range to {
		if err := w.Net.Model().Degrade(m.Name, o.Name, netsim.Degradation{Delay: late}); err != nil {
			t.Fatal(err)
		}
	}
}

// countMissingReplicas returns, for each item by its prefix, how many nodes of each live set that m knows
// lack it; key is part of the items' sort keys.
func (w *testWorld) countMissingReplicas(t *testing.T, m *world.Machine, key string) (lacking map[layout.Prefix][]int) {
	t.Helper()
	has := map[rt.NodeID]map[layout.Prefix]bool{}
	all := map[layout.Prefix]bool{}
	for _, o := range w.Machines {
		has[o.ID] = map[layout.Prefix]bool{}
		if err := inventory.ForEachRow(o.Node.Tables().Store, func(s inventory.RowSummary) {
			if strings.Contains(s.Key, key) {
				has[o.ID][s.Prefix], all[s.Prefix] = true, true
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	lacking = map[layout.Prefix][]int{}
	for x := range all {
		view, err := m.Node.Cluster().View(x)
		if err != nil {
			t.Fatal(err)
		}
		for _, set := range view.Live {
			n := 0
			for _, id := range set.Nodes {
				if !has[id][x] {
					n++
				}
			}
			lacking[x] = append(lacking[x], n)
		}
	}
	return lacking
}

// TestK2VBatchAcrossLayoutChange: a node writes a batch locally. Before its messages reach the other replicas, a
// new layout refuses them and splits the batch over several replica sets. Each item is acknowledged only
// after its new replicas have it. The first item keeps its replicas, which must not count for the others.
func TestK2VBatchAcrossLayoutChange(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a batch goes to one replica set") {
		for seed := range uint64(4) {
			if short := batchAcrossAChange(t, seed, mutant); (short > 0) != (mutant != "") {
				t.Errorf("seed %d, mutant %q: %d items were acknowledged before their replicas had them",
					seed, mutant, short)
			}
		}
	}
}

// stayingFirst moves an item to the front of a batch that stays on the first three machines in the staged
// layout.
func stayingFirst(t *testing.T, w *testWorld, b bucket.BucketID, batch []k2v.BatchWrite) {
	t.Helper()
	st := w.Machines[1].Node.Cluster().Status()
	next, err := layout.Assign(st.Roles, st.Params, st.Layout)
	if err != nil {
		t.Fatal(err)
	}
	old := st.Layout.StorageNodes()
	i := slices.IndexFunc(batch, func(item k2v.BatchWrite) bool {
		hash := blake3.Sum256([]byte(item.PK))
		set := next.QuorumSet(layout.PrefixOf(slices.Concat(b[:], hash[:])))
		return !slices.ContainsFunc(set.Nodes, func(id rt.NodeID) bool { return !slices.Contains(old, id) })
	})
	if i < 0 {
		t.Fatal("every item moves")
	}
	batch[0], batch[i] = batch[i], batch[0]
}

// batchAcrossAChange runs the scenario and returns the number of items that were acknowledged too early.
func batchAcrossAChange(t *testing.T, seed uint64, mutant string) (short int) {
	t.Helper()
	w, c := spareWorld(t, seed, mutant)
	writer, operator := w.Machines[0], w.Machines[1]
	for _, m := range w.Machines[3:] {
		if err := w.stage(operator, m, 1<<40); err != nil {
			t.Fatal(err)
		}
	}
	w.mustRun(t, 10*time.Second)
	for _, m := range w.Machines { // which would bring what the write leaves out
		m.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
	}
	delayMessagesFrom(t, w, writer, time.Second, w.Machines[1:]...)
	batch := make([]k2v.BatchWrite, 64)
	for i := range batch {
		batch[i] = k2v.BatchWrite{PK: fmt.Sprint("pk", i), SK: "of the batch", Value: k2v.Value("x")}
	}
	stayingFirst(t, w, w.bucketOf(t, "photos").ID, batch)
	k := k2vClient(w, 0, c.key)
	k.Bucket = "photos"
	done := rt.NewFuture[struct{}](w.Env)
	w.Env.Go("write", func() { done.Set(struct{}{}, k.InsertBatch(w.Env.Background(), batch)) })
	w.mustRun(t, 100*time.Millisecond)
	before := operator.Node.Cluster().LayoutNumber()
	if err := w.apply(operator); err != nil {
		t.Fatal(err)
	}
	err := w.Do(time.Minute, func(ctx context.Context) error { _, err := done.Get(ctx); return err })
	if err != nil {
		t.Fatalf("mutant %q: %v", mutant, err)
	}
	if n := writer.Node.Cluster().LayoutNumber(); n == before {
		t.Fatal("nothing changed")
	}
	lacking := w.countMissingReplicas(t, writer, "of the batch")
	for _, sets := range lacking {
		if slices.Max(sets) > 1 { // of three
			short++
		}
	}
	if len(lacking) < len(batch) {
		t.Errorf("seed %d, mutant %q: %d of %d items are on any node", seed, mutant, len(lacking), len(batch))
	}
	return short
}

// TestK2VSyncingStoreDoesNotWrite: a node gets back a partition that it once had and dropped, and has not
// copied it yet. A client writes there without a token, and then again with the returned token. An older
// value, which the client never read, must stay.
func TestK2VSyncingStoreDoesNotWrite(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: written by a syncing store") {
		w, c := spareWorld(t, 1, mutant)
		m := w.Machines[0]
		operator := w.Machines[1]
		deputy := w.Machines[3]
		k := k2vClient(w, 0, c.key)
		k.Bucket = "photos"
		insert := func(token k2v.CausalityToken, v string) (next k2v.CausalityToken) {
			err := w.Do(time.Minute, func(ctx context.Context) (err error) {
				next, err = k.Insert(ctx, "pk", "sk", token, k2v.Value(v))
				return err
			})
			if err != nil {
				t.Fatalf("mutant %q: write %q: %v", mutant, v, err)
			}
			return next
		}
		insert("", "acknowledged")
		swap := func(in, out *world.Machine) (before uint64) {
			if err := errors.Join(w.stage(operator, in, 1<<40), w.stage(operator, out, -1)); err != nil {
				t.Fatal(err)
			}
			before = m.Node.Cluster().LayoutNumber()
			w.Env.Go("apply", func() {
				if err := w.WithCluster(w.Env.Background(), operator, func(ctx context.Context,
					c *membership.Cluster) error {
					_, err := c.LayoutChanger().ApplyStaged(ctx)
					return err
				}); err != nil {
					t.Error(err)
				}
			})
			return before
		}
		w.mustSettle(t, swap(deputy, m))
		w.mustRun(t, time.Minute)
		before := swap(m, deputy)
		if err := w.Sched.RunUntil(time.Minute, func() bool {
			return m.Node.Cluster().LayoutNumber() > before
		}); err != nil {
			t.Fatal(err)
		}
		insert(insert("", "written blindly"), "written after it")
		var item k2v.Item
		err := w.Do(time.Minute, func(ctx context.Context) (err error) {
			item, err = k.Read(ctx, "pk", "sk")
			return err
		})
		kept := slices.ContainsFunc(item.Values,
			func(v k2v.Value) bool { return string(v) == "acknowledged" })
		if err != nil || kept != (mutant == "") {
			t.Errorf("mutant %q: %q, %v", mutant, item.Values, err)
		}
	}
}

// TestEmptyNeedsSyncedReplicas stores an item only on a machine that is down and on a machine that then loses
// its store. The remaining nodes must not report the bucket as empty.
func TestEmptyNeedsSyncedReplicas(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a syncing store votes") {
		w, c := spareWorld(t, 1, mutant)
		knows := w.Machines[0]
		lost := w.Machines[1]
		late := w.Machines[2]
		k := k2vClient(w, 0, c.key)
		k.Bucket = "photos"
		w.Crash(late)
		w.mustRun(t, time.Second)
		if err := w.Do(time.Minute, func(ctx context.Context) error {
			_, err := k.Insert(ctx, "pk", "sk", "", k2v.Value("x"))
			return err
		}); err != nil {
			t.Fatal(err)
		}
		empty := func() (empty bool, err error) {
			err = w.Do(time.Minute, func(ctx context.Context) error {
				return w.RunOn(ctx, w.Machines[3], func(ctx context.Context, n *node.Node) error {
					b, err := n.Buckets().ByName(ctx, "photos")
					if err == nil {
						empty, err = hasNoItems(ctx, n, b.ID)
					}
					return err
				})
			})
			return empty, err
		}
		w.loseStoreAndRejoin(t, lost, knows)
		if is, err := empty(); is || err != nil {
			t.Fatalf("mutant %q: while a node with the item is up: empty %v, %v", mutant, is, err)
		}
		w.Boot(late)
		w.Crash(knows)
		w.mustRun(t, 2*time.Second)
		is, err := empty()
		if is != (mutant != "") || errors.Is(err, migration.ErrSyncing) != (mutant == "") {
			t.Errorf("mutant %q: empty %v, %v", mutant, is, err)
		}
	}
}

// TestK2VSyncingStoreDoesNotCountForQuorum checks that a replacement store accepts writes but does not count
// towards their quorum, because it lacks the write locks and fences of the lost store.
func TestK2VSyncingStoreDoesNotCountForQuorum(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a syncing store counts") {
		w, c := spareWorld(t, 1, mutant)
		k := k2vClient(w, 0, c.key)
		k.Bucket = "photos"
		insert := func() error {
			return w.Do(time.Minute, func(ctx context.Context) error {
				_, err := k.Insert(ctx, "pk", "sk", "", k2v.Value("x"))
				return err
			})
		}
		lost, away := w.Machines[1], w.Machines[2]
		w.loseStoreAndRejoin(t, lost, w.Machines[0])
		if err := insert(); err != nil {
			t.Errorf("mutant %q: two replicas in sync: %v", mutant, err)
		}
		w.mustRun(t, 3*time.Second) // enough to recover the write fence, but not to start the copy
		w.Crash(away)
		var refused *k2v.Error
		err := insert()
		if (err == nil) != (mutant != "") || (err != nil &&
			(!errors.As(err, &refused) || refused.Code != "OutcomeUnknown")) {
			t.Errorf("mutant %q: one replica in sync, and one that is not: %v", mutant, err)
		}
	}
}
