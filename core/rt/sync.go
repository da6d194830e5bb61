package rt

import "context"

// Semaphore is a counting semaphore that grants requests in FIFO order. A task may block while holding units.
type Semaphore struct {
	env     Env
	lock    Locker
	free    int64
	cap     int64
	waiters waitList
}

// NewSemaphore returns a semaphore with a capacity of n units, all free.
func NewSemaphore(env Env, n int64) *Semaphore {
	return &Semaphore{env: env, lock: env.NewLock(), free: n, cap: n}
}

// Acquire takes n units, blocking until they are free. A request for more than the capacity takes the whole
// capacity. If ctx is done first, Acquire returns its error and takes no units.
func (s *Semaphore) Acquire(ctx context.Context, n int64) error {
	n = min(n, s.cap)
	s.lock.Lock()
	if s.waiters.isEmpty() && s.free >= n {
		s.free -= n
		s.lock.Unlock()
		return nil
	}
	node := s.waiters.push(s.env, n)
	s.lock.Unlock()
	return s.waiters.awaitGrant(ctx, s.lock, node, func(wasGranted bool) {
		if wasGranted {
			s.free += n
		}
		s.releaseLocked(0) // smaller requests may have been waiting only for this one
	})
}

// TryAcquire takes n units if they are free and no task is waiting, and reports whether it did.
func (s *Semaphore) TryAcquire(n int64) bool {
	n = min(n, s.cap)
	s.lock.Lock()
	defer s.lock.Unlock()
	if !s.waiters.isEmpty() || s.free < n {
		return false
	}
	s.free -= n
	return true
}

// Overdraw takes n units immediately, even if they are not free. Other tasks then also wait for these units
// to be released.
func (s *Semaphore) Overdraw(n int64) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.free -= min(n, s.cap)
}

// Release returns n units to the semaphore.
func (s *Semaphore) Release(n int64) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.releaseLocked(min(n, s.cap))
}

func (s *Semaphore) releaseLocked(n int64) {
	s.free += n
	if s.free > s.cap {
		Break("semaphore released above its capacity: %d of %d", s.free, s.cap)
	}
	for node := s.waiters.head; node != nil && s.free >= node.weight; node = s.waiters.head {
		s.free -= node.weight
		s.waiters.grantAndWake(node)
	}
}

// InUse returns the number of units currently held.
func (s *Semaphore) InUse() int64 {
	s.lock.Lock()
	defer s.lock.Unlock()
	return s.cap - s.free
}

// Mutex is a FIFO lock that, unlike a Locker, may be held while blocking.
type Mutex struct{ sem *Semaphore }

// NewMutex returns an unlocked Mutex.
func NewMutex(env Env) *Mutex { return &Mutex{sem: NewSemaphore(env, 1)} }

// Lock acquires the mutex. If ctx is done first, it returns the context's error.
func (m *Mutex) Lock(ctx context.Context) error { return m.sem.Acquire(ctx, 1) }

// Unlock releases the mutex.
func (m *Mutex) Unlock() { m.sem.Release(1) }

// Future holds a result that is set once. Any number of tasks may wait for it.
type Future[T any] struct {
	env     Env
	lock    Locker
	set     bool
	val     T
	err     error
	waiters waitList
}

// NewFuture returns an unset Future.
func NewFuture[T any](env Env) *Future[T] {
	return &Future[T]{env: env, lock: env.NewLock()}
}

// Set stores the result and reports whether this was the first call. Later results are discarded.
func (f *Future[T]) Set(val T, err error) bool {
	f.lock.Lock()
	defer f.lock.Unlock()
	if f.set {
		return false
	}
	f.set = true
	f.val = val
	f.err = err
	f.waiters.wakeAll()
	return true
}

// Get blocks until the result is set. If ctx is done first, it returns the context's error.
func (f *Future[T]) Get(ctx context.Context) (T, error) {
	f.lock.Lock()
	if f.set {
		f.lock.Unlock()
		return f.val, f.err
	}
	node := f.waiters.push(f.env, 0)
	f.lock.Unlock()
	if err := f.waiters.awaitGrant(ctx, f.lock, node, func(bool) {}); err != nil {
		var zero T
		return zero, err
	}
	return f.val, f.err
}

// Done reports whether the result is set.
func (f *Future[T]) Done() bool {
	f.lock.Lock()
	defer f.lock.Unlock()
	return f.set
}
