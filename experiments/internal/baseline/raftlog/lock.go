package raftlog

import (
	"context"
	"slices"
)

// Locker is the lock service of a member. Every [testbed.Store] created by this package implements it, and its
// methods follow the same calling rules as the store's.
type Locker interface {
	// Lock acquires the named lock and returns the ID to pass to Unlock. If another client holds the lock,
	// Lock waits in a queue, or returns 0 if wait is false.
	Lock(ctx context.Context, name string, wait bool) (id uint64, err error)
	Unlock(ctx context.Context, name string, id uint64) error
}

// lockTable is the lock state built by applying the log. A request has a single outcome, even if it appears
// in the log several times.
type lockTable struct {
	queues map[string][]uint64 // per lock: the ID of the holder, followed by the waiting requests in order
	done   map[uint64]bool     // IDs of applied requests; true if the lock was refused
}

func newLockTable() *lockTable {
	return &lockTable{queues: map[string][]uint64{}, done: map[uint64]bool{}}
}

// apply executes a committed lock command and calls respond for each request that it completes.
func (l *lockTable) apply(c command, respond func(id uint64, a *response)) {
	queue := l.queues[c.Key]
	refused, duplicate := l.done[c.ID]
	if c.Verb == unlock {
		l.done[c.ID] = false
		if i := slices.Index(queue, c.Holder); i >= 0 {
			queue = slices.Delete(queue, i, i+1)
			if l.queues[c.Key] = queue; i == 0 && len(queue) > 0 {
				respond(queue[0], &response{Holder: queue[0]})
			}
		}
		respond(c.ID, &response{})
		return
	}
	if !duplicate {
		if refused = c.Verb == tryLock && len(queue) > 0; !refused {
			queue = append(queue, c.ID)
			l.queues[c.Key] = queue
		}
		l.done[c.ID] = refused
	}
	switch {
	case refused:
		respond(c.ID, &response{})
	case slices.Index(queue, c.ID) <= 0: // the request holds the lock, or has already released it
		respond(c.ID, &response{Holder: c.ID})
	}
}

// Lock acquires the named lock by appending a lock command to the Raft log. It implements Locker.
func (s *store) Lock(ctx context.Context, name string, wait bool) (id uint64, err error) {
	c := command{Verb: tryLock, Key: name}
	if wait {
		c.Verb = lock
	}
	a, err := s.submitCommand(ctx, c)
	if err != nil {
		return 0, err
	}
	return a.Holder, nil
}

// Unlock releases the named lock by appending an unlock command to the Raft log. It implements Locker.
func (s *store) Unlock(ctx context.Context, name string, id uint64) error {
	_, err := s.submitCommand(ctx, command{Verb: unlock, Key: name, Holder: id})
	return err
}
