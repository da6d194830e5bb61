package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/machine"
	"granary/sim/sched"
	"granary/sim/wire"
	"granary/sim/world"
)

// The indexes of the machines that sleep in these tests.
const (
	sleepingReplica = 2
	sleepingGateway = 3
)

// newSleepCluster returns the client of three replicas and a gateway, with the timings of production.
func newSleepCluster(t *testing.T, mutant string) *client {
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes)
	topology.Nodes = append(topology.Nodes, netsim.Node{Name: "zgate", Zone: topology.Nodes[2].Zone})
	o := world.DefaultOptions(1, topology)
	o.GC = table.GCForRequestMax(table.RequestMax)
	o.CommitLatency = 5 * time.Millisecond
	o.Gateways = []string{"zgate"}
	w, c := withBucket(t, o, mutant)
	w.mustRun(t, 15*time.Second)
	return c
}

func forEachSleepState(t *testing.T, f func(*testing.T, machine.SleepState)) {
	t.Run("suspended", func(t *testing.T) { f(t, machine.Suspended) })
	t.Run("paused VM", func(t *testing.T) { f(t, machine.VMPaused) })
}

// sleepFor lets a machine sleep for d and two minutes, and calls meanwhile near the start. The machine wakes up
// without a network, which returns two seconds later.
func (c *client) sleepFor(d time.Duration, state machine.SleepState, index int, meanwhile func()) {
	w, m := c.w, c.w.Machines[index]
	c.ok(w.Net.Model().Isolate(m.Name))
	w.SetSleepState(m, state)
	w.mustRun(c.t, time.Minute)
	meanwhile()
	c.ok(w.SkipTime(d))
	w.mustRun(c.t, time.Minute)

	w.SetSleepState(m, machine.Awake)
	w.Sched.After(2*time.Second, func() { w.Sched.Fail(w.Net.Model().EndIsolation(m.Name)) })
}

// pendingAnswer is filled in when a request of startPatientRequest is answered. status stays 0 if it never is.
type pendingAnswer struct {
	status  int
	version string
}

// startPatientRequest sends a request whose client never disconnects, as it seems to a sleeping machine.
func (c *client) startPatientRequest(method, target, body string) *pendingAnswer {
	answer, s3 := &pendingAnswer{}, c.w.S3Client(c.key, 1000*time.Hour)
	req := wire.Request{Method: method, Target: target}
	if body != "" {
		req.Body, req.Length = strings.NewReader(body), int64(len(body))
	}
	c.w.Env.Go("request", func() {
		if resp, _, err := s3.Fetch(c.at, req); err == nil {
			*answer = pendingAnswer{resp.Status, resp.Header.Get("X-Amz-Version-Id")}
		}
	})
	return answer
}

// sendBurst sends one request for each of the objects 0 to 49 within ten seconds, and waits for their effects.
func (c *client) sendBurst(method, body string) (answers []*pendingAnswer) {
	for i := range 50 {
		answers = append(answers, c.startPatientRequest(method, fmt.Sprint("/photos/", i), body))
		c.w.mustRun(c.t, 200*time.Millisecond)
	}
	c.w.mustRun(c.t, time.Minute)
	return answers
}

// A node falls asleep in the middle of requests. Their client gives up, and writes newer content through another node.
func TestAbandonedWritesEndWithSleep(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("sleep: no restart") {
		forEachSleepState(t, func(t *testing.T, state machine.SleepState) {
			c := newSleepCluster(t, mutant)
			const keys = 12
			for i := range keys {
				method, size := []string{"PUT", "PUT", "DELETE"}[i%3], []int{300_000, 5, 0}[i%3]
				c.from(sleepingReplica).startPatientRequest(method, fmt.Sprint("/photos/", i),
					strings.Repeat("x", size))
				c.w.mustRun(t, 5*time.Millisecond)
			}
			c.sleepFor(72*time.Hour, state, sleepingReplica, func() {
				for i := range keys {
					c.expect(200, "PUT", fmt.Sprint("/photos/", i), []byte("newer"))
				}
			})
			c.w.Net.Model().ClearFaults()
			c.w.mustRun(t, time.Minute)

			lost := 0
			for i := range keys {
				if c.from(sleepingReplica).do("GET", fmt.Sprint("/photos/", i), nil).Body.String() != "newer" {
					lost++
				}
			}
			if (lost > 0) != (mutant != "") {
				t.Errorf("mutant %q: %d of %d newer objects were lost", mutant, lost, keys)
			}
		})
	}
}

