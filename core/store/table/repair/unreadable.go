package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/store/table/replica"
)

// A row is unreadable if it fails its checksum, or the disk fails to read it. Its replacement must include every write
// that this replica has acknowledged, which the join (the merged state) of a read quorum of the other replicas does. A
// dependent is a row that holds the content of other rows, such as the block list of an object.

// repairNextRow repairs the first row in the repair queue, if it is due. Otherwise it tries a row that was beyond
// repair again, since the row may have been deleted, or an operator may have restored a file.
func (r *Repairer) repairNextRow(ctx context.Context) (rest time.Duration, err error) {
	next, lost := r.Unreadable.peek()
	if next.key != nil && next.err == nil && r.isOnlyReplica(next.key) {
		next.due = 0 // there is nothing to wait for
	}
	isLostRowFirst := lost.key != nil && lost.due < next.due
	if next.key == nil || (isLostRowFirst && r.Env.Now() < next.due) {
		next, err = lost, next.err
	}
	if next.key == nil {
		return job.Idle, nil
	}
	if wait := next.due - r.Env.Now(); wait > 0 {
		return wait, cmp.Or(next.err, err)
	}

	cause, err := r.rereadRow(next.key)
	if cause != nil {
		err = r.repairRow(ctx, next.key, cause)
	} else if r.Unreadable.readErrors.recordRecovery() {
		r.scrub.job.Wake()
	}
	loss := replica.NoLoss
	if cause != nil && err != nil {
		loss, _ = r.assessLoss(ctx, next.key, cause)
	}
	if loss == replica.Lost && r.isUnneeded(next.key) {
		loss, err = replica.NoLoss, r.replaceLostRow(ctx, next.key, peerRows{}, DiscardLost)
	}
	if loss == replica.ReadFailed && r.isUnneeded(next.key) {
		// Its owner may yet arrive, so the row is left to garbage collection. It needs no warning meanwhile.
		loss, err = replica.NoLoss, nil
	}
	if ctx.Err() == nil {
		r.finishAttempt(next.key, loss, err)
	}
	return 0, nil
}

// finishAttempt records the outcome of an attempt in the queue; see UnreadableQueue.finishAttempt.
func (r *Repairer) finishAttempt(key []byte, loss replica.Loss, err error) {
	if r.Unreadable.finishAttempt(key, loss, err) {
		r.StartScrub()
	}
	if loss != replica.NoLoss && r.observer != nil {
		r.observer.ReportLostRow(key)
	}
}

// locateRow returns the table, the address and the replica sets of the row at a local key.
func (r *Repairer) locateRow(key []byte) (s replica.Schema, at replica.Address, view migration.View, err error) {
	switch s, at, err = r.Rows.Registry().ParseKey(key); {
	case err != nil:
	case s.Global():
		view, err = r.Topology.GlobalView()
	default:
		view, err = r.Topology.View(layout.PrefixOf(at.PK))
	}
	return s, at, view, err
}

