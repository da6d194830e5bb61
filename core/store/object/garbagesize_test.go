package object

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

func (n *testNode) garbageBytes() (size int64) {
	n.Do(func(context.Context) { size = n.reclaimer.GarbageBytes() })
	return size
}

// plantGarbage stores garbage rows of ten bytes each, in two buckets.
func (n *testNode) plantGarbage(rows int) {
	n.update(func(open func([]byte) *replica.Tx) (err error) {
		for i := 0; i < rows && err == nil; i++ {
			tx, id := open(model.PartitionKeyOf(bucket.BucketID{byte(i % 2)})), [16]byte{1}
			err = n.store.rows.Garbage.Merge(tx, model.GarbageSortKey(fmt.Append(nil, i), id),
				model.GarbageRow{At: tx.Now(), Owners: id[:], Size: 10})
		}
		return err
	})
}

func TestGarbageCountReadsNoLiveData(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	n := c.nodes[0]
	n.plantGarbage(3)
	count := func() {
		if size := n.garbageBytes(); size != 30 {
			t.Errorf("%d bytes of garbage, want 30", size)
		}
	}
	small := c.measure(count)
	c.plantOwners(200, 1, false)
	if large := c.measure(count); large != small {
		t.Errorf("the count costs %+v with 200 blocks, and %+v with none", large, small)
	}
}

// A long count continues in the background, and polling does not repeat it.
func TestLongGarbageCountDelaysNobody(t *testing.T) {
	const rows = 14_000
	c := newTestCluster(t, 1, 0)
	n := c.nodes[0]
	n.plantGarbage(rows)
	if size := n.garbageBytes(); size != 0 {
		t.Errorf("the caller waited for the count of %d bytes", size)
	}
	cost := c.measure(func() {
		if size := n.garbageBytes(); size != 10*rows {
			t.Errorf("%d bytes of garbage, want %d", size, 10*rows)
		}
	})
	if cost.reads > 0 {
		t.Errorf("the second call read %d records", cost.reads)
	}

	c.Run(time.Minute)
	if cost := c.measure(func() { n.garbageBytes() }); cost.reads < rows {
		t.Errorf("a minute later, a call read only %d records", cost.reads)
	}
}
