package integration

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/repairapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/sim/testtier"
	"granary/sim/world"
)

// corruptCounts flips a bit in each of the machine's local K2V counts.
func corruptCounts(m *world.Machine) {
	var keys [][]byte
	prefix := []byte(keyspace.K2VCount)
	m.KV.Reader().Ascend(prefix, kv.PrefixEnd(prefix), func(k, _ []byte) bool {
		keys = append(keys, slices.Clone(k))
		return true
	})
	for _, key := range keys {
		m.KV.FlipValueBitFrom(key, chooseBit(77))
	}
}

// indexedEntries returns the number of items of each partition key, according to the index.
func (c *client) indexedEntries() map[string]int64 {
	c.t.Helper()
	entries := map[string]int64{}
	c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
		page, err := k.ReadIndex(ctx, k2v.Search{})
		for _, p := range page.Partitions {
			entries[p.PK] = p.Entries
		}
		return err
	})
	return entries
}

// Items are counted in a local record, which is copied to the index. This test combines each kind of damage to the
// three with each kind of later write, under a partition key of its own. No write may fail, other partition keys must
// still reach the index, and a scrub must make the index exact.
func TestK2VIndexRecoversFromDamage(t *testing.T) {
	testtier.SkipSlow(t)
	sorts := []string{"a-item", "b-item", "c-item"}
	writes := []struct {
		pk             string
		insert, delete []string
	}{{"pk-idle", nil, nil}, {"pk-insert", []string{"d-item"}, nil}, {"pk-delete", nil, sorts[2:]},
		{"pk-delete-most", nil, sorts[1:]}, {"pk-delete-all", nil, sorts}}

	insertEverywhere := func(c *client, sorts ...string) {
		for _, w := range writes {
			c.insertItems(w.pk, sorts...)
		}
	}
	toggleItem := func(c *client, sk string) { c.toggleRows(c.w.Machines, replica.K2VItem, sk) }
	copyBackAfterWrite := func(copied, written string) func(*client) {
		return func(c *client) {
			toggleItem(c, copied)
			toggleItem(c, written)
			insertEverywhere(c, written)
			toggleItem(c, copied)
		}
	}
	damages := map[string]func(*client){
		"none":          func(*client) {},
		"corrupt count": func(c *client) { corruptCounts(c.w.Machines[0]) },
		"corrupt dirty count": func(c *client) {
			insertEverywhere(c, "a-item")
			corruptCounts(c.w.Machines[0])
		},
		"discarded index row": func(c *client) {
			c.toggleRows(c.w.Machines, replica.K2VIndex, "pk-")
			c.discardLost()
		},
		"overwritten lost item": func(c *client) {
			toggleItem(c, "a-item")
			insertEverywhere(c, "a-item")
		},
		"corrupt count of items that are copied back": func(c *client) {
			toggleItem(c, "-item")
			corruptCounts(c.w.Machines[0])
			c.expectIncompleteExportToFail()
			toggleItem(c, "-item")
		},
		"earlier item copied back": copyBackAfterWrite("a-item", "b-item"),
		"later item copied back":   copyBackAfterWrite("b-item", "a-item"),
	}

	for _, name := range slices.Sorted(maps.Keys(damages)) {
		t.Run(name, func(t *testing.T) {
			w, c := withReplicas(t, 1)
			insertEverywhere(c, sorts...)
			w.mustRun(t, 3*time.Second)
			damages[name](c)

			c.insertItems("other", "s")
			w.mustRun(t, 3*time.Second)
			if c.indexedEntries()["other"] != 1 {
				t.Error("an undamaged partition key has not reached the index")
			}

			want, total := map[string]int64{"other": 1}, 1
			for _, write := range writes {
				var entries []k2v.Entry
				for _, sk := range write.insert {
					entries = append(entries, k2v.Entry{PK: write.pk, SK: sk, Values: []k2v.Value{k2v.Value("v")}})
				}
				for _, sk := range write.delete {
					entries = append(entries, k2v.Entry{PK: write.pk, SK: sk})
				}
				c.withItemClient(func(ctx context.Context, k *k2v.Client) error { return k.Replace(ctx, entries) })
				if n := len(sorts) + len(write.insert) - len(write.delete); n > 0 {
					want[write.pk], total = int64(n), total+n
				}
			}

			c.expectExportAfterScrub(total)
			if got := c.indexedEntries(); !maps.Equal(got, want) {
				t.Errorf("the index has %v, want %v", got, want)
			}
			if faults, err := w.CheckIntegrity(); err != nil || strings.Contains(fmt.Sprint(faults), "k2v") {
				t.Errorf("the offline check finds %v, %v", faults, err)
			}
		})
	}
}

