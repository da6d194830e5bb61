package pace

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

const (
	// quantumTime is the transmission time of the recommended piece of data, and quantumMin its least size.
	quantumTime = 5 * time.Millisecond
	quantumMin  = 4 << 10
	// burstTime is how much unused time a Gate saves up. It compensates for timers that fire late.
	burstTime = 8 * time.Millisecond
	// backgroundShare is the inverse of the share that background senders get while foreground senders wait.
	backgroundShare = 10
)

// Gate is a token bucket that serves its waiters in order of priority, and within a priority in order of
// arrival. It is safe for concurrent use.
type Gate struct {
	env  rt.Env
	rate atomic.Int64

	lock rt.Locker
	// freeAt is when the bytes admitted so far will have been sent at the rate.
	freeAt                 time.Duration
	foreground, background []rt.Waiter
	// owed is the number of foreground bytes that have overtaken background waiters, less backgroundShare-1
	// times the background bytes admitted in return. A background waiter goes first while it is positive.
	owed int64
}

// NewGate returns a Gate without a limit.
func NewGate(env rt.Env) *Gate { return &Gate{env: env, lock: env.NewLock()} }

// Rate returns the current rate.
func (g *Gate) Rate() int64 { return g.rate.Load() }

// SetRate changes the rate, also for the tasks that are waiting.
func (g *Gate) SetRate(rate int64) {
	rate = min(rate, rateMax)
	if rate == g.rate.Load() {
		return
	}
	now := g.env.Now()
	g.lock.Lock()
	defer g.lock.Unlock()
	old := g.rate.Swap(rate)
	if rate == 0 {
		g.freeAt = 0
	} else if debt := min(g.freeAt-now, time.Minute); debt > 0 {
		g.freeAt = now + time.Duration(debt.Microseconds()*old/rate)*time.Microsecond
	}
	g.wakeNext()
}

// Quantum returns how many bytes, up to most, a sender should pass to one Wait so that it causes no burst.
func (g *Gate) Quantum(most int) int {
	rate := g.rate.Load()
	if rate == 0 {
		return most
	}
	return int(min(max(scale(rate, quantumTime, time.Second), quantumMin), int64(most)))
}

// Waiting reports whether any task is blocked in Wait.
func (g *Gate) Waiting() bool {
	g.lock.Lock()
	defer g.lock.Unlock()
	return g.next() != nil
}

// Wait blocks until n bytes may be sent. The bytes delay the next caller rather than this one, so n may be of
// any size. If ctx is done first, Wait returns its error and admits nothing.
func (g *Gate) Wait(ctx context.Context, n int, background bool) error {
	if g.rate.Load() == 0 {
		return nil
	}
	w, queue := g.env.NewWaiter(), &g.foreground
	if background {
		queue = &g.background
	}

	g.lock.Lock()
	defer g.lock.Unlock()
	*queue = append(*queue, w)
	err := g.awaitTurn(ctx, w)
	i := slices.Index(*queue, w)
	*queue = slices.Delete(*queue, i, i+1)
	if err == nil {
		g.charge(int64(n), background)
	}
	g.wakeNext()
	return err
}

// Overdraw admits n bytes ahead of all waiters, unless the gate is already closed for more than a second. It
// reports whether it did.
func (g *Gate) Overdraw(n int) bool {
	g.lock.Lock()
	defer g.lock.Unlock()
	if g.freeAt-g.env.Now() > time.Second {
		return false
	}
	g.charge(int64(n), false)
	g.wakeNext() // the charge may have passed the turn to a background waiter
	return true
}

// awaitTurn blocks until w is the next waiter and the gate is free. It releases g.lock while it is blocked.
func (g *Gate) awaitTurn(ctx context.Context, w rt.Waiter) error {
	for {
		isNext, delay := g.next() == w, g.freeAt-g.env.Now()
		if isNext && delay <= 0 {
			return nil
		}
		if !isNext {
			delay = time.Hour
		}
		g.lock.Unlock()
		err := w.ParkFor(ctx, delay)
		g.lock.Lock()
		if err != nil && !errors.Is(err, rt.ErrTimeout) {
			return err
		}
	}
}

func (g *Gate) charge(n int64, background bool) {
	if rate := g.rate.Load(); rate > 0 {
		g.freeAt = max(g.freeAt, g.env.Now()-burstTime) + time.Duration(n*int64(time.Second)/rate)
	}
	switch {
	case background && g.owed > 0:
		g.owed -= n * (backgroundShare - 1)
	case !background && len(g.background) > 0:
		g.owed += n
	}
}

// next returns the waiter whose turn it is, or nil.
func (g *Gate) next() rt.Waiter {
	switch {
	case len(g.background) > 0 && (len(g.foreground) == 0 || g.owed > 0):
		return g.background[0]
	case len(g.foreground) > 0:
		return g.foreground[0]
	}
	return nil
}

func (g *Gate) wakeNext() {
	if w := g.next(); w != nil {
		w.Unpark()
	}
}
