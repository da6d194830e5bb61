package object

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// hugePartBlocks is the number of blocks of a part: 10,000 such parts are a tebibyte.
const (
	hugePartBlocks = 105
	hugePartSize   = hugePartBlocks * block.SizeMax
)

// hugeObject is made of copies of one part: a first block, and then another one again and again. The two
// blocks are uploaded once. Each part has its own row, block list and references.
type hugeObject struct {
	*uploadTest
	first, other []byte
	refs         []PartRef
}

// TestHugeObject: the block lists of an object exceed a message of anti-entropy, and its parts one fetch.
func TestHugeObject(t *testing.T) { liveHuge(t, 400) }

// BenchmarkTebibyte is TestHugeObject with as many parts as S3 allows.
func BenchmarkTebibyte(b *testing.B) {
	for b.Loop() {
		liveHuge(b, PartMax)
	}
}

// BenchmarkRangeOfManyParts measures a read of ten bytes from an object with as many parts as S3 allows, on all three
// nodes together.
func BenchmarkRangeOfManyParts(b *testing.B) {
	const partSize = kib
	c := newClusterOf(b, 6, block.SizeMax, flat(), quick())
	u, refs := c.upload("many"), make([]PartRef, PartMax)
	c.nodes[0].store.partSizeMin = partSize
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		err := rt.Each(ctx, s.env, "part", 16, len(refs), func(ctx context.Context, i int) (err error) {
			refs[i], err = u.part(ctx, s, i+1, fmt.Appendf(nil, "%*d", partSize, i))
			return err
		})
		if err == nil {
			_, err = u.complete(ctx, s, refs...)
		}
		return err
	})

	for part := 0; b.Loop(); part = (part + 997) % PartMax {
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			from := int64(part) * partSize
			object, err := s.Get(ctx, testBucket, u.k, GetOptions{Offset: from, Length: 10})
			if err != nil {
				return err
			}
			defer object.Close()
			_, err = readRange(ctx, object, from, 10)
			return err
		})
	}
}

// liveHuge uploads an object while a node is down, reads it, has that node catch up, and deletes it.
func liveHuge(t testing.TB, parts int) {
	c := newClusterOf(t, 6, block.SizeMax, flat(), quick())
	a, late := c.nodes[0], c.nodes[2]
	o := &hugeObject{c.upload("huge"), content(1, block.SizeMax), content(2, block.SizeMax),
		make([]PartRef, parts)}
	step := func(name string, f func(context.Context, *Store) error) {
		began := a.Env.Now()
		a.must(f)
		t.Logf("%s: %v of simulated time", name, (a.Env.Now() - began).Round(time.Millisecond))
	}
	late.crash()
	step("upload", o.putParts)
	step("completion", func(ctx context.Context, s *Store) error {
		info, err := o.complete(ctx, s, o.refs...)
		if err == nil && info.Size != int64(parts)*hugePartSize {
			err = fmt.Errorf("%d parts have %d bytes", parts, info.Size)
		}
		return err
	})
	step("read into the second part", o.readInto(2))
	step("read into the last part", o.readInto(parts))

	late.boot()
	for _, n := range c.nodes {
		n.start()
	}
	c.Run(10 * time.Minute)
	late.expectSegmentCount(parts + 1) // and that of the blocks' own object
	late.must(o.readInto(parts / 2))

	step("deletion", func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, o.k) })
	c.settle()
	c.Run(time.Duration(2*parts) * roundTrip) // references go one after another
	for _, n := range c.nodes {
		n.expectSegmentCount(1)
	}
	c.clean()
}

// putParts does what PutPart does after it has hashed the content, for 64 parts at once.
func (o *hugeObject) putParts(ctx context.Context, s *Store) error {
	if _, err := put(ctx, s, "blocks", slices.Concat(o.first, o.other)); err != nil {
		return err
	}
	up, err := s.Uploads().readOpenUpload(ctx, testBucket, o.k, o.id)
	if err != nil {
		return err
	}
	first, other := block.HashOf(o.first), block.HashOf(o.other)
	list := model.ContentRow{Hashes: append(first[:], bytes.Repeat(other[:], hugePartBlocks-1)...)}
	return rt.Each(ctx, s.env, "part", 64, len(o.refs), func(ctx context.Context, i int) error {
		ref := block.Ref{Owner: model.NewID(s.env), Bucket: testBucket, Key: string(o.k), Upload: o.id, Part: i + 1}
		for _, h := range []block.Hash{first, other} {
			if err := s.blocks.AddReference(ctx, h, ref, nil); err != nil {
				return err
			}
		}
		row, err := s.rows.Contents.EncodeRow(model.ContentSortKey([]byte(o.k), ref.Owner, 0), list)
		if err != nil {
			return err
		}
		p := model.PartRow{Size: hugePartSize, ETag: model.NewETag("0123"), BlockSize: block.SizeMax}
		if p.Stamp, err = s.clock.Now(ctx); err != nil {
			return err
		}
		o.refs[i] = PartRef{Number: ref.Part, ETag: p.ETag.String()}
		return s.Uploads().savePart(ctx, ref, up, p, commitContent{rows: []replica.Row{row}}, table.Write{})
	})
}

// readInto reads the bytes around the start of a part.
func (o *hugeObject) readInto(part int) func(context.Context, *Store) error {
	const n = 1000
	return func(ctx context.Context, s *Store) error {
		from := int64(part-1)*hugePartSize - n
		object, err := s.Get(ctx, testBucket, o.k, GetOptions{Offset: from})
		if err != nil {
			return err
		}
		defer object.Close()
		got, err := readRange(ctx, object, from, 2*n)
		if err == nil && !bytes.Equal(got, slices.Concat(o.other[block.SizeMax-n:], o.first[:n])) {
			err = fmt.Errorf("the bytes from %d on differ", from)
		}
		return err
	}
}

// expectSegmentCount checks the number of block list segments that a node stores.
func (n *testNode) expectSegmentCount(want int) {
	n.c.T.Helper()
	n.must(func(_ context.Context, s *Store) error {
		return n.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
			if got := len(s.rows.Contents.SortKeys(r, nil, nil)); got != want {
				return fmt.Errorf("%s has %d block lists, want %d", n.Name, got, want)
			}
			return nil
		})
	})
}
