package stall

import (
	"context"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// sampleWait is how long a caller waits for a new measurement. Several such waits fit into the time for which a node
// waits for the report of a peer.
const sampleWait = 400 * time.Millisecond

// Sampler takes a measurement of a disk, such as its free space, and falls back on the previous one if the disk is slow
// to respond. It is safe for concurrent use.
type Sampler[T any] struct {
	watchdog *Watchdog
	measure  func() (T, error)
	turn     *rt.Mutex    // held during a measurement, so that a hung disk blocks only one thread
	deadline atomic.Int64 // until which callers wait for the running measurement, on the Env.Now clock; else 0
	started  atomic.Int64 // number of measurements
	latest   atomic.Pointer[sample[T]]
}

type sample[T any] struct {
	value T
	err   error
}

// NewSampler returns a sampler that runs measure as an operation of a watchdog.
func NewSampler[T any](w *Watchdog, measure func() (T, error)) *Sampler[T] {
	return &Sampler[T]{watchdog: w, measure: measure, turn: rt.NewMutex(w.env)}
}

// Get returns a new measurement or, if that takes too long, the latest one. If there is none yet, it waits.
//
// Errors: that of the measurement; ErrHung or the context's error, if there is none yet.
func (s *Sampler[T]) Get(ctx context.Context) (none T, err error) {
	env, wait := s.watchdog.env, Timeout
	if s.latest.Load() != nil {
		wait = sampleWait
	}
	if deadline := s.deadline.Load(); deadline == 0 || int64(env.Now()) < deadline {
		limited, cancel := env.WithTimeout(ctx, wait)
		s.refresh(limited, wait)
		cancel()
	}
	if latest := s.latest.Load(); latest != nil {
		return latest.value, latest.err
	}
	if err := ctx.Err(); err != nil {
		return none, err
	}
	return none, ErrHung
}

// refresh starts a measurement unless the disk is hung, and waits for it until ctx is done.
func (s *Sampler[T]) refresh(ctx context.Context, wait time.Duration) {
	before := s.started.Load()
	if s.turn.Lock(ctx) != nil {
		return
	}
	if s.started.Load() != before { // another caller's measurement is new enough
		s.turn.Unlock()
		return
	}
	env := s.watchdog.env
	op, err := s.watchdog.startOperation(func() {
		s.deadline.Store(int64(env.Now() + wait))
		s.started.Add(1)
		next := &sample[T]{}
		next.err = rt.Guard(env, "measure disk", func() (err error) { next.value, err = s.measure(); return err })
		s.latest.Store(next)
		s.deadline.Store(0)
		s.turn.Unlock()
	})
	if err != nil {
		s.turn.Unlock()
		return
	}
	_ = s.watchdog.awaitOperation(ctx, op) // Get falls back on the latest measurement
}
