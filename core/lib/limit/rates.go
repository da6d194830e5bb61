package limit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/timing"
	"granary/core/rt"
)

const (
	// burstDuration sets the burst size: a client may use this much time's worth of requests and bytes at
	// once.
	burstDuration = 5 * time.Second
	// byteBacklogMax is the longest that a client's reserved bytes may have to wait for its byte rate before
	// its new requests are rejected.
	byteBacklogMax = 10 * time.Second
	// requestDelayMax is the longest that a request waits for its client's request rate. Clients disconnect after 15
	// seconds of silence or more.
	requestDelayMax = 5 * time.Second
	// delayedRequestsMax limits the requests that wait on a node, each of which holds a connection. One client can
	// have about half of them.
	delayedRequestsMax = 1024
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
	delayed         *Semaphore // counts the requests that wait for the request rate
}

// NewClientRateLimiter returns per-client limits of the given requests and bytes per second; 0 means unlimited.
func NewClientRateLimiter(env rt.Env, requests, bytes int64) *ClientRateLimiter {
	r := &ClientRateLimiter{env: env}
	if requests > 0 {
		r.requests = NewLimiter(env, requests, burstDuration)
		r.delayed = NewSemaphore(env, delayedRequestsMax)
	}
	if bytes > 0 {
		r.bytes = NewLimiter(env, bytes, burstDuration)
	}
	return r
}

// admittedKey is the context key that marks a request as counted against its address. Its value is the
// time.Duration for which the request was delayed.
type admittedKey struct{}

// AdmitByAddress counts a request against the limits of its client's address, and delays it as Admit does. Requests
// with the returned context are not counted again, so that a request can have subrequests.
//
// Errors: as Admit.
func (r *ClientRateLimiter) AdmitByAddress(ctx context.Context) (context.Context, error) {
	if r == nil || (r.requests == nil && r.bytes == nil) || ctx.Value(admittedKey{}) != nil {
		return ctx, nil
	}
	delay, err := r.admit(ctx, ClientFrom(ctx).Address, requestDelayMax)
	if err != nil {
		return ctx, err
	}
	return context.WithValue(ctx, admittedKey{}, delay), nil
}

// AdmitByCredential adds a credential to the client in ctx, and counts the request against that credential's
// limits. Together with the delay of AdmitByAddress, the request waits no longer than in Admit.
//
// Errors: as Admit.
func (r *ClientRateLimiter) AdmitByCredential(ctx context.Context, credential string) (context.Context, error) {
	c := ClientFrom(ctx)
	c.Credential = credential
	ctx = WithClient(ctx, c)
	delayed, _ := ctx.Value(admittedKey{}).(time.Duration)
	_, err := r.admit(ctx, credential, requestDelayMax-delayed)
	return ctx, err
}

// Admit counts a request against the limits of name, which is an address or a credential. It delays a request above
// the request rate for up to five seconds, because many clients give up after a few rejections.
//
// Errors: *RateError if the request would have to wait longer, or too many are waiting; the error of ctx.
func (r *ClientRateLimiter) Admit(ctx context.Context, name string) error {
	_, err := r.admit(ctx, name, requestDelayMax)
	return err
}

// admit implements Admit, and returns the time for which it has delayed the request.
func (r *ClientRateLimiter) admit(ctx context.Context, name string, delayMax time.Duration) (time.Duration, error) {
	if r == nil || name == "" {
		return 0, nil
	}
	if backlog, ok := r.bytes.Reserve(name, 0, byteBacklogMax); !ok {
		return 0, r.reject("bytes", backlog-byteBacklogMax)
	}
	delay, ok := r.requests.Reserve(name, 1, 0)
	if ok {
		return 0, nil
	}

	// The place in the queue comes first, so that a rejected request does not count against the rate.
	client := ClientFrom(ctx)
	if !r.delayed.TryAcquireShare(client, 1) {
		return 0, r.reject("requests", delay)
	}
	defer r.delayed.Release(client, 1)
	delay, ok = r.requests.Reserve(name, 1, delayMax)
	if !ok {
		return 0, r.reject("requests", delay-delayMax)
	}

	defer timing.From(ctx).Begin(timing.RateLimit).End()
	return delay, r.env.Sleep(ctx, delay)
}

func (r *ClientRateLimiter) reject(resource string, wait time.Duration) error {
	r.env.Count("requests_throttled_total", 1, "resource", resource)
	return &RateError{resource, wait}
}
