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

// ErrPrecondition means that the current object does not satisfy the condition of a write.
var ErrPrecondition = errors.New("precondition failed")

// ErrConflict means that a conditional write lost to concurrent conditional writes of the same object. The
// write definitely did not take effect and may be retried.
var ErrConflict = table.ErrConflict

// Condition is a precondition on the current object for a write or deletion, as in If-Match and
// If-None-Match. The zero Condition always holds.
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
// It returns nil if the write may proceed.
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
		if failed = c.Check(k, v.ETag.String()); failed == nil || len(c.RequestID) > 0 &&
			string(c.RequestID) == string(v.RequestID) {
			return nil
		}
	}
	return failed
}

// writeIf writes version v if the current object satisfies c. rows builds the row batch once the version has
// been assigned its head.
func (s *Store) writeIf(ctx context.Context, b bucket.BucketID, k Key, c Condition, v model.Version,
	rows func(model.Version) ([]replica.Row, error)) (model.Version, error) {
	row, err := model.RowQuery(b, k, "", model.FetchObjectArgs{WithContent: true})
	if err != nil {
		return v, err
	}
	v.RequestID = c.RequestID
	var batch []replica.Row
	write := table.ConditionalWrite{Subject: "object " + model.QuoteKey(k), Row: row, ID: v.ID, Began: v.Began,
		Check: func(f *table.FetchResult) error {
			now, _, err := table.DecodeRow(f, s.rows.Objects, row.Sort)
			if err != nil {
				return err
			}
			if err = c.Check(k, now.Winner.ETag.String()); err == nil && c.expectedHead != (replica.Head{}) &&
				c.expectedHead != now.Winner.Head() {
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
		}}

	// A later plain write replaces the object row, but not a version row, so that proposal must be lasting.
	var head replica.Head
	durable := false
	if v.Versioning == bucket.Unversioned {
		head, err = s.tables.WriteIf(ctx, write)
	} else {
		head, durable, err = s.tables.WriteLasting(ctx, write)
	}

	// The earlier attempt may have stopped between its decision and the write below, so a retry repeats that
	// write.
	if applied, ok := errors.AsType[alreadyAppliedError](err); ok {
		s.env.Sometimes("a conditional write was repeated", true)
		// the version has been amended, so its row is already stored
		if v = applied.Version; v.Amended != (replica.Head{}) {
			return v, nil
		}
		batch, err = s.rows.BuildRows(k, v)
	} else {
		v = v.WithHead(head)
	}

	// A reader looks for an in-flight write only when a version with an ID is missing. A reader that finds an
	// older null version or a still open upload does not, so those rows must reach a quorum before we return.
	if err != nil || v.Versioning == bucket.Unversioned || durable && v.Versioning == bucket.Versioned && !v.Multipart {
		return v, err
	}
	ctx = table.WithoutThrottle(ctx)
	err = s.saveRows(ctx, b, "version of object "+model.QuoteKey(k), batch[:len(batch)-1]...)
	return v, quorum.WrapPartialFailure("object "+model.QuoteKey(k), err)
}
