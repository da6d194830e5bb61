package object

import (
	"errors"
	"fmt"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Inventory lists the blocks that a node's object metadata references, the rows that no object needs, and the
// usage of each bucket. Tests use it to detect leaks.
type Inventory struct {
	// Needs maps each owner of a local object or open upload to its block hashes.
	Needs map[block.Owner][]block.Hash
	// Orphans describes the local rows that belong to no object or open upload.
	Orphans []string
	// Usage is the usage of each bucket, recomputed from its local rows.
	Usage map[bucket.BucketID]Usage
	// Objects holds the current state of each key that has a local row.
	Objects []InventoryObject
}

// InventoryObject summarizes a local object row. ETag and Owners are empty if the row records a deletion.
type InventoryObject struct {
	Bucket bucket.BucketID
	Key    Key
	Head   replica.Head
	ETag   string
	Owners []block.Owner
}

// scanPageRows is the number of rows that a full table scan reads per transaction.
const scanPageRows = 1024

// Inventory scans this node's object metadata and returns the blocks that it references, its orphaned rows
// and the usage of each bucket. It is intended for tests.
//
// Errors: any error from the metadata store.
// Cost: reads all object rows and holds the result in memory.
func (s *Store) Inventory() (Inventory, error) {
	h := &inventoryBuilder{s: s, Inventory: Inventory{Needs: map[block.Owner][]block.Hash{},
		Usage: map[bucket.BucketID]Usage{}}, lists: map[string][]byte{}}
	err := forEachRow(s, s.rows.contents, func(at replica.Address, c contentRow) {
		h.lists[string(at.Sort)] = append([]byte(nil), c.Hashes...)
	})
	for _, f := range []func() error{h.scanUploads, h.scanObjects, h.scanGarbage} {
		if err == nil {
			err = f()
		}
	}
	for sort := range h.lists { //det:ok sorted by whoever reports it
		if owner, _ := ownerOfSortKey([]byte(sort)); h.Needs[owner] == nil {
			h.addOrphan("content of owner %x of key %s", owner, quoteKey(objectKeyOf([]byte(sort))))
		}
	}
	return h.Inventory, err
}

type inventoryBuilder struct {
	Inventory
	s     *Store
	lists map[string][]byte
}

func (h *inventoryBuilder) addOrphan(format string, args ...any) {
	h.Orphans = append(h.Orphans, fmt.Sprintf(format, args...))
}

// addUsage adds u to the usage of the bucket that contains the row at the given address.
func (h *inventoryBuilder) addUsage(at replica.Address, u Usage) {
	b := bucketOf(at.PK)
	h.Usage[b] = h.Usage[b].Add(u)
}

// quotaBytesOf returns the metadata bytes that a decoded row counts toward quotas.
func quotaBytesOf[T any](t replica.Table[T], at replica.Address, v T) int64 {
	row, err := t.EncodeRow(at.Sort, v)
	if err != nil {
		rt.Break("a stored row cannot be encoded again: %v", err)
	}
	return replica.RowCharge(len(at.Sort), len(row.Value))
}

// forEachRow calls f for every local row of table t.
func forEachRow[T any](s *Store, t replica.Table[T], f func(replica.Address, T)) error {
	for from, more := []byte(nil), true; more; more = from != nil {
		var err error
		if from, err = t.Walk(s.tables.Store, from, scanPageRows, f); err != nil {
			return err
		}
	}
	return nil
}

// addNeededBlocks records the block hashes in an owner's block list, and reports the owner if the list is
// incomplete.
func (h *inventoryBuilder) addNeededBlocks(key Key, owner block.Owner, blocks int) {
	hashes := []block.Hash{}
	for i := 0; i < blocks; i += segmentBlocks {
		raw := h.lists[string(contentSortKey([]byte(key), owner, i/segmentBlocks))]
		for ; len(raw) >= hashLen; raw = raw[hashLen:] {
			hashes = append(hashes, block.Hash(raw))
		}
	}
	if len(hashes) < blocks {
		h.addOrphan("owner %x of key %s has %d blocks, but only %d are listed on this node", owner, quoteKey(key),
			blocks, len(hashes))
	}
	h.Needs[owner] = hashes
}

func (h *inventoryBuilder) scanUploads() error {
	open := map[string]bool{}
	err := forEachRow(h.s, h.s.rows.uploads, func(at replica.Address, u uploadRow) {
		if u.isOpen() {
			h.addUsage(at, Usage{Uploads: 1, Metadata: quotaBytesOf(h.s.rows.uploads, at, u)})
			open[string(at.PK)+string(at.Sort)] = true
		}
	})
	if err != nil {
		return err
	}
	return forEachRow(h.s, h.s.rows.uploads, func(at replica.Address, u uploadRow) {
		if u.Part == nil || len(at.Sort) < partSuffixLen {
			return
		}
		n, owner := parsePartSortKey(at.Sort)
		if !open[string(at.PK)+string(uploadSortKeyOfPart(at.Sort))] {
			h.addOrphan("attempt %x at part %d of an upload that is not open", owner, n)
			return
		}
		h.addUsage(at, Usage{UploadBytes: u.Part.Size, Metadata: PartQuotaBytes(objectKeyOf(at.Sort))})
		h.addNeededBlocks(objectKeyOf(at.Sort), owner, blockCount(u.Part.Size, u.Part.BlockSize))
	})
}

func (h *inventoryBuilder) scanObjects() error {
	return errors.Join(
		forEachRow(h.s, h.s.rows.objects, func(at replica.Address, o objectRow) {
			summary := InventoryObject{Bucket: bucketOf(at.PK), Key: Key(at.Sort), Head: o.Winner.head()}
			if v := o.Winner; v.exists() {
				summary.ETag, summary.Owners = v.ETag.String(), v.blockOwners()
				h.addUsage(at, Usage{Objects: 1})
				if v.Versioning == bucket.Unversioned {
					h.addUsage(at, Usage{Bytes: v.Size})
				}
			}
			if o.Winner.isListable() {
				h.addUsage(at, Usage{Metadata: quotaBytesOf(h.s.rows.objects, at, o)})
			}
			h.addVersion(Key(at.Sort), o.Winner)
			h.Objects = append(h.Objects, summary)
		}),
		forEachRow(h.s, h.s.rows.versions, func(at replica.Address, o objectRow) {
			h.addVersion(objectKeyOf(at.Sort), o.Winner)
			if o.Winner.exists() {
				h.addUsage(at, Usage{Bytes: o.Winner.Size})
			}
			if o.Winner.Pending {
				h.addOrphan("pending change of version %v of key %s", o.Winner.ID, quoteKey(objectKeyOf(at.Sort)))
			}
			if o.Winner.isListable() {
				h.addUsage(at, Usage{Versions: 1, Metadata: quotaBytesOf(h.s.rows.versions, at, o)})
			} else {
				h.addOrphan("tombstone of version %v of key %s", o.Winner.ID, quoteKey(objectKeyOf(at.Sort)))
			}
		}))
}

func (h *inventoryBuilder) addVersion(k Key, v version) {
	if !v.exists() {
		return
	}
	for _, p := range v.partList() {
		h.addNeededBlocks(k, p.Owner, blockCount(p.Size, v.blockSize(p)))
	}
}

func (h *inventoryBuilder) scanGarbage() error {
	return forEachRow(h.s, h.s.rows.garbage, func(at replica.Address, g garbageRow) {
		k, id, _ := parseGarbageSortKey(at.Sort)
		h.addOrphan("garbage %x of key %s", id, quoteKey(k))
	})
}
