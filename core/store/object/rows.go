package object

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

var (
	kindObject  = codec.Register(0x30, 1, "object row")
	kindGarbage = codec.Register(0x31, 1, "garbage row")
	kindContent = codec.Register(0x32, 1, "content row")
	kindVersion = codec.Register(0x33, 1, "version row")
	kindUpload  = codec.Register(0x34, 1, "upload row")
)

const (
	// segmentBlocks is how many hashes one row of a block list holds.
	segmentBlocks = 1024
	hashLen       = len(block.Hash{})
)

// state is what a version is.
type state uint8

const (
	complete state = 1 // an object
	marker   state = 2 // a deletion
	removed  state = 3 // of a version row: the version was deleted by its id
	moved    state = 4 // of a version row: the write was stamped again, so the version is elsewhere
)

// version is one version of an object.
type version struct {
	ID        VersionID  `cbor:"1,keyasint"`
	Stamp     hlc.Stamp  `cbor:"2,keyasint"`
	State     state      `cbor:"3,keyasint"`
	Size      int64      `cbor:"4,keyasint,omitempty"`
	ETag      etag       `cbor:"5,keyasint,omitempty"`
	Headers   []Header   `cbor:"6,keyasint,omitempty"`
	Checksums []Checksum `cbor:"7,keyasint,omitempty"`
	Inline    bool       `cbor:"8,keyasint,omitempty"`  // its bytes are in its content row
	BlockSize int64      `cbor:"9,keyasint,omitempty"`  // of all its blocks but the last of each owner
	Parts     []part     `cbor:"11,keyasint,omitempty"` // empty for a plain object, whose owner is its ID
	Multipart bool       `cbor:"12,keyasint,omitempty"` // made by a Complete
	// Upload is the id of the multipart upload that it completed, nil for others.
	Upload []byte `cbor:"13,keyasint,omitempty"`
	// EncryptedSums are the checksums of content that is encrypted under a customer's key; nil: it is not.
	EncryptedSums []byte `cbor:"14,keyasint,omitempty"`
	// Class is the storage class that Headers name, empty for none: listings show it, and have no headers.
	Class string `cbor:"15,keyasint,omitempty"`
	// Chain is non-zero if a conditional write created the version; see replica.Head.
	Chain replica.Chain `cbor:"16,keyasint,omitzero"`
	// Request identifies the client's request, for retries of a conditional write; nil: unknown.
	Request []byte `cbor:"17,keyasint,omitempty"`
	// Began is when its upload began; 0 for what has no blocks, and for a multipart upload.
	Began hlc.Stamp `cbor:"18,keyasint,omitempty"`
	// Amended is the head of the row since the last amend; zero: none.
	Amended replica.Head `cbor:"19,keyasint,omitzero"`
	// Kept is the versioning of the bucket when it was written. Unless that is bucket.Unversioned, the
	// version has a row of its own.
	Kept bucket.Versioning `cbor:"20,keyasint,omitempty"`
	// Copied tells an object row which state of the version's row it has: the stamp of its last amend.
	Copied hlc.Stamp `cbor:"21,keyasint,omitempty"`
	// Lock keeps the version from being deleted.
	Lock Lock `cbor:"22,keyasint,omitzero"`
	// Guarded says that the lock was changed since the version was written, see joinVersion.
	Guarded bool `cbor:"23,keyasint,omitempty"`
	// Bypass says that the change which made this state ignored a retention in governance mode.
	Bypass bool `cbor:"24,keyasint,omitempty"`
	// Pending says, in a version row, that the object row may not show its last change yet. A reader must
	// reconcile the two before it reveals that change.
	Pending bool `cbor:"25,keyasint,omitempty"`

	// tried has the stamps of a write in progress. It is not stored.
	tried *restamped
}

// names reports whether an owner is one of its own.
func (v version) names(owner block.Owner) bool { return slices.Contains(v.owners(), owner) }

// owners are those of its blocks.
func (v version) owners() (all []block.Owner) {
	for _, p := range v.parts() {
		all = append(all, p.Owner)
	}
	return all
}

// part is a stretch of an object whose blocks one owner lists.
type part struct {
	Number int         `cbor:"1,keyasint"`
	Owner  block.Owner `cbor:"2,keyasint"`
	Size   int64       `cbor:"3,keyasint"`
	// BlockSize is that of its blocks if it is not the version's.
	BlockSize int64 `cbor:"4,keyasint,omitempty"`
	// Sum is the part's value of the checksum that the version has, empty if the part has none.
	Sum string `cbor:"5,keyasint,omitempty"`
}

