package bucket

import (
	"bytes"
	"context"
	"errors"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
)

const (
	lockPrefix = "lock/"
	// lockEvery is how often the holder of a lock renews it. lockFor is how long others wait for a renewal
	// before they take the lock over.
	lockEvery = 5 * time.Second
	lockFor   = 30 * time.Second
	// lockAsk is the time between two attempts to get a held lock.
	lockAsk = time.Second
)

var kindLock = codec.Register(0x55, 1, "lock")

// lockState is what the register of a lock holds.
type lockState struct {
	Holder []byte `cbor:"1,keyasint,omitempty"` // random, for each call of Lock; empty: the lock is free
	Beat   uint64 `cbor:"2,keyasint"`           // counts the changes
}

// errHeld means that another node holds a lock.
var errHeld = errors.New("the lock is held by another node")

// Lock waits until a lock is free in the cluster, and acquires it. A holder that does not renew it for half a
// minute loses it, so two nodes may hold it at once for a while: the lock saves work, and protects no data.
// No clocks are compared. Release may be called once, also after ctx has ended.
func (s *Store) Lock(ctx context.Context, name string) (release func(), err error) {
	id, last, since := s.env.Secret(16), []byte(nil), s.env.Now()
	for {
		var seen []byte
		stale := last != nil && s.env.Now()-since >= lockFor
		err := s.changeLock(ctx, name, func(now lockState, raw []byte) (lockState, error) {
			free := len(now.Holder) == 0 || bytes.Equal(now.Holder, id) || stale && bytes.Equal(raw, last)
			if seen = raw; !free {
				return now, errHeld
			}
			return lockState{Holder: id}, nil
		})
		if err == nil {
			return s.holdLock(name, id), nil
		}
		// After an unknown outcome the lock may be this call's already: the next attempt sees that.
		if !errors.Is(err, errHeld) && !errors.Is(err, quorum.ErrUnknown) {
			return nil, err
		}
		if !bytes.Equal(seen, last) {
			last, since = seen, s.env.Now()
		}
		if err := s.env.Sleep(ctx, lockAsk); err != nil {
			return nil, err
		}
	}
}

// holdLock renews a lock until release is called.
func (s *Store) holdLock(name string, id []byte) (release func()) {
	ctx, cancel := s.env.WithCancel(s.env.Background())
	s.group.Go("hold lock", func(node context.Context) error {
		to := lockState{Holder: id}
		for to.Holder != nil && node.Err() == nil {
			if s.env.Sleep(ctx, lockEvery) != nil {
				to = lockState{} // released
			}
			err := s.changeLock(node, name, func(now lockState, _ []byte) (lockState, error) {
				if !bytes.Equal(now.Holder, id) {
					return now, errHeld
				}
				return to, nil
			})
			if errors.Is(err, errHeld) {
				break // it was taken over
			}
		}
		return nil
	})
	return cancel
}

// changeLock changes a lock in its register.
func (s *Store) changeLock(ctx context.Context, name string,
	f func(now lockState, raw []byte) (lockState, error)) error {
	_, err := s.registers.Change(ctx, lockPrefix+name, func(raw []byte) ([]byte, error) {
		var now lockState
		var err error
		if raw != nil {
			if now, err = codec.Load[lockState](raw, kindLock); err != nil {
				return nil, err
			}
		}
		to, err := f(now, raw)
		if err != nil {
			return nil, err
		}
		to.Beat = now.Beat + 1
		return codec.Seal(kindLock, 1, to)
	})
	return err
}
