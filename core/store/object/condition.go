package object

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// ErrPrecondition means that the present object does not meet the condition of a write.
var ErrPrecondition = errors.New("the precondition does not hold")

// ErrConflict means that other conditional writes of the object were faster. Certainly nothing was written.
var ErrConflict = table.ErrConflict

// Condition is what must be true of the present object for a write to happen. The zero Condition always is.
type Condition struct {
	// Absent: there is no object.
	Absent bool
	// ETag: there is an object with this ETag; "*" stands for any.
	ETag string
	// Request identifies the client's request, the same in each of its attempts; nil: unknown. A write whose
	// first attempt succeeded succeeds again, although the condition does not hold any more.
	Request []byte
	// state, if not zero: the object is as it was with this head.
	state replica.Head
}

// IsSet reports whether c restricts a write.
func (c Condition) IsSet() bool { return c.Absent || c.ETag != "" }

// Judge returns why a write must not happen while an object has an ETag, "" if there is none; nil if it may.
//
// Errors: ErrPrecondition, ErrNoSuchKey.
func (c Condition) Judge(k Key, etag string) error {
	switch {
	case c.Absent && etag == "", c.ETag != "" && etag != "" && (c.ETag == "*" || c.ETag == etag):
		return nil
	case c.ETag != "" && etag == "":
		return fmt.Errorf("object %s: %w", quote(k), ErrNoSuchKey)
	}
	return fmt.Errorf("object %s: %w", quote(k), ErrPrecondition)
}

// doneBefore is the error of a write that an earlier attempt of the same request has made.
type doneBefore struct{ version }

// Error implements error.
func (doneBefore) Error() string { return "an earlier attempt succeeded" }

// repeats reports whether a version was written by an earlier attempt of the request that writes v.
func (v version) repeats(now version) bool {
	same := len(v.Request) > 0 && string(v.Request) == string(now.Request)
	return v.ID == now.ID || same && v.State == now.State && v.ETag.String() == now.ETag.String()
}

// CheckCondition refuses a write whose condition does not hold, before its content is read. It does not
// promise that the write will happen.
//
// Errors: ErrPrecondition, ErrNoSuchKey, *quorum.Error.
// Rounds: none if the nearest replica says that the condition holds, else 1.
func (s *Store) CheckCondition(ctx context.Context, b bucket.BucketID, k Key, c Condition) error {
	if !c.IsSet() {
		return nil
	}
	var failed error
	for _, level := range []table.Consistency{table.Eventual, table.Monotonic} {
		v, f, err := s.find(table.WithConsistency(ctx, level), b, k, "", objectArgs{})
		if err != nil && !errors.Is(err, ErrNoSuchKey) {
			return err
		}
		if err == nil {
			f.Close()
		}
		if failed = c.Judge(k, v.ETag.String()); failed == nil || len(c.Request) > 0 &&
			string(c.Request) == string(v.Request) {
			return nil
		}
	}
	return failed
}

// writeIf writes a version if the condition holds for the present one. rows makes the batch of the version
// with its place in the order.
func (s *Store) writeIf(ctx context.Context, b bucket.BucketID, k Key, c Condition, v version,
	rows func(version) ([]replica.Row, error)) (version, error) {
	row, err := rowOf(b, k, "", objectArgs{Data: true})
	if err != nil {
		return v, err
	}
	v.Request = c.Request
	var made []replica.Row
	write := table.Conditional{Subject: "object " + quote(k), Row: row, ID: v.ID, Began: v.Began,
		Judge: func(f *table.Fetched) error {
			now, _, err := table.Joined(f, s.rows.objects, row.Sort)
			if err != nil {
				return err
			}
			if err = c.Judge(k, now.Winner.ETag.String()); err == nil && c.state != (replica.Head{}) &&
				c.state != now.Winner.head() {
				err = errPassed
			}
			if err != nil && v.repeats(now.Winner) {
				return doneBefore{now.Winner}
			}
			return err
		},
		Make: func(h replica.Head) (_ []replica.Row, err error) {
			made, err = rows(v.at(h))
			return made, err
		}}
	var head replica.Head
	durable := false
	if v.Kept == bucket.Unversioned {
		head, err = s.tables.WriteIf(ctx, write)
	} else {
		head, durable, err = s.tables.WriteLasting(ctx, write)
	}
	var before doneBefore
	if errors.As(err, &before) {
		s.env.Sometimes("a conditional write was repeated", true)
		if v = before.version; v.Amended != (replica.Head{}) { // its row was stored before it was changed
			return v, nil
		}
		made, err = s.rowsOf(k, v)
	} else {
		v = v.at(head)
	}
	// Only a reader that misses a version with an id looks for an open write. One that finds an older null
	// version, or the open upload, does not.
	if err != nil || v.Kept == bucket.Unversioned || durable && v.Kept == bucket.Versioned && !v.Multipart {
		return v, err
	}
	err = s.save(ctx, b, "version of object "+quote(k), made[:len(made)-1]...)
	return v, quorum.Incomplete("object "+quote(k), err)
}

// at returns the version with its place in the order.
func (v version) at(h replica.Head) version {
	v.Stamp, v.Chain, v.Amended, v.Copied = h.Stamp, h.Chain, replica.Head{}, 0
	v.Guarded, v.Bypass, v.Pending = false, false, false
	return v
}
