package lockstore

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/experiments/internal/baseline/replica"
	"granary/sim/testbed"
)

const (
	// lockLease is the lifetime of a lock that is not released. It is longer than any request.
	lockLease = testbed.DefaultTimeout + 2*time.Second
	// backoffMax is the maximum backoff between two attempts to acquire a lock.
	backoffMax = 100 * time.Millisecond
)

// lock is a read or write lock held at one replica.
type lock struct {
	id     uint64
	write  bool
	expiry time.Duration
}

// lockTable holds the locks of one replica, by key.
type lockTable struct {
	env  rt.Env
	held map[string][]lock
}

// acquire takes a lock unless a conflicting one is held.
func (t *lockTable) acquire(key string, id uint64, write bool) bool {
	now := t.env.Now()
	held := slices.DeleteFunc(t.held[key], func(l lock) bool { return l.expiry <= now })
	t.held[key] = held
	if slices.ContainsFunc(held, func(l lock) bool { return l.write || write }) {
		return false
	}
	t.held[key] = append(held, lock{id, write, now + lockLease})
	return true
}

// release removes the lock with the given ID, if it is held.
func (t *lockTable) release(key string, id uint64) {
	t.held[key] = slices.DeleteFunc(t.held[key], func(l lock) bool { return l.id == id })
	if len(t.held[key]) == 0 {
		delete(t.held, key)
	}
}

type lockRequest struct {
	Key   string `cbor:"1,keyasint"`
	ID    uint64 `cbor:"2,keyasint"`
	Write bool   `cbor:"3,keyasint,omitempty"`
}

type unlockRequest struct {
	Key string `cbor:"1,keyasint"`
	ID  uint64 `cbor:"2,keyasint"`
}

// lockGrant is the response to a successful lock request. It carries the replica's highest version of the
// key.
type lockGrant struct {
	Version replica.Version `cbor:"1,keyasint"`
}

type empty struct{}

var (
	methodLock   = rpc.NewMethod[lockRequest, lockGrant]("lockstore.take", rpc.Meta)
	methodUnlock = rpc.NewMethod[unlockRequest, empty]("lockstore.drop", rpc.Meta)
)

var errHeld = errors.New("the lock is held")

func (s *store) registerHandlers() {
	lock := func(_ context.Context, _ rt.NodeID, r *lockRequest) (*lockGrant, error) {
		if !s.locks.acquire(r.Key, r.ID, r.Write) {
			return nil, errHeld
		}
		row, err := s.LocalRow(r.Key)
		return &lockGrant{row.Version}, err
	}
	unlock := func(_ context.Context, _ rt.NodeID, r *unlockRequest) (*empty, error) {
		s.locks.release(r.Key, r.ID)
		return &empty{}, nil
	}
	rpc.Handle(s.Endpoint, methodLock, lock)
	rpc.Handle(s.Endpoint, methodUnlock, unlock)
}

// lockQuorum locks key at a majority of the replicas, retrying until ctx ends. It returns the highest version
// counter reported by that majority and a function that releases the lock.
func (s *store) lockQuorum(ctx context.Context, key string, write bool) (counter uint64, unlock func(), err error) {
	for {
		id := s.Env.Rand("locks").Uint64()
		unlock := func() { s.unlockAll(key, id) }
		answers, err := testbed.CallQuorum(ctx, s.Node.Node, s.Majority(), true,
			func(ctx context.Context, to rt.NodeID) (*lockGrant, error) {
				return methodLock.Call(ctx, s.Endpoint, to, &lockRequest{key, id, write})
			})
		if err == nil {
			for _, a := range answers {
				counter = max(counter, a.Version.Counter)
			}
			return counter, unlock, nil
		}
		unlock()
		if !errors.Is(err, testbed.ErrNoQuorum) {
			return 0, nil, err
		}
		backoff := time.Duration(s.Env.Rand("locks").Int64N(int64(backoffMax)))
		if err := s.Env.Sleep(ctx, backoff); err != nil {
			return 0, nil, err
		}
	}
}

// unlockAll releases a lock at every replica, in the background.
func (s *store) unlockAll(key string, id uint64) {
	for _, to := range s.Members {
		s.Go("unlock", func(ctx context.Context) error {
			ctx, cancel := s.Env.WithTimeout(ctx, lockLease)
			defer cancel()
			// A lock that cannot be released expires.
			_, _ = methodUnlock.Call(ctx, s.Endpoint, to, &unlockRequest{key, id})
			return nil
		})
	}
}
