package integration

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/lib/hlc"
	"granary/core/node"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/world"
)

const (
	tenDays   = 10 * 24 * time.Hour
	fiveYears = 5 * 365 * 24 * time.Hour
)

// withExpiringObject returns a world of one or three nodes, whose bucket expires objects after five days and
// holds the object /photos/cat. Background jobs run every few seconds.
func withExpiringObject(t *testing.T, nodes int, mutants ...string) (*testWorld, *client) {
	o := world.DefaultOptions(1, netsim.UniformTopology("dates", nodes, 1, netsim.Path{Delay: time.Millisecond},
		netsim.Path{}))
	o.Replicas, o.LifecycleDay = nodes, lifecycle.DayLength(10*time.Second)
	o.GC = table.GCConfig{WriteMax: 10 * time.Second, ReadMax: 10 * time.Second, Interval: 5 * time.Second}
	w, c := withBucket(t, o, mutants...)
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetLifecycle(ctx, b, lifecycle.Rules{{Days: int(tenDays / 2 / o.LifecycleDay.Duration())}})
	}))
	c.expect(200, "PUT", "/photos/cat", []byte("meow"))
	return w, c
}

// setClocks sets the offset of some wall clocks, and lets the nodes and their jobs react. If downtime is not zero,
// the machines are off for that long first.
func (c *client) setClocks(machines []*world.Machine, offset, downtime time.Duration) {
	for _, m := range machines {
		if downtime > 0 {
			c.w.Crash(m)
		}
		m.SetWallOffset(offset)
	}
	if downtime > 0 {
		c.w.mustRun(c.t, downtime)
		for _, m := range machines {
			c.w.Boot(m)
		}
	}
	c.w.mustRun(c.t, 25*time.Second)
}

// hasWarningKind reports whether the status of the client's node has a warning of the given kind.
func (c *client) hasWarningKind(kind string) bool {
	for _, w := range answerOf[statusapi.Status](c, "GET", "/v1/status", "").Warnings {
		if w.Kind == kind {
			return true
		}
	}
	return false
}

// confirmDate confirms the date that the clock of the client's node shows.
func (c *client) confirmDate() {
	date := c.w.Machines[c.at].Env.Wall().Format(time.DateOnly)
	answerOf[map[string]any](c, "POST", "/v1/clock/confirm", fmt.Sprintf(`{"date": %q}`, date))
	c.w.mustRun(c.t, 25*time.Second)
}

// expectCurrentWrites checks that every node accepts a write, and gives it the correct date.
func (c *client) expectCurrentWrites() {
	c.t.Helper()
	for i := range c.w.Machines {
		c.from(i).expect(200, "PUT", "/photos/new", []byte{byte(i)})
		c.expectOnAllNodes("/photos/new", []byte{byte(i)})
		date, err := http.ParseTime(c.expect(200, "HEAD", "/photos/new", nil).Header().Get("Last-Modified"))
		if err != nil || c.w.Env.Wall().Sub(date).Abs() > hlc.SkewMax {
			c.t.Errorf("a write at node %d is dated %v (error: %v), want %v", i, date, err, c.w.Env.Wall())
		}
	}
}

// Wrong clocks delete nothing, and once they are corrected, all nodes work without an operator.
func TestWrongDateLeavesNoTrace(t *testing.T) {
	for _, size := range []struct{ wrong, nodes int }{
		{wrong: 1, nodes: 1},
		{wrong: 1, nodes: 3},
		{wrong: 2, nodes: 3},
		{wrong: 3, nodes: 3},
	} {
		for _, offset := range []time.Duration{fiveYears, -fiveYears, tenDays} {
			for _, downtime := range []time.Duration{0, time.Second} {
				t.Run(fmt.Sprint(size, offset, downtime), func(t *testing.T) {
					w, c := withExpiringObject(t, size.nodes)
					c.setClocks(w.Machines[:size.wrong], offset, downtime)
					if 2*size.wrong < size.nodes {
						c.expectCurrentWrites()
					}
					c.setClocks(w.Machines[:size.wrong], 0, downtime)
					c.setClocks(w.Machines, 0, time.Second)
					c.expectOnAllNodes("/photos/cat", []byte("meow"))
					c.expectCurrentWrites()
					if c.hasWarningKind("date-unconfirmed") || c.hasWarningKind("future-timestamps") {
						t.Error("a warning remains")
					}
				})
			}
		}
	}
}

// The agreement of all clocks suffices neither for timestamps that are years ahead, nor for an expiration.
func TestWrongDateOfAllNodes(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("hlc: a quorum may leap", "hlc: every accepted date is confirmed") {
		w, c := withExpiringObject(t, 3, mutant)
		for _, offset := range []time.Duration{tenDays, fiveYears, 0} {
			c.setClocks(w.Machines, offset, 0)
		}
		ahead := w.Machines[0].Node.Clock().Ceiling().Time().Sub(w.Env.Wall())
		status := c.do("GET", "/photos/cat", nil).Code
		if harmed := ahead > 2*tenDays || status != 200; harmed != (mutant != "") {
			t.Errorf("mutant %q: the ceiling is %v ahead, and a GET returns %d", mutant, ahead, status)
		}
	}
}