// head is the place of the row's state in the order of its writes.
func (v version) head() replica.Head {
	if v.Amended != (replica.Head{}) {
		return v.Amended
	}
	return replica.Head{Stamp: v.Stamp, ID: v.ID, Chain: v.Chain}
}

func (v version) exists() bool { return v.State == complete }

// kept reports whether it is an object or a delete marker that a listing of versions shows.
func (v version) kept() bool { return v.exists() || v.State == marker && v.Kept != bucket.Unversioned }

// hasBlocks reports whether it has content that must be reclaimed once it has been replaced.
func (v version) hasBlocks() bool { return !v.Inline && v.Size > 0 }

// parts returns the stretches of the object: its parts, or the whole under the version's own id.
func (v version) parts() []part {
	if len(v.Parts) > 0 {
		return v.Parts
	}
	return []part{{Number: 1, Owner: block.Owner(v.ID), Size: v.Size}}
}

// describeParts returns what clients are told of the parts. ETags and times of parts are not kept.
func (v version) describeParts() []PartInfo {
	if !v.Multipart {
		return []PartInfo{{Number: 1, Size: v.Size, Checksums: v.Checksums}}
	}
	all := make([]PartInfo, len(v.Parts))
	for i, p := range v.Parts {
		all[i] = PartInfo{Number: p.Number, Size: p.Size}
		if p.Sum != "" && len(v.Checksums) > 0 {
			sum := v.Checksums[0]
			sum.Value = p.Sum
			all[i].Checksums = []Checksum{sum}
		}
	}
	return all
}

// keepSums notes the checksums of the parts that are of the version's algorithm.
func (v version) keepSums(infos []PartInfo) {
	for i, info := range infos {
		for _, sum := range info.Checksums {
			if len(v.Checksums) > 0 && sum.Algo == v.Checksums[0].Algo {
				v.Parts[i].Sum = sum.Value
			}
		}
	}
}

// blockSize is the size of the blocks of one of its parts, but for the last.
func (v version) blockSize(p part) int64 {
	if p.BlockSize > 0 {
		return p.BlockSize
	}
	return v.BlockSize
}

// info describes a complete version.
func (v version) info(key Key) Info {
	i := Info{Key: key, Version: v.ID, VersionName: v.name(), Stamp: v.Stamp, Size: v.Size,
		ETag: v.ETag.String(), Headers: v.Headers,
		Checksums: v.Checksums, Encrypted: v.EncryptedSums != nil, Lock: v.Lock}
	if v.Multipart {
		i.Parts = len(v.Parts)
	}
	return i
}

// objectRow is the present state of a key, stored under it. Rows of versions have the same form.
type objectRow struct {
	Winner version `cbor:"1,keyasint"`
	// Decided is the highest completed ballot; see replica.VoteHooks.
	Decided replica.Ballot `cbor:"3,keyasint,omitzero"`
	// Lasted is, in an object row, the position of the newest conditional write that created a version.
	Lasted replica.Position `cbor:"4,keyasint,omitzero"`
	// Applied is, in a version row, when Pending was last cleared. It makes that write newer than the closed
	// timestamp, however old the change is.
	Applied hlc.Stamp `cbor:"5,keyasint,omitempty"`
}

// Join implements crdt.Lattice: the newer winner, and what else is known of both, each by itself.
func (o objectRow) Join(p objectRow) objectRow {
	j := objectRow{Winner: o.Winner}
	if order := o.Winner.head().Compare(p.Winner.head()); order < 0 || order == 0 && o.Winner.Pending {
		j.Winner = p.Winner
	}
	j.Decided, j.Lasted = o.Decided.Higher(p.Decided), o.Lasted.Later(p.Lasted)
	j.Applied = max(o.Applied, p.Applied)
	return j
}

// decide raises the decided ballot.
func (o objectRow) decide(b replica.Ballot) objectRow {
	o.Decided = b
	return o
}

// newest is the newest stamp in the row.
func (o objectRow) newest() hlc.Stamp {
	return max(o.Winner.Stamp, o.Winner.Amended.Stamp, o.Decided.Stamp, o.Applied)
}

