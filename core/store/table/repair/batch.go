package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// batch is a row with its parts, the row last. While Next is not 0 it has only parts, and more follow.
type batch struct {
	PK   []byte        `cbor:"1,keyasint"`
	Rows []replica.Row `cbor:"2,keyasint,omitempty"`
	Next int           `cbor:"3,keyasint,omitempty"`
	// Syncing says that the sender is not in sync for the partition. It may have rows that are gone.
	Syncing bool `cbor:"4,keyasint,omitempty"`
}

// pullRequest asks for the batches of rows by their local keys. Skip is how many parts of the first row to
// leave out.
type pullRequest struct {
	Keys [][]byte `cbor:"1,keyasint"`
	Skip int      `cbor:"2,keyasint,omitempty"`
	// Source is as in compareRequest.
	Source migration.Source `cbor:"3,keyasint,omitzero"`
}

// batches are in the order of the keys. There are as many as fit into one message, and at least one if there
// is any.
type batches struct {
	Batches []batch `cbor:"1,keyasint,omitempty"`
}

// methodPull goes from a replica to another one: it returns the rows that differ (anti-entropy).
var methodPull = rpc.NewMethod[pullRequest, batches]("table.pull", rpc.Bulk)

// handlePull sends rows with their parts.
func (r *Repairer) handlePull(_ context.Context, _ rt.NodeID, req *pullRequest) (*batches, error) {
	return r.readBatches(req.Keys, req.Skip, req.Source)
}

// readBatches reads the batches of rows, as many as fit into one message. It leaves out the first skip parts
// of the first row. It fails unless this node is in the state that source asks for, in the same transaction.
// A row that is not here gives an empty batch.
func (r *Repairer) readBatches(keys [][]byte, skip int, source migration.Source) (*batches, error) {
	out, size := &batches{}, 0
	err := r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitSync(r.env, snap, source); err != nil {
			return err
		}
		for _, key := range keys {
			if size >= answerBytesMax {
				return nil
			}
			b, n, err := r.readBatch(snap, key, skip, answerBytesMax-size)
			if err != nil {
				return err
			}
			b.Syncing = source == migration.Source{} && !r.inSync(snap, rowkey.Prefix(key))
			if b.Next != 0 && len(out.Batches) > 0 {
				return nil // it begins the next message
			}
			out.Batches, size, skip = append(out.Batches, b), size+n, 0
			if b.Next != 0 {
				return nil
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// inSync reports whether this node answers reads for a hash prefix in one of the live layouts.
func (r *Repairer) inSync(snap kv.Reader, p layout.Prefix) bool {
	view, err := r.topology.View(p)
	return err == nil && slices.ContainsFunc(view.Live, func(set layout.Set) bool {
		plan := view.Plan()
		plan.Anchor = set.Version
		return slices.Contains(set.Nodes, r.env.Self()) && migration.AdmitRead(r.env, snap, plan) == nil
	})
}

// readBatch reads a row with its parts, but not the first skip parts. Parts beyond room begin the next batch.
func (r *Repairer) readBatch(snap kv.Reader, key []byte, skip, room int) (b batch, size int, err error) {
	s, at, err := r.rows.Registry().Locate(key)
	if err == nil && s.Derived() {
		err = fmt.Errorf("row %x, which others bring: %w", key, replica.ErrMalformedRow)
	}
	if err != nil {
		return b, 0, err
	}
	b.PK = bytes.Clone(at.PK)
	stored := snap.Get(key)
	if stored == nil {
		return b, 0, nil
	}
	value, err := s.Unseal(stored)
	if err != nil {
		return b, 0, replica.AtKey(key, err)
	}
	i := 0
	take := func(row replica.Row) {
		if i++; i <= skip || b.Next != 0 {
			return
		}
		if n := len(row.Value) + len(row.Sort); size == 0 || size+n <= room {
			size += n
			b.Rows = append(b.Rows, replica.Row{Table: row.Table, Sort: bytes.Clone(row.Sort),
				Value: bytes.Clone(row.Value)})
			return
		}
		b.Next = i - 1
	}
	if _, err := s.Parts(replica.NewReader(snap, b.PK), at, value, take); err != nil {
		return b, 0, err
	}
	id, _, _ := s.Describe()
	take(replica.Row{Table: id, Sort: at.Sort, Value: value})
	return b, size, nil
}

// errClosedSince means that this replica has closed a timestamp since it asked for rows. It asks again.
var errClosedSince = errors.New("a timestamp was closed since the rows were asked for")

// mergeBatches merges batches in one transaction, without refusals. Each row gets this replica's vote, as if
// it had come from its coordinator. Batches without room are left out, and those with stamps that no later
// write could exceed. The others, such as deletions, are merged. closings is what Store.Closings returned
// before the rows were read. purged has the purge marks by which old tombstones were left out.
//
// Errors: replica.ErrFull or hlc.ErrAhead if a batch was left out; after other errors nothing was merged.
// errClosedSince.
func (r *Repairer) mergeBatches(ctx context.Context, in *batches, origin replica.Origin, closings uint64) (
	purged []purgeMark, err error) {
	var left error
	err = r.rows.Change(ctx, func(rows func(pk []byte) *replica.Tx) error {
		left, purged = nil, nil
		if r.rows.Closings() != closings {
			return errClosedSince
		}
		for _, b := range in.Batches {
			from := origin
			if b.Syncing {
				from = replica.Unsynced
			}
			purge, err := rows(b.PK).Offer(from, b.Rows)
			switch {
			case errors.Is(err, replica.ErrFull), errors.Is(err, hlc.ErrAhead):
				left = err
			case err != nil:
				return err
			case purge > 0:
				purged = append(purged, purgeMark{layout.PrefixOf(b.PK), purge})
			}
		}
		return nil
	})
	return slices.Compact(purged), cmp.Or(err, left)
}

// progress returns how many rows came whole, and how many parts of the next one.
func (b *batches) progress(skip int) (whole, next int, err error) {
	for _, one := range b.Batches {
		if one.Next == 0 {
			whole++
		} else if next = one.Next; next <= skip {
			return 0, 0, fmt.Errorf("part %d after part %d: %w", next, skip, replica.ErrMalformedRow)
		}
	}
	return whole, next, nil
}

func (b *batches) size() (n int) {
	for _, one := range b.Batches {
		for _, row := range one.Rows {
			n += len(row.Sort) + len(row.Value) + 16
		}
	}
	return n
}
