package table

import (
	"context"
	"errors"
	"time"

	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// tombstoneBudgetRate and tombstoneBudgetPeriod bound the tombstones that a coordinator writes without
	// checking that there is a row to delete. The rate is in bytes per second, and adds up to 2 MB in the period.
	tombstoneBudgetRate   = 24
	tombstoneBudgetPeriod = 24 * time.Hour
	// absenceChecksMax is the number of rows that one request looks up concurrently.
	absenceChecksMax = 128
	// lastReplyTimeout is how long a request waits for replies beyond a read quorum; see Deletion.AllReplicas.
	lastReplyTimeout = 2 * time.Second
)

// Deletion describes a tombstone that a coordinator is about to write.
type Deletion struct {
	// Row reads the row to delete, and no other.
	Row replica.RowQuery
	// Bytes is the approximate size of the tombstone.
	Bytes int64
	// AllReplicas requires every replica to lack the row, and not only a read quorum. It is for deletions that must
	// also override an unacknowledged write.
	AllReplicas bool
}

// FindNeedlessDeletions reports which deletions the caller should acknowledge without writing a tombstone. Within
// this node's budget there are none. Beyond it, a deletion is needless if a read quorum has no row at all. An
// existing tombstone is written again, which takes no space, because it may be on too few replicas.
//
// Errors: *quorum.Error.
// Cost: none within the budget. Otherwise a read from the nearest replica for each deletion, and a quorum read if
// that finds no row.
// Source: DESIGN.md, "Deletions of missing rows".
func (t *Tables) FindNeedlessDeletions(ctx context.Context, deletions []Deletion) (needless []bool, err error) {
	needless, bytes := make([]bool, len(deletions)), int64(0)
	for _, d := range deletions {
		bytes += d.Bytes
	}
	if _, ok := t.tombstoneBudget.Reserve("", int(bytes), 0); ok {
		return needless, nil
	}

	for from, to := range t.Store.Pacer().Batches(len(deletions)) {
		if err := t.findAbsentRows(ctx, deletions[from:to], needless[from:to]); err != nil {
			return needless, err
		}
	}
	return needless, nil
}

// findAbsentRows stores the result of isRowAbsent for each deletion in absent.
func (t *Tables) findAbsentRows(ctx context.Context, deletions []Deletion, absent []bool) error {
	ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	lastReplies, cancel := t.env.WithTimeout(ctx, lastReplyTimeout)
	defer cancel()
	return rt.Each(ctx, t.env, "look up deleted row", absenceChecksMax, len(deletions),
		func(ctx context.Context, i int) (err error) {
			absent[i], err = t.isRowAbsent(ctx, lastReplies, deletions[i])
			return err
		})
}

// isRowAbsent reports whether enough replicas lack the row of a deletion. lastReplies bounds the wait for replies
// beyond a read quorum.
func (t *Tables) isRowAbsent(ctx, lastReplies context.Context, d Deletion) (bool, error) {
	const subject = "key to delete"

	// One replica can prove that the row exists, which saves ordinary deletions a round trip between zones.
	if f, err := t.FetchRow(ctx, d.Row, subject, ReadOptions{Consistency: Eventual}); err == nil {
		found := len(f.rows) > 0
		f.Close()
		if found {
			return false, nil
		}
	}

	f, err := t.FetchRow(ctx, d.Row, subject, ReadOptions{Consistency: ReadAfterWrite})
	if errors.Is(err, replica.ErrLost) {
		return false, nil // the tombstone replaces the row
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	for d.AllReplicas && len(f.rows) == 0 && len(f.replies) < len(f.view.Targets()) {
		if !f.AwaitReply(lastReplies) {
			return false, nil
		}
	}
	return len(f.rows) == 0, nil
}
