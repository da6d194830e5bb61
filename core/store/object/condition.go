package object

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Terms used in this file:
//
//   - The object row of a key holds its current version. A versioned bucket also has a version row for each
//     version. A head identifies and orders the states of a row.
//   - A conditional write is a Paxos round on the object row. It is decided, and can no longer be undone,
//     once a quorum has accepted its proposal. Replicas store its rows only after that.
//   - A plain write has no condition and bypasses Paxos. It can replace a decided proposal that no replica
//     has stored yet.
//   - The block lists of a version name the blocks that hold its content.

// ErrPrecondition means that the current object does not satisfy the condition of a write.
var ErrPrecondition = errors.New("precondition failed")

// ErrConflict means that a conditional write lost to concurrent conditional writes of the same object. The
// write definitely did not take effect and may be retried.
var ErrConflict = table.ErrConflict

// Condition is a precondition on the current object for a write or deletion, as in If-Match and
// If-None-Match. The zero value means that the write has no condition; see IsSet.
type Condition struct {
	// Absent requires that the object does not exist.
	Absent bool
	// ETag, if not empty, requires an existing object with this ETag; "*" matches any ETag.
	ETag string
	// RequestID identifies the client's request across retries, or is nil if unknown. If an earlier attempt
	// succeeded, the retry also succeeds, even though the condition no longer holds.
	RequestID []byte
	// expectedHead, if not zero, requires that the object row still has this head.
	expectedHead replica.Head
}

// IsSet reports whether c restricts a write.
func (c Condition) IsSet() bool { return c.Absent || c.ETag != "" }

// Check evaluates the condition against the ETag of the current object, where "" means that no object exists.
// It returns nil if the write may proceed. The condition must be set.
//
// Errors: ErrPrecondition, ErrNoSuchKey.
func (c Condition) Check(k Key, etag string) error {
	switch {
	case c.Absent && etag == "", c.ETag != "" && etag != "" && (c.ETag == "*" || c.ETag == etag):
		return nil
	case c.ETag != "" && etag == "":
		return fmt.Errorf("object %s: %w", model.QuoteKey(k), ErrNoSuchKey)
	}
	return fmt.Errorf("object %s: %w", model.QuoteKey(k), ErrPrecondition)
}

// alreadyAppliedError aborts a conditional write that an earlier attempt of the same request has already
// applied. It carries the version written by that attempt.
type alreadyAppliedError struct{ model.Version }

// Error implements error.
func (alreadyAppliedError) Error() string { return "an earlier attempt succeeded" }

// CheckCondition rejects a write whose condition does not hold before the request body is read. Success does
// not guarantee that the write will succeed.
//
// Errors: ErrPrecondition, ErrNoSuchKey, *quorum.Error.
// Cost: no quorum read if the condition holds at the nearest replica, otherwise 1 round trip.
func (s *Store) CheckCondition(ctx context.Context, b bucket.BucketID, k Key, c Condition) error {
	if !c.IsSet() {
		return nil
	}
	var failed error
	for _, level := range []table.Consistency{table.Eventual, table.Monotonic} {
		v, f, err := s.atLevel(level).readExistingVersion(ctx, b, k, "", model.FetchObjectArgs{})
		if err != nil && !errors.Is(err, ErrNoSuchKey) {
			return err
		}
		if err == nil {
			f.Close()
		}
		failed = c.Check(k, v.ETag.String())
		isOwnEarlierWrite := len(c.RequestID) > 0 && string(c.RequestID) == string(v.RequestID)
		if failed == nil || isOwnEarlierWrite {
			return nil
		}
	}
	return failed
}

