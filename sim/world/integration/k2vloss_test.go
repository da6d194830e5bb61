package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"granary/core/api/admin/repairapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/node"
	items "granary/core/store/k2v"
	"granary/core/store/table/replica"
	"granary/sim/testtier"
)

// withItemClient calls f with a K2V client of the bucket photos on the client's machine.
func (c *client) withItemClient(f func(context.Context, *k2v.Client) error) {
	c.t.Helper()
	k := k2vClient(c.w, c.at, c.key)
	k.Bucket = "photos"
	c.ok(c.w.Do(time.Hour, func(ctx context.Context) error { return f(ctx, k) }))
}

// expectExportAfterScrub starts a scrub on every node, as the guide advises after a loss, and checks the number of
// items in an export.
func (c *client) expectExportAfterScrub(want int) {
	c.t.Helper()
	for i := range c.w.Machines {
		answerOf[repairapi.ScrubStatus](c.from(i), "POST", "/v1/scrub", "")
	}
	c.w.mustRun(c.t, 5*time.Second)
	c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
		n, err := k.Export(ctx, io.Discard)
		if n != want {
			c.t.Errorf("the export has %d items, want %d", n, want)
		}
		return err
	})
}

// Exports, replication and verification find items through the index, so a discarded index row must be rebuilt.
func TestK2VScrubRebuildsDiscardedIndexRow(t *testing.T) {
	forOneAndThreeReplicas(t, func(t *testing.T, w *testWorld, c *client) {
		c.insertItems("damaged", "a", "b")
		c.insertItems("intact", "c")
		w.mustRun(t, 3*time.Second)
		c.toggleRows(w.Machines, replica.K2VIndex, "damaged")
		for i := range w.Machines {
			c.from(i).discardLost()
		}
		c.expectExportAfterScrub(3)
	})
}

// The only replica of the index is restored from a snapshot. The other node keeps its newer items, which have more
// partition keys than a page of counts.
func TestK2VScrubRebuildsRestoredIndex(t *testing.T) {
	testtier.SkipSlow(t)
	c, indexNode, other := twoNodesOneReplica(t, "")
	c.undoMetadata(indexNode, func() {
		c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
			writes := make([]k2v.BatchWrite, 2200)
			for i := range writes {
				writes[i] = k2v.BatchWrite{PK: fmt.Sprint(i), SK: "s", Value: k2v.Value("v")}
			}
			return k.InsertBatch(ctx, writes)
		})
		c.w.mustRun(t, 5*time.Second)
	})
	c.w.mustRun(t, 10*time.Second)

	survivors := len(itemKeys(other))
	if indexed := len(rowsOf(indexNode, replica.K2VIndex)); survivors <= 1000 || indexed > 0 {
		t.Fatalf("%d items and %d index rows have survived", survivors, indexed)
	}
	c.expectExportAfterScrub(survivors)
}

// An import brings back an item that no replica can read, and a replicated deletion removes such an item.
func TestK2VReplaceOverwritesLostItems(t *testing.T) {
	forOneAndThreeReplicas(t, func(t *testing.T, w *testWorld, c *client) {
		var before, after bytes.Buffer
		c.insertItems("p", "intact", "lost-imported")
		w.mustRun(t, 3*time.Second)
		c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
			_, err := k.Export(ctx, &before)
			return err
		})
		c.insertItems("p", "lost-deleted")
		c.toggleRows(w.Machines, replica.K2VItem, "lost-")

		c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
			if _, err := k.Import(ctx, bytes.NewReader(before.Bytes())); err != nil {
				return err
			}
			if err := k.Replace(ctx, []k2v.Entry{{PK: "p", SK: "lost-deleted"}}); err != nil {
				return err
			}
			_, err := k.Export(ctx, &after)
			return err
		})
		if after.String() != before.String() {
			t.Errorf("the bucket has\n%swant\n%s", &after, &before)
		}
	})
}

// A restored store is a new writer. It must not add another share to a full item, which would then exceed a message.
func TestK2VNewWriterCannotOverfillItem(t *testing.T) {
	w, c := withReplicas(t, 3)
	insert := func(at int, token k2v.CausalityToken) (failure error) {
		c.from(at).withItemClient(func(ctx context.Context, k *k2v.Client) error {
			_, failure = k.Insert(ctx, "p", "s", token, make(k2v.Value, items.ValueMax))
			return nil
		})
		w.mustRun(t, time.Second)
		return failure
	}
	for at := range w.Machines {
		c.ok(insert(at, ""))
	}
	c.undoMetadata(w.Machines[0], func() {})
	w.mustRun(t, 10*time.Second)

	err := insert(0, "")
	if refusal, ok := errors.AsType[*k2v.Error](err); !ok || refusal.Code != "ItemFull" {
		t.Errorf("a fourth value: %v, want ItemFull", err)
	}

	w.Crash(w.Machines[1]) // so that the read needs the restored node's copy
	var item k2v.Item
	c.from(2).withItemClient(func(ctx context.Context, k *k2v.Client) (err error) {
		item, err = k.Read(ctx, "p", "s")
		return err
	})
	c.ok(insert(0, item.Token))
}

// An abandoned conditional write of a purged item leaves a row without a partition key, which the index counts under
// the empty key. Bucket replication would fail on that key.
func TestK2VAbandonedWriteListsNoPartition(t *testing.T) {
	f := newK2VGCCluster(t, "")
	f.insert(0, "sk", f.insert(0, "sk", "", k2v.Value("x")), nil)
	f.awaitCollection()

	f.Env.Go("client", func() {
		f.clients[0].InsertIf(f.Env.Background(), "pk", "sk", k2v.Condition{Absent: true}, k2v.Value("y"))
	})
	f.mustRun(t, roundTrip*3/4)
	f.Crash(f.Machines[0])
	survivor := f.Machines[1]
	isCounted := func() bool { return len(rowsOf(survivor, replica.K2VIndex)) > 0 }
	if err := f.pollUntil(5*time.Minute, isCounted); err != nil {
		t.Fatalf("the recovery of the write has left no index row: %v", err)
	}

	f.do("list the partition keys", func(ctx context.Context) error {
		return f.RunOn(ctx, survivor, func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, "bucket")
			if err != nil {
				return err
			}
			all, err := n.K2VStore().ListPartitionVersions(ctx, b.ID)
			for _, v := range all {
				t.Errorf("the partition key %q is listed", v.PK)
			}
			return err
		})
	})
}
