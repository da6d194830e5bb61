package local

import (
	"bytes"
	"cmp"
	"errors"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// References alone decide which blocks a node keeps. The hooks in this file turn each change of a reference
// into work for three durable queues: a repair fetches a block, a removal deletes it, and a trim replaces a
// whole copy with this node's erasure-coded fragment. A lost mark records an operator's decision that no copy
// of a block will return. Numbered invariants are in ../DESIGN.md.

var kindRef = codec.Register(0x40, 1, "block reference")

// Owner identifies the holder of a block reference: an object version or one attempt to upload a part.
type Owner [16]byte

// Ref is a reference that keeps a block alive. It names the owner, and the bucket and key under which the
// owner's existence can be checked.
type Ref struct {
	Owner Owner
	// Bucket is zero and Key is empty if the reference replaces one that was lost.
	Bucket [16]byte
	Key    string
	// Upload is the multipart upload that the owner belongs to, if any. Its state determines whether the
	// owner still exists.
	Upload [16]byte
	Part   int // part number within Upload, or 0 for none
	// Coded allows the block to be stored as erasure-coded fragments. That happens only while all of its live
	// references are coded; any other reference is called standard.
	Coded bool
	// Created is the reference's timestamp. Put and AddReference set it.
	Created hlc.Stamp
}

// refRow is the stored form of a reference. Its partition key is the block hash and its sort key is the
// owner.
type refRow struct {
	Bucket  [16]byte  `cbor:"1,keyasint"`
	Key     []byte    `cbor:"2,keyasint"`
	Upload  []byte    `cbor:"3,keyasint,omitempty"`
	Part    int       `cbor:"5,keyasint,omitempty"`
	Created hlc.Stamp `cbor:"6,keyasint,omitempty"`
	// Deleted is the latest time at which the reference was marked deleted, or 0 if it is live. Deletion is
	// permanent.
	Deleted hlc.Stamp `cbor:"4,keyasint,omitempty"`
	// Lost is a counter that is odd while the block is marked lost, and becomes even again when a copy
	// reappears.
	Lost uint32 `cbor:"7,keyasint,omitempty"`
	// Coded is Ref.Coded. It can be set later, but never cleared.
	Coded bool `cbor:"8,keyasint,omitempty"`
}

// isLive reports whether the reference has not been deleted, and therefore keeps its block.
func (r refRow) isLive() bool { return r.Deleted == 0 }

func (r refRow) newestStamp() hlc.Stamp { return max(r.Created, r.Deleted) }

// isMarkedLost reports whether the reference carries the lost mark.
func (r refRow) isMarkedLost() bool { return r.Lost%2 == 1 }

// Join implements crdt.Lattice. Only a reference's deletion time, lost mark and Coded flag ever change. The fuller
// description of the owner wins, because a tombstone has no key, and a restored reference has no upload.
func (r refRow) Join(o refRow) refRow {
	if cmp.Or(bytes.Compare(o.Key, r.Key), bytes.Compare(o.Upload, r.Upload)) > 0 {
		r, o = o, r
	}
	r.Created = max(r.Created, o.Created)
	r.Deleted = max(r.Deleted, o.Deleted)
	r.Lost = max(r.Lost, o.Lost)
	r.Coded = r.Coded || o.Coded
	return r
}

// RefDeleted is the code with which a replica refuses a block whose reference has already been deleted.
const RefDeleted = "reference-deleted"

// ErrReferenceDeleted means that a block's reference had already been deleted because its upload was aborted.
var ErrReferenceDeleted = errors.New("the upload of this block was aborted")

// RefTable holds the reference table of this package, as registered by RegisterTables.
type RefTable struct {
	refs replica.Table[refRow]
	// index owns the queues that the table hooks update. New sets it before any row is merged.
	index *Index
}

// RegisterTables adds this package's tables to a node's registry.
func RegisterTables(r *replica.Registry) *RefTable {
	rows := &RefTable{}
	rows.refs = replica.Register(r, replica.TableDef[refRow]{
		ID:        replica.BlockRef,
		Name:      "block reference",
		Kind:      kindRef,
		PKLen:     len(Hash{}),
		Join:      refRow.Join,
		ListHooks: replica.ListHooks[refRow]{Live: refRow.isLive},
		GCHooks: replica.GCHooks[refRow]{
			Newest:    refRow.newestStamp,
			Tombstone: func(r refRow) bool { return !r.isLive() },
			OnCollect: rows.onCollect,
		},
		TxHooks: replica.TxHooks[refRow]{
			Validate: func(_ *replica.Tx, _ replica.Address, old *refRow, in refRow) error {
				if old != nil && !old.isLive() && in.isLive() {
					return &replica.Refusal{
						Code: RefDeleted,
						Msg:  "the upload that this block belongs to was aborted",
					}
				}
				return nil
			},
			OnMerge:  rows.onMerge,
			OnRepair: rows.onRepair,
			OnLoss:   rows.onLoss,
			OnMove:   rows.onMove,
		},
		SpaceHooks: replica.SpaceHooks[refRow]{Growth: growthOfRef},
	})
	return rows
}

// growthOfRef implements replica.SpaceHooks.Growth.
func growthOfRef(stored *refRow, in refRow) replica.Growth {
	switch {
	case stored != nil:
		return replica.InPlace
	case in.isLive():
		return replica.AddsData
	}
	return replica.AddsRecord
}

// onMove updates the repair and delete queues when a layout migration moves a reference to other nodes.
func (r *RefTable) onMove(tx *replica.Tx, at replica.Address, _ refRow) error {
	if r.index == nil {
		return nil
	}
	return r.onReferenceRemoved(tx, at)
}

// onCollect updates the repair and delete queues when a reference is removed because other replicas have
// collected it.
func (r *RefTable) onCollect(tx *replica.Tx, at replica.Address, was refRow) error {
	if r.index == nil || !was.isLive() {
		return nil
	}
	return r.onReferenceRemoved(tx, at)
}

// onRepair updates the repair and delete queues after a corrupt reference row is repaired. The row's previous
// value is unknown.
func (r *RefTable) onRepair(tx *replica.Tx, at replica.Address, is *refRow) error {
	switch {
	case r.index == nil:
		return nil
	case is == nil:
		return r.onReferenceRemoved(tx, at)
	}
	return r.onMerge(tx, at, nil, *is, *is)
}

// onLoss replaces a discarded reference with a live one, unless the block is gone and not wanted. The lost row may have
// been all that kept the block of a readable object. Its key still names the owner, so the replacement is released with
// that owner, but the owner's bucket and key are unknown.
func (r *RefTable) onLoss(tx *replica.Tx, at replica.Address) error {
	h, w := Hash(at.PK), tx.Records()
	if wanted := readRepairRecord(w, h).isQueued; !wanted && w.Get(presenceKey(h)) == nil {
		return r.onRepair(tx, at, nil)
	}
	return r.refs.Merge(tx, at.Sort, refRow{Created: tx.Now()})
}

// onReferenceRemoved updates the queues after a reference is deleted or removed. If no live reference
// remains, the block leaves the repair queue and, if present, enters the delete queue.
func (r *RefTable) onReferenceRemoved(tx *replica.Tx, at replica.Address) error {
	h, w := Hash(at.PK), tx.Records()
	live, err := r.anyRef(&tx.Reader, at.Sort, refRow.isLive)
	if err != nil {
		return err
	}
	if live {
		r.index.Trims.queueTrimIfCoded(tx, h) // the last standard reference may be gone
		return r.updateMarkedLost(tx, at)
	}

	// The file is only queued for removal. A hook cannot take the hash lock, and an upload of the same content may
	// still reuse the file.
	r.index.Repairs.unqueueRepair(tx, h)
	r.index.Trims.unqueueTrim(tx, h)
	if w.Get(presenceKey(h)) != nil {
		r.index.Deletions.scheduleRemoval(tx, h)
	}
	return nil
}

// onMerge updates the queues in the transaction that merges a reference, regardless of its origin. A live
// reference that this node's file does not satisfy queues a repair, a coded reference to a copy queues a trim, and
// the deletion of the last live reference queues the block's removal.
//
// old is the stored reference or nil, in is the incoming one, and joined is the result, which has been stored.
// Sharing the transaction means that no crash can separate a reference from the work that it calls for
// (invariant 8).
func (r *RefTable) onMerge(tx *replica.Tx, at replica.Address, old *refRow, in, joined refRow) error {
	// A wrong join would free a block that is in use, or revive a reference whose block is gone.
	wasDeleted := old != nil && !old.isLive()
	isDeleted := wasDeleted || !in.isLive()
	if !tx.Always(joined.isLive() != isDeleted, "a merged reference is deleted exactly if either side was") {
		return rt.ErrAssertion
	}

	h := Hash(at.PK)
	w := tx.Records()
	hasSameFlags := old != nil && old.isMarkedLost() == joined.isMarkedLost() && old.Coded == joined.Coded
	switch {
	case r.index == nil:
		// Offline tools use the table without a store.
	case !joined.isLive() && !wasDeleted:
		// The reference has just been deleted, or its tombstone has arrived first.
		return r.onReferenceRemoved(tx, at)
	case !joined.isLive() || hasSameFlags:
		// Nothing has changed that the queues depend on.
	case hasCopy(w, h):
		// A copy satisfies every reference, and disproves a lost mark (invariant 11).
		if joined.Coded {
			r.index.Trims.queueTrimIfCoded(tx, h)
		}
		if joined.isMarkedLost() {
			// The cleared mark spreads to the other replicas, which then count the block as missing again.
			return r.refs.Merge(tx, at.Sort, joined.clearLost())
		}
	default:
		// The node has a fragment or nothing. A fragment does not clear a lost mark, since it cannot restore the
		// block by itself.
		if old == nil || old.Coded != joined.Coded {
			r.repairIfUnsatisfied(tx, h, joined)
		}
		return r.updateMarkedLost(tx, at)
	}
	return nil
}

// repairIfUnsatisfied queues the repair of a block of which this node has no copy, unless its fragment satisfies a
// new reference.
func (r *RefTable) repairIfUnsatisfied(tx *replica.Tx, h Hash, ref refRow) {
	w := tx.Records()
	if p, present := readPresence(w, h); present && ref.Coded && !r.index.Placement.isMisplaced(w, h, p.Holding) {
		return
	}

	if entry := readRepairRecord(w, h); !entry.isQueued || entry.cause == reasonUnused {
		r.index.Repairs.replaceEntry(tx, h, entry, entry.withUnused(false)) // the new owner may be in use
		r.index.Repairs.requestRepair(tx, h)

		// A recent reference has probably overtaken its block, which should not be reported as missing yet.
		if r.index.clock.Wall() < ref.Created.Add(recentRefAge) {
			r.index.Repairs.expect(h)
		}
	} else if ref.Coded && entry.Rank == RankConfirmedMissing {
		r.index.Repairs.requestRepair(tx, h) // the earlier survey may have asked only the replicas
	}
}

// clearLost returns the reference with its lost mark cleared. The mark must be set.
func (r refRow) clearLost() refRow {
	r.Lost++
	return r
}

// updateMarkedLost updates a block's repair queue entry, which is marked lost exactly if all of the block's
// live references are.
func (r *RefTable) updateMarkedLost(tx *replica.Tx, at replica.Address) error {
	h := Hash(at.PK)
	entry := readRepairRecord(tx.Records(), h)
	if !entry.isQueued {
		return nil
	}
	wanted, err := r.anyRef(&tx.Reader, at.Sort, func(v refRow) bool { return v.isLive() && !v.isMarkedLost() })
	if err != nil {
		return err
	}
	if lost := !wanted; lost != (entry.cause == reasonMarkedLost) {
		r.index.Repairs.replaceEntry(tx, h, entry, entry.withLostMark(lost))
		tx.AfterCommit(r.index.Repairs.job.Wake)
	}
	return nil
}

// clearLostRows returns the rows that clear the lost mark from a block's live references.
func (r *RefTable) clearLostRows(at kv.Reader, h Hash) (rows []replica.Row, err error) {
	var failed error
	err = r.refs.Scan(replica.NewReader(at, h[:]), nil, nil, func(sort []byte, v refRow) bool {
		if !v.isLive() || !v.isMarkedLost() {
			return true
		}
		row, err := r.refs.EncodeRow(bytes.Clone(sort), v.clearLost())
		rows, failed = append(rows, row), err
		return err == nil
	})
	return rows, errors.Join(err, failed)
}

// hasLiveRef reports whether the block selected by the reader has a live reference, or one that is beyond repair.
func (r *RefTable) hasLiveRef(rows *replica.Reader) (bool, error) {
	return r.anyRef(rows, nil, refRow.isLive)
}

// anyRef reports whether any reference to a block satisfies matches. The search starts at owner from and
// wraps around. References often change in order, so starting at the first one would rescan all changed
// references every time.
//
// A reference that is beyond repair may be live, and matches. An error would stop the removal of other blocks too.
func (r *RefTable) anyRef(rows *replica.Reader, from []byte, matches func(refRow) bool) (found bool, err error) {
	visit := func(_ []byte, v refRow) bool {
		found = matches(v)
		return !found
	}
	if err = r.refs.Scan(rows, from, nil, visit); err == nil && !found && from != nil {
		err = r.refs.Scan(rows, nil, from, visit)
	}
	if r.index.tables.IsBeyondRepair(err) {
		return true, nil
	}
	return found, err
}

// tombstoneRow returns the row that marks an owner's reference as deleted, whether or not the reference
// exists.
func (r *RefTable) tombstoneRow(o Owner, at hlc.Stamp) (replica.Row, error) {
	return r.refs.EncodeRow(o[:], refRow{Deleted: at})
}

// toRef converts the row of the given owner to a Ref.
func (r refRow) toRef(owner []byte) Ref {
	ref := Ref{
		Owner:   Owner(owner),
		Bucket:  r.Bucket,
		Key:     string(r.Key),
		Part:    r.Part,
		Created: r.Created,
		Coded:   r.Coded,
	}
	copy(ref.Upload[:], r.Upload)
	return ref
}

func (r *RefTable) encodeRef(ref Ref) (replica.Row, error) {
	row := refRow{Bucket: ref.Bucket, Key: []byte(ref.Key), Part: ref.Part, Created: ref.Created, Coded: ref.Coded}
	if ref.Upload != [16]byte{} {
		row.Upload = ref.Upload[:]
	}
	return r.refs.EncodeRow(ref.Owner[:], row)
}
