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
		lists: map[string][]byte{},
	}
	err := model.ForEachRow(s.tables.Store, s.rows.Contents, func(at replica.Address, c model.ContentRow) {
		h.lists[string(at.Sort)] = append([]byte(nil), c.Hashes...)
	})
	for _, f := range []func() error{h.scanUploads, h.scanObjects, h.scanGarbage, h.checkCurrentVersions,
		h.recountTrash} {
		if err == nil {
			err = f()
		}
	}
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
		model.ForEachRow(ib.s.tables.Store, ib.s.rows.Objects, func(at replica.Address, o model.ObjectRow) {
			summary := InventoryObject{Bucket: model.BucketOf(at.PK), Key: Key(at.Sort), Head: o.Winner.Head()}
			if v := o.Winner; v.Exists() {
				summary.ETag, summary.Owners = v.ETag.String(), v.BlockOwners()
				ib.addUsage(at, Usage{Objects: 1})
				if v.Versioning == bucket.Unversioned {
					ib.addUsage(at, Usage{Bytes: v.Size})
				}
			}
			if o.Winner.IsListable() {
				ib.addUsage(at, Usage{Metadata: quotaBytesOf(ib.s.rows.Objects, at, o)})
			}
			ib.addVersion(Key(at.Sort), o.Winner)
			ib.Objects = append(ib.Objects, summary)
		}),
		model.ForEachRow(ib.s.tables.Store, ib.s.rows.Versions, func(at replica.Address, o model.ObjectRow) {
			ib.addVersion(model.ObjectKeyOf(at.Sort), o.Winner)
			if o.Winner.Exists() {
				ib.addUsage(at, Usage{Bytes: o.Winner.Size})
			}
			if o.Winner.Pending {
				ib.addOrphan("pending change of version %v of key %s", o.Winner.ID,
					model.QuoteKey(model.ObjectKeyOf(at.Sort)))
			}
			if o.Winner.IsListable() {
				ib.addUsage(at, Usage{Versions: 1, Metadata: quotaBytesOf(ib.s.rows.Versions, at, o)})
			} else {
				ib.addOrphan("tombstone of version %v of key %s", o.Winner.ID,
					model.QuoteKey(model.ObjectKeyOf(at.Sort)))
			}
		}))
}

// amendmentBytesMax bounds the difference in size between a version row and the object row that copies it.
const amendmentBytesMax = 256

// recountTrash adds up the versions that are not current, one by one. The counters subtract the current ones instead.
func (ib *inventoryBuilder) recountTrash() error {
	current := map[string]model.Version{} // by partition key and object key
	err := model.ForEachRow(ib.s.tables.Store, ib.s.rows.Objects, func(at replica.Address, o model.ObjectRow) {
		if o.Winner.Exists() {
			current[string(at.PK)+string(at.Sort)] = o.Winner
		} else if o.Winner.IsListable() {
			t := ib.trash[model.BucketOf(at.PK)]
			t.MarkerCopies += quotaBytesOf(ib.s.rows.Objects, at, o)
			ib.trash[model.BucketOf(at.PK)] = t
		}
	})
	if err != nil {
		return err
	}

	return model.ForEachRow(ib.s.tables.Store, ib.s.rows.Versions, func(at replica.Address, o model.ObjectRow) {
		t, v := ib.trash[model.BucketOf(at.PK)], o.Winner
		object := current[string(at.PK)+string(model.ObjectKeyOf(at.Sort))]
		switch {
		case !v.IsListable():
		case !v.Exists():
			t.Bytes += quotaBytesOf(ib.s.rows.Versions, at, o)
		case v.ID != object.ID || !bytes.Equal(at.Sort, object.SortKey(model.ObjectKeyOf(at.Sort))):
			t.Bytes += v.Size + quotaBytesOf(ib.s.rows.Versions, at, o)
		default:
			t.tolerance += amendmentBytesMax
		}
		ib.trash[model.BucketOf(at.PK)] = t
	})
}

// checkCurrentVersions reports each key whose object row and newest version differ in their IDs. It does not use the
// rules by which replicas merge and repair these rows, so that it can find their mistakes.
func (ib *inventoryBuilder) checkCurrentVersions() error {
	current, newest := map[string]model.Version{}, map[string]model.Version{} // by partition key and object key
	err := errors.Join(
		model.ForEachRow(ib.s.tables.Store, ib.s.rows.Objects, func(at replica.Address, o model.ObjectRow) {
			k := string(at.PK) + string(at.Sort)
			if v := o.Winner; v.IsListable() {
				current[k] = v
				if v.Versioning == bucket.Unversioned { // it is its own null version
					newest[k] = v
				}
			}
		}),
		model.ForEachRow(ib.s.tables.Store, ib.s.rows.Versions, func(at replica.Address, o model.ObjectRow) {
			k := string(at.PK) + string(model.ObjectKeyOf(at.Sort))
			if v := o.Winner; v.IsListable() && v.NewerThan(newest[k]) {
				newest[k] = v
			}
		}))

	keys := slices.Concat(slices.Sorted(maps.Keys(current)), slices.Sorted(maps.Keys(newest)))
	slices.Sort(keys)
	for _, k := range slices.Compact(keys) {
		if current[k].ID != newest[k].ID {
			ib.addOrphan("object row %.200q with version %v, although the newest is %v", k, current[k].ID, newest[k].ID)
		}
	}
	return err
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
