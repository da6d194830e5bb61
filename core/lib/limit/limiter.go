package limit

import (
	"maps"
	"time"

	"granary/core/rt"
)

// Limiter is a rate limiter with a separate token bucket for each client name (an address or a credential). A
// nil Limiter imposes no limit.
type Limiter struct {
	env   rt.Env
	lock  rt.Locker
	rate  int64 // units per second
	burst time.Duration
	// fullAt maps each name to the monotonic time at which its token bucket is full again. A sweep deletes
	// the entries of full buckets.
	fullAt         map[string]time.Duration
	sweepThreshold int
}

// sweepThresholdMin is the number of names below which a Limiter does not sweep out full token buckets.
const sweepThresholdMin = 1024

// NewLimiter returns a limiter that allows rate units per second for each name, with bursts of up to burst's
// worth of units.
func NewLimiter(env rt.Env, rate int64, burst time.Duration) *Limiter {
	return &Limiter{
		env:            env,
		lock:           env.NewLock(),
		rate:           rate,
		burst:          burst,
		fullAt:         map[string]time.Duration{},
		sweepThreshold: sweepThresholdMin,
	}
}

// Reserve takes n units, at most a few million, and returns how long the caller must wait before using them.
// If the wait would exceed maxWait, it takes no units and ok is false.
func (l *Limiter) Reserve(name string, n int, maxWait time.Duration) (wait time.Duration, ok bool) {
	if l == nil {
		return 0, true
	}
	now := l.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	full := max(l.fullAt[name], now) + time.Duration(int64(n)*int64(time.Second)/l.rate)
	wait = max(0, full-now-l.burst)
	if wait > maxWait {
		return wait, false
	}
	l.fullAt[name] = full
	if len(l.fullAt) >= l.sweepThreshold {
		maps.DeleteFunc(l.fullAt, func(_ string, full time.Duration) bool { return full <= now })
		l.sweepThreshold = max(sweepThresholdMin, 2*len(l.fullAt))
	}
	return wait, true
}
