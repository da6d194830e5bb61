package integration

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/s3/policy"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/sched"
	"granary/sim/world"
)

const headerOffline = "X-Granary-Offline"

var offlinePhoto = bytes.Repeat([]byte("0123456789"), 10_000) // too large to be stored inline

// newOfflineWorld returns a cluster whose bucket photos allows offline reads and holds the object cat on every
// node. The client talks to the first machine.
func newOfflineWorld(t *testing.T, seed uint64, o bucket.OfflineReads, mutants ...string) (*testWorld, *client) {
	t.Helper()
	w, c := newBucket(t, seed, mutants...)
	c.expect(200, "PUT", "/photos/cat", offlinePhoto)
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetOfflineReads(ctx, b, o)
	}))
	w.mustRun(t, 70*time.Second) // the age of the lease has been stored
	return w, c
}

// cutOff isolates the first machine and waits until it has given up on its lease.
func cutOff(w *testWorld, c *client) {
	c.t.Helper()
	c.ok(w.Net.Model().Isolate(w.Machines[0].Name))
	w.mustRun(c.t, 20*time.Second)
}

func TestOfflineReads(t *testing.T) {
	w, c := newOfflineWorld(t, 1, bucket.OfflineReads{MaxAge: time.Hour})
	c.expect(200, "PUT", "/films", nil)
	c.expect(200, "PUT", "/films/a", []byte("a"))
	if got := c.do("GET", "/photos/cat", nil).Header().Get(headerOffline); got != "" {
		t.Errorf("a connected node marked its response as offline: %q", got)
	}
	cutOff(w, c)
	c.from(1).expect(200, "PUT", "/photos/dog", []byte("woof"))
	stranger := &client{t: t, w: w, key: identity.Key{ID: "GKunknown", Secret: "secret"}}
	preflight := []string{"Origin", "https://example.org", "Access-Control-Request-Method", "GET"}
	forger := &client{t: t, w: w, key: identity.Key{ID: c.key.ID, Secret: "wrong"}}
	for _, r := range []struct {
		c              *client
		method, target string
		header         []string
		status         int
		marked         bool
	}{
		{c: c, method: "GET", target: "/photos/cat", status: 200, marked: true},
		{c: c, method: "GET", target: "/photos/cat", header: []string{"Range", "bytes=5-9"}, status: 206, marked: true},
		{c: c, method: "HEAD", target: "/photos/cat", status: 200, marked: true},
		{
			c:      c,
			method: "OPTIONS",
			target: "/photos/cat",
			header: preflight,
			status: 403,
			marked: true, // the bucket has no CORS rules
		},
		{c: c, method: "HEAD", target: "/photos", status: 200, marked: true},
		{c: c, method: "GET", target: "/photos/dog", status: 404, marked: true},
		{
			c:      c,
			method: "GET",
			target: "/photos/cat",
			header: []string{"X-Granary-Consistency", "read-after-write"},
			status: 503,
			marked: true,
		},
		{c: c, method: "GET", target: "/photos?list-type=2", status: 503, marked: true},
		{c: c, method: "GET", target: "/photos?policy", status: 503, marked: true},
		{c: c, method: "PUT", target: "/photos/bird", status: 503},
		{c: c, method: "DELETE", target: "/photos/cat", status: 503},
		{c: c, method: "GET", target: "/films/a", status: 503},
		{c: c, method: "GET", target: "/", status: 503},
		{c: stranger, method: "GET", target: "/photos/cat", status: 503, marked: true},
		{c: forger, method: "GET", target: "/photos/cat", status: 403, marked: true},
	} {
		a := r.c.do(r.method, r.target, nil, r.header...)
		if marked := a.Header().Get(headerOffline) != ""; a.Code != r.status || marked != r.marked {
			t.Errorf("%s %s %v by %s: status %d, marked %v; want %d, %v: %.300s", r.method, r.target, r.header,
				r.c.key, a.Code, marked, r.status, r.marked, a.Body)
		}
		if r.marked && a.took > 10*time.Millisecond {
			t.Errorf("%s %s waited %v for other nodes", r.method, r.target, a.took)
		}
	}
	c.ok(w.Net.Model().EndIsolation(w.Machines[0].Name))
	w.mustRun(t, 40*time.Second)
	if a := c.do("GET", "/photos/dog", nil); a.Code != 200 || a.Header().Get(headerOffline) != "" {
		t.Errorf("after reconnecting: status %d, headers %v", a.Code, a.Header())
	}
}

func TestOfflineListingWebsiteAndMissingBlock(t *testing.T) {
	w, c := newOfflineWorld(t, 2, bucket.OfflineReads{MaxAge: time.Hour, Listings: true})
	c.expect(200, "PUT", "/photos/index.html", []byte("hello"))
	c.expect(200, "PUT", "/photos/index.html.gz", []byte("compressed"))
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		p, err := policy.Parse("photos", `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*",`+
			`"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}]}`)
		if err == nil {
			err = s.SetPolicy(ctx, b, p)
		}
		if err == nil {
			err = s.SetWebsite(ctx, b, &website.Config{Index: "index.html"})
		}
		return err
	}))
	cutOff(w, c)
	m := w.Machines[0]
	w.Crash(m)
	w.LoseBlocks(m)
	w.BootIfDown(m)
	w.mustRun(t, 10*time.Second)

	for _, target := range []string{"/photos?list-type=2", "/photos", "/photos?versions"} {
		if a := c.do("GET", target, nil); a.Code != 200 || !strings.Contains(a.Body.String(), "<Key>cat</Key>") {
			t.Errorf("GET %s: status %d: %s", target, a.Code, a.Body)
		}
	}
	c.expect(503, "GET", "/photos/cat", nil)
	page := httptest.NewRecorder()
	c.ok(w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
			r := &http.Request{Method: "GET", Host: "photos", URL: &url.URL{Path: "/"}, Header: http.Header{}}
			n.WebsiteHandler().ServeHTTP(page, r.WithContext(ctx))
			return nil
		})
	}))
	if page.Code != 200 || page.Body.String() != "hello" || page.Header().Get(headerOffline) == "" {
		t.Errorf("website: status %d, headers %v: %s", page.Code, page.Header(), page.Body)
	}
	if !strings.Contains(strings.Join(page.Header()["Vary"], ","), "Accept-Encoding") {
		t.Errorf("the precompressed variant was not listed offline: headers %v", page.Header())
	}
}

