package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/table"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/world"
)

// k2vGCCluster is a cluster that collects tombstones of K2V items after a minute.
type k2vGCCluster struct {
	*testing.T
	*testWorld
	clients []*k2v.Client
}

func newK2VGCCluster(t *testing.T, mutant string) *k2vGCCluster {
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes) // each has everything
	o := world.DefaultOptions(51, topology)
	o.GC = table.GCConfig{WriteMax: time.Minute, Interval: 40 * time.Second}
	w, err := newFormedCluster(t, o, mutant)
	if err != nil {
		t.Fatal(err)
	}
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	f := &k2vGCCluster{T: t, testWorld: w}
	for i := range w.Machines {
		f.clients = append(f.clients, k2vClient(w, i, key))
	}
	return f
}

// do sends one request.
func (kc *k2vGCCluster) do(what string, request func(ctx context.Context) error) {
	kc.Helper()
	if err := kc.Do(20*time.Minute, request); err != nil {
		kc.Fatalf("%s: %v", what, err)
	}
}

func (kc *k2vGCCluster) insert(at int, sk string, token k2v.CausalityToken, v k2v.Value) (next k2v.CausalityToken) {
	kc.Helper()
	kc.do("insert "+sk, func(ctx context.Context) (err error) {
		next, err = kc.clients[at].Insert(ctx, "pk", sk, token, v)
		return err
	})
	return next
}

// readOnAllNodes returns the values of an item through the first node, and the differing results of other nodes.
func (kc *k2vGCCluster) readOnAllNodes(sk string) (shown string) {
	kc.Helper()
	for i, c := range kc.clients {
		kc.do("read "+sk, func(ctx context.Context) error {
			item, err := c.Read(ctx, "pk", sk)
			if errors.Is(err, k2v.ErrNoSuchItem) {
				item, err = k2v.Item{}, nil
			}
			if one := fmt.Sprintf("%q", item.Values); i == 0 {
				shown = one
			} else if one != shown {
				shown += fmt.Sprintf(", through node %d %s", i, one)
			}
			return err
		})
	}
	return shown
}

// awaitCollection waits until no node has a row of any item, or of the index.
func (kc *k2vGCCluster) awaitCollection() { kc.Helper(); kc.collectedBut(0) }

// collectedBut waits until each node has only so many items, and as many rows of the index.
func (kc *k2vGCCluster) collectedBut(stay int) {
	kc.Helper()
	for left, wait := 1, 0; left > 0; wait++ {
		if kc.mustRun(kc.T, 10*time.Second); wait == 60 {
			kc.Fatalf("%d rows are left", left)
		}
		left = 0
		for _, m := range kc.Machines {
			left += len(itemKeys(m)) + len(rowsOf(m, replica.K2VIndex)) - 2*stay
		}
	}
}

// exportItems returns the items of a node in the form in which they are sent to another one.
func (kc *k2vGCCluster) exportItems(m *world.Machine) (pk []byte, rows []replica.Row) {
	kc.Helper()
	for _, k := range itemKeys(m) {
		var stored struct {
			Row []byte `cbor:"1,keyasint"`
		}
		_, payload, err := codec.Open(m.KV.Reader().Get(k), 0x70)
		if err == nil {
			err = codec.Unmarshal(payload, &stored)
		}
		if err != nil {
			kc.Fatal(err)
		}
		const head, pkLen = 4, 16 + 32
		pk = k[head : head+pkLen]
		rows = append(rows, replica.Row{Table: replica.K2VItem, Sort: k[head+pkLen:], Value: stored.Row})
	}
	return pk, rows
}

// mergeOldCopies lets every node merge old copies.
func (kc *k2vGCCluster) mergeOldCopies(pk []byte, rows []replica.Row) {
	kc.Helper()
	for _, m := range kc.Machines {
		kc.do("late copy", func(ctx context.Context) error {
			err := m.Node.Tables().Store.UpdateLocal(ctx, func(of func([]byte) *replica.Tx) error {
				return of(pk).ApplyRows(rows)
			})
			if errors.Is(err, quorum.ErrTooOld) {
				err = nil
			}
			return err
		})
	}
}

// An item is written, read and deleted, and its tombstone is collected. Old copies that arrive later are
// ignored, whether the item was written again meanwhile or not.
func TestK2VCollectedItemStaysDeleted(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a collected item begins again") {
		f := newK2VGCCluster(t, mutant)
		token := f.insert(0, "sk", "", k2v.Value("old"))
		pk, late := f.exportItems(f.Machines[0])
		f.insert(1, "sk", token, nil)
		f.awaitCollection()
		f.mergeOldCopies(pk, late)
		before := f.readOnAllNodes("sk")
		f.insert(2, "sk", "", k2v.Value("new"))
		f.mergeOldCopies(pk, late)
		after := f.readOnAllNodes("sk")
		if good := before == "[]" && after == `["new"]`; good != (mutant == "") {
			t.Errorf("mutant %q: reads show %s, and %s after it was written again", mutant, before, after)
		}
	}
}

