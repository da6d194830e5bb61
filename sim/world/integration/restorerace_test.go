package integration

import (
	"context"
	"fmt"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
)

// TestVersionDeletionRacesWithPut deletes the current version while plain writes of the key arrive and a
// replica is down. A write may overtake the restoration of the older version, but the deletion must succeed.
func TestVersionDeletionRacesWithPut(t *testing.T) {
	const rtt = 10 * time.Millisecond
	w, c := withBucket(t, zoneOptions(3, rtt))
	if err := w.SetVersioning("photos", bucket.Versioned); err != nil {
		t.Fatal(err)
	}
	w.mustRun(t, 15*time.Second)
	w.Kill(w.Machines[2])
	send := func(ctx context.Context, at int, method string, u *url.URL, want int) error {
		a := &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched}
		err := (&client{t: t, w: w, at: at, key: c.key}).ask(ctx, a, method, u, nil, nil)
		if err == nil && a.Code != want {
			err = fmt.Errorf("%s: status %d: %s", method, a.Code, a.Body)
		}
		return err
	}
	random := w.Sched.Rand("start times")
	for i := range 200 {
		path := fmt.Sprint("/photos/key-", i)
		c.do("PUT", path, nil)
		version := "versionId=" + c.do("PUT", path, nil).Header().Get("X-Amz-Version-Id")
		err := w.Do(time.Minute, func(ctx context.Context) error {
			// Two deletions compete, so that one of them is preempted.
			return rt.Each(ctx, w.Env, "client", 3, 3, func(ctx context.Context, n int) error {
				method := "DELETE"
				u := &url.URL{Path: path, RawQuery: version}
				want := 204
				within := 6 * rtt
				if n == 2 {
					method = "PUT"
					u = &url.URL{Path: path}
					want = 200
					within = 12 * rtt
				}
				if err := w.Env.Sleep(ctx, time.Duration(random.Int64N(int64(within)))); err != nil {
					return err
				}
				return send(ctx, n%2, method, u, want)
			})
		})
		if err != nil {
			t.Errorf("race %d: %v", i, err)
		}
	}
}
