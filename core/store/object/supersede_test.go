package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// batch is a version of an object as it travels, with its payload.
func (n *testNode) batch(k Key, v model.Version, data []byte) (rows []replica.Row) {
	n.c.T.Helper()
	payload, err := n.store.rows.Contents.EncodeRow(model.ContentSortKey([]byte(k), block.Owner(v.ID), 0),
		model.ContentRow{Data: data})
	if data != nil {
		rows = append(rows, payload)
	}
	row, failed := n.store.rows.Objects.EncodeRow([]byte(k), model.ObjectRow{Winner: v})
	if err = errors.Join(err, failed); err != nil {
		n.c.T.Fatal(err)
	}
	return append(rows, row)
}

// merge applies an object version, with its payload, to one node alone, as a coordinator's late batch would.
func (n *testNode) merge(k Key, v model.Version, data []byte) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		return n.local.Update(ctx, func(w kv.Writer) error {
			return n.tables.Store.ApplyInTx(w, model.PartitionKeyOf(testBucket), n.batch(k, v, data))
		})
	})
}

// TestOverwriteRecordsGarbage covers every way in which one version replaces another at a replica (store
// contract 3).
func TestOverwriteRecordsGarbage(t *testing.T) {
	c := newTestCluster(t, 11, 0)
	n := c.nodes[0]
	small := func(id byte, stamp hlc.Stamp) model.Version {
		return model.Version{ID: VersionID{id}, Stamp: stamp, State: model.StateComplete, Size: 1, Inline: true}
	}
	large := func(id byte, stamp hlc.Stamp) model.Version {
		return model.Version{ID: VersionID{id}, Stamp: stamp, State: model.StateComplete, Size: 1, BlockSize: 1}
	}
	for i, test := range []struct {
		name     string
		versions []model.Version
		payloads []byte // ids whose payloads stay
		garbage  []byte // ids that become garbage
	}{
		{name: "inline by inline", versions: []model.Version{small(1, 1), small(2, 2)}, payloads: []byte{2}},
		{name: "inline by a lower stamp", versions: []model.Version{small(1, 2), small(2, 1)}, payloads: []byte{1}},
		{name: "inline by blocks", versions: []model.Version{small(1, 1), large(2, 2)}},
		{
			name:     "blocks by inline",
			versions: []model.Version{large(1, 1), small(2, 2)},
			payloads: []byte{2},
			garbage:  []byte{1},
		},
		{name: "blocks by blocks", versions: []model.Version{large(1, 1), large(2, 2)}, garbage: []byte{1}},
		{name: "blocks by a lower stamp", versions: []model.Version{large(1, 2), large(2, 1)}, garbage: []byte{2}},
		{
			name:     "inline deleted",
			versions: []model.Version{small(1, 1), {ID: VersionID{2}, Stamp: 2, State: model.StateMarker}},
			garbage:  nil,
		},
		{
			name:     "blocks deleted",
			versions: []model.Version{large(1, 1), {ID: VersionID{2}, Stamp: 2, State: model.StateMarker}},
			garbage:  []byte{1},
		},
		{
			name:     "inline under a marker",
			versions: []model.Version{{ID: VersionID{2}, Stamp: 2, State: model.StateMarker}, small(1, 1)},
			payloads: nil,
			garbage:  nil,
		},
		{name: "stamped again", versions: []model.Version{large(1, 1), large(1, 2)}},
		{name: "inline stamped again", versions: []model.Version{small(1, 1), small(1, 2)}, payloads: []byte{1}},
		{
			name:     "lost, then stamped again",
			versions: []model.Version{large(1, 1), large(2, 2), large(1, 3)},
			garbage:  []byte{1, 2},
		},
		{
			name:     "inline lost, then stamped again",
			versions: []model.Version{small(1, 1), small(2, 2), small(1, 3)},
			payloads: []byte{1},
		},
		{name: "the same again", versions: []model.Version{large(1, 1), large(2, 2), large(1, 1)}, garbage: []byte{1}},
		{
			name: "empty blocks",
			versions: []model.Version{{ID: VersionID{1}, Stamp: 1, State: model.StateComplete, Multipart: true},
				small(2, 2)},
			payloads: []byte{2},
		},
	} {
		k, tag := Key(test.name), byte(i+1)
		for _, v := range test.versions {
			v.ID[1] = tag
			var data []byte
			if v.Inline {
				data = []byte{v.ID[0]}
			}
			n.merge(k, v, data)
		}
		rows := n.rows()
		for id := range byte(4) {
			vid := VersionID{id, tag}
			if got, want := rows.payloads[vid], bytes.IndexByte(test.payloads, id) >= 0; got != want {
				t.Errorf("%s: payload of %d there: %v", test.name, id, got)
			}
			_, got := rows.garbage[string(model.GarbageSortKey([]byte(k), vid))]
			if want := bytes.IndexByte(test.garbage, id) >= 0; got != want {
				t.Errorf("%s: version %d in the garbage: %v", test.name, id, got)
			}
		}
	}
}

