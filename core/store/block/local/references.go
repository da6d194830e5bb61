package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

const (
	// LiveRefsMax is the maximum number of references that LiveRefs returns.
	LiveRefsMax = 64
	// bucketScanMax is the number of a block's references that are searched for one of a given bucket.
	bucketScanMax = 256
)

// HoldsForBucket reports whether a block is present on this node and has a live reference from the bucket.
// Unreadable references count as absent; the scrub of the tables reports and repairs them.
func (ix *Index) HoldsForBucket(h Hash, bucket [16]byte) (found bool, err error) {
	_, here, err := ix.lookUpPresence(h)
	if err != nil {
		return false, err
	}
	if !here {
		return false, nil
	}
	scanned := 0
	err = ix.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		return ix.rows.refs.Scan(r, nil, nil, func(_ []byte, ref refRow) bool {
			scanned++
			found = ref.isLive() && ref.Bucket == bucket
			return !found && scanned < bucketScanMax
		})
	})
	return found && err == nil, nil
}

// hasReference reports whether this node has an owner's reference to a block, live or deleted.
func (ix *Index) hasReference(h Hash, owner []byte) (found bool, err error) {
	err = ix.tables.ViewLocal(h[:], func(r *replica.Reader) (err error) {
		_, found, err = ix.rows.refs.Get(r, owner)
		return err
	})
	return found, err
}

// ErrBlockPresent means that a block cannot be marked lost because a replica has it.
var ErrBlockPresent = errors.New("the block is not lost: this node has a copy")

// LiveRefs returns up to LiveRefsMax of this node's live references to a block.
func (ix *Index) LiveRefs(h Hash) (refs []Ref, err error) {
	err = ix.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		return ix.rows.refs.Scan(r, nil, nil, func(owner []byte, v refRow) bool {
			if v.isLive() {
				refs = append(refs, v.toRef(owner))
			}
			return len(refs) < LiveRefsMax
		})
	})
	return refs, err
}

// RefsWithLostMark returns this node's live references to a block, with the lost mark set.
func (ix *Index) RefsWithLostMark(h Hash) (rows []replica.Row, err error) {
	err = ix.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		var failed error
		err := ix.rows.refs.Scan(r, nil, nil, func(owner []byte, v refRow) bool {
			if !v.isLive() {
				return true
			}
			v.Lost |= 1
			row, err := ix.rows.refs.EncodeRow(slices.Clone(owner), v)
			rows, failed = append(rows, row), err
			return err == nil
		})
		return errors.Join(err, failed)
	})
	return rows, err
}

// BlockRef is a live reference together with the hash of its block.
type BlockRef struct {
	Hash Hash
	Ref
}

// ListReferences returns up to max of this node's live references in storage order, starting at cursor from, or
// at the beginning if from is nil. next is the cursor of the following page, or nil at the end. A page may be
// empty even though more follow. References that are beyond repair or have an unsupported format are omitted, and so
// are never released.
func (ix *Index) ListReferences(from []byte, max int) (page []BlockRef, next []byte, err error) {
	next, err = ix.rows.refs.Walk(ix.tables, from, max, func(at replica.Address, row refRow) {
		if !row.isLive() || len(at.Sort) != len(Owner{}) {
			return
		}
		page = append(page, BlockRef{Hash: Hash(at.PK), Ref: row.toRef(at.Sort)})
	})
	if errors.Is(err, replica.ErrUnsupportedRow) {
		err = nil
	}
	if key, loss := replica.UnreadableRow(err); loss != replica.NoLoss {
		next, err = append(slices.Clone(key), 0), nil
	}
	return page, next, err
}

