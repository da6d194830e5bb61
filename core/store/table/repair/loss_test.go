package repair

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/codec"
	"granary/core/store/table/replica"
)

// A new store cannot finish its copy while a source has a damaged row, and the repair of that row needs the new store.
// The row must count as beyond repair, so that a client or the operator can end the wait.
func TestDamagedRowWhileAReplicaIsReplaced(t *testing.T) {
	const watermark = 10
	for _, test := range []struct {
		name             string
		inSync, replaced marks // the rows of the two other replicas
		twoReplicas      bool  // the replica that is in sync does not exist
		unverified       bool  // the new store has just started
		caughtUp         bool  // the new store is in sync, and its row is damaged too
		loss             replica.Loss
		remains          uint64 // the timestamp of the row after it was discarded
	}{
		{name: "no copy", loss: replica.Lost},
		{name: "older copy", inSync: marks{"k": {Stamp: 15}}, loss: replica.Uncertain, remains: 15},
		{
			name:     "copy on the new store",
			inSync:   marks{"k": {Stamp: 15}},
			replaced: marks{"k": {Stamp: 18}},
			loss:     replica.Uncertain,
			remains:  18,
		},
		{name: "purged row on the new store", replaced: marks{"k": {Stamp: 5}}, loss: replica.Lost},
		{name: "two replicas", twoReplicas: true, loss: replica.Lost},
		{
			name:        "two replicas and an old copy",
			twoReplicas: true,
			replaced:    marks{"k": {Stamp: 5}},
			loss:        replica.Uncertain,
			remains:     5,
		},
		{name: "store in sync", caughtUp: true, replaced: marks{"k": {Stamp: 20}}, loss: replica.Lost},
		{name: "unverified store", unverified: true, loss: replica.NoLoss},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCluster(t, 1)
			damaged := c.nodes[0]
			replaced := c.nodes[1]
			other := c.nodes[2]
			damaged.Do(func(context.Context) {
				damaged.Endpoint.Preconnect(replaced.ID)
				damaged.Endpoint.Preconnect(other.ID)
			})
			c.Run(time.Second)
			if test.twoReplicas {
				set := &c.View.Live[0]
				set.Nodes = append(set.Nodes[:0:0], damaged.ID, replaced.ID)
				set.Read = 1
				set.Write = 2
			}
			c.putObjects(damaged, marks{"k": {Stamp: 20}})
			c.putObjects(other, test.inSync)
			c.putObjects(replaced, test.replaced)
			c.raiseWatermark(damaged, watermark)
			c.raiseWatermark(other, watermark)
			damaged.corruptRecord(t, keyOf(damaged.objects, "k"))
			guard := replacedStore
			guard.Unverified = test.unverified
			if test.caughtUp {
				guard = migration.Guard{Newest: 1, ReadFence: 1, Since: 1, Synced: 1}
				replaced.corruptRecord(t, keyOf(replaced.objects, "k"))
			}
			c.guard(replaced, guard)

			if !test.caughtUp {
				if _, ok := errors.AsType[*SkippedRowsError](replaced.copyFrom(damaged, false)); !ok {
					t.Fatal("the damaged row did not stop the copy")
				}
			}
			damaged.Do(func(ctx context.Context) {
				rows, _, err := damaged.ScanUnreadable(ctx, nil, DiscardLost)
				if err != nil || len(rows) != 1 || rows[0].Loss != test.loss {
					t.Errorf("discard: %v, %v; want one row with loss %d", rows, err, test.loss)
				}
			})
			if test.loss == replica.NoLoss || test.caughtUp {
				return
			}
			if got, _ := c.localObject(damaged, "k"); got.Stamp != test.remains {
				t.Errorf("the row has timestamp %d, want %d", got.Stamp, test.remains)
			}
			if err := replaced.copyFrom(damaged, false); err != nil {
				t.Errorf("copy after the discard: %v", err)
			}
		})
	}
}

// A request may reach its verdict on a row that another task has just discarded. The row must not count as lost
// forever, although the job had nothing left to do.
func TestLateVerdictOnDiscardedRowExpires(t *testing.T) {
	c := newCluster(t, 1)
	n, set := c.nodes[0], &c.View.Live[0]
	set.Nodes = append(set.Nodes[:0:0], n.ID)
	set.Read = 1
	set.Write = 1
	n.Do(func(context.Context) { n.StartRowRepair() })
	c.Run(time.Second)

	n.Do(func(ctx context.Context) {
		loss, err := n.examineRow(ctx, keyOf(n.objects, "discarded"), codec.ErrCorrupt, DiscardNothing)
		if loss != replica.Lost || err != nil {
			t.Errorf("the verdict is %d, want that the row is lost: %v", loss, err)
		}
		n.Env.Sleep(ctx, 2*repairRetry)
		if lost := n.CountLostRows(); lost != 0 {
			t.Errorf("%d rows still count as lost", lost)
		}
	})
}