// TestReadRepair: reads bring a node that missed writes up to date, with object row and payload together. The
// payload of a losing version is never sent.
func TestReadRepair(t *testing.T) {
	c := newTestCluster(t, 12, 0)
	a := c.nodes[0]
	b := c.nodes[1]
	late := c.nodes[2]
	both := func(data []byte) {
		a.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "k", data); return err })
		c.Run(time.Second)
	}
	both([]byte("one"))
	late.crash()
	both([]byte("two"))
	a.must(func(ctx context.Context, s *Store) error {
		_,
			err := put(ctx, s, "new", []byte("n"))
		return err
	})
	late.boot()
	b.expectContent("k", []byte("two"))
	b.expectContent("new", []byte("n"))
	c.Run(10 * time.Second)
	c.checkContentRows()
	if got, want := late.rows().objects["k"].Winner.ID, a.rows().objects["k"].Winner.ID; got != want {
		t.Errorf("the node that was down has version %v, the others %v", got, want)
	}
	if err := c.Model.Isolate(a.Name); err != nil {
		t.Fatal(err)
	}
	late.expectContent("k", []byte("two"))
	late.expectContent("new", []byte("n"))
}

// TestWinnerWithoutContent: a winner whose content no replica has is lost, not absent. While a replica is down,
// it is only unavailable.
func TestWinnerWithoutContent(t *testing.T) {
	c := newTestCluster(t, 13, 0)
	n := c.nodes[0]
	n.merge("k", model.Version{ID: VersionID{1}, Stamp: 5, State: model.StateComplete, Size: 3, Inline: true}, nil)
	err := n.do(func(ctx context.Context, s *Store) error { _, err := get(ctx, s, "k"); return err })
	if !errors.Is(err, replica.ErrLost) || errors.Is(err, ErrNoSuchKey) {
		t.Errorf("content that is nowhere: %v", err)
	}
	v := model.Version{ID: VersionID{2}, Stamp: 6, State: model.StateComplete, Size: 9, BlockSize: 9}
	n.merge("lost", v, nil)
	c.nodes[2].crash()
	err = n.do(func(ctx context.Context, s *Store) error { _, err := get(ctx, s, "lost"); return err })
	if !errors.Is(err, quorum.ErrUnavailable) || errors.Is(err, replica.ErrLost) {
		t.Errorf("a block list that no running replica has: %v", err)
	}
	c.checkBuffersReleased()
}

// TestFirstBlockPrefetch: the first block is prefetched based on the local row, and discarded if the quorum
// returns a newer version.
func TestFirstBlockPrefetch(t *testing.T) {
	c := newTestCluster(t, 14, 0)
	a, stale := c.nodes[0], c.nodes[2]
	first, second := content(1, 80*kib), content(2, 90*kib)
	a.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "k", first); return err })
	c.Run(time.Second)
	read := func(want []byte) time.Duration {
		start := c.Sched.Now()
		stale.expectContent("k", want)
		return (c.Sched.Now() - start + roundTrip/2) / roundTrip
	}
	read(first) // opens the connections
	if trips := read(first); trips != 1 || c.Sched.RareStateCounts()["guessed block was right"] != 2 {
		t.Errorf("%d round trips, guesses %v", trips, c.Sched.RareStateCounts())
	}
	if err := c.Model.Isolate(stale.Name); err != nil {
		t.Fatal(err)
	}
	a.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "k", second); return err })
	c.Run(time.Minute)
	c.Model.ClearFaults()
	c.Run(10 * time.Second)
	read(second)
	if c.Sched.RareStateCounts()["guessed block was right"] != 2 {
		t.Error("a guess about an older version was used")
	}
	c.checkBuffersReleased()
}