// oldest is the oldest stamp in the row, of those that are set.
func (o objectRow) oldest() (oldest hlc.Stamp) {
	for _, at := range []hlc.Stamp{o.Winner.Stamp, o.Winner.Began, o.Decided.Stamp} {
		if oldest == 0 || 0 < at && at < oldest {
			oldest = at
		}
	}
	return oldest
}

// newestID is that of the newest version of a stamp.
var newestID = VersionID(bytes.Repeat([]byte{0xff}, len(VersionID{})))

// spent reports whether the row says nothing but that there is no object, nor a delete marker.
func (o objectRow) spent() bool { return !o.Winner.kept() && !o.Winner.Pending }

func compareIDs(a, b VersionID) int { return bytes.Compare(a[:], b[:]) }

// project keeps what a listing shows.
func (o objectRow) project() objectRow {
	v := o.Winner
	return objectRow{Winner: version{ID: v.ID, Stamp: v.Stamp, State: v.State, Size: v.Size, ETag: v.ETag,
		Checksums: v.Checksums, Class: v.Class, Chain: v.Chain, Amended: v.Amended, Kept: v.Kept,
		Guarded: v.Guarded, Pending: v.Pending}}
}

// listed are the fields that project keeps.
var listed = []replica.Field{{Key: 1, In: []replica.Field{
	{Key: 1}, {Key: 2}, {Key: 3}, {Key: 4}, {Key: 5}, {Key: 7}, {Key: 15}, {Key: 16}, {Key: 19}, {Key: 20},
	{Key: 23}, {Key: 25},
}}}

// summary is project and exists on an encoded row.
func summary(dst, row []byte) (projected []byte, live bool, err error) {
	dst, err = replica.Pick(dst, row, listed)
	return dst, state(replica.PickUint(row, 1, 3)) == complete, err
}

// usageOfObject is the usage of an encoded object row: one object, and its size unless a version has that.
// The row is charged unless it is a tombstone.
func usageOfObject(sort, row []byte) (u merkle.Usage) {
	versioned := bucket.Versioning(replica.PickUint(row, 1, 20)) != bucket.Unversioned
	switch s := state(replica.PickUint(row, 1, 3)); {
	case s == complete && !versioned:
		u = merkle.Usage{Count: 1, Bytes: int64(replica.PickUint(row, 1, 4))}
	case s == complete:
		u.Count = 1
	case s != marker || !versioned:
		return u
	}
	u.Metadata = replica.RowCharge(len(sort), len(row))
	return u
}

// usageOfVersion is the usage of an encoded version row: one version, and its size.
func usageOfVersion(sort, row []byte) (u merkle.Usage) {
	charge := replica.RowCharge(len(sort), len(row))
	switch state(replica.PickUint(row, 1, 3)) {
	case complete:
		return merkle.Usage{Count: 1, Bytes: int64(replica.PickUint(row, 1, 4)), Metadata: charge}
	case marker:
		return merkle.Usage{Count: 1, Metadata: charge}
	}
	return u
}

// contentRow is the bytes of a small object, or one segment of an owner's block list.
type contentRow struct {
	Data   []byte `cbor:"1,keyasint,omitempty"`
	Hashes []byte `cbor:"2,keyasint,omitempty"`
	// Began is when the upload began, if the segment is stored before the row that will name its owner.
	Began hlc.Stamp `cbor:"3,keyasint,omitempty"`
}

// Join implements crdt.Lattice: bytes never change, and a segment only grows, at its end.
func (c contentRow) Join(o contentRow) contentRow {
	if cmp.Or(cmp.Compare(len(c.Hashes), len(o.Hashes)), bytes.Compare(c.Hashes, o.Hashes),
		bytes.Compare(c.Data, o.Data)) < 0 {
		return o
	}
	return c
}

// contentSort is the sort key of a segment of an owner's content. It begins with the key of the object. So
// everything that is here of a key is found, whatever became of its row.
func contentSort(key []byte, owner block.Owner, segment int) []byte {
	return binary.BigEndian.AppendUint32(garbageSort(key, owner), uint32(segment))
}

// ownerOf takes the owner out of the sort key of a segment; ok is false if it is none.
func ownerOf(sort []byte) (owner block.Owner, ok bool) {
	_, id, ok := splitGarbage(sort[:max(0, len(sort)-4)])
	return id, ok
}

