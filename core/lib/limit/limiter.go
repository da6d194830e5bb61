package limit

import (
	"maps"
	"time"

	"granary/core/rt"
)

// Limiter is a token bucket for each name. A nil Limiter limits nothing.
type Limiter struct {
	env   rt.Env
	lock  rt.Locker
	rate  int64 // units a second
	burst time.Duration
	// full is when the bucket of a name is full again, on the monotonic clock. Full ones are absent after a
	// sweep.
	full    map[string]time.Duration
	sweepAt int
}

// sweepMin is the least number of names at which a Limiter looks for full buckets.
const sweepMin = 1024

// NewLimiter returns a limiter for rate units a second. Those of a time of burst may come at once.
func NewLimiter(env rt.Env, rate int64, burst time.Duration) *Limiter {
	return &Limiter{env: env, lock: env.NewLock(), rate: rate, burst: burst, full: map[string]time.Duration{},
		sweepAt: sweepMin}
}

// Reserve takes n units, at most a few millions, and returns how long the caller must wait before it uses
// them. If that is more than most, it takes none, and ok is false.
func (l *Limiter) Reserve(name string, n int, most time.Duration) (wait time.Duration, ok bool) {
	if l == nil {
		return 0, true
	}
	now := l.env.Now()
	l.lock.Lock()
	defer l.lock.Unlock()
	full := max(l.full[name], now) + time.Duration(int64(n)*int64(time.Second)/l.rate)
	if wait = max(0, full-now-l.burst); wait > most {
		return wait, false
	}
	if l.full[name] = full; len(l.full) >= l.sweepAt {
		maps.DeleteFunc(l.full, func(_ string, full time.Duration) bool { return full <= now })
		l.sweepAt = max(sweepMin, 2*len(l.full))
	}
	return wait, true
}
