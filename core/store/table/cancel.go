package table

import (
	"context"
	"errors"

	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Apply is replica.Store.Apply for coordinators: it returns when ctx ends, even if this node's disk is still
// committing the rows. They may be stored after an error.
func (t *Tables) Apply(ctx context.Context, pk []byte, rows []replica.Row) error {
	_, err := rt.Await(ctx, t.group, "apply rows", func() (struct{}, error) {
		return struct{}{}, t.Store.Apply(ctx, pk, rows)
	})
	return err
}

// errCallerGone ends a conditional write whose caller no longer waits for it.
var errCallerGone = errors.New("the caller of the write has returned")

// revocable returns c with a Judge and a Make that fail once revoke was called. revoke waits for a call in
// progress. A write may outlive its caller, but these functions share the caller's variables.
func (c Conditional) revocable(env rt.Env) (_ Conditional, revoke func()) {
	mutex, revoked := rt.NewMutex(env), false
	unlessRevoked := func(f func() error) error {
		if err := mutex.Lock(rt.Forever); err != nil {
			return err
		}
		defer mutex.Unlock()
		if revoked {
			return errCallerGone
		}
		return f()
	}
	judge, makeRows := c.Judge, c.Make
	c.Judge = func(f *Fetched) error { return unlessRevoked(func() error { return judge(f) }) }
	c.Make = func(h replica.Head) (rows []replica.Row, err error) {
		err = unlessRevoked(func() (err error) { rows, err = makeRows(h); return err })
		return rows, err
	}
	return c, func() { _ = unlessRevoked(func() error { revoked = true; return nil }) }
}
