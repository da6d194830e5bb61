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

// rowBatch holds a row's dependents, followed by the row itself. If Next is nonzero, the batch holds only dependents,
// and the transfer continues with the dependent at index Next.
type rowBatch struct {
	PK   []byte        `cbor:"1,keyasint"`
	Rows []replica.Row `cbor:"2,keyasint,omitempty"`
	Next int           `cbor:"3,keyasint,omitempty"`
	// Syncing is set if the sender is not in sync for the partition, and so may still have deleted rows.
	Syncing bool `cbor:"4,keyasint,omitempty"`
	// Skipped is set if the row exists, but it or one of its dependents is unreadable or unsupported.
	Skipped bool `cbor:"5,keyasint,omitempty"`
	// Standing is that of the row, if its table has standings.
	Standing replica.Standing `cbor:"6,keyasint,omitempty"`
}

// pullRequest requests rows and their dependents by local key. Skip is the number of leading dependents of the first
// row that the caller has received. They are omitted, except for the first; see readRowWithDependents.
type pullRequest struct {
	Keys [][]byte `cbor:"1,keyasint"`
	Skip int      `cbor:"2,keyasint,omitempty"`
	// Source is the migration state that the responder must be in. The zero value accepts any state.
	Source migration.SourceRequirement `cbor:"3,keyasint,omitzero"`
}

// pullResponse holds one batch per requested key, in request order. It has as many batches as fit into a
// message, and at least one if any key was requested.
type pullResponse struct {
	Batches []rowBatch `cbor:"1,keyasint,omitempty"`
}

// methodPull fetches rows and their dependents from another replica during anti-entropy.
var methodPull = rpc.NewMethod[pullRequest, pullResponse]("table.pull", rpc.Bulk)

// handlePull returns the requested rows with their dependents.
func (r *Repairer) handlePull(_ context.Context, from rt.NodeID, req *pullRequest) (*pullResponse, error) {
	// Two old images can confirm each other, and are then in sync until they meet a node with a newer one. That node
	// must not take the rows whose tombstones it has purged before it has exposed the rollback.
	unconfirmed := r.IsConfirmedBy != nil && !r.IsConfirmedBy(from)
	resp, err := r.readRowsForPull(req.Keys, req.Skip, req.Source)
	if err == nil && unconfirmed && req.Source == (migration.SourceRequirement{}) {
		for i := range resp.Batches {
			resp.Batches[i].Syncing = true
		}
	}
	return resp, err
}

