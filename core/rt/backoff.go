package rt

import "time"

// Backoff is an exponential backoff policy: the first delay is Min, and each further one doubles, up to Max.
// It requires 0 < Min <= Max. It holds no state and adds no randomness: callers keep either the number of
// failures or the previous delay, and apply [Jitter] if several nodes may retry together.
type Backoff struct {
	Min, Max time.Duration
}

// Next returns the delay that follows the previous one. Pass zero after the first failure.
func (b Backoff) Next(previous time.Duration) time.Duration {
	return min(max(AddDurations(previous, previous), b.Min), b.Max)
}

// Delay returns the delay before a retry, counted from zero: Delay(0) is Min.
func (b Backoff) Delay(retry int) time.Duration {
	if b.Min > b.Max>>retry {
		return b.Max
	}
	return b.Min << retry
}
