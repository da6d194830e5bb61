package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"granary/core/lib/kv/keyspace"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/world"
)

// addBuckets creates versioned buckets with the given numbers, and as many deleted ones that sort before them.
func (c *client) addBuckets(from, to int) {
	c.t.Helper()
	for _, name := range numberedKeys("", from, to) {
		c.ok(c.w.manage(c.w.Machines[0], func(ctx context.Context, s *bucket.Store) error {
			live, errLive := s.Create(ctx, "live-"+name, c.key.ID)
			dead, errDead := s.Create(ctx, "dead-"+name, c.key.ID)
			return errors.Join(errLive, errDead, s.SetVersioning(ctx, live, bucket.Versioned), s.Delete(ctx, dead))
		}))
	}
}

func singleNode() world.Options {
	o := world.DefaultOptions(1, netsim.UniformTopology("one", 1, 1, netsim.Path{}, netsim.Path{}))
	o.Replicas = 1
	return o
}

// TestCostDoesNotGrowWithBuckets counts the records that an idle node and single requests read, with N and with
// 10 N buckets.
func TestCostDoesNotGrowWithBuckets(t *testing.T) {
	const n = 20
	o := singleNode()
	o.BucketsMax = 100 * n
	activity := countStoreActivity(&o)
	w, c := withBucket(t, o)
	newClient := func(k identity.Key) *client {
		c.ok(w.manage(w.Machines[0], func(ctx context.Context, s *bucket.Store) (err error) {
			k, err = s.Identities().PutKey(ctx, k)
			return err
		}))
		return &client{t: t, w: w, key: k}
	}
	call := func(method, path, body string) {
		if code, text := sendAdminRequest(t, w, 0, method, path, body, nil); code/100 != 2 {
			t.Fatalf("%s %s: %d %s", method, path, code, text)
		}
	}
	tenant := newClient(identity.Key{Name: "tenant", CreateBuckets: true})
	tenant.expect(200, "PUT", "/tenant", nil)
	c.ok(w.manage(w.Machines[0], func(ctx context.Context, s *bucket.Store) error {
		_, errQuota := s.SetKeyQuota(ctx, tenant.key.ID, 1<<20)
		_, err := s.Identities().CreateIdentity(ctx, identity.Key{
			ID: identity.UserID("anna"),
			Policy: `{"Statement":
			{"Effect":"Allow","Action":"*",
			"Resource":["arn:aws:kms:*:0:key/*","arn:aws:s3:::live/*","arn:aws:s3:::ten*"]}}`,
		})
		return errors.Join(errQuota, err)
	}))
	user := newClient(identity.Key{Parent: identity.UserID("anna")})
	call("PUT", "/v1/alerts/phone", `{"url":"`+alertURL+`"}`)
	call("PUT", "/v1/webhooks/hook", `{"url":"https://hook.example/","buckets":["*"]}`)

	work := map[string]func(){
		"idle":                       func() { w.mustRun(t, 2*time.Minute) },
		"ListBuckets":                func() { c.expect(200, "GET", "/?max-buckets=5", nil) },
		"ListBuckets, last page":     func() { c.expect(200, "GET", "/?continuation-token=m", nil) },
		"ListBuckets with a prefix":  func() { c.expect(200, "GET", "/?prefix=live-0000", nil) },
		"ListBuckets with one grant": func() { tenant.expect(200, "GET", "/", nil) },
		"ListBuckets with a policy":  func() { user.expect(200, "GET", "/", nil) },
		"PutObject with a quota":     func() { tenant.expect(200, "PUT", "/tenant/a", []byte("a")) },
		"HeadBucket":                 func() { c.expect(404, "HEAD", "/missing", nil) },
		"CreateBucket":               func() { c.expect(200, "PUT", "/new", nil) },
		"DeleteBucket":               func() { c.expect(204, "DELETE", "/new", nil) },
		"deleting a key": func() {
			call("DELETE", fmt.Sprint("/v1/keys/", newClient(identity.Key{Name: "brief"}).key.ID), "")
		},
	}
	for _, path := range []string{"status?brief=true", "alerts", "blocks/lost", "buckets/photos", "keys",
		"keys/tenant", "bucket-search?key=" + string(tenant.key.ID), "identities", "nodes", "object-lock", "verify",
		"webhooks", "ok-to-stop", "layout"} {
		work[path] = func() { call("GET", "/v1/"+path, "") }
	}
	measure := func(from, to int) map[string]int {
		c.addBuckets(from, to)
		w.mustRun(t, 90*time.Second) // until a sweep has seen the new names
		reads := map[string]int{}
		for _, name := range slices.Sorted(maps.Keys(work)) {
			activity.reset()
			work[name]()
			reads[name] = activity.reads
		}
		return reads
	}

	// A single scan of the buckets would add at least 9 N reads.
	before, after := measure(0, n), measure(n, 10*n)
	for name := range work {
		if after[name] > before[name]+5*n {
			t.Errorf("%s: %d reads with %d buckets, but %d with %d", name, before[name], n, after[name], 10*n)
		}
	}
}

// The daily lifecycle pass reads a few records per bucket, and does not commit for each.
func TestLifecycleCostPerBucket(t *testing.T) {
	const n, day = 100, 4 * time.Minute
	o := singleNode()
	o.LifecycleDay = lifecycle.DayLength(day)
	activity := countStoreActivity(&o)
	w, c := withBucket(t, o)
	c.addBuckets(0, n)
	w.mustRun(t, 90*time.Second)
	activity.reset()
	w.mustRun(t, day)
	if activity.reads > 60*n || activity.updates > n/10 || !activity.written[keyspace.LifecycleCursor] {
		t.Errorf("a day with %d buckets: %d reads, and %d commits of %v", n, activity.reads, activity.updates,
			activity.written)
	}
}
