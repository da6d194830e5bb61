package s3_test

import (
	"net/http"
	"strconv"
	"testing"

	"granary/core/lib/limit"
)

// from sets the address of a request's client.
func from(address string) func(*http.Request) {
	return func(r *http.Request) { r.RemoteAddr = address }
}

// TestRates checks that a key that exceeds its request rate gets Retry-After from any address, as does an
// address with any key. Another key at another address is served.
func TestRates(t *testing.T) {
	w := newWorld(t)
	w.put("a", "x")
	w.config.Rates = limit.NewClientRateLimiter(w.env, 1, 0)
	w.restart()
	get := ask{method: "GET", target: "/bucket/a", tamper: from("192.0.2.1:1")}
	for range 5 {
		w.must(200, get)
	}
	resp, _ := w.must(503, get)
	if wait := resp.Header.Get("Retry-After"); wait != "1" {
		t.Errorf("Retry-After is %q", wait)
	}
	get.tamper = from("192.0.2.2:1")
	w.refused(503, "SlowDown", get)
	get.key, get.tamper = guestKey, from("192.0.2.1:2")
	w.refused(503, "SlowDown", get)
	get.tamper = from("192.0.2.3:1")
	w.refused(403, "AccessDenied", get)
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
	w.h.BucketCreations().TryAcquire(another)
	w.refused(503, "SlowDown", create("third"))
	w.h.BucketCreations().Release(another, 1)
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
