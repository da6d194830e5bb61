package k2v

import (
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"

	"github.com/zeebo/blake3"
)

var (
	kindItem  = codec.Register(0x70, 1, "k2v item")
	kindIndex = codec.Register(0x71, 1, "k2v index")
	kindCount = codec.Register(0x72, 1, "k2v count")
)

// itemPKLen is the length of an item's partition key in the table. Tables require a fixed length, so the key
// consists of the bucket ID and a hash of the client's partition key.
const itemPKLen = len(bucket.BucketID{}) + 32

func itemPK(b bucket.BucketID, pk string) []byte {
	sum := blake3.Sum256([]byte(pk))
	return append(append(make([]byte, 0, itemPKLen), b[:]...), sum[:]...)
}

// itemRow is a row of the item table. Its table partition key is built by itemPK, and its sort key is the
// item's sort key.
type itemRow struct {
	PK    string    `cbor:"1,keyasint"` // the client's partition key, needed for the index
	State crdt.DVVS `cbor:"2,keyasint"`
	// Last is the head of the last conditional write. Decided is the highest completed ballot.
	Last    replica.Head   `cbor:"3,keyasint,omitzero"`
	Decided replica.Ballot `cbor:"4,keyasint,omitzero"`
}

// Join merges two replicas' copies of the row. It implements crdt.Lattice.
func (r itemRow) Join(o itemRow) itemRow {
	if r.Last.Compare(o.Last) < 0 {
		r.Last = o.Last
	}
	return itemRow{
		PK:      max(r.PK, o.PK),
		State:   r.State.Join(o.State),
		Last:    r.Last,
		Decided: r.Decided.Max(o.Decided),
	}
}

// withDecided returns the row with its highest resolved Paxos ballot set to b.
func (r itemRow) withDecided(b replica.Ballot) itemRow {
	r.Decided = b
	return r
}

// isLive reports whether the item has a value other than a deletion.
func (r itemRow) isLive() bool {
	for _, v := range r.State.AllValues {
		if !v.Deleted {
			return true
		}
	}
	return false
}

// hasValuesOf reports whether merging o into r would add nothing but deletions.
func (r itemRow) hasValuesOf(o itemRow) bool {
	for _, v := range r.State.Join(o.State).AllValues {
		if !v.Deleted && !r.State.HasWrite(v.ID) {
			return false
		}
	}
	return true
}

// growthOfItem implements replica.SpaceHooks.Growth.
func growthOfItem(stored *itemRow, in itemRow) replica.Growth {
	switch {
	case in.isLive() && (stored == nil || !stored.hasValuesOf(in)):
		return replica.AddsData
	case stored == nil || sizeOfValues(in.State) > sizeOfValues(stored.State):
		return replica.AddsRecord // a deletion that replaces no value
	}
	return replica.InPlace
}

// isEmpty reports whether the row has no values, and only records Paxos state.
func (r itemRow) isEmpty() bool {
	for range r.State.AllValues {
		return false
	}
	return true
}

// Tables holds the replicated item and index tables, and implements their replica-side hooks. Create it with
// RegisterTables.
type Tables struct {
	items      replica.Table[itemRow]
	index      replica.Table[indexRow]
	writeLocks *bucket.Tables
	store      *Store // set before the node starts; the table hooks use it to count items
	// OnIndexChange, if set before the node starts, is called after this replica has committed a row of the index of
	// a replicated bucket. It must not block.
	OnIndexChange func(bucket.BucketID)
}

// RegisterTables adds this package's tables to a node's registry.
func RegisterTables(r *replica.Registry, writeLocks *bucket.Tables) *Tables {
	rows := &Tables{writeLocks: writeLocks}
	rows.items = replica.Register(r, replica.TableDef[itemRow]{
		ID:    replica.K2VItem,
		Name:  "k2v item",
		Kind:  kindItem,
		PKLen: itemPKLen,
		Join:  itemRow.Join,
		View:  viewItemRow,
		VoteHooks: replica.VoteHooks[itemRow]{
			Last:    func(r itemRow) replica.Head { return r.Last },
			Decided: func(r itemRow) replica.Ballot { return r.Decided },
			Decide:  itemRow.withDecided,
		},
		ListHooks: replica.ListHooks[itemRow]{Live: itemRow.isLive},
		GCHooks: replica.GCHooks[itemRow]{
			Newest:    itemRow.newestStamp,
			Oldest:    itemRow.oldestStamp,
			Tombstone: func(r itemRow) bool { return !r.isLive() },
			Above:     itemRow.aboveWatermark,
			OnCollect: rows.onItemCollect,
		},
		TxHooks: replica.TxHooks[itemRow]{
			Validate: func(tx *replica.Tx, at replica.Address, _ *itemRow, _ itemRow) error {
				return writeLocks.CheckWritable(&tx.Reader, bucketOf(at.PK))
			},
			OnMerge: func(tx *replica.Tx, at replica.Address, old *itemRow, in, joined itemRow) error {
				if old != nil && !assertMerge(tx, old.State, in.State, joined.State) {
					return rt.ErrAssertion
				}
				return rows.store.onItemMerge(tx, at, old, joined)
			},
			OnRepair: func(tx *replica.Tx, at replica.Address, is *itemRow) error {
				return rows.store.onItemRepair(tx, at, is)
			},
			OnLoss:      func(tx *replica.Tx, at replica.Address) error { return rows.store.onItemLoss(tx, at) },
			Replaceable: func(*replica.Reader, replica.Address) bool { return true },
			OnMove:      rows.onItemMove,
			Verify:      verifyItem,
		},
		SpaceHooks: replica.SpaceHooks[itemRow]{Data: itemRow.isLive, Growth: growthOfItem},
	})

	rows.index = replica.Register(r, replica.TableDef[indexRow]{
		ID:        replica.K2VIndex,
		Name:      "k2v index",
		Kind:      kindIndex,
		PKLen:     len(bucket.BucketID{}),
		Join:      indexRow.Join,
		ListHooks: replica.ListHooks[indexRow]{Live: func(r indexRow) bool { return !r.isEmpty() }},
		GCHooks: replica.GCHooks[indexRow]{
			Newest:    indexRow.newestStamp,
			Oldest:    indexRow.oldestStamp,
			Tombstone: indexRow.isEmpty,
		},
		SpaceHooks: replica.SpaceHooks[indexRow]{Usage: usageOfIndex},
		TxHooks:    replica.TxHooks[indexRow]{OnMerge: rows.onIndexMerged},
	})
	return rows
}

// onIndexMerged is the merge hook of the index table.
func (t *Tables) onIndexMerged(tx *replica.Tx, at replica.Address, _ *indexRow, _, _ indexRow) error {
	b := bucket.BucketID(at.PK)
	consumers, err := t.writeLocks.Consumers(&tx.Reader, b)
	if consumers&bucket.Replicator != 0 && t.OnIndexChange != nil {
		tx.AfterCommit(func() { t.OnIndexChange(b) })
	}
	return err
}
