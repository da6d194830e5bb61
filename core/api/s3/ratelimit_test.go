package s3_test

import (
	"net/http"
	"strconv"
	"testing"
	"time"

	"granary/core/api/s3"
	"granary/core/lib/limit"
	"granary/core/store/identity"
)

// from sets the address of a request's client.
func from(address string) func(*http.Request) {
	return func(r *http.Request) { r.RemoteAddr = address }
}

// TestRates checks that a key that exceeds its request rate is slowed down at any address, as is an address with any
// key. Another key at another address is served at once.
func TestRates(t *testing.T) {
	w := newWorld(t)
	w.put("a", "x")
	w.config.Rates = limit.NewClientRateLimiter(w.env, 1, 0)
	w.restart()
	const delayed, immediate = true, false
	expectResponse := func(key, address string, status int, wantDelay bool) {
		t.Helper()
		began := w.env.Now()
		w.must(status, ask{method: "GET", target: "/bucket/a", key: key, tamper: from(address)})
		if took := w.env.Now() - began; (took > time.Second/2) != wantDelay {
			t.Errorf("%s at %s took %v", key, address, took)
		}
	}

	// A burst of five requests passes, and the sixth has to wait.
	for range 5 {
		expectResponse(adminKey, "192.0.2.1:1", 200, immediate)
	}
	expectResponse(adminKey, "192.0.2.1:1", 200, delayed)

	// Another key is delayed only if it comes from the same address, whatever its port.
	expectResponse(guestKey, "192.0.2.3:1", 403, immediate)
	expectResponse(guestKey, "192.0.2.1:2", 403, delayed)
	expectResponse(adminKey, "192.0.2.2:1", 200, immediate) // the key's own limit has recovered meanwhile
	expectResponse(adminKey, "192.0.2.2:1", 200, delayed)
}

// TestRateLimitRejects checks that a request gets SlowDown and Retry-After if it would have to wait too long.
func TestRateLimitRejects(t *testing.T) {
	w := newWorld(t)
	w.config.Rates = limit.NewClientRateLimiter(w.env, 1, 0)
	w.restart()
	for range 10 {
		w.env.Spawn("request", func() { _ = w.config.Rates.Admit(w.env.Background(), "192.0.2.1/32") })
	}
	w.check(w.sim.Sched.Run(time.Millisecond))
	resp, body := w.must(503, ask{method: "GET", target: "/bucket/a", tamper: from("192.0.2.1:1")})
	if wait := resp.Header.Get("Retry-After"); wait != "1" || errorCode(body) != "SlowDown" {
		t.Errorf("Retry-After is %q: %s", wait, body)
	}
	if wait := resp.Header.Get("X-Amz-Retry-After"); wait != "1000" {
		t.Errorf("X-Amz-Retry-After is %q, want 1000", wait)
	}
}

// TestRevocationDuringRateDelay checks that a request does not run if its key was disabled while it waited.
func TestRevocationDuringRateDelay(t *testing.T) {
	w := newWorld(t)
	w.put("a", "x")
	w.config.Rates = limit.NewClientRateLimiter(w.env, 1, 0)
	w.restart()
	ctx := w.env.Background()
	for range 8 {
		w.env.Spawn("request", func() { _ = w.config.Rates.Admit(ctx, adminKey) })
	}
	w.env.Spawn("disable", func() {
		_ = w.env.Sleep(ctx, time.Second)
		_, err := w.host.Node.Identities().UpdateIdentity(ctx, adminKey,
			func(k *identity.Key) error { k.Disabled = true; return nil })
		w.sim.Sched.Fail(err)
	})
	w.check(w.sim.Sched.Run(time.Millisecond))
	w.refused(403, "AccessDenied", ask{method: "GET", target: "/bucket/a"})
}

// TestBucketsMax checks the limit on buckets per key, and that creating an existing bucket still reports that
// it exists.
func TestBucketsMax(t *testing.T) {
	w := newWorld(t)
	w.config.BucketsMax = 2
	w.restart()
	create := func(name string) ask { return ask{method: "PUT", target: "/" + name} }
	w.must(200, create("second"))
	w.refused(400, "TooManyBuckets", create("third"))
	w.must(204, ask{method: "DELETE", target: "/second"})
	another := limit.Client{Credential: adminKey} // a creation that is under way
	s3.BucketCreationsForTest(w.h).TryAcquire(another)
	w.refused(503, "SlowDown", create("third"))
	s3.BucketCreationsForTest(w.h).Release(another, 1)
	w.must(200, create("third"))
}

// TestResponseMemory checks that a long listing is rejected while the response memory budget is exhausted,
// but a short one is not.
func TestResponseMemory(t *testing.T) {
	w := newWorld(t)
	for i := range 500 {
		w.put(strconv.Itoa(i), "x")
	}
	for range 2 {
		others := w.config.Documents.NewResponseReservation(t.Context())
		if err := others.Reserve(192 << 20); err != nil {
			t.Fatal(err)
		}
		w.refused(503, "SlowDown", ask{method: "GET", target: "/bucket"})
		w.must(200, ask{method: "GET", target: "/bucket?max-keys=10"})
		others.Release()
		w.must(200, ask{method: "GET", target: "/bucket"})
	}
}
