package object

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// Inventory lists the blocks that a node's object metadata references, the rows that no object needs, and the
// usage of each bucket. Tests use it to detect leaks.
type Inventory struct {
	// Needs maps each owner of a local object or open upload to its block hashes.
	Needs map[block.Owner][]block.Hash
	// Orphans describes the local rows that belong to no object or open upload, and the object rows that are not a
	// copy of their key's newest version.
	Orphans []string
	// usage and trash are recomputed from the local rows of each bucket; see CheckUsage.
	usage map[bucket.BucketID]Usage
	trash map[bucket.BucketID]trashRecount
	// Objects holds the current state of each key that has a local row.
	Objects []InventoryObject
}

// trashRecount is the usage of a bucket's noncurrent versions and delete markers.
type trashRecount struct {
	TrashUsage
	tolerance int64 // the error that the counters may have in Bytes
}

// CheckUsage returns an error if the counters of a bucket, as LocalUsage returns them, do not match its rows.
func (i Inventory) CheckUsage(b bucket.BucketID, counted Usage) error {
	want, trash := i.usage[b], i.trash[b]
	if counted.Trash.Known {
		want.Trash = trash.TrashUsage
		want.Trash.Known = true
		if diff := counted.Trash.Bytes - trash.Bytes; max(diff, -diff) <= trash.tolerance {
			want.Trash.Bytes = counted.Trash.Bytes
		}
	}
	if counted != want {
		return fmt.Errorf("holds %+v, its usage is %+v", want, counted)
	}
	return nil
}

// InventoryObject summarizes a local object row. ETag and Owners are empty if the row records a deletion.
type InventoryObject struct {
	Bucket bucket.BucketID
	Key    Key
	Head   replica.Head
	ETag   string
	Owners []block.Owner
}

// Inventory scans this node's object metadata and returns the blocks that it references, its orphaned rows
// and the usage of each bucket. It is intended for tests.
//
// Errors: any error from the metadata store.
// Cost: reads all object rows and holds the result in memory.
func (s *Store) Inventory() (Inventory, error) {
	h := &inventoryBuilder{
		s: s,
		Inventory: Inventory{
			Needs: map[block.Owner][]block.Hash{},
			usage: map[bucket.BucketID]Usage{},
			trash: map[bucket.BucketID]trashRecount{},
		},
		lists:   map[string][]byte{},
		current: map[string]model.Version{},
		newest:  map[string]model.Version{},
	}
	err := model.ForEachRow(s.tables.Store, s.rows.Contents, func(at replica.Address, c model.ContentRow) {
		h.lists[string(at.Sort)] = append([]byte(nil), c.Hashes...)
	})
	for _, f := range []func() error{h.scanUploads, h.scanObjects, h.scanGarbage} {
		if err == nil {
			err = f()
		}
	}
	h.checkCurrentVersions()
	for sort := range h.lists { //det:ok sorted by whoever reports it
		if owner, _ := model.OwnerOfSortKey([]byte(sort)); h.Needs[owner] == nil {
			h.addOrphan("content of owner %x of key %s", owner, model.QuoteKey(model.ObjectKeyOf([]byte(sort))))
		}
	}
	return h.Inventory, err
}

type inventoryBuilder struct {
	Inventory
	s     *Store
	lists map[string][]byte
	// current has the listable version in each object row, and newest the newest listable version of each key. Both
	// are indexed by partition key and object key.
	current, newest map[string]model.Version
}

func (ib *inventoryBuilder) addOrphan(format string, args ...any) {
	ib.Orphans = append(ib.Orphans, fmt.Sprintf(format, args...))
}

// addUsage adds u to the usage of the bucket that contains the row at the given address.
func (ib *inventoryBuilder) addUsage(at replica.Address, u Usage) {
	b := model.BucketOf(at.PK)
	ib.usage[b] = ib.usage[b].Add(u)
}

// quotaBytesOf returns the metadata bytes that a decoded row counts toward quotas.
func quotaBytesOf[T any](t replica.Table[T], at replica.Address, v T) int64 {
	row, err := t.EncodeRow(at.Sort, v)
	if err != nil {
		rt.Break("a stored row cannot be encoded again: %v", err)
	}
	return replica.RowCharge(len(at.Sort), len(row.Value))
}

// addNeededBlocks records the block hashes in an owner's block list, and reports the owner if the list is
// incomplete.
func (ib *inventoryBuilder) addNeededBlocks(key Key, owner block.Owner, blocks int) {
	hashes := []block.Hash{}
	for i := 0; i < blocks; i += ib.s.rows.SegmentBlocks {
		raw := ib.lists[string(model.ContentSortKey([]byte(key), owner, i/ib.s.rows.SegmentBlocks))]
		for ; len(raw) >= model.HashLen; raw = raw[model.HashLen:] {
			hashes = append(hashes, block.Hash(raw))
		}
	}
	if len(hashes) < blocks {
		ib.addOrphan("owner %x of key %s has %d blocks, but only %d are listed on this node", owner,
			model.QuoteKey(key),
			blocks, len(hashes))
	}
	ib.Needs[owner] = hashes
}

