package integration

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/memkv"
	"granary/core/node"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// newPopulatedWorld returns a world of three machines with small and large objects, deletions, an upload and K2V items.
func newPopulatedWorld(t *testing.T) *testWorld {
	w, c := newBucket(t, 11)
	for i := range 20 {
		c.expect(200, "PUT", fmt.Sprintf("/photos/%02d", i), bytes.Repeat([]byte{'a'}, 100+i))
	}
	c.expect(204, "DELETE", "/photos/03", nil)
	c.expect(200, "PUT", "/photos/large", bytes.Repeat([]byte("0123456789abcdef"), 200_000))
	c.expect(200, "PUT", "/photos/large", bytes.Repeat([]byte("fedcba9876543210"), 200_000))
	c.expect(200, "POST", "/photos/parts?uploads", nil)
	items := k2vClient(w, 0, c.key)
	items.Bucket = "photos"
	err := w.Do(time.Minute, func(ctx context.Context) error {
		for i := range 5 {
			if _, err := items.Insert(ctx, "mail", fmt.Sprint(i), "", k2v.Value("hello")); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	w.mustRun(t, 10*time.Second)
	return w
}

// findRecord returns the first record with the prefix whose key is longer than the prefix.
func findRecord(t *testing.T, r kv.Reader, prefix string) (key, value []byte) {
	t.Helper()
	r.Ascend([]byte(prefix), nil, func(k, v []byte) bool {
		if strings.HasPrefix(string(k), prefix) {
			key, value = bytes.Clone(k), bytes.Clone(v)
		}
		return false
	})
	if key == nil {
		t.Fatalf("no record %q", prefix)
	}
	return key, value
}

// rowOf returns the nth row of a table.
func rowOf(t *testing.T, r kv.Reader, id replica.TableID, n int) (key, value []byte) {
	t.Helper()
	r.Ascend([]byte{rowkey.First}, nil, func(k, v []byte) bool {
		if replica.TableID(k[3]) == id {
			if n--; n < 0 {
				key, value = bytes.Clone(k), bytes.Clone(v)
			}
		}
		return key == nil
	})
	if key == nil {
		t.Fatalf("table %d has no such row", id)
	}
	return key, value
}

// damages are the faults of a store, each with a part of the message of Check.
var damages = []struct {
	name  string
	want  string
	spoil func(t *testing.T, w kv.Writer)
}{
	{
		name: "a bit of a row",
		want: "object row",
		spoil: func(t *testing.T, w kv.Writer) {
			k, v := rowOf(t, w, replica.Object, 0)
			v[len(v)/2] ^= 1
			w.Put(k, v)
		},
	},
	{
		name: "a row of another table",
		want: "stored as content row",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := rowOf(t, w, replica.Object, 0)
			_, v := rowOf(t, w, replica.Content, 0)
			w.Put(k, v)
		},
	},
	{
		name: "a row under another prefix",
		want: "its partition key hashes to",
		spoil: func(t *testing.T, w kv.Writer) {
			k, v := rowOf(t, w, replica.Object, 0)
			k[1] ^= 1
			w.Put(k, v)
		},
	},
	{
		name: "an unknown table",
		want: "unknown table",
		spoil: func(t *testing.T, w kv.Writer) {
			w.Put([]byte{rowkey.First, 0, 0, 200, 1}, []byte("x"))
		},
	},
	{
		name: "a key that is too short",
		want: "a key of 5 bytes",
		spoil: func(t *testing.T, w kv.Writer) {
			w.Put([]byte{rowkey.First, 0, 0, byte(replica.Object), 1}, []byte("x"))
		},
	},
	{
		name: "a missing payload",
		want: "parts are missing",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := rowOf(t, w, replica.Content, 0)
			w.Delete(k)
		},
	},
	{
		name: "another payload",
		want: "its inline payload has",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := rowOf(t, w, replica.Content, 0)
			_, v := rowOf(t, w, replica.Content, 1)
			w.Put(k, v)
		},
	},
	{
		name: "a lost row",
		want: "digests do not match the rows",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := rowOf(t, w, replica.Object, 0)
			w.Delete(k)
		},
	},
	{
		name: "malformed digest",
		want: "malformed digest",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := findRecord(t, w, "\x7f\x03")
			w.Put(k, []byte("?"))
		},
	},
	{
		name: "a lost item",
		want: "counted {Entries:5",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := rowOf(t, w, replica.K2VItem, 0)
			w.Delete(k)
		},
	},
	{
		name: "a lost count",
		want: "its items were not counted",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := findRecord(t, w, keyspace.K2VCount)
			w.Delete(k)
		},
	},
	{
		name: "a count of nothing",
		want: "without items",
		spoil: func(t *testing.T, w kv.Writer) {
			k, v := findRecord(t, w, keyspace.K2VCount)
			k[len(k)-1] ^= 1
			w.Put(k, v)
		},
	},
	{
		name: "a register",
		want: "paxos/",
		spoil: func(t *testing.T, w kv.Writer) {
			k, v := findRecord(t, w, keyspace.PaxosRegister)
			v[3] ^= 1
			w.Put(k, v)
		},
	},
	{
		name: "the cluster document",
		want: "cluster/document",
		spoil: func(t *testing.T, w kv.Writer) {
			k, v := findRecord(t, w, keyspace.ClusterDocument)
			v[3] ^= 1
			w.Put(k, v)
		},
	},
	{
		name: "no store identity",
		want: "no identity",
		spoil: func(t *testing.T, w kv.Writer) {
			w.Delete([]byte(keyspace.StoreIdentity))
		},
	},
	{
		name: "an unknown record",
		want: "not recognized",
		spoil: func(t *testing.T, w kv.Writer) {
			w.Put([]byte("\x01nobody/knows"), []byte("x"))
		},
	},
	{
		name: "a block that is not there",
		want: "without a file",
		spoil: func(t *testing.T, w kv.Writer) {
			k, v := findRecord(t, w, keyspace.BlockPresence)
			k[len(k)-1] ^= 1
			w.Put(k, v)
		},
	},
	{
		name: "a block of another size",
		want: "recorded as",
		spoil: func(t *testing.T, w kv.Writer) {
			k, v := findRecord(t, w, keyspace.BlockPresence)
			v[7] ^= 1
			w.Put(k, v)
		},
	},
	{
		name: "a missing block that is not queued",
		want: "not in the repair queue",
		spoil: func(t *testing.T, w kv.Writer) {
			k, _ := findRecord(t, w, keyspace.BlockPresence)
			w.Delete(k)
		},
	},
}

