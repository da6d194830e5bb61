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

// repairNext repairs the first row of the queue, if it is due.
func (r *Repairer) repairNext(ctx context.Context) (rest time.Duration, err error) {
	next, ok := r.unreadable.first()
	if !ok {
		return job.Idle, nil
	}
	if wait := next.due - r.env.Now(); wait > 0 {
		return wait, next.err
	}
	if next.err = r.repairRow(ctx, next.key); ctx.Err() == nil {
		r.unreadable.finish(next)
	}
	return 0, nil
}

// repairRow reads the row at a local key from a read quorum of other replicas, and stores the join here.
//
// The row may be a part that none of them has. Then the row that needs it was acknowledged by too few
// replicas, or they have a newer one. That row is repaired in the same way, since it would else spread
// without its part.
func (r *Repairer) repairRow(ctx context.Context, key []byte) error {
	s, at, err := r.rows.Registry().Locate(key)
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
	theirs, err := r.readOthers(ctx, s, view, key)
	var broken *brokenRow
	if err == nil && theirs == nil {
		broken, err = r.brokenRow(ctx, s, view, at)
	}
	if err != nil {
		_, name, _ := s.Describe()
		return fmt.Errorf("repair a row of table %s: %w", name, err)
	}
	return r.rows.Change(ctx, func(rows func([]byte) *replica.Tx) error {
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
		if err := s.Replace(tx, key, stored, theirs); err != nil {
			return err
		}
		if broken == nil {
			return nil
		}
		return broken.replace(tx)
	})
}

// brokenRow is a row with a part that no replica has.
type brokenRow struct {
	replica.Schema
	key    []byte
	stored []byte // here
	theirs []byte // nil: none of the others has it
}

// errChanged means that a row was changed while it was read elsewhere.
var errChanged = errors.New("changed while it was repaired")

// brokenRow reads, from the others, the row that needs a part. It returns nil if no row needs it.
func (r *Repairer) brokenRow(ctx context.Context, s replica.Schema, view migration.View,
	part replica.Address) (b *brokenRow, err error) {
	err = r.rows.Local(part.PK, func(rows *replica.Reader) error {
		id, sort, needed, err := s.PartOf(rows, part)
		if err != nil || !needed {
			return err
		}
		key := rows.KeyOf(id, sort)
		b = &brokenRow{stored: bytes.Clone(rows.Records().Get(key)), key: key}
		b.Schema, err = r.rows.Registry().Schema(id)
		return err
	})
	if b == nil || err != nil {
		return nil, err
	}
	b.theirs, err = r.readOthers(ctx, b.Schema, view, b.key)
	return b, err
}

// replace stores the others' join in place of the row.
func (b *brokenRow) replace(tx *replica.Tx) error {
	if !bytes.Equal(tx.Records().Get(b.key), b.stored) {
		return errChanged
	}
	return b.Schema.Replace(tx, b.key, b.stored, b.theirs)
}
