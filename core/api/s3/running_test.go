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
	"granary/core/api/s3"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/world"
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
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	w, err := world.New(world.DefaultOptions(1, netsim.UniformTopology("flat", 3, 1, netsim.Path{}, netsim.Path{})))
	must(err)
	defer w.Close()
	must(w.FormCluster())
	env, node := w.Machines[0].Env, w.Machines[0].Node
	runOnNode := func(f func(context.Context) error) {
		env.Go("operator", func() { w.Sched.Fail(f(env.Background())) })
		must(w.Sched.Run(5 * time.Second))
	}
	runOnNode(func(ctx context.Context) error {
		_, err := node.Identities().PutKey(ctx,
			identity.Key{ID: s3.TestKeyID, Secret: s3.TestSecret, CreateBuckets: true})
		if err == nil {
			_, err = node.Buckets().Create(ctx, "bucket", s3.TestKeyID)
		}
		return err
	})

	ended := map[string]int{} // status, by operation
	h := s3.New(s3.Config{Env: env, Objects: s3.AdaptObjectStore(node.Objects()),
		Buckets: stallingBuckets{node.Buckets(), env}, Keys: node.Identities(),
		Region: s3.TestRegion, Audit: func(e audit.Entry) { ended[e.Operation] = e.Status }})
	requests := s3.RequestsOfAllOperations(t, env.Wall())
	names := slices.Sorted(maps.Keys(requests))
	for _, name := range names {
		env.Go(name, func() { h.ServeHTTP(httptest.NewRecorder(), requests[name].WithContext(env.Background())) })
	}
	must(w.Sched.Run(3 * time.Second))
	if len(ended) > 0 {
		t.Errorf("allowed requests have ended: %v", ended)
	}

	runOnNode(func(ctx context.Context) error { return node.Identities().DeleteKey(ctx, s3.TestKeyID) })
	for _, name := range names {
		// An aborted write may have taken effect, so it is not reported as denied.
		if status := ended[name]; status != http.StatusForbidden && status != http.StatusServiceUnavailable {
			t.Errorf("%s after the deletion of its key: status %d", name, status)
		}
	}
}
