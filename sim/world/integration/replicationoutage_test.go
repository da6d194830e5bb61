package integration

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/sim/outside"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// outageStatuses lists what a proxy or a store answers while it cannot serve. Proxies answer 404 if they have no route
// to a store that has stopped.
var outageStatuses = []int{404, 500, 403}

// storeOutage is the status with which a number of consecutive requests fail.
type storeOutage struct{ status, requests int }

// storeOutages includes one that is over before the next request, which therefore proves nothing about the first.
var storeOutages = []storeOutage{{404, 1}, {404, math.MaxInt}, {500, math.MaxInt}, {403, math.MaxInt}}

// failFrom makes the store serve a number of requests, and then begins an outage. The returned function ends the
// outage, and reports whether a request has met it.
func (e *externalStore) failFrom(served int, o storeOutage) (end func() bool) {
	requests := 0
	e.fails = func(*http.Request) (int, bool) {
		if requests++; requests > served && requests-served <= o.requests {
			return o.status, false
		}
		return 0, false
	}
	return func() bool {
		e.fails = func(*http.Request) (int, bool) { return 0, false }
		return requests > served
	}
}

// Each kind of change arrives, at whichever of its requests an outage of the destination begins.
func TestReplicationAfterEveryOutage(t *testing.T) {
	testtier.SkipSlow(t)
	const tags = "<Tagging><TagSet><Tag><Key>n</Key><Value>1</Value></Tag></TagSet></Tagging>"
	for name, change := range map[string]func(c *client){
		"write":    func(c *client) { c.do("PUT", "/photos/k", []byte("new"), "X-Amz-Tagging", "n=2") },
		"parts":    func(c *client) { c.putInParts("/photos/k", []byte("new")) },
		"tags":     func(c *client) { c.lock("/photos/k?tagging", tags) },
		"deletion": func(c *client) { c.expect(204, "DELETE", "/photos/k", nil) },
	} {
		for _, versioned := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, versioned=%v", name, versioned), func(t *testing.T) {
				w, c, e := newSingleSource(t, versioned)
				c.setDestination(e.target())
				for _, o := range storeOutages[:testtier.Repetitions(3, 4)] {
					for served, met := 0, true; met; served++ {
						c.putVersion("k", "old")
						w.mustRun(t, 15*time.Second)

						end := e.failFrom(served, o)
						change(c)
						w.mustRun(t, 15*time.Second)
						met = end()
						if e.expectEqual(t); t.Failed() {
							t.Fatalf("outage %+v after %d requests", o, served)
						}
					}
				}
			})
		}
	}
}

// Keys that always fail do not delay others, whatever the status. There are more of them than the circuit breaker
// would let through between two retries.
func TestFailingKeysDoNotDelayOthers(t *testing.T) {
	testtier.SkipSlow(t)
	const failing = 250
	for _, status := range outageStatuses[:testtier.Repetitions(2, 3)] {
		w, c, e := newSingleSource(t, false)
		c.setDestination(e.target())
		e.fails = func(r *http.Request) (int, bool) {
			return map[bool]int{true: status}[strings.HasPrefix(r.URL.Path, "/there/bad")], false
		}
		for i := range failing {
			c.putVersion(fmt.Sprint("bad", i), "x")
		}
		w.mustRun(t, 45*time.Minute) // the first failure of each key still counts, and slows the bucket down

		c.putVersion("new", "x")
		w.mustRun(t, 20*time.Second)
		if s := w.replicationBacklog(t); e.count(`PUT \S*/there/new `) != 1 || s.Failed != failing || s.Error != "" {
			t.Errorf("status %d: %d keys have failed, the backlog is %d, error %q", status, s.Failed, s.Backlog,
				s.Error)
		}
	}
}

// A new destination receives the existing objects, also if the replicating node reads the backfill before it learns of
// that destination.
func TestNewDestinationReceivesBackfill(t *testing.T) {
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest("replication: a new destination gets only the first backfill") {
		w, c := withReplicas(t, 3, mutant)
		store := &outside.Store{}
		w.Outside["s3.example.org"] = store
		b := w.bucketOf(t, "photos")
		id, _ := w.Machines[0].Node.Cluster().FirstInSyncReplica(model.HashPrefixOf(b.ID))
		at := slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return m.Node.Env().Self() == id })
		coordinator := w.Machines[(at+1)%3]
		replicateTo := func(name string) {
			w.runAsClient(t, func(ctx context.Context) error {
				return w.RunOn(ctx, coordinator, func(ctx context.Context, n *node.Node) error {
					return n.Replicator().SetDestination(ctx, b, &bucket.ReplicationTarget{
						Endpoint: "http://s3.example.org",
						Bucket:   name,
						Key:      "key",
						Secret:   "secret",
					})
				})
			})
		}
		c.expect(200, "PUT", "/photos/old", []byte("x"))
		replicateTo("first")
		w.mustRun(t, time.Minute)

		c.ok(w.Net.Model().Cut(w.Machines[at].Name, coordinator.Name))
		replicateTo("second")
		c.from((at+2)%3).expect(200, "PUT", "/photos/new", []byte("x"))
		w.mustRun(t, 2*time.Second)
		w.Net.Model().HealAllCuts()
		w.mustRun(t, 3*time.Minute)
		if got := store.ETags("second"); (len(got) != 2) != (mutant != "") {
			t.Errorf("mutant %q: the new destination has %v", mutant, got)
		}
	}
}

// A request that needs the source of an import receives 503, at whichever request to the source an outage begins.
func TestReadThroughDuringEveryOutage(t *testing.T) {
	testtier.SkipSlow(t)
	here, there, e := newImportingBucket(t)
	there.expect(200, "PUT", "/there/dir/a", []byte("old"))
	for _, c := range []struct {
		request string // method, target and headers
		healthy int
	}{
		{"GET /photos/dir/a", 200},
		{"GET /photos/dir/b", 404},
		{"GET /photos", 200},
		{"DELETE /photos/dir/a", 409},
		{"PUT /photos/b X-Amz-Copy-Source photos/dir/a", 503},
		{"PUT /photos/dir/a If-None-Match *", 503},
	} {
		words := strings.Fields(c.request)
		for _, o := range storeOutages {
			for served, met := 0, true; met; served++ {
				end := e.failFrom(served, o)
				got := here.do(words[0], words[1], nil, words[2:]...).Code
				met = end()
				if got != c.healthy && (got != 503 || !met) {
					t.Errorf("%s, with outage %+v after %d requests: %d", c.request, o, served, got)
				}
			}
		}
	}
}