// expectIncompleteExportToFail starts a scrub, and checks that a lost item still makes an export fail afterwards.
func (c *client) expectIncompleteExportToFail() {
	c.t.Helper()
	answerOf[repairapi.ScrubStatus](c, "POST", "/v1/scrub", "")
	c.w.mustRun(c.t, 5*time.Second)
	c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
		if n, err := k.Export(ctx, io.Discard); err == nil {
			c.t.Errorf("an export of %d items has succeeded", n)
		}
		return nil
	})
}

// A scrub must not remove a lost item from the index, because an export would then omit it without an error.
func TestK2VScrubKeepsLostItemsInIndex(t *testing.T) {
	w, c := withReplicas(t, 1)
	c.insertItems("p", "lost")
	c.toggleRows(w.Machines, replica.K2VItem, "lost")
	c.expectIncompleteExportToFail()
}

// The deletion of one lost item recounts its partition key. Another lost item must stay in the index, also once it is
// the only row, and must be exported after its file has been copied back.
func TestK2VRecountKeepsLostItemsInIndex(t *testing.T) {
	testtier.SkipSlow(t)
	for _, sorts := range [][2]string{{"a-item", "b-item"}, {"b-item", "a-item"}} {
		kept, deleted := sorts[0], sorts[1]
		t.Run(kept, func(t *testing.T) {
			w, c := withReplicas(t, 1)
			c.insertItems("p", kept, deleted)
			c.toggleRows(w.Machines, replica.K2VItem, "-item")
			c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
				return k.Replace(ctx, []k2v.Entry{{PK: "p", SK: deleted}})
			})
			c.expectIncompleteExportToFail()

			c.expediteGC()
			c.ok(w.pollUntil(time.Hour, func() bool { return len(itemKeys(w.Machines[0])) == 1 }))
			c.expectIncompleteExportToFail()

			c.toggleRows(w.Machines, replica.K2VItem, kept)
			c.expectExportAfterScrub(1)
		})
	}
}

// The comparison of the counts with the items obeys the row scrub's pause, and a new scrub replaces it.
func TestK2VRepeatedScrubsRecountOnce(t *testing.T) {
	w, c := withReplicas(t, 1)
	c.insertItems("p", "s")
	job := w.Machines[0].Node.Jobs().Find(repair.ScrubJob)
	countTasks := func() int {
		w.mustRun(t, time.Second)
		return strings.Count(w.Sched.DescribeTasks(), "k2v counts")
	}

	job.Pause()
	for range 3 {
		answerOf[repairapi.ScrubStatus](c, "POST", "/v1/scrub", "")
	}
	if n := countTasks(); n != 1 {
		t.Errorf("%d comparisons are waiting, want 1", n)
	}
	job.Resume()
	if n := countTasks(); n != 0 {
		t.Errorf("%d comparisons have not finished", n)
	}
}

// Once a scrub has been acknowledged, a crash does not keep the counts from being sent.
func TestK2VIndexRebuildSurvivesRestart(t *testing.T) {
	w, c := withReplicas(t, 1)
	c.insertItems("damaged", "s")
	w.mustRun(t, 3*time.Second)
	c.toggleRows(w.Machines, replica.K2VIndex, "damaged")
	c.discardLost()

	answerOf[repairapi.ScrubStatus](c, "POST", "/v1/scrub", "")
	w.Crash(w.Machines[0])
	w.mustRun(t, time.Second)
	w.Boot(w.Machines[0])
	w.mustRun(t, 20*time.Second)
	if got := c.indexedEntries(); got["damaged"] != 1 {
		t.Errorf("the index has %v", got)
	}
}

// A write that reaches only one replica is not acknowledged, but that replica counts it. If its store is then lost,
// the index must stop listing the partition key, although no replica has anything to say about it.
func TestK2VIndexForgetsWriteOfLostStore(t *testing.T) {
	o := optionsWithReplicas(3)
	o.PauseAntiEntropy = true
	w, c := withBucket(t, o)
	lost := w.Machines[0]
	c.insertItems("kept", "s")

	c.ok(w.Net.Model().Isolate(lost.Name))
	c.withItemClient(func(ctx context.Context, k *k2v.Client) error {
		if _, err := k.Insert(ctx, "lost", "s", "", k2v.Value("value")); err == nil {
			t.Error("a write to one replica was acknowledged")
		}
		return nil
	})
	w.Net.Model().ClearFaults()
	w.mustRun(t, 30*time.Second)
	if got := c.indexedEntries(); got["lost"] != 1 {
		t.Fatalf("the index has %v before the loss, want it to list the unacknowledged write", got)
	}

	w.loseStoreAndRejoin(t, lost, w.Machines[1])
	w.ResumeAntiEntropy()
	w.mustRun(t, time.Minute)
	if got, want := c.indexedEntries(), map[string]int64{"kept": 1}; !maps.Equal(got, want) {
		t.Errorf("the index has %v, want %v", got, want)
	}
}
