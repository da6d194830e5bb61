package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// corruptRow turns over a bit of a row of the node's store.
func (n *testNode) corruptRow(id replica.TableID, sort []byte) {
	n.c.T.Helper()
	p := layout.PrefixOf(model.PartitionKeyOf(testBucket))
	key := slices.Concat([]byte{rowkey.First, byte(p >> 8), byte(p), byte(id)}, model.PartitionKeyOf(testBucket), sort)
	was := n.kv.Reader().Get(key)
	draws := []uint64{0, 77} // the first record from key on, and the bit
	n.kv.FlipValueBitFrom(key, func() uint64 { draw := draws[0]; draws = draws[1:]; return draw })
	if bytes.Equal(was, n.kv.Reader().Get(key)) {
		n.c.T.Fatalf("%s: table %d, row %x did not rot", n.Name, id, sort)
	}
}

// awaitRowRepair has the node find its rotten rows, and waits until they are repaired.
func (n *testNode) awaitRowRepair() {
	n.tables.Repairer.StartScrub()
	n.c.Run(3 * time.Minute)
}

// object completes a multipart upload of a key of two parts, and leaves a third one over.
func (n *testNode) object(k Key, part []byte) (id UploadID) {
	n.must(func(ctx context.Context, s *Store) (err error) {
		if id, err = s.Uploads().CreateUpload(ctx, testBucket, k, nil, "", "", nil, UploadOptions{}); err != nil {
			return err
		}
		for i := range 3 {
			_, err := s.Uploads().PutPart(ctx, testBucket, k, id, i+1, int64(len(part)), newBody(part), PartOptions{})
			if err != nil {
				return err
			}
		}
		_, err = s.Uploads().CompleteUpload(ctx, plainBucket, k, id, CompleteOptions{
			Parts: []PartRef{{
				Number: 1,
				ETag:   "etag",
			}, {Number: 2, ETag: "etag"}},
			Size:    -1,
			Combine: combineNothing,
		})
		return err
	})
	return id
}

// A replica is offline while objects are overwritten and an upload is aborted. Its rows for them and some of
// its garbage rows become corrupt, so its payloads, block lists and part attempts lose their references. All
// of them must still be reclaimed on every replica.
func TestStoryCorruptRowLeaksNoContent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("reclaim: what an unreadable row knew stays") {
		c := reclaimCluster(t, 51, mutant)
		a, late := c.nodes[0], c.nodes[2]
		long, part := content(5, 40*16*kib), content(7, PartSizeMin)
		var aborted UploadID
		var attempt []byte
		a.must(func(ctx context.Context, s *Store) (err error) {
			_, first := put(ctx, s, "inline", []byte("old"))
			_, second := put(ctx, s, "long", long)
			aborted, err = s.Uploads().CreateUpload(ctx, testBucket, "aborted", nil, "", "", nil, UploadOptions{})
			if err == nil {
				_, err = s.Uploads().PutPart(ctx, testBucket, "aborted", aborted, 1, 100, newBody(part[:100]),
					PartOptions{})
			}
			return errors.Join(first, second, err)
		})
		a.object("parts", part)
		c.settle() // of the parts' attempts nothing is left but what the object needs
		one := a.object("one", part)
		a.must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "one", []byte("new"))
			return err
		})
		c.Run(20 * time.Second)
		late.must(func(context.Context, *Store) error {
			return late.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
				start, end := model.PartsRange("aborted", aborted, 0, PartMax)
				attempt = late.store.rows.Uploads.SortKeys(r, start, end)[0]
				return nil
			})
		})
		c.isolate(late)
		a.must(func(ctx context.Context, s *Store) error {
			_, first := put(ctx, s, "inline", []byte("new"))
			_, second := put(ctx, s, "long", long[:50*kib])
			_, third := put(ctx, s, "parts", long[:60*kib])
			return errors.Join(first, second, third, s.Uploads().AbortUpload(ctx, testBucket, "aborted", aborted))
		})
		for _, k := range []string{"inline", "long", "parts"} {
			late.corruptRow(replica.Object, []byte(k))
		}
		late.corruptRow(replica.Upload, model.UploadSortKey("aborted", aborted))
		late.corruptRow(replica.Upload, attempt)
		late.corruptRow(replica.Garbage, model.GarbageSortKey([]byte("one"), one))
		late.awaitRowRepair()
		c.heal()
		late.awaitRowRepair()
		c.settle()
		if mutant != "" {
			if len(c.leaks()) == 0 {
				t.Errorf("mutant %q: nothing is left over", mutant)
			}
			continue
		}
		c.clean()
		for _, n := range c.nodes {
			n.expectContent("inline", []byte("new"))
			n.expectContent("long", long[:50*kib])
			n.expectContent("parts", long[:60*kib])
			n.expectContent("one", []byte("new"))
		}
	}
}