// A node that does not store the bucket must not report the bucket's objects as missing.
func TestGatewayHasNoOfflineReads(t *testing.T) {
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = append(topology.Nodes[1:2:2], oneOfEachZone(topology.Nodes)...)
	o := world.DefaultOptions(3, topology)
	o.Gateways = []string{topology.Nodes[0].Name}
	topology.Nodes[0], topology.Nodes[1] = topology.Nodes[1], topology.Nodes[0]
	w, c := withBucket(t, o)
	c.expect(200, "PUT", "/photos/cat", offlinePhoto)
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetOfflineReads(ctx, b, bucket.OfflineReads{MaxAge: time.Hour})
	}))
	w.mustRun(t, 5*time.Second)
	c.from(1).expect(200, "GET", "/photos/cat", nil)
	c.ok(w.Net.Model().Isolate(o.Gateways[0]))
	w.mustRun(t, 20*time.Second)
	c.from(1).expect(503, "GET", "/photos/cat", nil)
}

// checkOfflineBound cuts off a node and reads from it every few seconds, while it restarts and its wall clock
// changes at random. It returns the violations of two properties:
//
//   - Safety: no read succeeds later than the maximum age after the cut, and every success is marked and intact.
//     Downtime does not count if the clock was set back since the age was last stored, as no node can measure it.
//   - Liveness: while the clock is correct, reads succeed until the maximum age, less a minute per restart.
func checkOfflineBound(t *testing.T, seed uint64, mutant string) (violations []string) {
	const maxAge = 6 * time.Minute
	w, c := newOfflineWorld(t, seed, bucket.OfflineReads{MaxAge: maxAge}, mutant)
	m := w.Machines[0]
	cut := w.Sched.Now()
	random := rand.New(rand.NewPCG(seed, 0))
	cutOff(w, c)
	restarts, changesClock := 0, seed%2 == 1
	var setBackAt, hidden time.Duration
	for w.Sched.Now()-cut < maxAge+3*time.Minute {
		switch n := random.IntN(12); {
		case n == 0:
			down := time.Duration(random.IntN(100)) * time.Second
			if w.Sched.Now()-setBackAt <= time.Minute {
				hidden += down
			}
			w.Crash(m)
			w.mustRun(t, down)
			w.BootIfDown(m)
			restarts++
		case n < 5 && changesClock: // requests are signed with the true time, and may be skewed by 15 minutes
			m.SetWallOffset(-min(w.Sched.Now()-cut, 10*time.Minute))
			setBackAt = w.Sched.Now()
		}
		w.mustRun(t, 10*time.Second)
		age := w.Sched.Now() - cut
		a := c.do("GET", "/photos/cat", nil)
		intact := a.Header().Get(headerOffline) != "" && bytes.Equal(a.Body.Bytes(), offlinePhoto)
		due := !changesClock && age < maxAge-time.Duration(restarts)*time.Minute-20*time.Second
		switch served := a.Code == 200; {
		case served && (age-hidden > maxAge || !intact):
			violations = append(violations, fmt.Sprintf("served %d bytes after %v: %v", a.Body.Len(), age, a.Header()))
		case !served && (a.Code != 503 || due):
			violations = append(violations, fmt.Sprintf("status %d after %v and %d restarts", a.Code, age, restarts))
		}
	}
	return violations
}

func TestOfflineReadsEndAtTheirMaximumAge(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("offline: a restart renews the age", "offline: no maximum age") {
		var violations []string
		for seed := uint64(0); seed < 6 && len(violations) == 0; seed++ {
			violations = checkOfflineBound(t, seed, mutant)
		}
		if (len(violations) > 0) != (mutant != "") {
			t.Errorf("mutant %q: violations: %q", mutant, violations)
		}
	}
}

// An offline read that is still running is aborted at the maximum age, and not before.
func TestOfflineReadIsAbortedAtMaximumAge(t *testing.T) {
	const maxAge = 70 * time.Second
	w, c := newOfflineWorld(t, 4, bucket.OfflineReads{MaxAge: maxAge})
	cut := w.Sched.Now()
	cutOff(w, c)
	c.ok(w.manage(w.Machines[0], func(ctx context.Context, s *bucket.Store) error {
		offline := s.AdmitOfflineRead(ctx, "photos")
		b, err := offline.Resolve(ctx, "photos")
		if err != nil {
			return err
		}
		read := bucket.RequestAuthorization{
			Bucket:  b,
			Allowed: func(*identity.Caller, *bucket.Bucket) bool { return true },
		}
		_ = offline.RunRevocable(ctx, read, func(ctx context.Context) error {
			return w.Machines[0].Env.Sleep(ctx, time.Hour)
		})
		return nil
	}))
	if age := w.Sched.Now() - cut; age > maxAge || age < maxAge-10*time.Second {
		t.Errorf("aborted %v after the cut, want just before %v", age, maxAge)
	}
}