// TestCheckFindsInjectedDamage checks that Check passes on a healthy cluster and reports each of many
// injected inconsistencies.
func TestCheckFindsInjectedDamage(t *testing.T) {
	w := newPopulatedWorld(t)
	m := w.Machines[0]
	inspect := func(t *testing.T, image *memkv.DiskImage) *node.CheckReport {
		t.Helper()
		report, err := w.RunOfflineCheckForTest(image.Reader(), m)
		if err != nil {
			t.Fatal(err)
		}
		return report
	}
	whole := inspect(t, m.KV)
	if whole.Faulty != 0 || whole.Blocks.Blocks < 4 || whole.Blocks.Missing != 0 || whole.Records < 60 {
		t.Fatalf("%+v", whole)
	}
	for _, d := range damages {
		t.Run(d.name, func(t *testing.T) {
			image := m.KV.Copy()
			err := w.Do(time.Minute, func(ctx context.Context) error {
				s := memkv.Open(w.Env, image, memkv.Options{})
				defer s.Close()
				return s.Update(ctx, func(w kv.Writer) error { d.spoil(t, w); return nil })
			})
			if err != nil {
				t.Fatal(err)
			}
			report := inspect(t, image)
			if text := strings.Join(report.Faults, "\n"); !strings.Contains(text, d.want) {
				t.Errorf("want %q among %d faults: %s", d.want, report.Faulty, text)
			}
		})
	}
	h := m.Disk.Files()[0]
	m.Disk.FlipBit(h, 77)
	if report := inspect(t, m.KV); report.Faulty != 1 || !strings.Contains(report.Faults[0], h.String()) {
		t.Errorf("after a bit of block %v flipped: %q", h, report.Faults)
	}
	all, err := w.CheckIntegrity()
	if err != nil || len(all) != 1 || !strings.Contains(all[0].Key, m.Name) {
		t.Errorf("%v, %v", all, err)
	}
}

// TestCheckToleratesCrashLeftovers checks that Check does not report the normal leftovers of a crash as
// inconsistencies.
func TestCheckToleratesCrashLeftovers(t *testing.T) {
	w := newPopulatedWorld(t)
	m := w.Machines[0]
	image := m.KV.Copy()
	err := w.Do(time.Minute, func(ctx context.Context) error {
		s := memkv.Open(w.Env, image, memkv.Options{})
		defer s.Close()
		return s.Update(ctx, func(w kv.Writer) error {
			k, _ := findRecord(t, w, keyspace.BlockPresence)
			w.Delete(k)
			hash := string(k[len(k)-32:])
			prefix := layout.PrefixOf([]byte(hash))
			at := string([]byte{byte(prefix >> 8), byte(prefix)})
			w.Put([]byte(keyspace.BlockRepairQueue+at+hash), make([]byte, 6))
			w.Put([]byte(keyspace.BlockRepairRank+"\x00"+hash), nil)
			return nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	report, err := w.RunOfflineCheckForTest(image.Reader(), m)
	if err != nil || report.Faulty != 0 || report.Blocks.Leftover != 1 || report.Blocks.Missing != 1 {
		t.Errorf("%+v, %v", report, err)
	}
}