// A write reaches only one replica, which is then partitioned, and its payload becomes corrupt there. After
// the partition heals, the version has no content anywhere and must not win over the acknowledged version. A
// variant also corrupts the row.
func TestStoryCorruptUnacknowledgedPayload(t *testing.T) {
	for _, both := range []bool{false, true} {
		c := reclaimCluster(t, 53)
		late := c.nodes[2]
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "k", []byte("acknowledged"))
			return err
		})
		c.Run(20 * time.Second)
		before := late.rows().objects["k"].Winner.ID
		err := c.writeOnlyToLastNode(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "k", []byte("lonely"))
			return err
		})
		lonely := late.rows().objects["k"].Winner.ID
		if err == nil || lonely == before {
			t.Fatalf("the write went elsewhere: %v", err)
		}
		late.corruptRow(replica.Content, model.ContentSortKey([]byte("k"), block.Owner(lonely), 0))
		if both {
			late.corruptRow(replica.Object, []byte("k"))
		}
		late.tables.Repairer.StartScrub()
		c.Run(time.Second)
		c.heal()
		late.awaitRowRepair()
		c.settle()
		c.clean()
		for _, n := range c.nodes {
			n.expectContent("k", []byte("acknowledged"))
		}
	}
}

// The same in a versioned bucket, where the object row and a version row need the payload. Neither may remain.
func TestStoryCorruptUnacknowledgedVersion(t *testing.T) {
	c := reclaimCluster(t, 53)
	c.setVersioning(bucket.Versioned)
	late := c.nodes[2]
	late.writes("k", "acknowledged")
	c.Run(20 * time.Second)
	want := late.versions(VersionsQuery{Max: PageMax})
	before := late.rows().objects["k"].Winner.ID
	err := c.writeOnlyToLastNode(func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, &bucket.Bucket{ID: testBucket, Versioning: bucket.Versioned}, "k", []byte("lonely"),
			WriteOptions{})
		return err
	})
	lonely := late.rows().objects["k"].Winner.ID
	if err == nil || lonely == before {
		t.Fatalf("the write went elsewhere: %v", err)
	}
	late.corruptRow(replica.Content, model.ContentSortKey([]byte("k"), block.Owner(lonely), 0))
	late.tables.Repairer.StartScrub()
	c.Run(time.Second)
	c.heal()
	late.awaitRowRepair()
	for _, n := range c.nodes {
		n.lists(want)
	}
}

// Only one replica has a part attempt, and its block list becomes corrupt. The attempt must not stay without it.
func TestStoryCorruptUnacknowledgedPart(t *testing.T) {
	c := reclaimCluster(t, 53)
	u := c.upload("k")
	lonely := c.nodes[2]
	owner := block.Owner{9}
	c.Run(time.Second)
	c.isolate(lonely)
	attempt, list := model.PartSortKey("k", u.id, 1, owner), model.ContentSortKey([]byte("k"), owner, 0)
	lonely.must(func(ctx context.Context, s *Store) error {
		return s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			tx := rows(model.PartitionKeyOf(testBucket))
			part := &model.PartRow{Size: kib, BlockSize: kib, Stamp: tx.Now()}
			return errors.Join(s.rows.Contents.Merge(tx, list, model.ContentRow{Hashes: make([]byte, model.HashLen)}),
				s.rows.Uploads.Merge(tx, attempt, model.UploadRow{Part: part}))
		})
	})
	lonely.corruptRow(replica.Content, list)
	lonely.tables.Repairer.StartScrub()
	c.Run(time.Second)
	c.heal()
	lonely.awaitRowRepair()
	c.clean()
}

// A write reaches only one replica, and a metadata read finds that the others lack its row. The payload then
// becomes corrupt on the first replica. The surviving version must have its content.
func TestStoryRowSpreadsWithItsPayload(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("read repair: row without its parts") {
		c := newClusterOf(t, 54, 0, flat(), quick(), mutant)
		a, lonely := c.nodes[0], c.nodes[2]
		a.must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "k", []byte("acknowledged"))
			return err
		})
		c.Run(time.Second)
		id, far := VersionID{9}, hlc.At(a.Env.Wall()).Add(time.Hour)
		lonely.merge("k", model.Version{ID: id, Stamp: far, State: model.StateComplete, Size: 1, Inline: true},
			[]byte("y"))
		a.must(func(ctx context.Context, s *Store) error {
			_, err := s.Head(ctx, testBucket, "k", "")
			return err
		})
		c.Run(time.Second)
		lonely.corruptRow(replica.Content, model.ContentSortKey([]byte("k"), block.Owner(id), 0))
		for _, n := range c.nodes {
			n.tables.Start()
		}
		lonely.awaitRowRepair()
		err := a.reads("k", []byte("acknowledged"))
		if mutant == "" && err != nil {
			t.Error(err)
		}
		if mutant != "" && !errors.Is(err, replica.ErrLost) {
			t.Errorf("mutant %q: %v, want no content anywhere", mutant, err)
		}
	}
}

