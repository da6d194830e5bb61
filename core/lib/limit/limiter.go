package limit

import (
	"maps"
	"time"

	"granary/core/rt"
)

// TokenBucket is one rate limit. Its value is the monotonic time at which it is full again, so the zero value is full.
type TokenBucket time.Duration

// Take removes the tokens that the bucket regains in cost, and returns how long the caller must wait for them. A full
// bucket holds those of burst. If the wait would exceed maxWait, it takes none and ok is false.
func (b *TokenBucket) Take(now, cost, burst, maxWait time.Duration) (wait time.Duration, ok bool) {
	full := max(time.Duration(*b), now) + cost
	wait = max(0, full-now-burst)
	if wait <= maxWait {
		*b = TokenBucket(full)
	}
	return wait, wait <= maxWait
}

// Limiter is a rate limiter with a separate token bucket for each client name (an address or a credential). A
// nil Limiter imposes no limit.
type Limiter struct {
	env   rt.Env
	lock  rt.Locker
	rate  int64 // units per second
	burst time.Duration
	// fullAt maps each name to its token bucket. A sweep deletes the entries of full buckets.
	fullAt         map[string]TokenBucket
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
		fullAt:         map[string]TokenBucket{},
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
	bucket := l.fullAt[name]
	if wait, ok = bucket.Take(now, time.Duration(int64(n)*int64(time.Second)/l.rate), l.burst, maxWait); !ok {
		return wait, false
	}
	l.fullAt[name] = bucket
	if len(l.fullAt) >= l.sweepThreshold {
		maps.DeleteFunc(l.fullAt, func(_ string, b TokenBucket) bool { return b <= TokenBucket(now) })
		l.sweepThreshold = max(sweepThresholdMin, 2*len(l.fullAt))
	}
	return wait, true
}