// Rows are the registered tables of this package.
type Rows struct {
	objects    *replica.Table[objectRow]
	garbage    *replica.Table[garbageRow]
	contents   *replica.Table[contentRow]
	uploads    *replica.Table[uploadRow]
	versions   *replica.Table[objectRow]
	changes    *replica.Table[changeRow]
	writeLocks *bucket.Rows
	// freed is told of the owners whose content went here. Set by New, before any row is merged.
	freed func(bucket.BucketID, block.Owner, []byte)
	// now reads this node's clocks. Set by New, too.
	now func() moment
}

// pkLen is the length of the partition key of all tables of this package:
//
//	bucket id, 16 bytes | shard, 2 bytes
//
// A bucket has one shard, number 0.
const pkLen = len(bucket.BucketID{}) + 2

// pkOf returns the partition key of a bucket's rows.
func pkOf(b bucket.BucketID) []byte { return append(b[:], 0, 0) }

// bucketOf returns the bucket that a partition key belongs to.
func bucketOf(pk []byte) bucket.BucketID { return bucket.BucketID(pk[:len(bucket.BucketID{})]) }

// RegisterTables adds this package's tables to a node's registry. A write into a bucket is checked against
// the bucket's write lock.
func RegisterTables(r *replica.Registry, writeLocks *bucket.Rows) *Rows {
	rows := &Rows{writeLocks: writeLocks}
	rows.garbage = replica.Register(r, replica.Def[garbageRow]{ID: replica.Garbage, Name: "garbage",
		Kind: kindGarbage, Version: 1, Derived: true, PKLen: pkLen, Join: garbageRow.Join,
		GCHooks: replica.GCHooks[garbageRow]{
			Newest:    func(g garbageRow) hlc.Stamp { return g.At },
			Tombstone: func(garbageRow) bool { return true },
			Retain:    rows.garbageKept, OnCollect: rows.free,
		},
		TxHooks: replica.TxHooks[garbageRow]{
			OnRepair: func(tx *replica.Tx, at replica.Address, _ *garbageRow) error {
				return rows.leftOver(tx, []byte(keyOf(at.Sort)))
			},
		},
	})
	rows.contents = replica.Register(r, replica.Def[contentRow]{ID: replica.Content, Name: "content",
		Kind: kindContent, Version: 1, Derived: true, PKLen: pkLen, Join: contentRow.Join,
		PartHooks:  replica.PartHooks[contentRow]{PartOf: rows.wholeOf},
		TxHooks:    replica.TxHooks[contentRow]{OnMerge: rows.listedAhead, Verify: verifyContent},
		SpaceHooks: replica.SpaceHooks[contentRow]{Data: func(c contentRow) bool { return len(c.Data) > 0 }},
	})
	rows.uploads = replica.Register(r, replica.Def[uploadRow]{ID: replica.Upload, Name: "upload",
		Kind: kindUpload, Version: 1, PKLen: pkLen, Join: uploadRow.Join,
		ListHooks: replica.ListHooks[uploadRow]{Live: uploadRow.open, Foldable: keyLen, Skip: skipParts},
		PartHooks: replica.PartHooks[uploadRow]{Parts: rows.attemptParts},
		GCHooks: replica.GCHooks[uploadRow]{
			Newest:    uploadRow.newest,
			Tombstone: func(u uploadRow) bool { return !u.open() },
			Retain:    rows.uploadKept, OnCollect: rows.attemptGone,
		},
		TxHooks: replica.TxHooks[uploadRow]{
			Validate: rows.admitUpload,
			OnRepair: func(tx *replica.Tx, at replica.Address, _ *uploadRow) error {
				return rows.leftOver(tx, []byte(keyOf(at.Sort)))
			},
		},
		SpaceHooks: replica.SpaceHooks[uploadRow]{Usage: usageOfUpload},
	})
	rows.registerObjects(r)
	rows.registerVersions(r)
	rows.registerChanges(r)
	return rows
}

