package limit

import (
	"context"

	"granary/core/rt"
)

// KeyedMutex is one rt.Mutex for each key. It keeps only those that are in use.
type KeyedMutex[K comparable] struct {
	env   rt.Env
	lock  rt.Locker
	byKey map[K]*countedMutex
}

type countedMutex struct {
	*rt.Mutex
	tasks int // waiting for the mutex, or holding it
}

// NewKeyedMutex returns a KeyedMutex whose keys are all unlocked.
func NewKeyedMutex[K comparable](env rt.Env) *KeyedMutex[K] {
	return &KeyedMutex[K]{env: env, lock: env.NewLock(), byKey: map[K]*countedMutex{}}
}

// Lock acquires the mutex of a key. If ctx is done first, it returns the context's error.
func (k *KeyedMutex[K]) Lock(ctx context.Context, key K) (unlock func(), err error) {
	k.lock.Lock()
	m := k.byKey[key]
	if m == nil {
		m = &countedMutex{Mutex: rt.NewMutex(k.env)}
		k.byKey[key] = m
	}
	m.tasks++
	k.lock.Unlock()

	if err := m.Lock(ctx); err != nil {
		k.leave(key, m)
		return nil, err
	}
	return func() {
		m.Unlock()
		k.leave(key, m)
	}, nil
}

func (k *KeyedMutex[K]) leave(key K, m *countedMutex) {
	k.lock.Lock()
	defer k.lock.Unlock()
	m.tasks--
	if m.tasks == 0 {
		delete(k.byKey, key)
	}
}