func (ib *inventoryBuilder) scanUploads() error {
	open := map[string]bool{}
	err := model.ForEachRow(ib.s.tables.Store, ib.s.rows.Uploads, func(at replica.Address, u model.UploadRow) {
		if u.IsOpen() {
			ib.addUsage(at, Usage{Uploads: 1, Metadata: quotaBytesOf(ib.s.rows.Uploads, at, u)})
			open[string(at.PK)+string(at.Sort)] = true
		}
	})
	if err != nil {
		return err
	}

	return model.ForEachRow(ib.s.tables.Store, ib.s.rows.Uploads, func(at replica.Address, u model.UploadRow) {
		if u.Part == nil || len(at.Sort) < model.PartSuffixLen {
			return
		}
		n, owner := model.ParsePartSortKey(at.Sort)
		if !open[string(at.PK)+string(model.UploadSortKeyOfPart(at.Sort))] {
			ib.addOrphan("attempt %x at part %d of an upload that is not open", owner, n)
			return
		}
		ib.addUsage(at, Usage{UploadBytes: u.Part.Size, Metadata: PartQuotaBytes(model.ObjectKeyOf(at.Sort))})
		ib.addNeededBlocks(model.ObjectKeyOf(at.Sort), owner, model.BlockCount(u.Part.Size, u.Part.BlockSize))
	})
}

func (ib *inventoryBuilder) scanObjects() error {
	return errors.Join(
		model.ForEachRow(ib.s.tables.Store, ib.s.rows.Objects, ib.addObjectRow),
		model.ForEachRow(ib.s.tables.Store, ib.s.rows.Versions, ib.addVersionRow))
}

func (ib *inventoryBuilder) addObjectRow(at replica.Address, o model.ObjectRow) {
	v, k := o.Winner, string(at.PK)+string(at.Sort)
	summary := InventoryObject{Bucket: model.BucketOf(at.PK), Key: Key(at.Sort), Head: v.Head()}
	if v.Exists() {
		summary.ETag, summary.Owners = v.ETag.String(), v.BlockOwners()
		ib.addUsage(at, Usage{Objects: 1})
	}
	ib.addVersion(Key(at.Sort), v)
	ib.Objects = append(ib.Objects, summary)
	if !v.IsListable() {
		return
	}

	charge := quotaBytesOf(ib.s.rows.Objects, at, o)
	ib.addUsage(at, Usage{Metadata: charge})
	ib.current[k] = v
	if v.Versioning == bucket.Unversioned { // it is its own null version
		ib.addUsage(at, Usage{Bytes: v.Size})
		ib.newest[k] = v
	}
	if !v.Exists() {
		t := ib.trash[summary.Bucket]
		t.MarkerCopies += charge
		ib.trash[summary.Bucket] = t
	}
}

// addVersionRow must follow addObjectRow for the row's key.
func (ib *inventoryBuilder) addVersionRow(at replica.Address, o model.ObjectRow) {
	v, key := o.Winner, model.ObjectKeyOf(at.Sort)
	k := string(at.PK) + string(key)
	ib.addVersion(key, v)
	if v.Pending {
		ib.addOrphan("pending change of version %v of key %s", v.ID, model.QuoteKey(key))
	}
	if !v.IsListable() {
		ib.addOrphan("tombstone of version %v of key %s", v.ID, model.QuoteKey(key))
		return
	}

	charge := quotaBytesOf(ib.s.rows.Versions, at, o)
	ib.addUsage(at, Usage{Versions: 1, Metadata: charge})
	if v.Exists() {
		ib.addUsage(at, Usage{Bytes: v.Size})
	}
	if v.NewerThan(ib.newest[k]) {
		ib.newest[k] = v
	}

	// The versions that are not current are added up one by one. The counters subtract the current ones instead.
	t, object := ib.trash[model.BucketOf(at.PK)], ib.current[k]
	switch {
	case !v.Exists():
		t.Bytes += charge
	case !object.Exists() || v.ID != object.ID || !bytes.Equal(at.Sort, object.SortKey(key)):
		t.Bytes += v.Size + charge
	default:
		t.tolerance += amendmentBytesMax
	}
	ib.trash[model.BucketOf(at.PK)] = t
}

// amendmentBytesMax bounds the difference in size between a version row and the object row that copies it.
const amendmentBytesMax = 256

// checkCurrentVersions reports each key whose object row and newest version differ in their IDs. It does not use the
// rules by which replicas merge and repair these rows, so that it can find their mistakes.
func (ib *inventoryBuilder) checkCurrentVersions() {
	current, newest := ib.current, ib.newest
	keys := slices.Concat(slices.Sorted(maps.Keys(current)), slices.Sorted(maps.Keys(newest)))
	slices.Sort(keys)
	for _, k := range slices.Compact(keys) {
		if current[k].ID != newest[k].ID {
			ib.addOrphan("object row %.200q with version %v, although the newest is %v", k, current[k].ID, newest[k].ID)
		}
	}
}

func (ib *inventoryBuilder) addVersion(k Key, v model.Version) {
	if !v.Exists() {
		return
	}
	for _, p := range v.PartList() {
		ib.addNeededBlocks(k, p.Owner, model.BlockCount(p.Size, v.BlockSizeOf(p)))
	}
}

func (ib *inventoryBuilder) scanGarbage() error {
	return model.ForEachRow(ib.s.tables.Store, ib.s.rows.Garbage, func(at replica.Address, g model.GarbageRow) {
		k, id, _ := model.ParseGarbageSortKey(at.Sort)
		ib.addOrphan("garbage %x of key %s", id, model.QuoteKey(k))
	})
}
