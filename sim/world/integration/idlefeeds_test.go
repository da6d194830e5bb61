package integration

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object/model"
	"granary/sim/sched"
	"granary/sim/world"
)

// feedReceivers counts the requests to a webhook and to a K2V endpoint, and has an S3 destination.
type feedReceivers struct {
	externalStore
	events, itemRequests int
}

func newFeedReceivers(c *client) *feedReceivers {
	key, err := c.w.MakeBucket("there")
	c.ok(err)
	f := &feedReceivers{externalStore: externalStore{
		w:     c.w,
		key:   key,
		fails: func(*http.Request) (int, bool) { return 0, false },
	}}
	count := func(n *int, status int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			*n++
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(status)
		}
	}
	c.w.Outside["s3.example.org"], c.w.Outside["hook"] = &f.externalStore, count(&f.events, http.StatusOK)
	c.w.Outside["k2v.example.org"] = count(&f.itemRequests, http.StatusServiceUnavailable)
	return f
}

// subscribe gives a bucket a webhook, and replicates its objects and items.
func (f *feedReceivers) subscribe(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
	to := f.target()
	to.K2VEndpoint = "http://k2v.example.org"
	_, err := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "http://hook/"}, false)
	return errors.Join(err, s.SetReplication(ctx, b, to))
}

// An idle node reads no more with many webhooks and replicated buckets than with one, even if it evaluates alerts.
func TestIdleCostDoesNotGrowWithFeeds(t *testing.T) {
	const n = 30
	o := singleNode()
	activity := countStoreActivity(&o)
	w, c := withBucket(t, o)
	f := newFeedReceivers(c)
	if code, text := sendAdminRequest(t, w, 0, "PUT", "/v1/alerts/phone", `{"url":"`+alertURL+`"}`, nil); code > 299 {
		t.Fatal(code, text)
	}
	measure := func(from, to int) int {
		for _, name := range numberedKeys("feed-", from, to) {
			c.ok(w.manage(w.Machines[0], func(ctx context.Context, s *bucket.Store) error {
				b, err := s.Create(ctx, name, c.key.ID)
				return errors.Join(err, f.subscribe(ctx, s, b))
			}))
		}
		w.mustRun(t, 2*time.Minute)
		activity.reset()
		w.mustRun(t, 2*time.Minute)
		return activity.reads
	}
	one, many := measure(0, 1), measure(1, n)
	t.Logf("%d reads with one bucket, and %d with %d", one, many, n)
	if many > one+n {
		t.Error("the reads grow with the buckets")
	}
}

// writeBehindAssignedNode writes an object and an item to an idle bucket while its assigned node stores nothing, and
// reports which consumers react as soon as they would by polling.
func writeBehindAssignedNode(t *testing.T, mutants ...string) (events, objects, items bool) {
	o, refuse := world.ThreeZoneOptions(1, idleRoundTrip), map[*sched.Env]bool{}
	o.PauseAntiEntropy = true
	o.WrapStore = func(env *sched.Env, s kv.Store) kv.Store {
		return refusingStore{s, func() bool { return refuse[env] }}
	}
	w, c := withBucket(t, o, mutants...)
	f, b := newFeedReceivers(c), w.bucketOf(t, "photos")
	c.ok(w.WithBucket("photos", f.subscribe))
	w.mustRun(t, 90*time.Second)
	if at := time.UnixMilli(w.replicationBacklog(t).Items.SyncedAt); w.Env.Wall().Sub(at) > 5*time.Second {
		t.Errorf("at %v, the items of an idle bucket are reported as up to date as of %v", w.Env.Wall(), at)
	}

	id, _ := w.Machines[0].Node.Cluster().FirstInSyncReplica(model.HashPrefixOf(b.ID))
	assigned := slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return m.ID == id })
	c.at = (assigned + 1) % len(w.Machines)
	f.log = nil
	refuse[w.Machines[assigned].Env] = true
	c.expect(200, "PUT", "/photos/a", []byte("a"))
	w.mustRun(t, 1200*time.Millisecond)
	events, objects = f.events > 0, len(f.log) > 0

	w.mustRun(t, 25*time.Second)
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[c.at], func(ctx context.Context, n *node.Node) error {
			return n.K2VStore().InsertBatch(ctx,
				[]k2v.Write{{Key: k2v.Key{Bucket: b.ID, PK: "p", SK: "s"}, Value: k2v.Value{Bytes: []byte("v")}}})
		})
	})
	w.mustRun(t, 5*time.Second)
	return events, objects, f.itemRequests > 0
}

func TestIdleFeedsWakeAfterMissedWrite(t *testing.T) {
	events, objects, items := writeBehindAssignedNode(t)
	if !events || !objects || !items {
		t.Errorf("sent events: %v, objects: %v, items: %v", events, objects, items)
	}
}

// The next replica takes over an idle feed, including a change that was signaled before it did.
func TestIdleFeedsFailOver(t *testing.T) {
	w, c := withBucket(t, world.ThreeZoneOptions(1, idleRoundTrip))
	f, b := newFeedReceivers(c), w.bucketOf(t, "photos")
	c.ok(w.WithBucket("photos", f.subscribe))
	w.mustRun(t, time.Minute)
	id, _ := w.Machines[0].Node.Cluster().FirstInSyncReplica(model.HashPrefixOf(b.ID))
	assigned := slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return m.ID == id })
	w.Kill(w.Machines[assigned])
	c.from((assigned+1)%len(w.Machines)).expect(200, "PUT", "/photos/a", []byte("a"))
	if w.mustRun(t, 7*time.Second); f.events != 1 {
		t.Errorf("%d events were sent", f.events)
	}
	if w.mustRun(t, time.Minute); len(w.describeObjects(t, "there")) != 1 {
		t.Error("the object was not replicated")
	}
}