// During a part upload, a replica has a block list segment but no attempt row yet. A row of the same key
// becomes corrupt and is repaired. The part is temporarily marked as unreferenced, but must still become part
// of the object.
func TestStoryCorruptRowDuringUpload(t *testing.T) {
	c := reclaimBlocks(t, 52, kib)
	a, b := c.nodes[0], c.nodes[1]
	data := content(3, (model.SegmentBlocks+10)*kib)
	var id UploadID
	a.must(func(ctx context.Context, s *Store) (err error) {
		if _, err = put(ctx, s, "k", []byte("old")); err == nil {
			id, err = s.Uploads().CreateUpload(ctx, testBucket, "k", nil, "", "", nil, UploadOptions{})
		}
		return err
	})
	told, uploaded := rt.NewFuture[struct{}](a.Env), false
	a.Env.Go("slow part", func() {
		_, err := a.store.Uploads().PutPart(a.Env.Background(), testBucket, "k", id, 1, int64(len(data)),
			slowBody{bytes.NewReader(data), told}, PartOptions{})
		uploaded = err == nil
	})
	c.Run(10 * time.Second)
	b.corruptRow(replica.Object, []byte("k"))
	b.tables.Repairer.StartScrub()
	c.Run(30 * time.Second)
	a.Env.Go("go on", func() { told.Set(struct{}{}, nil) })
	if err := c.Sched.RunUntil(time.Minute, func() bool { return uploaded }); err != nil {
		t.Fatal(err)
	}
	c.settle()
	a.must(func(ctx context.Context, s *Store) error {
		_, err := s.Uploads().CompleteUpload(ctx, plainBucket, "k", id, CompleteOptions{
			Parts: []PartRef{{
				Number: 1,
				ETag:   "slow",
			}},
			Size:    -1,
			Combine: combineNothing,
		})
		return err
	})
	c.settle()
	c.clean()
	for _, n := range c.nodes {
		n.expectContent("k", data)
	}
}

// A small object is repaired from the third node if two nodes have damaged its payload, its row, or both.
func TestStoryCorruptOnTwoNodes(t *testing.T) {
	c := reclaimCluster(t, 54)
	keys := []Key{"payload", "row", "both"}
	for _, k := range keys {
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, k, []byte(k))
			return err
		})
	}
	c.Run(20 * time.Second)
	objects := c.nodes[0].rows().objects
	for _, n := range c.nodes[:2] {
		for _, k := range keys {
			if k != "row" {
				n.corruptRow(replica.Content, model.ContentSortKey([]byte(k),
					block.Owner(objects[string(k)].Winner.ID), 0))
			}
			if k != "payload" {
				n.corruptRow(replica.Object, []byte(k))
			}
		}
		n.tables.Repairer.StartScrub()
	}
	c.Run(3 * time.Minute)
	c.isolate(c.nodes[2])
	for _, k := range keys {
		c.nodes[0].expectContent(k, []byte(k))
	}
}

// corruptFirstReference damages the first block reference on every node, and waits until all know it to be lost.
func (c *testCluster) corruptFirstReference() {
	for _, n := range c.nodes {
		n.must(func(context.Context, *Store) error {
			refs, _, err := n.blocks.Local.Index.ListReferences(nil, 10_000)
			if err != nil {
				return err
			}
			key := replica.NewReader(nil, refs[0].Hash[:]).KeyOf(replica.BlockRef, refs[0].Owner[:])
			draws := []uint64{0, 77}
			n.kv.FlipValueBitFrom(key, func() uint64 { draw := draws[0]; draws = draws[1:]; return draw })
			n.tables.Repairer.StartScrub()
			return nil
		})
	}
	c.Run(time.Minute)
	if lost := c.nodes[0].tables.Repairer.CountLostRows(); lost != 1 {
		c.T.Fatalf("%d rows are lost, want 1", lost)
	}
}

