package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// A panic while one request is checked or aborted ends that request, and the same pass checks the others.
func TestPanicAbortsOnlyItsRequest(t *testing.T) {
	w := newTestCluster(t, 15)
	w.run(5 * time.Second)
	answer := func(allowed bool) func(*identity.Caller, *bucket.Bucket) bool {
		return func(*identity.Caller, *bucket.Bucket) bool { return allowed }
	}
	requests := []bucket.RequestAuthorization{
		{Allowed: func(*identity.Caller, *bucket.Bucket) bool { panic(rt.InjectedPanic("check")) }},
		{Allowed: answer(false), Abort: func() { panic(rt.InjectedPanic("abort")) }},
		{Allowed: answer(false)},
		{Allowed: answer(true)},
	}
	m, errs := w.Machines[0], make([]error, len(requests))
	for i, u := range requests {
		m.Env.Go("request", func() {
			errs[i] = m.Node.Buckets().RunRevocable(m.Env.Background(), u,
				func(ctx context.Context) error { return m.Env.Sleep(ctx, time.Hour) })
		})
		w.run(time.Millisecond)
	}
	w.run(time.Second)
	_, panicked := errors.AsType[*rt.PanicError](errs[0])
	if !panicked || !errors.Is(errs[1], bucket.ErrRevoked) || !errors.Is(errs[2], bucket.ErrRevoked) || errs[3] != nil {
		t.Errorf("the requests ended with %v", errs)
	}
}
