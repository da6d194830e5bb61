package repair

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// This file handles the unreadable rows that no replica can repair. DESIGN.md, "Rows beyond repair", has the rules.

const (
	// scanRowsMax and scanTimeMax end a page of ScanUnreadable.
	scanRowsMax = 256
	scanTimeMax = 2 * time.Second
	// scanTasks is the number of rows that ScanUnreadable examines concurrently.
	scanTasks = 64
)

// DiscardMode selects the unreadable rows that are given up.
type DiscardMode uint8

const (
	// DiscardNothing keeps all rows.
	DiscardNothing DiscardMode = iota
	// DiscardLost gives up the rows that are beyond repair.
	DiscardLost
	// DiscardDespiteReadErrors also gives up those with the verdict replica.ReadFailed, which may be intact. It needs
	// the operator's explicit confirmation.
	DiscardDespiteReadErrors
)

// Covers reports whether the mode gives up a row with the given verdict.
func (m DiscardMode) Covers(loss replica.Loss) bool {
	if loss == replica.ReadFailed {
		return m == DiscardDespiteReadErrors
	}
	return m != DiscardNothing && loss.IsBeyondRepair()
}

// CountLostRows returns the number of this node's rows that are known to be beyond repair. The node remembers only a
// few thousand of them.
func (r *Repairer) CountLostRows() int {
	return r.Unreadable.countVerdicts(replica.Loss.IsBeyondRepair)
}

// DamageObserver receives the local keys of damaged rows. Its methods must not block.
type DamageObserver interface {
	// ReportLostRow is called each time that a row is found to be beyond repair, or to await a disk.
	ReportLostRow(key []byte)
	// ReportIncompleteRow is called when the scrub finds that a row has lost a dependent, which other replicas may
	// have.
	ReportIncompleteRow(key []byte)
}

// SetDamageObserver must be called before the node starts.
func (r *Repairer) SetDamageObserver(o DamageObserver) { r.observer = o }

// HasRowsAwaitingRepair reports whether there are unreadable rows that are not known to be beyond repair.
func (r *Repairer) HasRowsAwaitingRepair() bool {
	waiting, _ := r.Unreadable.peek()
	return waiting.key != nil
}

// QueueIfUnreadable reports whether the local row at a key is unreadable, and if so ensures that it is queued.
func (r *Repairer) QueueIfUnreadable(key []byte) (unreadable bool, err error) {
	cause, err := r.rereadRow(key)
	if cause != nil {
		r.Unreadable.add(key, cause)
	}
	return cause != nil, err
}

// rereadRow returns the reason why a local row is unreadable, which matches codec.ErrCorrupt or codec.ErrReadFailed, or
// nil if the row is readable or absent. err is an error of the store. It does not queue the row.
func (r *Repairer) rereadRow(key []byte) (cause, err error) {
	err = r.store.View(func(snap kv.Reader) error {
		if stored := snap.Get(key); stored != nil {
			cause = r.scrub.checkReadable(key, stored)
		}
		return nil
	})
	return cause, err
}

// isOnlyReplica reports whether no other node stores the row at a local key.
func (r *Repairer) isOnlyReplica(key []byte) bool {
	_, _, view, err := r.locateRow(key)
	return err == nil && slices.Equal(view.Targets(), []rt.NodeID{r.Env.Self()})
}

// assessLoss asks all other replicas for an unreadable row. It returns NoLoss if repairRow would succeed with their
// answers, or if any of them is absent. Otherwise remains holds their readable copies. cause is the error of
// the local read.
func (r *Repairer) assessLoss(ctx context.Context, key []byte, cause error) (loss replica.Loss, remains peerRows) {
	s, _, view, err := r.locateRow(key)
	isAbsent := func(n rt.NodeID) bool { return n != r.Env.Self() && !r.Endpoint.Connected(n) }
	if err != nil || slices.ContainsFunc(view.Targets(), isAbsent) {
		return replica.NoLoss, peerRows{}
	}
	theirs, noQuorum := r.readReplacement(ctx, s, view, key, cause)
	if noQuorum == nil || !theirs.complete {
		return replica.NoLoss, peerRows{}
	}

	if theirs.joined != nil {
		provable := s.IsImmutable(theirs.joined)
		err = r.store.View(func(snap kv.Reader) error {
			provable = provable || theirs.findLostRow(r.Rows.MerkleView(snap).RecordedRange(key)) != nil
			return nil
		})
		if provable || err != nil {
			return replica.NoLoss, peerRows{}
		}
	}

	// A replica that is not in sync cannot be waited for, because this very row may keep it from finishing its copy.
	err = r.addUnsyncedCopies(ctx, s, view, key, &theirs)
	switch {
	case err != nil:
		return replica.NoLoss, peerRows{}
	case errors.Is(cause, codec.ErrReadFailed), theirs.hasReadError:
		return replica.ReadFailed, theirs
	case theirs.joined == nil:
		return replica.Lost, theirs
	}
	return replica.Uncertain, theirs
}

