package block

import (
	"bytes"
	"errors"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/store/table/replica"
)

var kindRef = codec.Register(0x40, 1, "block reference")

// Owner identifies who refers to a block: a version of an object, or one attempt to upload a part.
type Owner [16]byte

// Ref is a reference: it says why a block is kept, and where to look up whether its owner still exists.
type Ref struct {
	Owner  Owner
	Bucket [16]byte
	Key    string
	// Upload is the upload whose state decides whether the owner exists, if that is not the owner itself.
	Upload [16]byte
	Part   int // number of the part that the owner uploads, 0 for none
	// Made is the time of the reference. Put and Refer fill it in.
	Made hlc.Stamp
}

// refRow is stored under (block hash, owner).
type refRow struct {
	Bucket [16]byte  `cbor:"1,keyasint"`
	Key    []byte    `cbor:"2,keyasint"`
	Upload []byte    `cbor:"3,keyasint,omitempty"`
	Part   int       `cbor:"5,keyasint,omitempty"`
	Made   hlc.Stamp `cbor:"6,keyasint,omitempty"`
	// Deleted is when the reference was last marked deleted, which is final. 0: never.
	Deleted hlc.Stamp `cbor:"4,keyasint,omitempty"`
	// Lost is odd while the block is marked lost, and even again after a copy turned up.
	Lost uint32 `cbor:"7,keyasint,omitempty"`
}

// live reports whether the reference keeps its block.
func (r refRow) live() bool { return r.Deleted == 0 }

func (r refRow) newest() hlc.Stamp { return max(r.Made, r.Deleted) }

// lost reports whether this reference marks its block lost.
func (r refRow) lost() bool { return r.Lost%2 == 1 }

// Join implements crdt.Lattice. Only the deletion and the lost mark of a reference ever change.
func (r refRow) Join(o refRow) refRow {
	if string(o.Key) > string(r.Key) {
		r, o = o, r
	}
	r.Made, r.Deleted, r.Lost = max(r.Made, o.Made), max(r.Deleted, o.Deleted), max(r.Lost, o.Lost)
	return r
}

// RefDeleted is the code of the refusal to store a block whose reference was deleted before.
const RefDeleted = "reference-deleted"

// ErrReferenceDeleted means that a block's reference was deleted before, because its upload was aborted.
var ErrReferenceDeleted = rpc.RegisterError("block.given_up",
	errors.New("the upload of this block was aborted"))

// Rows are the registered tables of this package.
type Rows struct {
	refs *replica.Table[refRow]
	// store follows the references here. Set by New, before any row is merged.
	store *Store
}

// RegisterTables adds this package's tables to a node's registry.
func RegisterTables(r *replica.Registry) *Rows {
	rows := &Rows{}
	rows.refs = replica.Register(r, replica.Def[refRow]{ID: replica.BlockRef, Name: "block reference",
		Kind: kindRef, Version: 1, PKLen: len(Hash{}), Join: refRow.Join,
		ListHooks: replica.ListHooks[refRow]{Live: refRow.live},
		GCHooks: replica.GCHooks[refRow]{
			Newest:    refRow.newest,
			Tombstone: func(r refRow) bool { return !r.live() },
			OnCollect: rows.onCollect,
		},
		TxHooks: replica.TxHooks[refRow]{
			Validate: func(_ *replica.Tx, _ replica.Address, old *refRow, in refRow) error {
				if old != nil && !old.live() && in.live() {
					return &replica.Refusal{Code: RefDeleted,
						Msg: "the upload that this block belongs to was aborted"}
				}
				return nil
			},
			OnMerge: rows.onMerge, OnRepair: rows.onRepair, OnMove: rows.onMove,
		},
	})
	return rows
}

// onMove updates the queues for a reference that moved to other nodes.
func (r *Rows) onMove(tx *replica.Tx, at replica.Address, _ refRow) error {
	if r.store == nil {
		return nil
	}
	return r.referenceGone(tx, at)
}

// onCollect updates the queues for a reference that was collected on other nodes.
func (r *Rows) onCollect(tx *replica.Tx, at replica.Address, was refRow) error {
	if r.store == nil || !was.live() {
		return nil
	}
	return r.referenceGone(tx, at)
}

// onRepair updates the queues for a reference that was repaired. Its old value is not known.
func (r *Rows) onRepair(tx *replica.Tx, at replica.Address, is *refRow) error {
	switch {
	case r.store == nil:
		return nil
	case is == nil:
		return r.referenceGone(tx, at)
	}
	return r.onMerge(tx, at, nil, *is, *is)
}

