package limit

import (
	"context"
	"errors"
	"slices"

	"granary/core/lib/timing"
	"granary/core/rt"
)

// ErrOverloaded means that a node has reached its limit of requests or memory. It is the same error as
// rpc.ErrOverloaded, for packages that do not use the network.
var ErrOverloaded = errors.New("peer overloaded")

// Semaphore is a counting semaphore that divides its units fairly among clients. Use Acquire if clients can
// wait for each other, and TryAcquireShare if they cannot. The node's own work, which has no client, is
// served in FIFO order.
type Semaphore struct {
	env      rt.Env
	lock     rt.Locker
	size     int64
	free     int64
	reserved int64              // see WithReserve
	held     map[string]int64   // units held per name; no zero entries
	waiting  []*semaphoreWaiter // in arrival order
}

type semaphoreWaiter struct {
	rt.Waiter
	client  Client
	granted bool
}

// NewSemaphore returns a semaphore with a capacity of n units, all free.
func NewSemaphore(env rt.Env, n int64) *Semaphore {
	return &Semaphore{env: env, lock: env.NewLock(), size: n, free: n, held: map[string]int64{}}
}

// WithReserve makes Acquire reserve the last n free units for clients that hold none, and returns s. Use it
// for units that a client can hold indefinitely. It must be called before s is used.
func (s *Semaphore) WithReserve(n int64) *Semaphore {
	s.reserved = n
	return s
}

// canGrant reports whether Acquire may give c a unit immediately.
func (s *Semaphore) canGrant(c Client) bool {
	return s.free > s.reserved || (s.free > 0 && s.heldBy(c) == 0)
}

// Acquire takes one unit, blocking until it is granted. A free unit is granted to the waiting client that
// holds the fewest units, with ties broken by arrival order (max-min fairness). If ctx is done first, Acquire
// returns its error and takes no unit.
//
// Cost: a release is linear in the number of waiting tasks.
func (s *Semaphore) Acquire(ctx context.Context, c Client) error {
	s.lock.Lock()
	if s.canGrant(c) { // implies that no waiter is eligible for the unit
		s.acquireLocked(c, 1)
		s.lock.Unlock()
		return nil
	}

	w := &semaphoreWaiter{Waiter: s.env.NewWaiter(), client: c}
	s.waiting = append(s.waiting, w)
	s.lock.Unlock()
	wait := timing.From(ctx).Begin(timing.Queue)
	err := w.Park(ctx)
	wait.End()
	if err == nil {
		return nil
	}

	s.lock.Lock()
	defer s.lock.Unlock()
	if w.granted {
		s.releaseLocked(c, 1)
	} else {
		i := slices.Index(s.waiting, w)
		s.waiting = slices.Delete(s.waiting, i, i+1)
	}
	return err
}

// TryAcquire takes one unit if any is free, and reports whether it did.
func (s *Semaphore) TryAcquire(c Client) bool {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.free == 0 {
		return false
	}
	s.acquireLocked(c, 1)
	return true
}

// TryAcquireShare takes n units if the client currently holds no more than would remain free, and reports
// whether it did. A single client thus gets at most half of the capacity and two clients a third each, which
// always leaves units for a new client.
//
// Source: Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches", 1998.
func (s *Semaphore) TryAcquireShare(c Client, n int64) bool {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.free < n || s.heldBy(c) > s.free-n {
		return false
	}
	s.acquireLocked(c, n)
	return true
}

// HoldsMoreThanWaiter reports whether c holds more units than some waiting client.
func (s *Semaphore) HoldsMoreThanWaiter(c Client) bool {
	s.lock.Lock()
	defer s.lock.Unlock()
	own := s.heldBy(c)
	return slices.ContainsFunc(s.waiting, func(w *semaphoreWaiter) bool { return s.heldBy(w.client) < own })
}

// Release returns n units held by c.
func (s *Semaphore) Release(c Client, n int64) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.releaseLocked(c, n)
}

// UnitsHeldBy returns the number of units held by c.
func (s *Semaphore) UnitsHeldBy(c Client) int64 {
	s.lock.Lock()
	defer s.lock.Unlock()
	return s.heldBy(c)
}

// UnitsInUse returns the number of units held by all clients.
func (s *Semaphore) UnitsInUse() int64 {
	s.lock.Lock()
	defer s.lock.Unlock()
	return s.size - s.free
}

// Full reports whether no unit is free.
func (s *Semaphore) Full() bool { return s.UnitsInUse() == s.size }

// heldBy returns the units held under the client's address or under its credential, whichever is greater.
func (s *Semaphore) heldBy(c Client) int64 { return max(s.held[c.Address], s.held[c.Credential]) }

func (s *Semaphore) acquireLocked(c Client, n int64) {
	s.free -= n
	for _, name := range [...]string{c.Address, c.Credential} {
		if name != "" {
			s.held[name] += n
		}
	}
}

func (s *Semaphore) releaseLocked(c Client, n int64) {
	s.free += n
	if s.free > s.size {
		rt.Break("semaphore released above its size: %d of %d", s.free, s.size)
	}
	for _, name := range [...]string{c.Address, c.Credential} {
		if name == "" {
			continue
		}
		s.held[name] -= n
		if s.held[name] == 0 {
			delete(s.held, name)
		}
	}
	for s.free > 0 && len(s.waiting) > 0 && s.grantNext() {
	}
}

// grantNext gives a unit to the waiting client that holds the fewest. It reports false if that client is not
// eligible because of the reserve.
func (s *Semaphore) grantNext() bool {
	next, fewest := 0, s.heldBy(s.waiting[0].client)
	for i := 1; i < len(s.waiting) && fewest > 0; i++ {
		if n := s.heldBy(s.waiting[i].client); n < fewest {
			next, fewest = i, n
		}
	}
	w := s.waiting[next]
	if !s.canGrant(w.client) {
		return false
	}
	s.waiting = slices.Delete(s.waiting, next, next+1)
	s.acquireLocked(w.client, 1)
	w.granted = true
	w.Unpark()
	return true
}
