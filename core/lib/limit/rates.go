package limit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/rt"
)

const (
	// burstDuration sets the burst size: a client may use this much time's worth of requests and bytes at
	// once.
	burstDuration = 5 * time.Second
	// byteBacklogMax is the longest that a client's reserved bytes may have to wait for its byte rate before
	// its new requests are rejected.
	byteBacklogMax = 10 * time.Second
)

// ErrRateExceeded means that a client has exceeded a rate limit. It is wrapped in a *RateError, which gives
// the time to wait.
var ErrRateExceeded = errors.New("per-client rate limit of this node exceeded")

// RateError is the error for a request that is rejected by a per-client rate limit.
type RateError struct {
	Resource string // "requests" or "bytes"
	Wait     time.Duration
}

// Error names the exceeded limit and the time to wait.
func (e *RateError) Error() string {
	return fmt.Sprintf("%s per second: %v: try again in %v", e.Resource, ErrRateExceeded,
		e.Wait.Round(time.Millisecond))
}

// RetryAfter returns the time to wait, rounded up to whole seconds.
func (e *RateError) RetryAfter() int { return int((e.Wait + time.Second - 1) / time.Second) }

// Unwrap returns ErrRateExceeded.
func (e *RateError) Unwrap() error { return ErrRateExceeded }

// ClientRateLimiter enforces a node's per-client limits on requests and bytes per second, across all of its
// endpoints. A nil *ClientRateLimiter imposes no limit.
type ClientRateLimiter struct {
	env             rt.Env
	requests, bytes *Limiter
}

// NewClientRateLimiter returns per-client limits of the given requests and bytes per second; 0 means unlimited.
func NewClientRateLimiter(env rt.Env, requests, bytes int64) *ClientRateLimiter {
	r := &ClientRateLimiter{env: env}
	if requests > 0 {
		r.requests = NewLimiter(env, requests, burstDuration)
	}
	if bytes > 0 {
		r.bytes = NewLimiter(env, bytes, burstDuration)
	}
	return r
}

// AdmitByCredential adds a credential to the client in ctx, and counts the request against that credential's
// limits.
//
// Errors: *RateError.
func (r *ClientRateLimiter) AdmitByCredential(ctx context.Context, credential string) (context.Context, error) {
	c := ClientFrom(ctx)
	c.Credential = credential
	return WithClient(ctx, c), r.Admit(credential)
}

type admittedKey struct{}

// WithAdmitted marks ctx as belonging to a request that AdmitByAddress has already counted, so that its
// sub-requests are not counted again.
func WithAdmitted(ctx context.Context) context.Context {
	return context.WithValue(ctx, admittedKey{}, true)
}

// AdmitByAddress counts a request against the limits of its client's address, unless ctx was marked by
// WithAdmitted.
//
// Errors: *RateError.
func (r *ClientRateLimiter) AdmitByAddress(ctx context.Context) error {
	if ctx.Value(admittedKey{}) != nil {
		return nil
	}
	return r.Admit(ClientFrom(ctx).Address)
}

// Admit counts a request against the limits of name, which is an address or a credential.
//
// Errors: *RateError.
func (r *ClientRateLimiter) Admit(name string) error {
	if r == nil || name == "" {
		return nil
	}
	for _, l := range [...]struct {
		*Limiter
		what string
		n    int
		most time.Duration
	}{{r.bytes, "bytes", 0, byteBacklogMax}, {r.requests, "requests", 1, 0}} {
		if wait, ok := l.Reserve(name, l.n, l.most); !ok {
			r.env.Count("requests_throttled_total", 1, "resource", l.what)
			return &RateError{l.what, wait - l.most}
		}
	}
	return nil
}
