package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
	"granary/sim/world"
)

// itemKeys returns the local keys of the K2V items on the machine.
func itemKeys(m *world.Machine) [][]byte { return rowsOf(m, replica.K2VItem) }

// rowsOf returns the local keys of the rows of a table on the machine.
func rowsOf(m *world.Machine, id replica.TableID) (keys [][]byte) {
	m.KV.Reader().Ascend([]byte{rowkey.First}, nil, func(k, _ []byte) bool {
		if replica.TableID(k[3]) == id {
			keys = append(keys, slices.Clone(k))
		}
		return true
	})
	return keys
}

// readIndexEntry returns the index entry of a partition key, as a machine's node returns it.
func readIndexEntry(ctx context.Context, c *k2v.Client, pk string) (p k2v.PartitionCounts, err error) {
	page, err := c.ReadIndex(ctx, k2v.Search{})
	for _, one := range page.Partitions {
		if one.PK == pk {
			p = one
		}
	}
	return p, err
}

// Two items are corrupted on a replica that is cut off while more values are written into one of them. Their
// old counts are then unknown. After the repair the replica counts them again, and updates the index.
func TestK2VRepairedItemsAreRecounted(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a repaired item is not counted again") {
		o := world.DefaultOptions(31, presetTopology(t, "3dc-100ms-flat"))
		w, err := newFormedCluster(t, o, mutant)
		if err != nil {
			t.Fatal(err)
		}
		key, err := w.MakeBucket("bucket")
		if err != nil {
			t.Fatal(err)
		}
		c := k2vClient(w, 0, key)
		values := 0
		insert := func(sort ...string) {
			t.Helper()
			err := w.Do(time.Minute, func(ctx context.Context) (err error) {
				for _, sk := range sort {
					values++
					_, failed := c.Insert(ctx, "pk", sk, "", k2v.Value(fmt.Sprint(values)))
					err = errors.Join(err, failed)
				}
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			w.mustRun(t, 20*time.Second)
		}
		insert("1", "2", "3")
		i := 1 + slices.IndexFunc(w.Machines[1:], func(m *world.Machine) bool { return len(itemKeys(m)) == 3 })
		late := w.Machines[i]
		if err := w.Net.Model().Isolate(late.Name); err != nil {
			t.Fatal(err)
		}
		insert("1", "1")
		for _, k := range itemKeys(late)[:2] {
			draws := []uint64{0, 77} // the first record from the key on, and the bit
			late.KV.FlipValueBitFrom(k, func() uint64 { draw := draws[0]; draws = draws[1:]; return draw })
		}
		if err := w.Net.Model().EndIsolation(late.Name); err != nil {
			t.Fatal(err)
		}
		late.Node.Tables().Repairer.StartScrub()
		w.mustRun(t, 3*time.Minute)
		unsound, err := w.CheckIntegrity()
		if err != nil || (len(unsound) > 0) != (mutant != "") {
			t.Errorf("mutant %q: %v, %v", mutant, unsound, err)
		}
		err = w.Do(time.Minute, func(ctx context.Context) error {
			p, err := readIndexEntry(ctx, k2vClient(w, i, key), "pk")
			if err == nil && mutant == "" && (p.Entries != 3 || p.Values != 5 || p.Conflicts != 1) {
				t.Errorf("the index says %+v", p)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
