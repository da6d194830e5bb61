package lockstore

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/experiments/baseline/replica"
	"granary/experiments/baseline/site"
)

const (
	// lease is how long a lock lasts if it is not released: longer than any request.
	lease = site.Deadline + 2*time.Second
	// restMax bounds the wait before the next attempt at a lock.
	restMax = 100 * time.Millisecond
)

// lock is a lock at one replica.
type lock struct {
	id    uint64
	write bool
	until time.Duration
}

// table holds the locks of one replica, by key.
type table struct {
	env  rt.Env
	held map[string][]lock
}

// acquire takes a lock unless a conflicting one is held.
func (t *table) acquire(key string, id uint64, write bool) bool {
	now := t.env.Now()
	held := slices.DeleteFunc(t.held[key], func(l lock) bool { return l.until <= now })
	t.held[key] = held
	if slices.ContainsFunc(held, func(l lock) bool { return l.write || write }) {
		return false
	}
	t.held[key] = append(held, lock{id, write, now + lease})
	return true
}

// release gives a lock back, if it is held.
func (t *table) release(key string, id uint64) {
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

// granted is the answer to a lock request that succeeded: the highest version of the key at the replica.
type granted struct {
	Version replica.Version `cbor:"1,keyasint"`
}

type nothing struct{}

var (
	methodLock   = rpc.NewMethod[lockRequest, granted]("lockstore.take", rpc.Meta)
	methodUnlock = rpc.NewMethod[unlockRequest, nothing]("lockstore.drop", rpc.Meta)
)

var errHeld = errors.New("the lock is held")

func (s *store) handle() {
	lock := func(_ context.Context, _ rt.NodeID, r *lockRequest) (*granted, error) {
		if !s.locks.acquire(r.Key, r.ID, r.Write) {
			return nil, errHeld
		}
		return &granted{s.Held(r.Key).Version}, nil
	}
	unlock := func(_ context.Context, _ rt.NodeID, r *unlockRequest) (*nothing, error) {
		s.locks.release(r.Key, r.ID)
		return &nothing{}, nil
	}
	rpc.Handle(s.Endpoint, methodLock, lock)
	rpc.Handle(s.Endpoint, methodUnlock, unlock)
}

// lock takes the lock of a key at a majority, and tries again until the context ends. It returns the highest
// counter of the key at a majority, and a function that releases the lock.
func (s *store) lock(ctx context.Context, key string, write bool) (counter uint64, unlock func(), err error) {
	for {
		id := s.Env.Rand("locks").Uint64()
		unlock := func() { s.unlock(key, id) }
		answers, err := replica.Ask(ctx, s.Node.Node, s.Majority(), true,
			func(ctx context.Context, to rt.NodeID) (*granted, error) {
				return methodLock.Call(ctx, s.Endpoint, to, &lockRequest{key, id, write})
			})
		if err == nil {
			for _, a := range answers {
				counter = max(counter, a.Value.Version.Counter)
			}
			return counter, unlock, nil
		}
		unlock()
		if !errors.Is(err, replica.ErrQuorum) {
			return 0, nil, err
		}
		rest := time.Duration(s.Env.Rand("locks").Int64N(int64(restMax)))
		if err := s.Env.Sleep(ctx, rest); err != nil {
			return 0, nil, err
		}
	}
}

// unlock releases a lock at every replica, in the background.
func (s *store) unlock(key string, id uint64) {
	for _, to := range s.Members {
		s.Go("unlock", func(ctx context.Context) error {
			ctx, cancel := s.Env.WithTimeout(ctx, lease)
			defer cancel()
			// A lock that cannot be released expires.
			_, _ = methodUnlock.Call(ctx, s.Endpoint, to, &unlockRequest{key, id})
			return nil
		})
	}
}