// pollUntilStopped polls the range until it is stopped. It returns the last values that it got of an item, and whether
// its marker ever expired.
func (kc *k2vGCCluster) pollUntilStopped(c *k2v.Client, sk string) (stop func() (values []k2v.Value, expired bool)) {
	done, end := false, rt.NewFuture[struct{}](kc.Env)
	var values []k2v.Value
	expired := false
	kc.Env.Go("follower", func() {
		for marker := ""; !done; {
			news, err := c.PollRange(kc.Env.Background(), k2v.Search{PK: "pk"}, marker, 10*time.Second)
			expired = expired || errors.Is(err, k2v.ErrMarkerExpired)
			if err != nil {
				continue
			}
			for _, item := range news.Items {
				if item.SortKey == sk {
					values = item.Values
				}
			}
			marker = news.Marker
		}
		end.Set(struct{}{}, nil)
	})
	return func() ([]k2v.Value, bool) {
		done = true
		kc.do("end of the follower", func(ctx context.Context) error { _, err := end.Get(ctx); return err })
		return values, expired
	}
}

// A client that polls again only after an item was deleted and its tombstone collected learns that its marker
// has expired. A client that polls continuously receives the deletion, and its marker never expires.
func TestK2VPollMarkerExpiresAfterGC(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: collected deletions are not reported") {
		f := newK2VGCCluster(t, mutant)
		token := f.insert(0, "sk", "", k2v.Value("x"))
		var seen k2v.RangeChanges
		f.do("first look", func(ctx context.Context) (err error) {
			seen, err = f.clients[1].PollRange(ctx, k2v.Search{PK: "pk"}, "", time.Second)
			return err
		})
		stop := f.pollUntilStopped(f.clients[0], "sk")
		f.insert(1, "sk", token, nil)
		f.awaitCollection()
		if last, expired := stop(); expired || len(last) != 1 || last[0] != nil {
			t.Errorf("the last poll returned %q; its marker expired: %v", last, expired)
		}
		f.do("polls", func(ctx context.Context) error {
			_, err := f.clients[2].Poll(ctx, "pk", "sk", token, time.Minute)
			if !errors.Is(err, k2v.ErrNoSuchItem) {
				t.Errorf("a poll with an old token: %v", err)
			}
			_, err = f.clients[2].PollRange(ctx, k2v.Search{PK: "pk"}, seen.Marker, 10*time.Second)
			if errors.Is(err, k2v.ErrMarkerExpired) != (mutant == "") {
				t.Errorf("mutant %q: a poll with an old marker: %v", mutant, err)
			}
			return nil
		})
	}
}

// One replica still has a tombstone that the others have purged. They would refuse it, so a poll must not try to
// write it back.
func TestK2VPollSkipsPurgedTombstone(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a poll writes back purged items") {
		f := newK2VGCCluster(t, mutant)
		for _, job := range []string{"gc", repair.AntiEntropyJob} {
			f.Machines[0].Node.Jobs().Find(job).Pause()
		}
		f.insert(0, "sk", f.insert(0, "sk", "", k2v.Value("x")), nil)
		for range 60 {
			if f.mustRun(t, 10*time.Second); len(itemKeys(f.Machines[1]))+len(itemKeys(f.Machines[2])) == 0 {
				break
			}
		}

		f.do("poll", func(ctx context.Context) error {
			news, err := f.clients[0].PollRange(ctx, k2v.Search{PK: "pk"}, "", 0)
			if (err == nil && len(news.Items) == 1) != (mutant == "") {
				t.Errorf("mutant %q: the poll returned %d items, %v", mutant, len(news.Items), err)
			}
			return nil
		})
	}
}

// All clocks were ahead when tombstones were collected. After the clocks are corrected, new items appear in
// the index as usual.
func TestK2VIndexAfterClockCorrection(t *testing.T) {
	f := newK2VGCCluster(t, "")
	for _, m := range f.Machines {
		m.SetWallOffset(10 * time.Minute)
	}
	token := f.insert(0, "sk", "", k2v.Value("x"))
	f.insert(1, "sk", token, nil)
	f.awaitCollection()
	for _, m := range f.Machines {
		m.SetWallOffset(0)
	}
	f.insert(0, "sk", "", k2v.Value("y"))
	f.mustRun(t, 10*time.Second)
	f.do("index", func(ctx context.Context) error {
		index, err := f.clients[1].ReadIndex(ctx, k2v.Search{})
		if len(index.Partitions) != 1 {
			t.Errorf("the index shows %+v, %v", index, err)
		}
		return err
	})
}

// One replica has an older GC watermark because it was offline when the watermark advanced, and there have
// been no deletions since. A client that starts over must get a marker that is valid for its next poll.
func TestK2VMarkerValidWithLaggingWatermark(t *testing.T) {
	f := newK2VGCCluster(t, "")
	f.insert(1, "sk", f.insert(0, "sk", "", k2v.Value("x")), nil)
	f.insert(0, "stays", "", k2v.Value("y"))
	f.collectedBut(1)
	f.do("forget the watermark", func(ctx context.Context) error {
		return f.Machines[0].Node.Tables().Store.KV().Update(ctx, func(w kv.Writer) error {
			kv.DeleteRange(w, []byte(keyspace.GCState), kv.PrefixEnd([]byte(keyspace.GCState)))
			return nil
		})
	})
	for at := range f.clients {
		f.do("polls", func(ctx context.Context) error {
			seen, err := f.clients[at].PollRange(ctx, k2v.Search{PK: "pk"}, "", time.Second)
			if err == nil {
				_, err = f.clients[at].PollRange(ctx, k2v.Search{PK: "pk"}, seen.Marker, time.Second)
			}
			if errors.Is(err, k2v.ErrMarkerExpired) {
				t.Errorf("through node %d: %v", at, err)
			}
			return nil
		})
	}
}