// referenceGone updates the queues for a reference that was deleted or removed. Without a live reference, the
// block leaves the repair queue, and enters the delete queue if it is present.
func (r *Rows) referenceGone(tx *replica.Tx, at replica.Address) error {
	h, w := Hash(at.PK), tx.Records()
	live, err := r.anyRef(&tx.Reader, at.Sort, refRow.live)
	if err != nil {
		return err
	}
	if live {
		return r.updateMarkedLost(tx, at)
	}
	if was, _ := unqueueRepair(w, h); was {
		tx.After(r.store.resync.dequeued)
	}
	if w.Get(presentKey(h)) != nil {
		w.Put(deleteKey(r.store.wallMillis(r.store.delay()), h), []byte{})
		tx.After(r.store.removal.enqueued)
	}
	return nil
}

// onMerge updates the queues in the transaction that merges a reference, whatever its origin. The first live
// reference to an absent block queues its repair; the end of the last one queues its removal.
func (r *Rows) onMerge(tx *replica.Tx, at replica.Address, old *refRow, _, joined refRow) error {
	h, w := Hash(at.PK), tx.Records()
	switch {
	case r.store == nil:
	case !joined.live() && (old == nil || old.live()):
		return r.referenceGone(tx, at)
	case !joined.live() || old != nil && old.lost() == joined.lost():
	case w.Get(presentKey(h)) != nil:
		if joined.lost() {
			return r.refs.Merge(tx, at.Sort, joined.clearLost())
		}
	default:
		if old == nil && queueRepair(w, h, reasonNew) {
			tx.After(r.store.resync.enqueued)
		}
		return r.updateMarkedLost(tx, at)
	}
	return nil
}

// clearLost is the reference with its lost mark cleared, for a block that is here.
func (r refRow) clearLost() refRow {
	r.Lost++
	return r
}

// updateMarkedLost updates the block's entry in the repair queue: it is marked lost if all its live
// references are.
func (r *Rows) updateMarkedLost(tx *replica.Tx, at replica.Address) error {
	h := Hash(at.PK)
	why, needed := repairReason(tx.Records(), h)
	if !needed {
		return nil
	}
	wanted, err := r.anyRef(&tx.Reader, at.Sort, func(v refRow) bool { return v.live() && !v.lost() })
	if err != nil {
		return err
	}
	if lost := !wanted; lost != (why == reasonMarkedLost) {
		setMarkedLost(tx.Records(), h, lost)
		tx.After(r.store.resync.job.Wake)
	}
	return nil
}

// clearLostRows are the rows that clear the lost marks on the references to a block.
func (r *Rows) clearLostRows(at kv.Reader, h Hash) (rows []replica.Row, err error) {
	var failed error
	err = r.refs.ScanAt(at, h[:], func(sort []byte, v refRow) bool {
		if !v.live() || !v.lost() {
			return true
		}
		row, err := r.refs.Row(bytes.Clone(sort), v.clearLost())
		rows, failed = append(rows, row), err
		return err == nil
	})
	return rows, errors.Join(err, failed)
}

// live reports whether the block whose rows r reads has a live reference.
func (r *Rows) live(rows *replica.Reader) (bool, error) { return r.anyRef(rows, nil, refRow.live) }

// anyRef reports whether a reference to a block matches. The search begins at an owner, and wraps around.
// References often change in order: a search from the first one would pass all changed ones, each time.
func (r *Rows) anyRef(rows *replica.Reader, from []byte, matches func(refRow) bool) (found bool, err error) {
	visit := func(_ []byte, v refRow) bool {
		found = matches(v)
		return !found
	}
	if err = r.refs.Scan(rows, from, nil, visit); err == nil && !found && from != nil {
		err = r.refs.Scan(rows, nil, from, visit)
	}
	return found, err
}

// deleted is the row that marks an owner's reference deleted, whether the reference is known or not.
func (r *Rows) deleted(o Owner, at hlc.Stamp) (replica.Row, error) {
	return r.refs.Row(o[:], refRow{Deleted: at})
}

// ref returns the reference that a row stores.
func (r refRow) ref(owner []byte) Ref {
	ref := Ref{Owner: Owner(owner), Bucket: r.Bucket, Key: string(r.Key), Part: r.Part, Made: r.Made}
	copy(ref.Upload[:], r.Upload)
	return ref
}

func (r *Rows) row(ref Ref) (replica.Row, error) {
	row := refRow{Bucket: ref.Bucket, Key: []byte(ref.Key), Part: ref.Part, Made: ref.Made}
	if ref.Upload != [16]byte{} {
		row.Upload = ref.Upload[:]
	}
	return r.refs.Row(ref.Owner[:], row)
}
