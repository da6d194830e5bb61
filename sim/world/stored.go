package world

import (
	"cmp"
	"fmt"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/sim/check"
	"granary/sim/disk"
)

// HeldVersion identifies an acknowledged version that must still exist, because no request or rule may have
// destroyed it.
type HeldVersion struct {
	Bucket, Key string
	// VersionID is the ID that S3 shows. It is "null" or empty for a null version or an unversioned object.
	VersionID string
	// ETag is unquoted, and empty for a delete marker. It tells apart the successive null versions of a key, and the
	// objects of successive buckets with the same name.
	ETag string
}

// matches reports whether a state of an object row or a version row of h's key is that version.
func (h HeldVersion) matches(v model.Version) bool {
	return v.IsListable() && v.ETag.String() == h.ETag && v.RowVersionID() == cmp.Or(h.VersionID, model.NullVersion)
}

// String describes the version for messages.
func (h HeldVersion) String() string {
	return fmt.Sprintf("version %s (ETag %q) in bucket %s", cmp.Or(h.VersionID, model.NullVersion), h.ETag, h.Bucket)
}

// storageReader reads rows and block files directly from the images of machines, whether or not their nodes run. It
// never calls the scheduler. It uses the product's code to decode records, but none of its indexes, flags or rules
// about which data is needed. A corrupt record counts as missing.
type storageReader struct {
	registry replica.Registry
	buckets  *bucket.Tables
	objects  *model.Tables
	refs     *local.RecordReader

	files map[block.Hash]*blockFiles
	// partitionKeys caches partitionKeyOf by the address of a record's first byte. Records never change in place.
	partitionKeys map[*byte][]byte
}

func newStorageReader(env rt.Env) *storageReader {
	s := &storageReader{
		refs:          local.NewRecordReader(),
		files:         map[block.Hash]*blockFiles{},
		partitionKeys: map[*byte][]byte{},
	}
	s.buckets = bucket.RegisterTables(&s.registry)
	s.objects = model.RegisterTables(&s.registry, s.buckets)
	s.objects.SegmentBlocks = model.SegmentBlocksIn(env)
	return s
}

// unseal returns the encoded row in a stored record of a table, or nil if the record is missing or corrupt.
func (s *storageReader) unseal(id replica.TableID, stored []byte) []byte {
	table, err := s.registry.Schema(id)
	if err != nil || stored == nil {
		return nil
	}
	row, err := table.Unseal(stored)
	if err != nil {
		return nil
	}
	return row
}

// partitionKeyOf returns the partition key of the objects of a bucket, or nil if the store has no such bucket.
func (s *storageReader) partitionKeyOf(store kv.Reader, name string) []byte {
	stored := store.Get(replica.NewReader(nil, replica.GlobalPK()).KeyOf(replica.Bucket, []byte(name)))
	if len(stored) == 0 {
		return nil
	}
	pk, cached := s.partitionKeys[&stored[0]]
	if !cached {
		if id, live := s.buckets.DecodeBucketID(s.unseal(replica.Bucket, stored)); live {
			pk = model.PartitionKeyOf(id)
		}
		s.partitionKeys[&stored[0]] = pk
	}
	return pk
}

// findVersion returns the states of a version in its version row and in its key's object row.
func (s *storageReader) findVersion(rows *replica.Reader, h HeldVersion) (found []model.Version) {
	if row, _, _ := s.objects.Versions.Get(rows, versionSortKey(h)); h.matches(row.Winner) {
		found = append(found, row.Winner)
	}
	if row, _, _ := s.objects.Objects.Get(rows, []byte(h.Key)); h.matches(row.Winner) {
		found = append(found, row.Winner)
	}
	return found
}

// versionSortKey returns the sort key of a version's row, or nil if its ID is malformed.
func versionSortKey(h HeldVersion) []byte {
	sort, _ := model.VersionSortKey(model.Key(h.Key), cmp.Or(h.VersionID, model.NullVersion))
	return sort
}

// intactFile returns the holding in a file of block h. ok is false if the file is missing or corrupt.
func (s *storageReader) intactFile(h block.Hash, data []byte) (_ local.Holding, ok bool) {
	if s.files[h] == nil {
		s.files[h] = &blockFiles{hash: h}
	}
	f := s.files[h].inspect(data)
	if f == nil || !f.intact {
		return local.Holding{}, false
	}
	return f.holding, true
}

// readFile returns the file of block h on a disk, or nil if it is missing or has a bad sector.
func readFile(d *disk.Image, h block.Hash) []byte {
	if d.HasBadSector(h) {
		return nil
	}
	return d.Peek(h)
}

// listBlocks returns the blocks of a version of a key, with their owners. copiesOf returns the known copies of the
// content row with a sort key. complete is false if the inline payload or a part of a block list is missing.
func (s *storageReader) listBlocks(key model.Key, v model.Version,
	copiesOf func(sort []byte) []model.ContentRow) (blocks []check.BlockRef, complete bool) {
	if !v.Exists() {
		return nil, true
	}
	if v.Inline {
		return nil, len(copiesOf(model.ContentSortKey([]byte(key), block.Owner(v.ID), 0))) > 0
	}

	perSegment := s.objects.SegmentBlocks
	for _, part := range v.PartList() {
		count := model.BlockCount(part.Size, v.BlockSizeOf(part))
		for first := 0; first < count; first += perSegment {
			var hashes []byte
			for _, c := range copiesOf(model.ContentSortKey([]byte(key), part.Owner, first/perSegment)) {
				if len(c.Hashes) > len(hashes) { // a segment grows during its upload
					hashes = c.Hashes
				}
			}
			needed := min(perSegment, count-first)
			if len(hashes) < needed*model.HashLen {
				return nil, false
			}
			for i := range needed {
				blocks = append(blocks, check.BlockRef{Hash: block.Hash(hashes[i*model.HashLen:]), Owner: part.Owner})
			}
		}
	}
	return blocks, true
}
