//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/node"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

const (
	blocksPerPhoto   = 4
	storedBlockBytes = block.SizeMax + 1 // the trailer of an uncompressed block is one byte of 0
	smallObjectBytes = 256
	storeAge         = 5 * 365 * 24 * time.Hour
)

// The tables would take hours to merge this many rows, so the rows are encoded here. These declarations repeat the
// parts of the released format that the tables do not export.
const (
	kindObject    codec.Kind = 0x30
	kindContent   codec.Kind = 0x32
	kindNullScan  codec.Kind = 0x38
	kindReference codec.Kind = 0x40
)

type nullScanCursor struct {
	FinishedTables int `cbor:"1,keyasint"`
}

type storedRow struct {
	Row []byte `cbor:"1,keyasint"`
}

type referenceRow struct {
	Bucket  []byte    `cbor:"1,keyasint"`
	Key     []byte    `cbor:"2,keyasint"`
	Created hlc.Stamp `cbor:"6,keyasint"`
}

// generator derives objects and their records from their numbers. The small objects are numbered after the photos.
type generator struct {
	options
	tree     *scratchTree
	bucketID bucket.BucketID
	began    time.Time // when the first photo was written
	random   *rand.Rand
	hashes   []block.Hash // in the order of writing
	buffer   []byte       // see storedBlock
}

func newGenerator(o options, tree *scratchTree) (*generator, error) {
	source := rand.NewChaCha8([32]byte{})
	g := &generator{
		options: o,
		tree:    tree,
		began:   time.Now().Add(-storeAge),
		random:  rand.New(source),
		hashes:  make([]block.Hash, o.photos*blocksPerPhoto),
		buffer:  make([]byte, storedBlockBytes),
	}
	if err := tree.View(g.findBucket); err != nil {
		return nil, err
	}
	for i := range g.hashes {
		if stored := g.storedBlock(i); stored != nil {
			g.hashes[i] = block.HashOf(stored[:block.SizeMax])
		} else {
			source.Read(g.hashes[i][:])
		}
	}
	return g, nil
}

// findBucket sets g.bucketID. It refuses a store that is in real use, or has been filled before.
func (g *generator) findBucket(r kv.Reader) error {
	var rows [256]int
	r.Ascend([]byte{rowkey.First}, nil, func(key, _ []byte) bool {
		rows[rowkey.Table(key)]++
		return true
	})
	if rows[replica.Object] > 1 || rows[replica.Version] > 0 {
		return errors.New("the store has versions, or more than one object")
	}

	var registry replica.Registry
	tables := bucket.RegisterTables(&registry)
	schema, err := registry.Schema(replica.Bucket)
	if err != nil {
		return err
	}
	row, err := schema.Unseal(r.Get(rowKey(replica.Bucket, replica.GlobalPK(), []byte(g.bucket))))
	id, exists := tables.DecodeBucketID(row)
	if err != nil || !exists {
		return fmt.Errorf("the store has no readable bucket %q", g.bucket)
	}
	g.bucketID = id
	return nil
}

func (g *generator) isReadable(photo int) bool { return photo*g.readable%g.photos < g.readable }

// storedBlock returns the stored form of a block, which is its number followed by zeros, or nil unless its photo is
// readable. The result is valid until the next call.
func (g *generator) storedBlock(number int) []byte {
	if !g.isReadable(number / blocksPerPhoto) {
		return nil
	}
	binary.BigEndian.PutUint64(g.buffer, uint64(number))
	return g.buffer
}

func photoKey(photo int) []byte {
	return fmt.Appendf(nil, "photos/album-%07d/IMG_%012d.jpeg", photo/200, photo)
}

func versionID(object int) (id model.VersionID) {
	source := rand.NewPCG(uint64(object), 1)
	binary.BigEndian.PutUint64(id[:], source.Uint64())
	binary.BigEndian.PutUint64(id[8:], source.Uint64())
	return id
}

func (g *generator) writeTime(object int) hlc.Stamp {
	return hlc.At(g.began.Add(storeAge / time.Duration(g.photos+g.small) * time.Duration(object)))
}

// describeObject returns the key and the rows of an object.
func (g *generator) describeObject(object int) (key []byte, v model.Version, content model.ContentRow) {
	v = model.Version{ID: versionID(object), Stamp: g.writeTime(object), State: model.StateComplete}
	if object < g.photos {
		v.Size = blocksPerPhoto * block.SizeMax
		v.BlockSize = block.SizeMax
		v.Began = v.Stamp
		v.ETag = append(model.ETag{md5.Size}, v.ID[:]...)
		content.Hashes = make([]byte, 0, blocksPerPhoto*model.HashLen)
		for _, h := range g.hashes[object*blocksPerPhoto:][:blocksPerPhoto] {
			content.Hashes = append(content.Hashes, h[:]...)
		}
		return photoKey(object), v, content
	}

	// The keys look like SHA-256 hashes and cover their range, but ascend with the object's number.
	content.Data = bytes.Repeat(v.ID[:], smallObjectBytes/len(v.ID))
	sum := md5.Sum(content.Data)
	v.Size = smallObjectBytes
	v.Inline = true
	v.ETag = append(model.ETag{md5.Size}, sum[:]...)
	position := math.MaxUint64 / uint64(g.small) * uint64(object-g.photos)
	return fmt.Appendf(nil, "%016x%x%x", position, sum, v.ID[:8]), v, content
}

