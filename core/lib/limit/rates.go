package limit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/rt"
)

const (
	// burst is the time whose requests and bytes a client may use at once.
	burst = 5 * time.Second
	// behindMax is how far the bytes of a client's requests may be behind its rate before further requests
	// are refused.
	behindMax = 10 * time.Second
)

// ErrTooFast means that a client exceeds its rate. It passes with the time that a *TooFast has.
var ErrTooFast = errors.New("more than this node allows to one client")

// TooFast is the error of a request that exceeds a rate.
type TooFast struct {
	What string // "requests" or "bytes"
	Wait time.Duration
}

// Error implements error.
func (e *TooFast) Error() string {
	return fmt.Sprintf("%s a second: %v: try again in %v", e.What, ErrTooFast, e.Wait.Round(time.Millisecond))
}

// RetryAfter is the time to wait in whole seconds.
func (e *TooFast) RetryAfter() int { return int((e.Wait + time.Second - 1) / time.Second) }

// Unwrap returns the kind.
func (e *TooFast) Unwrap() error { return ErrTooFast }

// Rates limits what each client may ask of a node, at all of its endpoints together. A nil *Rates limits
// nothing.
type Rates struct {
	env             rt.Env
	requests, bytes *Limiter
}

// NewRates returns the limits of a node, in requests and bytes a second; 0: no limit.
func NewRates(env rt.Env, requests, bytes int64) *Rates {
	r := &Rates{env: env}
	if requests > 0 {
		r.requests = NewLimiter(env, requests, burst)
	}
	if bytes > 0 {
		r.bytes = NewLimiter(env, bytes, burst)
	}
	return r
}

// Identify adds a credential to the client of ctx, and counts its request by that, too.
//
// Errors: *TooFast.
func (r *Rates) Identify(ctx context.Context, credential string) (context.Context, error) {
	c := Of(ctx)
	c.Credential = credential
	return With(ctx, c), r.Admit(credential)
}

type counted struct{}

// Counted returns a context for the parts of a request that Enter has counted.
func Counted(ctx context.Context) context.Context { return context.WithValue(ctx, counted{}, true) }

// Enter counts a request by the address of its client, unless ctx is Counted.
//
// Errors: *TooFast.
func (r *Rates) Enter(ctx context.Context) error {
	if ctx.Value(counted{}) != nil {
		return nil
	}
	return r.Admit(Of(ctx).Address)
}

// Admit counts a request of the client with a name.
//
// Errors: *TooFast.
func (r *Rates) Admit(name string) error {
	if r == nil || name == "" {
		return nil
	}
	for _, l := range [...]struct {
		*Limiter
		what string
		n    int
		most time.Duration
	}{{r.bytes, "bytes", 0, behindMax}, {r.requests, "requests", 1, 0}} {
		if wait, ok := l.Reserve(name, l.n, l.most); !ok {
			r.env.Count("requests_limited_total", 1, "what", l.what)
			return &TooFast{l.what, wait - l.most}
		}
	}
	return nil
}