// writeIf writes version v if the current object satisfies c, and returns the version as it was written. rows
// builds the batch, with the object row last, once the version has been assigned its head. lists, if not nil,
// names the block lists that a replica must have in addition to that batch.
func (s *Store) writeIf(ctx context.Context, b bucket.BucketID, k Key, c Condition, v model.Version,
	lists *table.StoredDependents, rows func(model.Version) ([]replica.Row, error)) (model.Version, error) {
	row, err := model.RowQuery(b, k, "", model.FetchObjectArgs{WithContent: true})
	if err != nil {
		return v, err
	}

	// Replicas validate the probe before there is a proposal, and never store it. They refuse it if the
	// bucket is being deleted or has another versioning state. Without it, one outdated replica could accept
	// the proposal, which another node might complete after the bucket has changed.
	probe, err := s.rows.Objects.EncodeRow(row.Sort,
		model.ObjectRow{Winner: model.Version{Versioning: v.Versioning, Original: v.Original}})
	if err != nil {
		return v, err
	}

	// The request ID is stored with the version, so that a retry can recognize it. Check and Build may run
	// several times, if other writes compete for the row.
	v.RequestID = c.RequestID
	var batch []replica.Row
	write := table.ConditionalWrite{
		Subject:    "object " + model.QuoteKey(k),
		Row:        row,
		ID:         v.ID,
		Began:      v.Began,
		Dependents: lists,
		Probe:      []replica.Row{probe},
		Check: func(f *table.FetchResult) error {
			now, _, err := table.DecodeRow(f, s.rows.Objects, row.Sort)
			if err != nil {
				return err
			}
			err = c.Check(k, now.Winner.ETag.String())
			hasOtherHead := c.expectedHead != (replica.Head{}) && c.expectedHead != now.Winner.Head()
			if err == nil && hasOtherHead {
				err = model.ErrStateChanged
			}

			// A client that lost the response must not be told that its own write violates the condition.
			if err != nil && v.IsRetryOf(now.Winner) {
				return alreadyAppliedError{now.Winner}
			}
			return err
		},
		Build: func(h replica.Head) (_ []replica.Row, err error) {
			batch, err = rows(v.WithHead(h))
			return batch, err
		},
	}

	// Without versioning, a write that is replaced at once need not leave a trace. A version, however, must
	// remain in its key's history, so we need to know whether a write quorum has stored its rows.
	var head replica.Head
	stored := true
	if v.Versioning == bucket.Unversioned {
		head, err = s.tables.WriteIf(ctx, write)
	} else {
		if s.alterVersionWrite != nil {
			s.alterVersionWrite(&write)
		}
		head, stored, err = s.tables.WriteVersionIf(ctx, write)
	}

	// The steps below follow a decision, so they are not throttled, and their failure leaves the outcome unknown.
	ctx = table.WithoutThrottle(ctx)
	if applied, ok := errors.AsType[alreadyAppliedError](err); ok {
		// The earlier attempt may have crashed right after its decision. This one acknowledges the write, so
		// it must first bring the version row and the block lists to a write quorum.
		s.env.Sometimes("a conditional write was repeated", true)
		err = s.storeRepeatedVersion(ctx, b, k, applied.Version)
		if err == nil {
			err = s.confirmBlockLists(ctx, b, k, applied.Version)
		}
		return applied.Version, failureAfterDecision(write.Subject, err)
	}

	v = v.WithHead(head)
	if err != nil {
		return v, err
	}
	if stored {
		if v.Versioning != bucket.Unversioned { // a monotonic read needs no write-back of any other decided write
			s.tables.MarkRows(write.Row.PK, batch)
		}
		return v, nil
	}

	// A plain write may have erased the proposal. The object row is then obsolete, but the other rows must be
	// stored before the client learns the version's ID.
	err = s.storeReplacedVersion(ctx, b, k, v, batch[:len(batch)-1], lists)
	return v, failureAfterDecision(write.Subject, err)
}

// failureAfterDecision reports an unknown outcome for a decided write whose next step has failed with err, or returns
// nil if err is nil. Only the text of err is kept, because callers take a refusal or a conflict anywhere in the error
// chain as proof that the write had no effect.
func failureAfterDecision(subject string, err error) error {
	if err == nil {
		return nil
	}
	return quorum.WrapPartialFailure(subject, errors.New(err.Error()))
}

