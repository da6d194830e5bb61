package table

import (
	"context"
	"errors"

	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Apply is like replica.Store.Apply, but returns as soon as ctx ends, even if the local commit is still in
// progress. The rows may therefore be stored despite an error.
func (t *Tables) Apply(ctx context.Context, pk []byte, rows []replica.Row) error {
	_, err := rt.Await(ctx, t.group, "apply rows", func() (struct{}, error) {
		return struct{}{}, t.Store.Apply(ctx, pk, rows)
	})
	return err
}

// errCallerReturned aborts a conditional write after WriteIf has returned to its caller.
var errCallerReturned = errors.New("the caller of the write has returned")

// withRevocableCallbacks wraps c.Check and c.Build so that they fail once revoke has been called. revoke waits for a
// call in progress. This is needed because a write can outlive its caller, while the callbacks share the
// caller's variables.
func (c ConditionalWrite) withRevocableCallbacks(env rt.Env) (_ ConditionalWrite, revoke func()) {
	mutex, revoked := rt.NewMutex(env), false
	unlessRevoked := func(f func() error) error {
		if err := mutex.Lock(rt.Forever); err != nil {
			return err
		}
		defer mutex.Unlock()
		if revoked {
			return errCallerReturned
		}
		return f()
	}

	check, makeRows := c.Check, c.Build
	c.Check = func(f *FetchResult) error { return unlessRevoked(func() error { return check(f) }) }
	c.Build = func(h replica.Head) (rows []replica.Row, err error) {
		err = unlessRevoked(func() (err error) { rows, err = makeRows(h); return err })
		return rows, err
	}
	return c, func() { _ = unlessRevoked(func() error { revoked = true; return nil }) }
}
