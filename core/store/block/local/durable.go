package local

import (
	"cmp"
	"context"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// AwaitDurable waits until IsDurable reports true, or until an attempt to store the block fails.
//
// Errors: as IsDurable; the error from storing the block; the context's error.
func (s *Store) AwaitDurable(ctx context.Context, h Hash, owner Owner, p migration.Plan) error {
	for {
		// Register before the check, so that a write which commits in between is not missed. A wake-up proves
		// nothing by itself, since the write may belong to another owner.
		arrival := s.addWaiter(h)
		held, err := s.Index.IsDurable(h, owner, p)
		if err == nil && !held {
			_, err = arrival.Get(ctx)
		}
		s.removeWaiter(h)
		if err != nil {
			return err
		}
		if held {
			return nil
		}
	}
}

// blockWaiters tracks the calls that are waiting for one block to be stored on this node.
type blockWaiters struct {
	next  *rt.Future[struct{}] // set when the next attempt to store the block ends
	users int
}

// addWaiter returns a future that is set when the next attempt to store the block ends. The caller must then
// call removeWaiter.
func (s *Store) addWaiter(h Hash) *rt.Future[struct{}] {
	s.lock.Lock()
	defer s.lock.Unlock()
	a := s.waiters[h]
	if a == nil {
		a = &blockWaiters{next: rt.NewFuture[struct{}](s.env)}
		s.waiters[h] = a
	}
	a.users++
	return a.next
}

func (s *Store) removeWaiter(h Hash) {
	s.lock.Lock()
	defer s.lock.Unlock()
	a := s.waiters[h]
	a.users--
	if a.users == 0 {
		delete(s.waiters, h)
	}
}

// notifyWaiters wakes the calls waiting for block h. err is nil if a reference to the block is now durable on
// this node, and otherwise the cause of the failure.
func (s *Store) notifyWaiters(h Hash, err error) {
	s.lock.Lock()
	a := s.waiters[h]
	var next *rt.Future[struct{}]
	if a != nil {
		next, a.next = a.next, rt.NewFuture[struct{}](s.env)
	}
	s.lock.Unlock()
	if next != nil {
		next.Set(struct{}{}, err)
	}
}

// IsDurable reports whether a copy of a block and its owner's reference are durable on this node.
//
// Errors: ErrReferenceDeleted; migration.ErrOldLayout if the plan is outdated; ErrFragment if the
// node has only a fragment.
func (ix *Index) IsDurable(h Hash, owner Owner, p migration.Plan) (held bool, err error) {
	err = ix.kv.View(func(r kv.Reader) error {
		// Behind a newer fence, the copy may have been stored under another plan, and would not complete this plan's
		// quorum.
		if _, err := migration.AdmitWrite(ix.env, r, p); err != nil {
			return err
		}

		// The file alone is not enough. Without this owner's reference, it could be removed with another owner.
		ref, ok, err := ix.rows.refs.Get(replica.NewReader(r, h[:]), owner[:])
		if err == nil && ok && !ref.isLive() {
			err = fmt.Errorf("block %v: %w", h, ErrReferenceDeleted)
		}
		record, present := readPresence(r, h)
		held = ok && present
		if held && !record.IsCopy() {
			held, err = false, cmp.Or(err, ErrFragment)
		}
		return err
	})
	return held, err
}