// storeRepeatedVersion writes the row of a version that a retry has found in the object row to a write quorum. The
// earlier attempt may have stopped after its decision, and this one is about to acknowledge the version.
func (s *Store) storeRepeatedVersion(ctx context.Context, b bucket.BucketID, k Key, v model.Version) error {
	// An amended version has its row already.
	if v.Versioning == bucket.Unversioned || v.Amended != (replica.Head{}) {
		return nil
	}
	rows, err := s.rows.BuildRows(k, v)
	if err != nil {
		return err
	}
	return s.saveRows(ctx, b, "version of object "+model.QuoteKey(k), rows[:len(rows)-1]...)
}

// storeReplacedVersion completes a decided write of version v that a newer write may have replaced before the replicas
// merged it. rows are the rows of the write, without the object row.
//
// The newer version may even have been deleted meanwhile, by a request that did not find v and restored an older one.
// Source: DESIGN.md, "Versions".
func (s *Store) storeReplacedVersion(ctx context.Context, b bucket.BucketID, k Key, v model.Version,
	rows []replica.Row, lists *table.StoredDependents) error {
	s.env.Sometimes("a decided version was replaced before it was stored", true)
	s = s.atLevel(table.ReadAfterWrite)

	// The version row comes first, so that any later search for the key's newest version finds it.
	_, err := s.writeOne(ctx, table.Write{
		Subject:    "version of object " + model.QuoteKey(k),
		PK:         model.PartitionKeyOf(b),
		Items:      []table.WriteItem{{With: rows}},
		Dependents: lists,
	})
	if err != nil {
		return err
	}
	return s.revealVersion(ctx, b, k, v)
}

// revealVersion corrects an object row that hides version v, which a write quorum has stored.
func (s *Store) revealVersion(ctx context.Context, b bucket.BucketID, k Key, v model.Version) error {
	s = s.atLevel(table.ReadAfterWrite)
	for {
		// A deletion that is decided from now on finds v. An earlier one could still make an older version
		// current after the check below, so it is finished first.
		if err := s.FinishVersionChanges(ctx, b, k); err != nil {
			return err
		}

		// Usually the newer write is still current. The object row is wrong only if a deletion has set it to
		// a version older than v, or to none.
		current, err := s.readCurrentVersion(ctx, b, k)
		if err != nil {
			return err
		}
		if !current.HidesNewerVersion(v) {
			return nil
		}

		// A client may have deleted v too, so it is not simply copied.
		newest, err := s.newestVersion(ctx, b, k, model.NullSortKey(k))
		if err != nil {
			return err
		}
		if !current.HidesNewerVersion(newest.Version) {
			return nil
		}

		// This write requires that the row still holds current. Whether it wins or loses, the next iteration
		// checks the result, because newest may have been deleted meanwhile.
		err = s.replaceObjectRow(ctx, b, k, current, newest)
		if err != nil && !errors.Is(err, model.ErrStateChanged) {
			return err
		}
	}
}

// FinishConditionalWrites completes or rules out each conditional write of a bucket's objects that replicas validated
// before the barrier.
//
// Errors: *quorum.Error.
// Cost: 2 round trips if no such write is pending.
// Source: ../table/internal/conditional/DESIGN.md, "Validity".
func FinishConditionalWrites(ctx context.Context, tables *table.Tables, rows *model.Tables, b bucket.BucketID,
	after *table.Barrier) error {
	// Between two replies to one listing, another recovery can leave its promise on the first replica and
	// clear the second.
	if err := recoverListedWrites(ctx, tables, rows, b, after); err != nil {
		return err
	}
	return recoverListedWrites(ctx, tables, rows, b, after)
}

// recoverListedWrites lists a bucket, which recovers the pending writes of all its objects, however short the page is.
func recoverListedWrites(ctx context.Context, tables *table.Tables, rows *model.Tables, b bucket.BucketID,
	after *table.Barrier) error {
	q := table.ListRequest{Subject: "objects", PK: model.PartitionKeyOf(b), Max: 1, RoundsMax: 1, After: after}
	_, err := table.ListRows(ctx, tables, rows.Objects, q, table.ReadOptions{})
	return err
}