// isUnneeded reports whether the row at a local key is a derived row that no other row needs, such as the block list
// of a deleted object. Such a row would otherwise keep its damaged file in use until it is garbage collected.
func (r *Repairer) isUnneeded(key []byte) (unneeded bool) {
	s, at, err := r.Rows.Registry().ParseKey(key)
	return err == nil && s.Derived() && r.Rows.ViewLocal(at.PK, func(rows *replica.Reader) error {
		owners, err := s.DependentOf(rows, at)
		unneeded = len(owners) == 0 && err == nil
		return nil // an unreadable owner has its own place in the queue
	}) == nil && unneeded
}

// replaceLostRow replaces a row that is beyond repair with the remains on other replicas, or removes it if there
// are none. It does nothing if the row has become readable.
//
// Errors: replica.ErrUnreadable if the row is a dependent whose owner is unreadable too; errors of the store.
func (r *Repairer) replaceLostRow(ctx context.Context, key []byte, remains peerRows, mode DiscardMode) error {
	s, at, err := r.Rows.Registry().ParseKey(key)
	if err != nil {
		return err
	}
	return r.Rows.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(at.PK)
		stored := tx.Records().Get(key)
		if _, err := s.Unseal(stored); stored == nil || !codec.IsUnreadable(err) {
			return nil
		}
		if codec.IsReadErrorPlaceholder(stored) && !mode.Covers(replica.ReadFailed) {
			return errChangedDuringRepair
		}
		r.Env.Count("table_discarded_rows_total", 1)
		if remains.joined != nil {
			return remains.replaceLocalRow(tx, s, key, stored, nil)
		}

		keys, err := s.DependentOf(&tx.Reader, at)
		if err != nil {
			return err
		}
		if err := s.RemoveLost(tx, key, stored); err != nil {
			return err
		}
		return r.markIncomplete(tx, keys)
	})
}

// markIncomplete stores readable rows again, which records that one of their dependents is missing.
func (r *Repairer) markIncomplete(tx *replica.Tx, keys [][]byte) error {
	for _, key := range keys {
		stored := bytes.Clone(tx.Records().Get(key))
		s, row, err := r.Rows.Registry().Unseal(key, stored)
		if err != nil {
			return replica.WrapUnreadable(key, err)
		}
		if err := s.ReplaceUnreadable(tx, key, stored, row, nil); err != nil {
			return err
		}
	}
	return nil
}

// examineRow asks the other replicas for an unreadable row, and records a loss in the queue. It replaces or removes
// the row if mode covers the verdict. cause is the error of the local read.
func (r *Repairer) examineRow(ctx context.Context, key []byte, cause error, mode DiscardMode) (replica.Loss, error) {
	loss, remains := r.assessLoss(ctx, key, cause)
	if loss == replica.NoLoss {
		return loss, nil
	}
	if !mode.Covers(loss) {
		r.finishAttempt(key, loss, nil)

		// Another task may have removed the row meanwhile. The job is then idle, but must check this verdict again.
		r.Unreadable.job.Wake()
		return loss, nil
	}
	if err := r.replaceLostRow(ctx, key, remains, mode); err != nil {
		return loss, err
	}
	r.finishAttempt(key, replica.NoLoss, nil)
	return loss, nil
}

// isReplaceable reports whether a client may overwrite the row at a local key if it is beyond repair.
func (r *Repairer) isReplaceable(key []byte) (replaceable bool) {
	s, at, err := r.Rows.Registry().ParseKey(key)
	return err == nil && r.Rows.ViewLocal(at.PK, func(rows *replica.Reader) error {
		replaceable = s.IsReplaceable(rows, at)
		return nil
	}) == nil && replaceable
}