// Versioning is enabled while a node sleeps, and that node receives writes before its network has returned.
func TestVersioningProtectsAgainstWokenNode(t *testing.T) {
	forEachSleepState(t, func(t *testing.T, state machine.SleepState) {
		for _, sleeper := range []int{sleepingReplica, sleepingGateway} {
			c := newSleepCluster(t, "")
			paths := []string{"/photos/small", "/photos/large", "/photos/deleted"}
			for _, path := range paths {
				c.from(sleeper).expect(200, "PUT", path, []byte("old"))
			}
			c.sleepFor(5*time.Minute, state, sleeper, func() { c.ok(c.w.SetVersioning("photos", bucket.Versioned)) })
			c.from(sleeper).startPatientRequest("PUT", "/photos/small", "new")
			c.from(sleeper).startPatientRequest("PUT", "/photos/large", strings.Repeat("n", 300_000))
			c.from(sleeper).startPatientRequest("DELETE", "/photos/deleted", "")
			c.w.mustRun(t, time.Minute)

			for _, path := range paths {
				c.expectOnAllNodes(path+"?versionId=null", []byte("old"))
			}
		}
	})
}

// A write fails on an isolated replica. It must not reach the others later, when it would bypass versioning.
func TestFailedWriteDoesNotSpreadFromCoordinator(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("table: the coordinator's replica stores first") {
		w, c := newBucket(t, 1, mutant)
		c.from(2).expect(200, "PUT", "/photos/k", []byte("old"))
		c.ok(w.Net.Model().Isolate(w.Machines[2].Name))
		if status := c.from(2).do("PUT", "/photos/k", []byte("new")).Code; status < 500 {
			t.Fatalf("the isolated node answered %d, want an error", status)
		}
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		c.ok(w.Net.Model().EndIsolation(w.Machines[2].Name))
		w.mustRun(t, time.Minute)

		got := c.do("GET", "/photos/k?versionId=null", nil).Body.String()
		if (got == "old") != (mutant == "") {
			t.Errorf("mutant %q: the version from before versioning contains %q", mutant, got)
		}
	}
}

func TestWokenNodeRefusesDeletedKey(t *testing.T) {
	forEachSleepState(t, func(t *testing.T, state machine.SleepState) {
		c := newSleepCluster(t, "")
		thief := &client{t: t, w: c.w, at: sleepingReplica}
		c.withStore(func(ctx context.Context, s *bucket.Store) (err error) {
			if thief.key, err = s.Identities().CreateKey(ctx, "thief", false); err == nil {
				_, err = s.ChangeGrant(ctx, "photos", thief.key.ID, func(g *bucket.Grant) { g.Write = true })
			}
			return err
		})
		c.w.mustRun(t, time.Second)
		thief.sendBurst("PUT", "old")
		c.sleepFor(5*time.Minute, state, sleepingReplica, func() {
			c.withStore(func(ctx context.Context, s *bucket.Store) error {
				return s.Identities().DeleteKey(ctx, thief.key.ID)
			})
		})

		for i := range thief.sendBurst("DELETE", "") {
			c.expect(200, "GET", fmt.Sprint("/photos/", i), nil)
		}
		thief.expect(403, "DELETE", "/photos/0", nil)
	})
}