// TestLateOlderVersionLeavesNoPayload: an older version that arrives at a replica after a newer one leaves no payload.
func TestLateOlderVersionLeavesNoPayload(t *testing.T) {
	c := newTestCluster(t, 15, 0)
	n := c.nodes[1]
	n.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "k", content(1, 50*kib))
		return err
	})
	c.Run(time.Second)
	n.merge("k", model.Version{ID: VersionID{1}, Stamp: 1, State: model.StateComplete, Size: 1, Inline: true},
		[]byte("x"))
	c.checkContentRows()
}

// TestListedClass: a listing reports the storage class from an object's headers, also after a copy overwrites
// the object.
func TestListedClass(t *testing.T) {
	c := newTestCluster(t, 17, 16*kib)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		glacier := []Header{{Name: HeaderClass, Value: "GLACIER"}}
		_, err := s.Put(ctx, plainBucket, "a", glacier, 1, newBody([]byte("x")), WriteOptions{})
		for to, headers := range map[Key]*[]Header{"b": nil, "c": {}} {
			if err == nil {
				_, err = s.Copier().Copy(ctx, plainBucket, to, CopySource{
					Bucket: testBucket,
					Key:    "a",
					Check:  func(Info) error { return nil },
				}, headers, WriteOptions{})
			}
		}
		if err != nil {
			return err
		}
		page, err := s.Lister().List(ctx, testBucket, ListQuery{Max: 10})
		got := ""
		for _, e := range page.Entries {
			got += string(e.Key) + " " + e.Class + " "
		}
		if want := "a GLACIER b GLACIER c STANDARD "; got != want {
			t.Errorf("listed %q, want %q", got, want)
		}
		return err
	})
}

// TestCopies: inline and block objects, onto themselves and elsewhere, with new and old headers, through a
// body, and when replicas lack the blocks.
func TestCopies(t *testing.T) {
	c := newTestCluster(t, 16, 16*kib)
	n := c.nodes[0]
	small, large := content(1, 100), content(2, 700*kib)
	n.must(func(ctx context.Context, s *Store) error {
		_, err := s.Put(ctx, plainBucket, "small", []Header{{Name: "Expires", Value: "b"}}, 100, newBody(small),
			WriteOptions{})
		if err == nil {
			_, err = put(ctx, s, "large", large)
		}
		return err
	})
	copyTo := func(from, to Key, headers *[]Header) error {
		return n.do(func(ctx context.Context, s *Store) error {
			info, err := s.Copier().Copy(ctx, plainBucket, to, CopySource{
				Bucket: testBucket,
				Key:    from,
				Check:  func(Info) error { return nil },
			}, headers, WriteOptions{})
			if err == nil && headers != nil && fmt.Sprint(info.Headers) != fmt.Sprint(*headers) {
				err = fmt.Errorf("headers %v", info.Headers)
			}
			return err
		})
	}
	for _, k := range []Key{"small", "large"} {
		for _, to := range []Key{k, "copy of " + k} {
			for _, h := range []*[]Header{nil, {{Name: "x-amz-meta-c", Value: "d"}}} {
				if err := copyTo(k, to, h); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	c.nodes[1].expectContent("small", small)
	c.nodes[2].expectContent("copy of small", small)
	c.nodes[1].expectContent("large", large)
	c.nodes[2].expectContent("copy of large", large)
	refused := errors.New("refused")
	err := n.do(func(ctx context.Context, s *Store) error {
		_, err := s.Copier().Copy(ctx, plainBucket, "no", CopySource{
			Bucket: testBucket,
			Key:    "large",
			Check:  func(Info) error { return refused },
		}, nil, WriteOptions{})
		return err
	})
	if err != refused {
		t.Errorf("refused copy: %v", err)
	}
	n.expectAbsent("no")
	for _, m := range c.nodes[1:] {
		if !m.disk.FlipBit(block.HashOf(large[:16*kib]), 99) {
			t.Fatal("the block is not where it should be")
		}
	}
	if err := copyTo("large", "healed", nil); err != nil || c.Sched.RareStateCounts()["reference needed a body"] == 0 {
		t.Errorf("copy with damaged replicas: %v", err)
	}
	c.nodes[1].expectContent("healed", large)
	c.checkContentRows()
	c.checkBuffersReleased()
}