func rowKey(table replica.TableID, partitionKey, sortKey []byte) []byte {
	key := make([]byte, 0, rowkey.GroupLen+len(partitionKey)+len(sortKey))
	return rowkey.Append(key, layout.PrefixOf(partitionKey), uint8(table), partitionKey, sortKey)
}

func putRow(w kv.Writer, key []byte, kind codec.Kind, row any) error {
	encoded, err := codec.Marshal(row)
	if err != nil {
		return err
	}
	sealed, err := codec.Seal(kind, 1, storedRow{encoded})
	if err == nil {
		w.Put(key, sealed)
	}
	return err
}

func (g *generator) putObject(w kv.Writer, object int) error {
	key, v, content := g.describeObject(object)
	partitionKey := model.PartitionKeyOf(g.bucketID)
	contentKey := rowKey(replica.Content, partitionKey, model.ContentSortKey(key, block.Owner(v.ID), 0))
	return errors.Join(putRow(w, rowKey(replica.Object, partitionKey, key), kindObject, model.ObjectRow{Winner: v}),
		putRow(w, contentKey, kindContent, content))
}

func (g *generator) putPresence(w kv.Writer, number int) error {
	key := append([]byte(keyspace.BlockPresence), g.hashes[number][:]...)
	w.Put(key, binary.BigEndian.AppendUint64(nil, storedBlockBytes))
	return nil
}

func (g *generator) putReference(w kv.Writer, number int) error {
	photo := number / blocksPerPhoto
	owner := versionID(photo)
	return putRow(w, rowKey(replica.BlockRef, g.hashes[number][:], owner[:]), kindReference,
		referenceRow{Bucket: g.bucketID[:], Key: photoKey(photo), Created: g.writeTime(photo)})
}

// fillRange bounds the fill level of pages, as fractions.
type fillRange struct{ low, high float64 }

// The store splits a page at 80 %. Sequential keys leave it at that, whereas random keys go on to fill both parts,
// which gives about 55 % on average.
var sequentialFill, randomFill = fillRange{0.8, 0.8}, fillRange{0.2, 0.95}

// putAll calls put for the numbers in [first, end), whose keys should ascend. Each transaction writes about the same
// number of pages, with one fill level.
func (g *generator) putAll(first, end int, fill fillRange, put func(kv.Writer, int) error) (err error) {
	const fullBatch = 2000
	for first < end && err == nil {
		level := fill.low + (fill.high-fill.low)*g.random.Float64()
		batchEnd := min(end, first+int(fullBatch*level))
		err = g.tree.updateWithFill(level, func(w kv.Writer) (err error) {
			for ; first < batchEnd && err == nil; first++ {
				err = put(w, first)
			}
			return err
		})
	}
	return err
}

// putBlocks calls put for all blocks, ordered by keyPrefix, which returns the first bits in which their keys differ.
func (g *generator) putBlocks(put func(kv.Writer, int) error, keyPrefix func(hash []byte) uint32) error {
	order := make([]uint64, len(g.hashes))
	for i := range g.hashes {
		order[i] = uint64(keyPrefix(g.hashes[i][:]))<<32 | uint64(i)
	}
	slices.Sort(order)
	return g.putAll(0, len(order), randomFill, func(w kv.Writer, i int) error { return put(w, int(uint32(order[i]))) })
}

// writeRecords adds all records to the tree, and computes its digests.
func (g *generator) writeRecords() error {
	ctx := context.Background()
	err := errors.Join(
		g.putBlocks(g.putPresence, binary.BigEndian.Uint32),
		g.putBlocks(g.putReference, func(hash []byte) uint32 {
			return uint32(layout.PrefixOf(hash))<<16 | uint32(binary.BigEndian.Uint16(hash))
		}),
		g.putAll(0, g.photos, sequentialFill, g.putObject),
		g.putAll(g.photos, g.photos+g.small, randomFill, g.putObject))
	if err == nil {
		err = node.RebuildDigests(ctx, g.tree)
	}
	if err != nil {
		return err
	}

	return g.tree.Update(ctx, finishOneTimeScans)
}

// finishOneTimeScans marks two scans of all objects as done, which a real node finishes while it is still empty.
// Neither has any effect without versioning.
func finishOneTimeScans(w kv.Writer) error {
	merkle.Tree{Writer: w}.ExtendBreakdown(uint8(replica.Version), math.MaxInt) // that table has no rows to read
	cursor, err := codec.Seal(kindNullScan, 1, nullScanCursor{FinishedTables: 2})
	if err == nil {
		w.Put([]byte(keyspace.NullVersionScan), cursor)
	}
	return err
}
