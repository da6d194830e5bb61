package s3_test

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"granary/core/api/audit"
	"granary/core/api/s3/internal/operation"
	"granary/core/rt"
	"granary/core/store/bucket"
)

// stallingBuckets keeps every authorized request running until it is aborted.
type stallingBuckets struct {
	*bucket.Store
	env rt.Env
}

func (b stallingBuckets) RunRevocable(ctx context.Context, u bucket.RequestAuthorization,
	_ func(context.Context) error) error {
	return b.Store.RunRevocable(ctx, u, func(ctx context.Context) error { return b.env.Sleep(ctx, time.Hour) })
}

// Every operation survives the periodic revocation check while it is allowed, and is aborted by it once its key is
// deleted.
func TestEveryOperationIsRechecked(t *testing.T) {
	w := newWorld(t)
	ended := map[string]int{} // status, by operation
	w.config.Buckets = stallingBuckets{w.host.Node.Buckets(), w.env}
	w.config.Audit = func(e audit.Entry) { ended[e.Operation] = e.Status }
	w.restart()

	// These requests pass routing and authorization, but need not be valid otherwise.
	requests := map[string]*http.Request{}
	for _, op := range operation.Implemented() {
		requests[op.Name] = w.request(askFor(op))
	}
	requests["PostObject"] = w.form(formAsk{fields: []string{"key=up/key"}})
	names := slices.Sorted(maps.Keys(requests))
	for _, name := range names {
		w.env.Spawn(name, func() { w.h.ServeHTTP(httptest.NewRecorder(), requests[name]) })
	}
	w.check(w.sim.Sched.Run(3 * time.Second))
	if len(ended) > 0 {
		t.Errorf("allowed requests have ended: %v", ended)
	}

	w.deleteKey(adminKey)
	w.check(w.sim.Sched.Run(5 * time.Second))
	for _, name := range names {
		// An aborted write may have taken effect, so it is not reported as denied.
		if status := ended[name]; status != http.StatusForbidden && status != http.StatusServiceUnavailable {
			t.Errorf("%s after the deletion of its key: status %d", name, status)
		}
	}
}
