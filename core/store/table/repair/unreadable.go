package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/store/table/replica"
)

// repairNextRow repairs the first row in the repair queue, if it is due.
func (r *Repairer) repairNextRow(ctx context.Context) (rest time.Duration, err error) {
	next, ok := r.unreadable.peek()
	if !ok {
		return job.Idle, nil
	}
	if wait := next.due - r.env.Now(); wait > 0 {
		return wait, next.err
	}
	if next.err = r.repairRow(ctx, next.key); ctx.Err() == nil {
		r.unreadable.finishAttempt(next)
	}
	return 0, nil
}

// repairRow reads the row at a local key from a read quorum of the other replicas, and replaces the
// unreadable copy with their join.
//
// If the row is a part that no other replica has, then its owning row either reached too few replicas or has
// been superseded there. The owning row is replaced in the same way, because it would otherwise spread
// without its part.
func (r *Repairer) repairRow(ctx context.Context, key []byte) error {
	s, at, err := r.rows.Registry().ParseKey(key)
	if err != nil {
		return err
	}
	view, err := r.topology.View(layout.PrefixOf(at.PK))
	if s.Global() {
		view, err = r.topology.GlobalView()
	}
	if err != nil {
		return err
	}
	theirs, err := r.readRowFromPeers(ctx, s, view, key)
	var broken *rowWithLostPart
	if err == nil && theirs == nil {
		broken, err = r.findRowWithLostPart(ctx, s, view, at)
	}
	if err != nil {
		_, name, _ := s.Describe()
		return fmt.Errorf("repair a row of table %s: %w", name, err)
	}
	return r.rows.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(at.PK)
		stored := tx.Records().Get(key)
		if stored == nil {
			return nil
		}
		if _, err := s.Unseal(stored); err == nil {
			return nil
		}
		r.env.Count("table_repaired_rows_total", 1)
		r.env.Sometimes("unreadable row repaired", true)
		if err := s.ReplaceUnreadable(tx, key, stored, theirs); err != nil {
			return err
		}
		if broken == nil {
			return nil
		}
		return broken.replaceLocal(tx)
	})
}

// rowWithLostPart is a local row that depends on a part that no replica has.
type rowWithLostPart struct {
	replica.Schema
	key    []byte
	stored []byte // local record
	theirs []byte // join of the other replicas' rows; nil if none of them has the row
}

// errChangedDuringRepair means that the local row changed while its replacement was being read from other
// replicas.
var errChangedDuringRepair = errors.New("row changed during repair")

// findRowWithLostPart finds the local row that owns a lost part, and reads that row from the other replicas. It
// returns nil if no row needs the part.
func (r *Repairer) findRowWithLostPart(ctx context.Context, s replica.Schema, view migration.View,
	part replica.Address) (b *rowWithLostPart, err error) {
	err = r.rows.ViewLocal(part.PK, func(rows *replica.Reader) error {
		id, sort, needed, err := s.PartOf(rows, part)
		if err != nil || !needed {
			return err
		}
		key := rows.KeyOf(id, sort)
		b = &rowWithLostPart{stored: bytes.Clone(rows.Records().Get(key)), key: key}
		b.Schema, err = r.rows.Registry().Schema(id)
		return err
	})
	if b == nil || err != nil {
		return nil, err
	}
	b.theirs, err = r.readRowFromPeers(ctx, b.Schema, view, b.key)
	return b, err
}

// replaceLocal replaces the local row with the join of the other replicas' rows.
func (b *rowWithLostPart) replaceLocal(tx *replica.Tx) error {
	if !bytes.Equal(tx.Records().Get(b.key), b.stored) {
		return errChangedDuringRepair
	}
	return b.Schema.ReplaceUnreadable(tx, b.key, b.stored, b.theirs)
}