// readRowsForPull reads as many of the requested rows and their dependents as fit into one message, resuming after
// skip dependents of the first row. In the same transaction it checks that this node is in the state that source
// requires. A missing row yields an empty batch.
func (r *Repairer) readRowsForPull(keys [][]byte, skip int, source migration.SourceRequirement) (*pullResponse, error) {
	out := &pullResponse{}
	size := 0
	deadline := r.Env.Now() + answerTimeMax
	err := r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitSyncSource(r.Env, snap, source); err != nil {
			return err
		}
		for _, key := range keys {
			if size >= r.limits.answerBytes {
				return nil
			}
			b, n, err := r.readRowWithDependents(snap, key, skip, r.limits.answerBytes-size)
			if !errors.Is(err, replica.ErrUnknownTable) && r.Rows.ReportRowError(err) {
				b = rowBatch{Skipped: true}
			} else if err != nil {
				return err
			}

			b.Syncing = source == migration.SourceRequirement{} && !r.inSync(snap, rowkey.Prefix(key))
			if b.Next != 0 && len(out.Batches) > 0 {
				return nil // a split batch must be the first of its message
			}

			out.Batches = append(out.Batches, b)
			size = size + n
			skip = 0
			if b.Next != 0 || r.Env.Now() >= deadline {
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

// inSync reports whether this node serves reads for a hash prefix in at least one live layout.
func (r *Repairer) inSync(snap kv.Reader, p layout.Prefix) bool {
	view, err := r.Topology.View(p)
	return err == nil && slices.ContainsFunc(view.Live, func(set layout.QuorumSet) bool {
		plan := view.Plan()
		plan.Anchor, plan.Emergency = set.Version, false
		return slices.Contains(set.Nodes, r.Env.Self()) && migration.AdmitRead(r.Env, snap, plan) == nil
	})
}

// readRowWithDependents reads a row and its dependents, from the index skip on. Dependents that exceed the byte budget
// are left for the next batch.
//
// The row may have been replaced since the earlier batches, whose dependents then belong to its predecessor. The first
// dependent is the only one that need not be on a quorum yet, so every batch includes it, outside the budget.
func (r *Repairer) readRowWithDependents(snap kv.Reader, key []byte,
	skip, budget int) (b rowBatch, size int, err error) {
	s, at, err := r.Rows.Registry().ParseKey(key)
	if err == nil && s.Derived() {
		err = fmt.Errorf("row %x is derived and cannot be pulled on its own: %w", key, replica.ErrMalformedRow)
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
		return b, 0, replica.WrapUnreadable(key, err)
	}

	i := 0
	take := func(row replica.Row) {
		i++
		wasSent := i <= skip
		if (wasSent && i > 1) || b.Next != 0 {
			return
		}
		if !wasSent {
			n := len(row.Value) + len(row.Sort)
			if size > 0 && size+n > budget {
				b.Next = i - 1
				return
			}
			size += n
		}
		b.Rows = append(b.Rows, replica.Row{
			Table: row.Table,
			Sort:  bytes.Clone(row.Sort),
			Value: bytes.Clone(row.Value),
		})
	}

	// The dependents precede the row, so that the receiver never stores a row whose content is still to come.
	if _, err := s.Dependents(replica.NewReader(snap, b.PK), at, value, take); err != nil {
		return b, 0, err
	}
	if s.HasStandings() {
		b.Standing = s.StandingOf(stored, migration.Plan{})
	}
	id, _, _ := s.Describe()
	skip = min(skip, i) // the row itself is never omitted
	take(replica.Row{Table: id, Sort: at.Sort, Value: value})
	return b, size, nil
}

// errGCDuringPull means that this replica took a step of a GC round while a pull was in flight, so the pull must
// be repeated.
var errGCDuringPull = errors.New("garbage collection advanced during the pull")

// mergePulledRows merges each pulled batch atomically, without validation. The replica votes on each row as if
// it came from its coordinator. A batch is skipped if there is no free space for it or its timestamps are
// beyond the horizon; the other batches, such as deletions, are still merged. gcSteps is the value of
// Store.GCStepCount before the pull. purged lists the purge marks that caused old tombstones to be skipped.
// A batch that involves an unreadable or unsupported row is marked as Skipped, which is not an error.
//
// Errors: replica.ErrFull or hlc.ErrAhead if a batch was skipped. After any other error, including
// errGCDuringPull, only some of the batches may have been merged.
func (r *Repairer) mergePulledRows(ctx context.Context, in *pullResponse,
	originOf func(*replica.Tx) (replica.Origin, error), gcSteps uint64) (purged []purgeMark, err error) {
	var skipped error
	admit := func(kv.Reader) error {
		// The peer may have read these rows before the sync step of a GC round, and their tombstones may since have
		// been purged. The pull's timeout does not rule that out, because it can exceed the purge delay.
		if r.Rows.GCStepCount() != gcSteps {
			return errGCDuringPull
		}
		return nil
	}

	err = r.Rows.UpdateInSlices(ctx, len(in.Batches), admit,
		func(rows func(pk []byte) *replica.Tx, i int) error {
			b := in.Batches[i]
			tx := rows(b.PK)
			from, err := originOf(tx)
			if err != nil {
				return err
			}
			if b.Syncing {
				// The peer may be a rolled-back store with rows that were deleted long ago, so only new rows
				// count.
				from = replica.Unsynced
				if !r.inSync(tx.Records(), layout.PrefixOf(b.PK)) {
					r.Rows.AssumeClosed(tx)
				}
			}

			if len(b.Rows) > 0 {
				tx.AdoptStanding(b.Rows[len(b.Rows)-1], b.Standing)
			}
			purge, err := tx.MergeFrom(from, b.Rows)
			switch {
			case errors.Is(err, replica.ErrFull), errors.Is(err, hlc.ErrAhead):
				skipped = err
			case r.Rows.ReportRowError(err):
				in.Batches[i].Skipped, in.Batches[i].Next = true, 0 // the row must not follow without these dependents
			case err != nil:
				return err
			case purge > 0:
				purged = append(purged, purgeMark{layout.PrefixOf(b.PK), purge})
			}
			return nil
		})
	return slices.Compact(purged), cmp.Or(err, skipped)
}

// countProgress returns the number of rows that arrived completely, and the number of dependents received so far
// of the next row.
func (r *pullResponse) countProgress(skip int) (whole, next int, err error) {
	for _, one := range r.Batches {
		if one.Next == 0 {
			whole++
			continue
		}
		next = one.Next
		if next <= skip {
			return 0, 0, fmt.Errorf("part %d after part %d: %w", next, skip, replica.ErrMalformedRow)
		}
	}
	return whole, next, nil
}

func (r *pullResponse) size() (n int) {
	for _, one := range r.Batches {
		for _, row := range one.Rows {
			n += len(row.Sort) + len(row.Value) + 16
		}
	}
	return n
}
