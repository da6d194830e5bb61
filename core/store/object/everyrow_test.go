package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/object/model"
	"granary/core/store/object/reclaim"
	"granary/core/store/table/gc"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/testcluster"
	"granary/sim/testtier"
)

// TestAnyLostRowHarmsOnlyItsKey damages each row of a single node in turn, at each stage of garbage collection. Other
// objects must stay readable, other garbage must be freed, and no job may be stuck. The same must hold after the row is
// discarded.
func TestAnyLostRowHarmsOnlyItsKey(t *testing.T) {
	testtier.SkipSlow(t)
	for _, stage := range []string{"stored", "deleted", "partly released", "released"} {
		for row, rows := 0, 1; row < rows; row++ {
			t.Run(fmt.Sprintf("%s/%d", stage, row), func(t *testing.T) {
				r := newLostRowRun(t)
				if stage != "stored" {
					r.deleteObjects()
				}
				switch stage {
				case "partly released":
					r.awaitRelease(r.node.references() - 1)
				case "released":
					r.awaitRelease(2)
				}
				rows = r.damageRow(row)
				if stage == "stored" {
					r.deleteObjects()
				}

				r.settle()
				r.check("before the discard")
				r.discardLostRows()
				r.Run(15 * time.Minute)
				r.check("after the discard")
			})
		}
	}
}

// lostRowRun is one case of TestAnyLostRowHarmsOnlyItsKey.
type lostRowRun struct {
	*testCluster
	node *testNode
	// The damaged row is either a reference to a block, or one of the rows of a key.
	damagedBlock block.Hash
	damagedKey   Key
}

// lostRowBlockSize makes an object of two blocks too large to be stored inline.
const lostRowBlockSize = 20 * kib

// lostRowContents lists the blocks that are written for each key, as seeds of their content. The blocks 1 and 3 are
// shared. Only the key "kept" remains, and the blocks from 6 on belong to uploads that are never committed.
var lostRowContents = []struct {
	key    Key
	blocks []byte
}{{"kept", []byte{1, 2}}, {"deleted", []byte{1, 3}}, {"twin", []byte{3, 4}}, {"aborted", []byte{5}},
	{"kept", []byte{6}}, {"orphan", []byte{7}}}

func lostRowData(seeds ...byte) (data []byte) {
	for _, seed := range seeds {
		data = append(data, content(seed, lostRowBlockSize)...)
	}
	return data
}

func newLostRowRun(t *testing.T) *lostRowRun {
	c := newClusterOf(t, 1, lostRowBlockSize, testcluster.FlatTopology(1, roundTrip), quick())
	r := &lostRowRun{testCluster: c, node: c.nodes[0]}
	r.node.start()
	r.node.repair.Start()
	for _, o := range lostRowContents {
		r.node.must(func(ctx context.Context, s *Store) error {
			data := lostRowData(o.blocks...)
			switch {
			case o.blocks[0] >= 6:
				return putOrphanedBlock(ctx, s, o.key, data)
			case o.key == "aborted":
				return putAbortedUpload(ctx, s, o.key, data)
			}
			_, err := put(ctx, s, o.key, data)
			return err
		})
	}
	return r
}

func putOrphanedBlock(ctx context.Context, s *Store, k Key, data []byte) error {
	buf, _, err := s.blocks.Buffers.BufferUpload(ctx, bytes.NewReader(data), block.SizeMax)
	if err != nil {
		return err
	}
	defer buf.Release()
	ref := block.Ref{Owner: model.NewID(s.env), Bucket: testBucket, Key: string(k)}
	return s.blocks.Put(ctx, block.HashOf(data), buf, ref, nil)
}

func putAbortedUpload(ctx context.Context, s *Store, k Key, data []byte) error {
	id, err := s.Uploads().CreateUpload(ctx, testBucket, k, nil, "", "", nil, UploadOptions{})
	if err != nil {
		return err
	}
	_, err = s.Uploads().PutPart(ctx, testBucket, k, id, 1, int64(len(data)), newBody(data), PartOptions{})
	return errors.Join(err, s.Uploads().AbortUpload(ctx, testBucket, k, id))
}

func (r *lostRowRun) deleteObjects() {
	r.node.must(func(ctx context.Context, s *Store) error {
		return errors.Join(deleteObject(ctx, s, "deleted"), deleteObject(ctx, s, "twin"))
	})
}

// awaitRelease returns when at most the given number of references is live, and long before any block is removed.
func (r *lostRowRun) awaitRelease(live int) {
	for range 60 {
		r.Run(10 * time.Second)
		if r.node.references() <= live {
			return
		}
	}
	r.T.Fatal("the references were not released")
}

// damageRow damages the node's row with the given index, and returns the number of rows.
func (r *lostRowRun) damageRow(index int) int {
	var keys [][]byte
	r.node.kv.Reader().AscendKeys([]byte{rowkey.First}, nil, func(key []byte) bool {
		keys = append(keys, bytes.Clone(key))
		return true
	})
	schema, at, err := r.node.tables.Store.Registry().ParseKey(keys[index])
	if err != nil {
		r.T.Fatal(err)
	}
	table, name, _ := schema.Describe()
	switch table {
	case replica.BlockRef:
		r.damagedBlock = block.Hash(at.PK)
	case replica.Object:
		r.damagedKey = Key(at.Sort)
	default:
		r.damagedKey = model.ObjectKeyOf(at.Sort)
	}
	r.T.Logf("damaged row: %s of key %q or block %v", name, r.damagedKey, r.damagedBlock)

	draws := []uint64{0, 77}
	r.node.kv.FlipValueBitFrom(keys[index], func() uint64 { draw := draws[0]; draws = draws[1:]; return draw })
	r.node.tables.Repairer.StartScrub()
	return len(keys)
}

func (r *lostRowRun) check(when string) {
	r.T.Helper()
	if r.damagedKey != "kept" {
		r.node.expectContent("kept", lostRowData(1, 2))
	}
	for _, k := range []Key{"deleted", "twin"} {
		if k != r.damagedKey {
			r.node.expectAbsent(k)
		}
	}

	mayRemain := []block.Hash{block.HashOf(lostRowData(1)), block.HashOf(lostRowData(2)), r.damagedBlock}
	for _, o := range lostRowContents {
		for _, seed := range o.blocks {
			if o.key == r.damagedKey {
				mayRemain = append(mayRemain, block.HashOf(lostRowData(seed)))
			}
		}
	}
	for _, h := range r.node.disk.Files() {
		if !slices.Contains(mayRemain, h) {
			r.T.Errorf("%s: block %v was not freed", when, h)
		}
	}

	if n := r.node.blocks.Local.Index.Deletions.Len(); n != 0 {
		r.T.Errorf("%s: %d blocks stay in the delete queue", when, n)
	}
	for _, name := range []string{gc.JobName, reclaim.RefReleaseJob, reclaim.RefGCJob} {
		if failure := r.node.Jobs.Find(name).State().Error; failure != "" {
			r.T.Errorf("%s: job %s fails: %s", when, name, failure)
		}
	}
}