// repairRow reads the row at a local key from a read quorum of the other replicas, and replaces the
// unreadable copy with their join. Fewer replicas suffice if one of them provably has the content that was lost.
//
// If the row is a dependent that no other replica has, then the rows that need it either reached too few replicas
// or have been superseded there. They are replaced in the same way, because they would otherwise be served
// without their dependent. cause is the result of rereadRow.
func (r *Repairer) repairRow(ctx context.Context, key []byte, cause error) error {
	s, at, view, err := r.locateRow(key)
	if err != nil {
		return err
	}

	_, name, _ := s.Describe()
	theirs, noQuorum := r.readReplacement(ctx, s, view, key, cause)

	// If no peer has returned the row, the repair removes it. Only a quorum proves that it is absent. The rows
	// that need it are fetched now, because the transaction cannot wait for the network.
	var broken []rowWithLostDependent
	if theirs.joined == nil {
		if err = noQuorum; err == nil {
			broken, err = r.findRowsWithLostDependent(ctx, s, view, at)
		}
		if err != nil {
			return fmt.Errorf("repair a row of table %s: %w", name, err)
		}
	}

	// The row may have been removed or repaired while the peers were read. Replacing it then could undo a
	// newer write, so it is replaced only if it is still unreadable.
	return r.Rows.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(at.PK)
		stored := tx.Records().Get(key)
		if stored == nil {
			return nil
		}
		if _, err := s.Unseal(stored); !codec.IsUnreadable(err) {
			return nil
		}
		if codec.IsReadErrorPlaceholder(stored) && !errors.Is(cause, codec.ErrReadFailed) {
			return errChangedDuringRepair
		}

		// Without a quorum, the join may lack an acknowledged write. It is safe only if a copy provably equals
		// the lost row, or if the row never changes. The proof is the Merkle tree, which still has the hash
		// from before the damage.
		lost := theirs.findLostRow(r.Rows.MerkleView(tx.Records()).RecordedRange(key))
		if noQuorum != nil && lost == nil && !s.IsImmutable(theirs.joined) {
			return fmt.Errorf("repair a row of table %s: %w", name, noQuorum)
		}

		// This replica may have been the only one to learn an acknowledged conditional write, and it dropped the
		// proposal when it did. With the older row, it would help a quorum to rule that write out.
		awaitsRecovery := func(b rowWithLostDependent) bool { return b.theirs.awaitsRecovery }
		mayLackDecidedWrite := theirs.awaitsRecovery && lost == nil
		if mayLackDecidedWrite || slices.ContainsFunc(broken, awaitsRecovery) {
			return fmt.Errorf("repair a row of table %s: %w", name, errWritePending)
		}

		// The row and those that need it change in one transaction, so no read or crash finds them without it.
		r.Env.Count("table_repaired_rows_total", 1)
		if err := theirs.replaceLocalRow(tx, s, key, stored, lost); err != nil {
			return err
		}
		return replaceLocalRows(tx, broken)
	})
}

// errWritePending means that a row can be repaired only after the other replicas have recovered a conditional write.
var errWritePending = errors.New("a conditional write of the row is pending on another replica")

// rowWithLostDependent is a local row that depends on a dependent that no replica has.
type rowWithLostDependent struct {
	replica.Schema
	key    []byte
	stored []byte // local record
	theirs peerRows
}

// errChangedDuringRepair means that the local row changed while its replacement was being read from other
// replicas.
var errChangedDuringRepair = errors.New("row changed during repair")

// findRowsWithLostDependent finds the local rows that need a lost dependent, and reads them from the other replicas.
func (r *Repairer) findRowsWithLostDependent(ctx context.Context, s replica.Schema, view migration.View,
	dependent replica.Address) (broken []rowWithLostDependent, err error) {
	err = r.Rows.ViewLocal(dependent.PK, func(rows *replica.Reader) error {
		keys, err := s.DependentOf(rows, dependent)
		for _, key := range keys {
			broken = append(broken, rowWithLostDependent{stored: bytes.Clone(rows.Records().Get(key)), key: key})
		}
		return err
	})
	for i := 0; i < len(broken) && err == nil; i++ {
		b := &broken[i]
		if b.Schema, _, err = r.Rows.Registry().ParseKey(b.key); err == nil {
			b.theirs, err = r.readRowFromPeers(ctx, b.Schema, view, b.key)
		}
	}
	return broken, err
}

// replaceLocalRows replaces each local row with the join of the other replicas' rows.
func replaceLocalRows(tx *replica.Tx, broken []rowWithLostDependent) error {
	for _, b := range broken {
		if !bytes.Equal(tx.Records().Get(b.key), b.stored) {
			return errChangedDuringRepair
		}
	}
	for _, b := range broken {
		// The hooks of one replacement may have changed the next row.
		if stored := bytes.Clone(tx.Records().Get(b.key)); stored != nil {
			if err := b.theirs.replaceLocalRow(tx, b.Schema, b.key, stored, nil); err != nil {
				return err
			}
		}
	}
	return nil
}