// registerObjects adds the table of objects, which holds the current state of each key.
func (r *Rows) registerObjects(to *replica.Registry) {
	r.objects = replica.Register(to, replica.Def[objectRow]{ID: replica.Object, Name: "object",
		Kind: kindObject, Version: 1, PKLen: pkLen, Join: objectRow.Join,
		VoteHooks: replica.VoteHooks[objectRow]{
			Head:    func(o objectRow) replica.Head { return o.Winner.head() },
			Decided: func(o objectRow) replica.Ballot { return o.Decided },
			Decide:  objectRow.decide,
			Lasted:  func(o objectRow) replica.Position { return o.Lasted },
		},
		ListHooks: replica.ListHooks[objectRow]{
			Live:    func(o objectRow) bool { return o.Winner.exists() },
			Project: objectRow.project, Summary: summary,
		},
		PartHooks: replica.PartHooks[objectRow]{
			Parts: func(reader *replica.Reader, at replica.Address, o objectRow, f func(replica.Row)) (bool, error) {
				return r.contentOf(reader, at.Sort, o.Winner, f)
			},
		},
		GCHooks: replica.GCHooks[objectRow]{
			Newest: objectRow.newest, Oldest: objectRow.oldest, Tombstone: objectRow.spent,
			OnCollect: r.yielded,
		},
		TxHooks: replica.TxHooks[objectRow]{
			Validate: r.admitObject, OnMerge: r.supersede,
			OnRepair: func(tx *replica.Tx, at replica.Address, _ *objectRow) error {
				return r.leftOver(tx, at.Sort)
			},
			Verify: func(reader *replica.Reader, at replica.Address, o objectRow) error {
				return r.verifyObject(reader, at.Sort, o)
			},
		},
		SpaceHooks: replica.SpaceHooks[objectRow]{Usage: usageOfObject},
	})
}

// contentOf calls f for the content rows of a version that are here.
func (r *Rows) contentOf(reader *replica.Reader, key []byte, v version, f func(replica.Row)) (whole bool,
	err error) {
	if !v.exists() || v.Size == 0 && !v.Inline {
		return true, nil
	}
	if v.Inline {
		row, ok, err := r.contents.GetRow(reader, contentSort(key, block.Owner(v.ID), 0))
		if ok && err == nil {
			f(row)
		}
		return ok, err
	}
	whole = true
	for _, p := range v.parts() {
		ok, err := r.listParts(reader, key, p.Owner, blocksOf(p.Size, v.blockSize(p)), f)
		if err != nil {
			return false, err
		}
		whole = whole && ok
	}
	return whole, nil
}

// wholeOf is the row that needs a content row: that of the object, of a version, or of an attempt at a part.
func (r *Rows) wholeOf(reader *replica.Reader, part replica.Address) (id replica.ID, sort []byte, needed bool,
	err error) {
	owner, ok := ownerOf(part.Sort)
	if !ok {
		return 0, nil, false, nil
	}
	sort = []byte(keyOf(part.Sort))
	o, _, err := r.objects.Get(reader, sort)
	if err != nil {
		return 0, nil, false, err
	}
	if o.Winner.exists() && o.Winner.names(owner) {
		return replica.Object, sort, true, nil
	}
	of, err := r.versionWith(reader, sort, owner)
	if of != nil || err != nil {
		return replica.Version, of, of != nil, err
	}
	for by, attempt := range r.attempts(reader, sort) {
		if by == owner {
			return replica.Upload, attempt, true, nil
		}
	}
	return 0, nil, false, nil
}

// attemptParts are the block lists of an attempt at a part of an upload.
func (r *Rows) attemptParts(reader *replica.Reader, at replica.Address, u uploadRow,
	f func(replica.Row)) (whole bool, err error) {
	if u.Part == nil || len(at.Sort) < partTail {
		return true, nil
	}
	_, owner := attemptOf(at.Sort)
	return r.listParts(reader, []byte(keyOf(at.Sort)), owner, blocksOf(u.Part.Size, u.Part.BlockSize), f)
}

// listParts are the segments of an owner's block list, of so many blocks.
func (r *Rows) listParts(reader *replica.Reader, key []byte, owner block.Owner, blocks int,
	f func(replica.Row)) (whole bool, err error) {
	whole = true
	for first := 0; first < blocks; first += segmentBlocks {
		row, ok, err := r.contents.GetRow(reader, contentSort(key, owner, first/segmentBlocks))
		if err != nil {
			return false, err
		}
		if ok {
			f(row)
		}
		whole = whole && ok && len(row.Value) >= min(segmentBlocks, blocks-first)*hashLen
	}
	return whole, nil
}

// blocksOf is how many blocks so many bytes are cut into.
func blocksOf(size, blockSize int64) int {
	if blockSize <= 0 {
		return 0
	}
	return int((size + blockSize - 1) / blockSize)
}