// A node learns of a pause only from a new connection, so its peers must have closed those that it dialled. It would
// otherwise act on a lease and on deadlines that have long ended.
func TestShortPauseEndsConnections(t *testing.T) {
	for _, pause := range []time.Duration{6 * time.Second, 9 * time.Second, 12 * time.Second} {
		c := newSleepCluster(t, "").from(sleepingReplica)
		w, m := c.w, c.w.Machines[sleepingReplica]
		c.expect(200, "PUT", "/photos/k", []byte("old"))
		c.ok(w.Net.Model().Isolate(m.Name))
		w.SetSleepState(m, machine.VMPaused)
		w.mustRun(t, pause)
		c.ok(w.Net.Model().EndIsolation(m.Name))
		w.SetSleepState(m, machine.Awake)

		c.startPatientRequest("PUT", "/photos/k", "new")
		c.ok(w.Sched.RunUntil(time.Minute, func() bool { return m.Boots() > 1 }))
		if got := c.from(0).expect(200, "GET", "/photos/k", nil).Body.String(); got != "old" {
			t.Errorf("after a pause of %v, the node wrote %q before it restarted", pause, got)
		}
	}
}

// An upload that bore the date on which its node fell asleep would be unlocked, and expire, three days early.
func TestWokenNodeUsesCurrentDate(t *testing.T) {
	forEachSleepState(t, func(t *testing.T, state machine.SleepState) {
		c := newSleepCluster(t, "")
		c.ok(c.w.SetVersioning("photos", bucket.Versioned))
		c.lock("/photos?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>"+
			"<DefaultRetention><Mode>COMPLIANCE</Mode><Days>2</Days></DefaultRetention></Rule>"+
			"</ObjectLockConfiguration>")
		c.w.mustRun(t, 5*time.Second)
		c.sleepFor(72*time.Hour, state, sleepingReplica, func() {})
		woke := c.w.Env.Wall()

		acknowledged := 0
		for i, answer := range c.from(sleepingReplica).sendBurst("PUT", "backup") {
			if answer.status != 200 {
				continue
			}
			acknowledged++
			version := fmt.Sprint("/photos/", i, "?versionId=", answer.version)
			c.expect(403, "DELETE", version, nil)
			date, err := time.Parse(time.RFC1123, c.expect(200, "HEAD", version, nil).Header().Get("Last-Modified"))
			if err != nil || date.Before(woke.Add(-time.Minute)) {
				t.Errorf("object %d is dated %v, but was uploaded after %v: %v", i, date, woke, err)
			}
		}
		if acknowledged == 0 {
			t.Error("the node accepted no upload within ten seconds of waking up")
		}
	})
}

func TestOnlySleepRestartsNode(t *testing.T) {
	c := newSleepCluster(t, "")
	m := c.w.Machines[sleepingReplica]
	for _, step := range []struct {
		fault    string
		restarts int
	}{{"pause", 0}, {"isolate", 0}, {"suspend", 1}, {"vm-pause", 1}} {
		before := m.Boots()
		c.injectLines(fmt.Sprintf("0s %s %s for 30s", step.fault, m.Name))
		c.w.mustRun(t, time.Minute)
		if got := m.Boots() - before; got != step.restarts {
			t.Errorf("%s: the node restarted %d times, want %d", step.fault, got, step.restarts)
		}
		c.from(sleepingReplica).expect(200, "PUT", "/photos/k", []byte(step.fault))
	}
	if boots := c.w.Machines[0].Boots(); boots != 1 {
		t.Errorf("a node that never slept was started %d times", boots)
	}
}

// The coordinator's replica waits for a peer, which must not cost another round trip even if it completes the quorum.
func TestSmallPutTakesOneRoundTripWithNodeDown(t *testing.T) {
	c := newSleepCluster(t, "")
	const want = 111 * time.Millisecond // a round trip and two commits
	for range 2 {
		c.expect(200, "PUT", "/photos/k", []byte("warm-up"))
		if took := c.expect(200, "PUT", "/photos/k", []byte("x")).took; took > want {
			t.Errorf("a PUT took %v of simulated time, want at most %v", took, want)
		}
		c.w.Crash(c.w.Machines[2])
		c.w.mustRun(t, 15*time.Second)
	}
}
