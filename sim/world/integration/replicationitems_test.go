package integration

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/sim/sched"
	"granary/sim/world"
)

// targetWithItems returns a target whose K2V endpoint calls onRequest and then fails.
func (e *externalStore) targetWithItems(onRequest func()) *bucket.ReplicationTarget {
	e.w.Outside["k2v.example.org"] = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		onRequest()
		_, _ = io.Copy(io.Discard, r.Body)
		rw.WriteHeader(http.StatusServiceUnavailable)
	})
	to := e.target()
	to.K2VEndpoint = "http://k2v.example.org"
	return to
}

// insertReplicatedItem writes an item in the bucket photos.
func (c *client) insertReplicatedItem() {
	c.t.Helper()
	key := k2v.Key{Bucket: c.w.bucketOf(c.t, "photos").ID, PK: "p", SK: "s"}
	c.w.runAsClient(c.t, func(ctx context.Context) error {
		return c.w.RunOn(ctx, c.w.Machines[0], func(ctx context.Context, n *node.Node) error {
			return n.K2VStore().InsertBatch(ctx, []k2v.Write{{Key: key, Value: k2v.Value{Bytes: []byte("v")}}})
		})
	})
}

// withSmallFeedPages returns the options of a single node whose change feed and backfill have pages of at most 31 keys.
func withSmallFeedPages() world.Options {
	o := singleNode()
	for o.Sched.TinyLimits = true; ; o.Sched.Seed++ {
		s := sched.New(o.Sched)
		env := s.NewEnv(rt.NodeID{1}, "a")
		largest := max(env.BatchLimit("change feed: changes per page", 1000),
			env.BatchLimit("object: versioned keys per page", 1000))
		s.Stop()
		if largest < 1000 {
			return o
		}
	}
}

// An item waits for an earlier object that is not on the first page of the feed, because the backfill has yet to reach
// it or because the changes of a failed key fill that page.
func TestItemWaitsForObjectsOnLaterPages(t *testing.T) {
	for _, cause := range []string{"backfill", "failed key"} {
		for pages, o := range map[string]world.Options{
			"one page":      singleNode(),
			"several pages": withSmallFeedPages(),
		} {
			t.Run(cause+", "+pages, func(t *testing.T) {
				w, c := withBucket(t, o)
				e := w.newExternalStore(t)
				var hasObject, sent bool
				e.fails = func(r *http.Request) (int, bool) {
					switch {
					case r.Method != "PUT":
					case strings.HasSuffix(r.URL.Path, "/refused"):
						return http.StatusForbidden, false
					case strings.HasSuffix(r.URL.Path, "/last"):
						hasObject = w.Env.Sleep(r.Context(), 20*time.Second) == nil
					default:
						_ = w.Env.Sleep(r.Context(), 3*time.Second)
					}
					return 0, false
				}
				to := e.targetWithItems(func() {
					if !sent && !hasObject {
						t.Error("the item has overtaken the object")
					}
					sent = true
				})

				if cause == "failed key" {
					c.setDestination(to)
				}
				for i := range 40 {
					key := map[string]string{"backfill": fmt.Sprint(i), "failed key": "refused"}[cause]
					c.expect(200, "PUT", "/photos/"+key, []byte("x"))
				}
				w.mustRun(t, 30*time.Second)
				c.expect(200, "PUT", "/photos/last", []byte("x"))
				c.insertReplicatedItem()
				if cause == "backfill" {
					w.mustRun(t, 30*time.Second)
					c.setDestination(to)
				}
				w.mustRun(t, 4*time.Minute)
				if !sent {
					t.Errorf("the item was not sent: %+v", w.replicationBacklog(t))
				}
			})
		}
	}
}

// An operator who removes the K2V endpoint during a pause protects the items there, although a pass has already begun.
func TestItemsAreNotSentToFormerDestination(t *testing.T) {
	for _, removed := range []bool{false, true} {
		w, c, e := newSingleSource(t, false)
		sent := false
		c.setDestination(e.targetWithItems(func() { sent = true }))
		w.runAsClient(t, func(ctx context.Context) error {
			return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
				return n.Pause().BeginAfterRestore(ctx)
			})
		})
		c.expect(200, "PUT", "/photos/a", []byte("x"))
		c.insertReplicatedItem()
		w.mustRun(t, 3*time.Minute)

		if removed {
			c.setDestination(e.target())
		}
		w.runAsClient(t, w.ConfirmRecovery)
		w.mustRun(t, 3*time.Minute)
		if sent == removed {
			t.Errorf("the endpoint was removed: %t; the item was sent: %t", removed, sent)
		}
	}
}