// DiscardIfReplaceable discards the local row at a key if it is beyond repair and its table lets clients replace it.
func (r *Repairer) DiscardIfReplaceable(ctx context.Context, key []byte) error {
	cause, err := r.rereadRow(key)
	if cause != nil && r.isReplaceable(key) {
		_, err = r.examineRow(ctx, key, cause, DiscardLost)
	}
	return err
}

// RunDespiteLoss runs the transaction of a request. If that fails on an unreadable row, it asks the other replicas at
// once whether the row is beyond repair, and if so runs the transaction again. The second run does without a lost
// dependent, or fails with replica.ErrLost.
//
// overwrites, which may be nil, reports whether the request replaces a row whatever its content. Such a row is
// discarded first, if its table allows that.
//
// Cost: one round trip for each unreadable row.
func (r *Repairer) RunDespiteLoss(ctx context.Context, overwrites func(replica.TableID, replica.Address) bool,
	run func() error) error {
	var examined map[string]bool
	for {
		err := run()

		// Each row is examined only once, which ends the loop if the transaction keeps failing on it.
		key, known := replica.UnreadableRow(err)
		if key == nil || examined[string(key)] {
			return err
		}
		s, at, parseErr := r.Rows.Registry().ParseKey(key)
		if parseErr != nil {
			return err
		}

		table, _, _ := s.Describe()
		mode := DiscardNothing
		if overwrites != nil && overwrites(table, at) && r.isReplaceable(key) {
			mode = DiscardLost
		}
		if known != replica.NoLoss && !mode.Covers(known) {
			return err
		}
		if loss, failed := r.examineRow(ctx, key, err, mode); loss == replica.NoLoss || failed != nil {
			return errors.Join(err, failed)
		}

		if examined == nil {
			examined = map[string]bool{}
		}
		examined[string(key)] = true
	}
}

// UnreadableRow is a local row that fails its checksum, or that the disk fails to read.
type UnreadableRow struct {
	Key  []byte // local key
	Loss replica.Loss

	cause error // of the local read
}

// HasReadError reports whether a disk has failed to read a copy of the row that may still be needed.
func (u UnreadableRow) HasReadError() bool {
	return u.Loss == replica.ReadFailed || errors.Is(u.cause, codec.ErrReadFailed)
}

// ScanUnreadable returns a page of this node's unreadable rows, from a local key on, or from the first row if from is
// nil. next is nil after the last page. Any other page may be empty. The rows whose verdict mode covers
// are replaced with the copy that remains, or removed, whatever they held.
//
// Errors: errors of the store and of ctx. Some rows may have been discarded, and the call can be repeated.
func (r *Repairer) ScanUnreadable(ctx context.Context, from []byte, mode DiscardMode) (rows []UnreadableRow,
	next []byte, err error) {
	next = from
	if bytes.Compare(next, []byte{rowkey.First}) < 0 {
		next = []byte{rowkey.First}
	}
	for end := r.Env.Now() + scanTimeMax; next != nil && len(rows) == 0 && r.Env.Now() < end; {
		if next, _, rows, err = r.scrub.findUnreadableRows(next); err != nil {
			return nil, nil, err
		}
		if limit := r.Env.BatchLimit("unreadable rows per page", scanRowsMax); len(rows) > limit {
			rows, next = rows[:limit], rows[limit].Key
		}
	}

	err = rt.Each(ctx, r.Env, "examine row", scanTasks, len(rows), func(ctx context.Context, i int) (err error) {
		row := &rows[i]
		r.Unreadable.Add(row.Key, row.cause)
		row.Loss, err = r.examineRow(ctx, row.Key, row.cause, mode)

		// A dependent can be removed only once the rows that may own it are readable or gone.
		for owner, _ := replica.UnreadableRow(err); owner != nil; owner, _ = replica.UnreadableRow(err) {
			if row.Loss, err = r.examineRow(ctx, owner, err, mode); !mode.Covers(row.Loss) || err != nil {
				break
			}
			row.Loss, err = r.examineRow(ctx, row.Key, row.cause, mode)
		}
		return err
	})
	return rows, next, errors.Join(err, ctx.Err())
}
