package limit

import (
	"context"
	"slices"

	"granary/core/rt"
)

// Semaphore is a counting semaphore that is shared among clients: by Acquire if they can wait for each other,
// by TryShare if not. It serves the work of the node itself, which has no client, in order.
type Semaphore struct {
	env     rt.Env
	lock    rt.Locker
	size    int64
	free    int64
	spare   int64            // see Sparing
	held    map[string]int64 // units by name; names without any are absent
	waiting []*waiter        // in the order of arrival
}

type waiter struct {
	rt.Waiter
	client  Client
	granted bool
}

// NewSemaphore returns a semaphore with n units free.
func NewSemaphore(env rt.Env, n int64) *Semaphore {
	return &Semaphore{env: env, lock: env.NewLock(), size: n, free: n, held: map[string]int64{}}
}

// Sparing makes Acquire keep the last n units for clients that hold none, and returns s. That is for units
// which a client can hold as long as it likes. Call it before s is used.
func (s *Semaphore) Sparing(n int64) *Semaphore {
	s.spare = n
	return s
}

// offers reports whether Acquire may give a unit to a client now.
func (s *Semaphore) offers(c Client) bool { return s.free > s.spare || s.free > 0 && s.holds(c) == 0 }

// Acquire takes a unit, and waits for it. A free unit goes to the client that holds the fewest, and among
// equals to the one that came first (max-min fairness). If ctx ends first, Acquire returns ctx's error and
// takes nothing.
//
// Cost of a release: linear in the number of waiting tasks.
func (s *Semaphore) Acquire(ctx context.Context, c Client) error {
	s.lock.Lock()
	if s.offers(c) { // then nobody waits who could take it
		s.take(c, 1)
		s.lock.Unlock()
		return nil
	}
	w := &waiter{Waiter: s.env.NewWaiter(), client: c}
	s.waiting = append(s.waiting, w)
	s.lock.Unlock()
	err := w.Park(ctx)
	if err == nil {
		return nil
	}
	s.lock.Lock()
	defer s.lock.Unlock()
	if w.granted {
		s.release(c, 1)
	} else {
		i := slices.Index(s.waiting, w)
		s.waiting = slices.Delete(s.waiting, i, i+1)
	}
	return err
}

// TryAcquire takes a unit if one is free.
func (s *Semaphore) TryAcquire(c Client) bool {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.free == 0 {
		return false
	}
	s.take(c, 1)
	return true
}

// TryShare takes n units if the client holds no more than would stay free. So one client gets half of all at
// most, two get a third each, and there is always something left for another one.
//
// Source: Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches", 1998.
func (s *Semaphore) TryShare(c Client, n int64) bool {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.free < n || s.holds(c) > s.free-n {
		return false
	}
	s.take(c, n)
	return true
}

// Exceeds reports whether a client waits that holds fewer units than c.
func (s *Semaphore) Exceeds(c Client) bool {
	s.lock.Lock()
	defer s.lock.Unlock()
	own := s.holds(c)
	return slices.ContainsFunc(s.waiting, func(w *waiter) bool { return s.holds(w.client) < own })
}

// Release returns n units that c took.
func (s *Semaphore) Release(c Client, n int64) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.release(c, n)
}

// Held returns how many units a client holds.
func (s *Semaphore) Held(c Client) int64 {
	s.lock.Lock()
	defer s.lock.Unlock()
	return s.holds(c)
}

// InUse is the number of units taken.
func (s *Semaphore) InUse() int64 {
	s.lock.Lock()
	defer s.lock.Unlock()
	return s.size - s.free
}

// Full reports whether no unit is free.
func (s *Semaphore) Full() bool { return s.InUse() == s.size }

// holds returns how many units the client holds, by that of its names which holds more.
func (s *Semaphore) holds(c Client) int64 { return max(s.held[c.Address], s.held[c.Credential]) }

func (s *Semaphore) take(c Client, n int64) {
	s.free -= n
	for _, name := range [...]string{c.Address, c.Credential} {
		if name != "" {
			s.held[name] += n
		}
	}
}

func (s *Semaphore) release(c Client, n int64) {
	if s.free += n; s.free > s.size {
		rt.Break("semaphore released above its size: %d of %d", s.free, s.size)
	}
	for _, name := range [...]string{c.Address, c.Credential} {
		if name == "" {
			continue
		}
		if s.held[name] -= n; s.held[name] == 0 {
			delete(s.held, name)
		}
	}
	for s.free > 0 && len(s.waiting) > 0 && s.grant() {
	}
}

// grant gives a unit to the waiting client that holds the fewest, and reports whether that may have one.
func (s *Semaphore) grant() bool {
	next, fewest := 0, s.holds(s.waiting[0].client)
	for i := 1; i < len(s.waiting) && fewest > 0; i++ {
		if n := s.holds(s.waiting[i].client); n < fewest {
			next, fewest = i, n
		}
	}
	w := s.waiting[next]
	if !s.offers(w.client) {
		return false
	}
	s.waiting = slices.Delete(s.waiting, next, next+1)
	s.take(w.client, 1)
	w.granted = true
	w.Unpark()
	return true
}
