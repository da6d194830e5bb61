package admin_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/testtier"
)

// A node that has just been cut off still holds its lease. It must not deny the existence of a provider or a delayed
// request that it has missed, because the operator would take that for the end of it.
func TestRemovalsAtNodeThatIsCutOff(t *testing.T) {
	testtier.SkipSlow(t)
	w := newClusterOfThree(t)
	buckets := w.Machines[1].Node.Buckets()
	for _, c := range []struct {
		path   string
		create func(context.Context) error
	}{
		{"/v1/providers/home", func(ctx context.Context) error {
			return buckets.Identities().PutProvider(ctx,
				identity.Provider{Name: "home", Issuer: "https://id.example", Audience: "granary"})
		}},
		{"/v1/object-lock/requests/abc", func(ctx context.Context) error {
			return buckets.PutDelayedRequest(ctx,
				bucket.DelayedRequest{ID: "abc", Expires: w.Env.Wall().Add(time.Hour).UnixMilli()})
		}},
	} {
		err := w.Net.Model().Isolate(w.Machines[0].Name)
		w.at = 1
		w.run(func(ctx context.Context) { err = errors.Join(err, c.create(ctx)) })
		w.check(err)

		w.at = 0
		for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK, http.StatusNotFound} {
			if code, body := w.do("DELETE", c.path, "", nil); code != want {
				t.Errorf("DELETE %s: %d %s, want %d", c.path, code, body, want)
			}
			w.Net.Model().ClearFaults()
			w.wait(10 * time.Second)
		}
	}
}