// updateRefsIfPlanCurrent calls change for each block in short transactions. It fails with
// migration.ErrOldLayout if the sender chose the replicas under a layout that this node no longer accepts.
// After an error, some of the changes may have been made.
func (ix *Index) updateRefsIfPlanCurrent(ctx context.Context, hashes []Hash, p migration.Plan,
	change func(tx *replica.Tx, i int) error) error {
	admit := func(r kv.Reader) error {
		_, err := migration.AdmitWrite(ix.env, r, p)
		return err
	}
	return ix.tables.UpdateInSlices(ctx, len(hashes), admit, func(rows func([]byte) *replica.Tx, i int) error {
		return change(rows(hashes[i][:]), i)
	})
}

// NewRefRow encodes a reference, timestamped with the current time.
func (ix *Index) NewRefRow(ctx context.Context, ref Ref) (row replica.Row, err error) {
	if ref.Created, err = ix.clock.Now(ctx); err != nil {
		return row, err
	}
	return ix.rows.encodeRef(ref)
}

// ReleaseRefs marks the reference of each owners[i] to hashes[i] as deleted, even if it has not arrived yet, or is
// beyond repair.
//
// Errors: migration.ErrOldLayout if the plan is outdated.
func (ix *Index) ReleaseRefs(ctx context.Context, owners []Owner, hashes []Hash, at hlc.Stamp, p migration.Plan) error {
	return ix.updateRefsIfPlanCurrent(ctx, hashes, p, func(tx *replica.Tx, i int) error {
		row, err := ix.rows.tombstoneRow(owners[i], at)
		if err != nil {
			return err
		}
		err = ix.tables.MergeUnvoted(tx, []replica.Row{row})

		// The deletion would have won against any content of the damaged row.
		key, _ := replica.UnreadableRow(err)
		if bytes.Equal(key, tx.KeyOf(replica.BlockRef, row.Sort)) && ix.tables.IsBeyondRepair(err) {
			return ix.rows.refs.Schema().ReplaceUnreadable(tx, key, bytes.Clone(tx.Records().Get(key)), row.Value, nil)
		}
		return err
	})
}

// MarkRefsCoded sets Ref.Coded in an owner's live references to the given blocks. It creates no reference.
//
// Errors: migration.ErrOldLayout if the plan is outdated; migration.ErrSyncing if this node lacks some of the
// references, in which case it has marked the others.
func (ix *Index) MarkRefsCoded(ctx context.Context, owner Owner, hashes []Hash, p migration.Plan) error {
	absent := make([]bool, len(hashes))
	err := ix.updateRefsIfPlanCurrent(ctx, hashes, p, func(tx *replica.Tx, i int) error {
		ref, exists, err := ix.rows.refs.Get(&tx.Reader, owner[:])
		absent[i] = !exists
		if err != nil {
			return err
		}
		if !exists || !ref.isLive() || ref.Coded {
			return nil
		}
		ref.Coded = true
		return ix.rows.refs.Merge(tx, owner[:], ref)
	})

	// A replica that stored no mark must not count towards the quorum. The mark could otherwise exist on only one
	// node and be lost with it, and the block would keep its full copies forever.
	if i := slices.Index(absent, true); err == nil && i >= 0 {
		return fmt.Errorf("%w: it lacks a reference to block %v", migration.ErrSyncing, hashes[i])
	}
	return err
}

// MarkRefsLost merges rows from RefsWithLostMark, one for each element of hashes.
//
// Errors: ErrBlockPresent if this node has a copy of any block; migration.ErrOldLayout if the plan is outdated.
func (ix *Index) MarkRefsLost(ctx context.Context, hashes []Hash, rows []replica.Row, p migration.Plan) error {
	return ix.updateRefsIfPlanCurrent(ctx, hashes, p, func(tx *replica.Tx, i int) error {
		if hasCopy(tx.Records(), hashes[i]) {
			return fmt.Errorf("block %v: %w", hashes[i], ErrBlockPresent)
		}
		if err := tx.ApplyRows(rows[i : i+1]); err != nil {
			return err
		}
		return ix.rows.updateMarkedLost(tx, replica.Address{PK: hashes[i][:]})
	})
}
