package block

import (
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// Constants for tests outside the package.
const (
	RemoveDelay = defaultRemoveDelay
	ScrubEvery  = scrubInterval
	ScrubGrace  = scrubGrace
)

// ResyncMax is the longest delay between resync attempts.
var ResyncMax = resyncBackoff.Max

// Known reports presence.
func (s *Store) Known(h Hash) (bool, error) { return s.isPresent(h) }

// Forget deletes the record of a present block, without a change to the queues.
func (s *Store) Forget(ctx context.Context, h Hash) error {
	return s.kv.Update(ctx, func(w kv.Writer) error { w.Delete(presenceKey(h)); return nil })
}

// Backlog is the counted length of the repair queue.
func (s *Store) Backlog() int64 { return s.resync.len() }

// DiskOf is the store's disk.
func (s *Store) DiskOf() Disk { return s.disk }

// ReportCorruption queues a check of a block.
func (s *Store) ReportCorruption(h Hash) { s.reportUnreadable(h, ErrCorrupt) }

// AwaitPending waits at this node for the blocks that a row refers to.
func (s *Store) AwaitPending(ctx context.Context, pending ...PendingBlock) error {
	needs, err := MarshalPending(pending)
	if err != nil {
		return err
	}
	return s.awaitPending(ctx, needs)
}

// RefRow is the row of an owner's reference here.
func (s *Store) RefRow(h Hash, o Owner) (row replica.Row, err error) {
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		v, ok, err := s.rows.refs.Get(r, o[:])
		if err == nil && !ok {
			err = errors.New("no such reference")
		}
		if err == nil {
			row, err = s.rows.refs.EncodeRow(o[:], v)
		}
		return err
	})
	return row, err
}

// Keep stores a block here, as a call of its coordinator does.
func (s *Store) Keep(ctx context.Context, h Hash, data []byte, ref replica.Row, p migration.Plan) error {
	_, err := s.storeLocal(ctx, h, append(data, 0), func() {}, ref, p)
	return err
}

// RemovalBacklog is the counted length of the delete queue.
func (s *Store) RemovalBacklog() int64 { return s.removal.len() }

// QueueRepair queues the repair of a block, whether or not it has a reference.
func (s *Store) QueueRepair(ctx context.Context, h Hash) error {
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		if tx := rows(h[:]); queueRepair(tx.Records(), h, reasonNew) {
			tx.AfterCommit(s.resync.countEnqueued)
		}
		return nil
	})
}

// ForwardMax is the bound of the forwarding backlog, in blocks.
const ForwardMax = forwardMax

// ResetZoneRotation makes the next upload choose the same zone as the first one.
func (s *Store) ResetZoneRotation() { s.uploadTurn.Store(0) }

// KeepStored stores a copy or a fragment here, as a call of its coordinator does. If stored is nil, it stores only
// the reference, as anti-entropy does.
func (s *Store) KeepStored(ctx context.Context, h Hash, stored []byte, ref Ref, p migration.Plan) error {
	row, err := s.newRefRow(ctx, ref)
	switch {
	case err != nil:
		return err
	case stored == nil:
		return s.commitReference(ctx, h, nil, row, p)
	}
	_, err = s.storeLocal(ctx, h, stored, func() {}, row, p)
	return err
}

// WithHashLock runs f while all other operations on the block wait.
func (s *Store) WithHashLock(ctx context.Context, h Hash, f func() error) error {
	return s.withHashLock(ctx, h, f)
}

// RecordAs performs the first of the two durable steps of a trim.
func (s *Store) RecordAs(ctx context.Context, h Hash, stored []byte) error {
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		_, err := s.recordPresent(rows(h[:]), h, presenceOf(stored))
		return err
	})
}