// A store that really was off for long serves its clients at once, and resumes expiration when an operator has
// confirmed the date. One night needs no confirmation.
func TestWrongDateIsSuspectedAfterDowntime(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, downtime := range []time.Duration{tenDays, fiveYears} {
			w, c := withExpiringObject(t, nodes)
			for range 3 {
				c.setClocks(w.Machines, 0, 16*time.Hour)
				c.expectCurrentWrites()
				w.mustRun(t, 70*time.Second) // until the date is stored
			}
			if c.hasWarningKind("date-unconfirmed") {
				t.Error("nightly shutdowns need a confirmation")
			}

			c.setClocks(w.Machines, 0, downtime)
			c.expectCurrentWrites()
			w.mustRun(t, 25*time.Second)
			c.expectOnAllNodes("/photos/cat", []byte("meow"))
			if !c.hasWarningKind("date-unconfirmed") {
				t.Error("no warning asks for the date")
			}

			c.confirmDate()
			c.expectOnAllNodes("/photos/cat", nil)
			c.expect(200, "GET", "/photos/new", nil)
			if c.from(nodes - 1).hasWarningKind("date-unconfirmed") {
				t.Error("the warning remains")
			}
		}
	}
}

// A default retention starts at the cluster's date, not at that of the coordinator's own clock.
func TestWrongDateAndDefaultRetention(t *testing.T) {
	w, c := withLockedBucket(t)
	config := []byte(lockConfiguration(1))
	sum := md5.Sum(config)
	c.expectCode("lock", "", c.do("PUT", "/photos?object-lock", config, "Content-Md5",
		base64.StdEncoding.EncodeToString(sum[:])))
	for _, offset := range []time.Duration{-fiveYears, fiveYears} {
		c.setClocks(w.Machines[:1], offset, 0)
		version := c.expect(200, "PUT", "/photos/cat", []byte("meow")).Header().Get("X-Amz-Version-Id")
		c.from(1).expect(403, "DELETE", "/photos/cat?versionId="+version, nil)
		header := c.expect(200, "HEAD", "/photos/cat", nil).Header().Get("X-Amz-Object-Lock-Retain-Until-Date")
		if until, _ := time.Parse(time.RFC3339, header); until.Sub(w.Env.Wall()).Round(time.Hour) != 24*time.Hour {
			t.Errorf("with a clock that is off by %v, a retention of one day ends at %s", offset, header)
		}
	}
}

// A cluster whose timestamps are years ahead, because an operator confirmed a wrong date, works again once its
// clocks are correct: it dates new objects correctly, and reclaims space.
func TestWrongDateWasConfirmed(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		w, c := withExpiringObject(t, nodes)
		c.setClocks(w.Machines, fiveYears, 0)
		c.confirmDate()
		c.setClocks(w.Machines, 0, time.Second)
		c.confirmDate()
		if last := w.Machines[0].Node.Clock().Last(); last < hlc.At(w.Env.Wall().Add(fiveYears-time.Hour)) {
			t.Fatalf("the timestamps have gone back to %v", last)
		}
		c.expect(200, "PUT", "/photos/new", content(100_000))
		c.expectCurrentWrites()
		c.expect(204, "DELETE", "/photos/new", nil)
		w.mustRun(t, 15*time.Minute)
		all, err := w.Inventories()
		if leaks := check.Leaks(all); err != nil || len(leaks) > 0 {
			t.Errorf("%d nodes: leaks %v, error %v", nodes, leaks, err)
		}
	}
}

// A node that alone has issued future timestamps says so, and recovers by rejoining with an empty store.
func TestWrongDateInTheTimestampsOfOneNode(t *testing.T) {
	w, c := withExpiringObject(t, 3)
	m := w.Machines[0]
	c.ok(w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
			n.Clock().Merge(n.Clock().Wall().Add(fiveYears))
			return n.Clock().RenewCeiling(ctx)
		})
	}))
	c.setClocks(w.Machines[:1], 0, time.Second)
	c.expect(503, "PUT", "/photos/cat", []byte("from the future"))
	c.from(1).expect(200, "PUT", "/photos/cat", []byte("purr"))
	warned := []bool{c.hasWarningKind("future-timestamps"), c.from(1).hasWarningKind("future-timestamps")}
	if !slices.Equal(warned, []bool{true, true}) {
		t.Errorf("warnings on the first two nodes: %v, want one on each", warned)
	}

	w.Crash(m)
	w.LoseStore(m)
	w.Boot(m)
	c.ok(w.Do(time.Minute, func(ctx context.Context) error { return w.Rejoin(ctx, m) }))
	c.ok(w.Sched.RunUntil(5*time.Minute, m.InSync))
	w.mustRun(t, 10*time.Second)
	c.expectOnAllNodes("/photos/cat", []byte("purr"))
	c.expectCurrentWrites()
	if c.hasWarningKind("future-timestamps") || c.hasWarningKind("date-unconfirmed") {
		t.Error("a warning remains")
	}
}

// A client that shares a clock which is years behind cannot store an object that would expire at once.
func TestWrongDateInThePastIsSharedByClient(t *testing.T) {
	w, c := withExpiringObject(t, 1)
	w.Env.SetWallOffset(-fiveYears)
	c.setClocks(w.Machines, -fiveYears, time.Second)
	c.expect(503, "PUT", "/photos/new", []byte("dated five years ago"))
	w.Env.SetWallOffset(0)
	c.setClocks(w.Machines, 0, 0)
	c.expectCurrentWrites()
}