// discardLostRows does what granary lost discard does, on one node after another.
func (c *testCluster) discardLostRows() {
	for _, n := range c.nodes {
		n.must(func(ctx context.Context, _ *Store) error {
			_, _, err := n.tables.Repairer.ScanUnreadable(ctx, nil, repair.DiscardLost)
			return err
		})
	}
	c.Run(time.Minute)
}

// An operator discards a block reference that no replica can read. Its object stays readable, and the block is still
// freed when the object is deleted.
func TestDiscardedReferenceKeepsItsBlock(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		c := reclaimCluster(t, 55)
		a, data := c.nodes[0], content(1, 40*kib)
		for _, n := range c.nodes {
			n.repair.Start()
		}
		a.must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "k", data)
			return err
		})
		c.Run(time.Second)
		if damaged {
			c.corruptFirstReference()
		}

		c.discardLostRows()
		c.settle()
		t.Logf("damaged: %v", damaged)
		a.expectContent("k", data)
		a.must(func(ctx context.Context, s *Store) error {
			refs, _, err := s.blocks.Local.Index.ListReferences(nil, 10_000)
			for _, r := range refs {
				if a.reclaimer.FindUnusedOwners(ctx, []block.Ref{r.Ref})[0] {
					t.Errorf("block %v counts as unused", r.Hash)
				}
			}
			return err
		})

		a.must(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, "k") })
		c.settle()
		c.clean()
	}
}

// A lost block reference does not keep the orphan scan from the references behind it.
func TestOrphanScanPassesLostReference(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		c := reclaimCluster(t, 56)
		c.plantOwners(10, 1, false)
		for _, n := range c.nodes {
			n.update(func(open func([]byte) *replica.Tx) error {
				tx := open(model.PartitionKeyOf(testBucket))
				for _, sort := range n.store.rows.Contents.SortKeys(&tx.Reader, nil, nil) {
					n.store.rows.Contents.Drop(tx, sort)
				}
				return nil
			})
		}
		if damaged {
			c.corruptFirstReference()
		}

		c.settle()
		c.discardLostRows()
		if left := c.nodes[0].references(); left > 1 {
			t.Errorf("damaged %v: %d orphaned references remain", damaged, left)
		}
	}
}

// writeOnlyToLastNode runs a write whose rows reach only the third node, and then isolates that node.
func (c *testCluster) writeOnlyToLastNode(write func(context.Context, *Store) error) error {
	defer c.inject(requestFault{from: c.nodes[0], to: "ab", method: writeMethod})()
	defer c.isolate(c.nodes[2])
	return c.nodes[0].do(write)
}

// A replica has acknowledged an unversioned object and missed its overwrite by a version. The repair of its corrupt row
// must leave it with the null version, or a quorum without the only other replica of that object would not find it.
func TestRowRepairKeepsNullVersion(t *testing.T) {
	for _, isConverted := range []bool{false, true} {
		t.Run(fmt.Sprint("converted=", isConverted), func(t *testing.T) {
			c := newClusterOf(t, 80, 0, flat(), quick())
			a, b := c.nodes[0], c.nodes[1]
			damaged := c.nodes[2]
			h := c.newKeyHistory()
			a.receive(h.version)
			b.receive(h.object)
			if isConverted {
				b.receive(h.version)
			}
			damaged.receive(h.object)
			damaged.repairObjectRow("k")

			c.isolate(b)
			a.expect("k", NullVersion, "old")
			a.lists("k:3* k:30")
		})
	}
}

// The repair of an object row brings a version that only one other replica has. After the loss of that replica, the
// listing of versions must still have the version that reads return.
func TestRowRepairStoresVersionRow(t *testing.T) {
	c := newClusterOf(t, 80, 0, flat(), quick())
	a, b := c.nodes[0], c.nodes[1]
	damaged := c.nodes[2]
	h := c.newKeyHistory()
	for _, n := range c.nodes {
		n.receive(h.object)
	}
	a.receive(h.version)
	damaged.repairObjectRow("k")

	c.isolate(a)
	b.lists("k:3* k:30")
}

// repairObjectRow corrupts the object row of a key and waits for its repair, while anti-entropy makes no progress.
func (n *testNode) repairObjectRow(k Key) {
	n.c.T.Helper()
	n.c.inject(requestFault{from: n, to: "ab", method: "table.compare"})
	n.corruptRow(replica.Object, []byte(k))
	n.tables.Start()
	n.awaitRowRepair()
	if got := n.rows().objects[string(k)].Winner; got.Versioning != bucket.Versioned {
		n.c.T.Fatalf("the repaired row holds %+v, want the version", got)
	}
}
