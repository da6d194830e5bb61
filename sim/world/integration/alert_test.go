package integration

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/service/alert"
	"granary/core/service/nodeinfo"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

var alertSeeds = flag.Uint64("alert-seeds", 1, "number of random fault schedules in TestAlertsUnderFaults")

const alertURL = "https://receiver.test/secret-topic"

// alertChecker is the receiver of a world's alerts. It compares them with the status of the nodes, which it polls.
type alertChecker struct {
	t  *testing.T
	w  *testWorld
	s3 *client
	// fail decides whether a delivery fails, and loseResponse whether it only seems to fail. Both may be nil.
	fail, loseResponse func(from *world.Machine) bool

	messages []alert.Message
	active   map[string]bool        // by warning key, according to the messages
	shown    map[string][]time.Time // when a status showed a warning, by node name and warning key
	faults   []string
}

// newAlertChecker returns a checker of three nodes in three zones, which are ordered by ID.
func newAlertChecker(t *testing.T, seed uint64, mutant string) (*alertChecker, []*world.Machine) {
	t.Helper()
	testtier.SkipSlow(t)
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes)
	o := world.DefaultOptions(seed, topology)
	o.PingInterval = 1500 * time.Millisecond
	w, s3 := withBucket(t, o, mutant)
	s3.disableBackupReminder()
	c := &alertChecker{t: t, w: w, s3: s3, active: map[string]bool{}, shown: map[string][]time.Time{}}
	w.ReceiveAlert, w.LostDisks = c.receive, map[string][]nodeinfo.DiskFault{}
	c.call(0, "PUT", "/v1/alerts/phone", `{"url":"`+alertURL+`"}`)
	return c, slices.SortedFunc(slices.Values(w.Machines), func(a, b *world.Machine) int { return a.ID.Compare(b.ID) })
}

func (c *alertChecker) call(at int, method, path, body string) string {
	c.t.Helper()
	code, text := sendAdminRequest(c.t, c.w, at, method, path, body, nil)
	if code != 200 {
		c.t.Fatalf("%s %s: %d %s", method, path, code, text)
	}
	return text
}

func (c *alertChecker) faultf(format string, args ...any) {
	c.faults = append(c.faults, fmt.Sprintf("at %v: ", c.w.Sched.Now())+fmt.Sprintf(format, args...))
}

// receive checks safety: the observer's status showed each warning shortly before it was raised.
func (c *alertChecker) receive(ctx context.Context, from *world.Machine, _ string, m alert.Message) error {
	if err := from.Env.Sleep(ctx, 200*time.Millisecond); err != nil {
		return err
	}
	if c.fail != nil && c.fail(from) {
		return errors.New("connection refused")
	}
	c.messages = append(c.messages, m)
	for _, a := range m.Alerts {
		c.active[a.Key()] = a.Resolved.IsZero()
		if !slices.ContainsFunc(c.shown[a.Observer+a.Key()], func(at time.Time) bool {
			return a.Raised.Sub(at).Abs() <= 30*time.Second
		}) {
			c.faultf("an alert without a warning: %+v", a)
		}
	}
	if c.loseResponse != nil && c.loseResponse(from) {
		return errors.New("connection reset")
	}
	return from.Env.Sleep(ctx, 200*time.Millisecond)
}

// poll returns the keys of the warnings that the running nodes show about themselves and about the cluster. The
// value tells whether an alert is required. A symptom of another warning needs one only if it is critical.
func (c *alertChecker) poll() map[string]bool {
	keys := map[string]bool{}
	for i, m := range c.w.Machines {
		if m.Down() {
			continue
		}
		var s statusapi.Status
		sendAdminRequest(c.t, c.w, i, "GET", "/v1/status?brief", "", &s)
		for _, w := range s.Warnings {
			if w.Node == "" || w.Node == m.ID.String() {
				c.shown[m.Name+w.Key()] = append(c.shown[m.Name+w.Key()], m.Env.Wall())
				isEscalation := w.Severity == "critical" && !strings.HasPrefix(w.PartOf, w.Kind+"/")
				keys[w.Key()] = keys[w.Key()] || w.PartOf == "" || isEscalation
			}
		}
	}
	return keys
}

func (c *alertChecker) run(d time.Duration) {
	for end := c.w.Sched.Now() + d; c.w.Sched.Now() < end; {
		c.poll()
		c.w.mustRun(c.t, min(10*time.Second, max(0, end-c.w.Sched.Now())))
	}
}

// expectTitles runs for d, and checks the titles of the messages that have arrived since the last call.
func (c *alertChecker) expectTitles(d time.Duration, want ...string) {
	c.run(d)
	var got []string
	for _, m := range c.messages {
		got = append(got, strings.TrimPrefix(m.Title, "granary "))
	}
	if c.messages = nil; !slices.Equal(got, want) {
		c.faultf("messages %q, want %q", got, want)
	}
}

// expectAgreement checks liveness: within d, the receiver knows exactly the warnings of the running nodes. Only a
// stopped node can clear its own warnings.
func (c *alertChecker) expectAgreement(d time.Duration) {
	c.run(d)
	got := maps.Clone(c.active)
	maps.DeleteFunc(got, func(key string, active bool) bool {
		return !active || slices.ContainsFunc(c.w.Machines, func(m *world.Machine) bool {
			return m.Down() && strings.Contains(key, "/"+m.ID.String()+"/")
		})
	})
	want := c.poll()
	for key, isRequired := range want {
		if !isRequired { // a symptom may have been raised before its cause
			delete(want, key)
			delete(got, key)
		}
	}
	if !maps.Equal(got, want) {
		c.faultf("the receiver knows %v, but the nodes show %v", got, want)
	}
}

func (c *alertChecker) setDiskLost(m *world.Machine, lost bool) {
	if c.w.LostDisks[m.Name] = nil; lost {
		c.w.LostDisks[m.Name] = []nodeinfo.DiskFault{{
			Path:  "/mnt/a",
			Kind:  nodeinfo.DataDirLost,
			Cause: "input/output error",
		}}
	}
}

// finish fails the test unless the checker found faults exactly if a mutant was enabled, and the
// stores are intact.
func (c *alertChecker) finish(mutant string) {
	c.t.Helper()
	for _, m := range c.w.Machines {
		if report, err := c.w.RunOfflineCheckForTest(m.KV.Reader(), m); err != nil || report.Faulty > 0 {
			c.t.Errorf("store of %s: %v, %v", m.Name, report.Faults, err)
		}
	}
	if (len(c.faults) > 0) != (mutant != "") {
		c.t.Errorf("with mutant %q: faults:\n%s", mutant, strings.Join(c.faults, "\n"))
	}
}

// Each change is announced once and within a minute, and restarts and brief warnings are not announced at all.
func TestAlertsAreSentOnce(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("alert: no hold-down", "alert: deliveries are not replicated") {
		c, nodes := newAlertChecker(t, 1, mutant)
		c.setDiskLost(nodes[2], true)
		c.run(15 * time.Second)
		c.setDiskLost(nodes[2], false)
		c.expectTitles(time.Minute)

		c.setDiskLost(nodes[1], true)
		c.setDiskLost(nodes[2], true)
		c.expectTitles(time.Minute, "warning: disk failed")
		c.expectTitles(80 * time.Second)
		for _, m := range nodes {
			c.w.Crash(m)
		}
		for _, m := range nodes {
			c.run(5 * time.Second)
			c.w.BootIfDown(m)
		}
		c.expectTitles(time.Minute)
		clear(c.w.LostDisks)
		c.expectTitles(time.Minute, "resolved: disk failed")

		c.w.Crash(nodes[0]) // the usual sender
		c.expectTitles(time.Minute, "warning: node offline")
		c.w.BootIfDown(nodes[0])
		c.expectTitles(time.Minute, "resolved: node offline")

		c.setDiskLost(nodes[2], true)
		c.expectTitles(time.Minute, "warning: disk failed")
		c.call(1, "DELETE", "/v1/alerts/phone", "")
		c.setDiskLost(nodes[2], false)
		c.run(20 * time.Second)
		if strings.Contains(c.w.Sched.DescribeTasks(), "/alerts#") {
			c.faultf("a task is still running without a destination")
		}
		c.call(1, "PUT", "/v1/alerts/phone", `{"url":"`+alertURL+`"}`)
		c.expectTitles(90 * time.Second)
		c.finish(mutant)
	}
}

// The status of every node shows a receiver that is down, and another node delivers what the first cannot.
func TestAlertsSurviveFailedDeliveries(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("alert: no other node takes over") {
		c, nodes := newAlertChecker(t, 2, mutant)
		c.fail = func(*world.Machine) bool { return true }
		c.setDiskLost(nodes[1], true)
		c.expectTitles(3 * time.Minute)
		for i := range nodes {
			text := c.call(i, "GET", "/v1/status?brief", "") + c.call(i, "GET", "/v1/alerts", "")
			if !strings.Contains(text, "are not reaching phone") || strings.Contains(text, "secret-topic") {
				c.faultf("node %d: %s", i, text)
			}
		}
		c.fail = func(from *world.Machine) bool { return from != nodes[1] }
		c.expectTitles(3*time.Minute, "warning: disk failed")
		c.expectAgreement(0)
		c.finish(mutant)
	}
}

// The other recipients of a destination get an alert while one is refused, and that one gets it once it is accepted.
func TestRefusedRecipientDoesNotAffectOthers(t *testing.T) {
	testtier.SkipSlow(t)
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes)
	o := world.DefaultOptions(1, topology)
	o.PingInterval = 1500 * time.Millisecond
	w, _ := withBucket(t, o, "")
	c := &alertChecker{t: t, w: w}
	received := map[string]int{}
	refused := ""
	w.LostDisks = map[string][]nodeinfo.DiskFault{}
	w.ReceiveAlert = func(_ context.Context, _ *world.Machine, url string, m alert.Message) error {
		if url == refused {
			return errors.New("no such user")
		}
		if strings.Contains(m.Title, "disk failed") {
			received[url]++
		}
		return nil
	}
	expect := func(d time.Duration, want map[string]int) {
		t.Helper()
		clear(received)
		w.mustRun(t, d)
		if !maps.Equal(received, want) {
			t.Fatalf("received %v, want %v", received, want)
		}
	}

	c.call(0, "PUT", "/v1/alerts/team", `{"url":"a,b,c"}`)
	c.setDiskLost(w.Machines[1], true)
	expect(2*time.Minute, map[string]int{"a": 1, "b": 1, "c": 1})

	refused = "b"
	c.setDiskLost(w.Machines[1], false)
	expect(4*time.Minute, map[string]int{"a": 1, "c": 1}) // every node has tried by then
	if text := c.call(0, "GET", "/v1/status?brief", ""); !strings.Contains(text, "recipient 2 of 3: no such user") {
		t.Errorf("the status does not name the recipient: %s", text)
	}
	refused = ""
	expect(3*time.Minute, map[string]int{"b": 1})
}

// A warning that flaps every minute or so soon stays raised.
func TestFlappingAlertsAreDamped(t *testing.T) {
	c, nodes := newAlertChecker(t, 3, "")
	for i := range 5 {
		c.setDiskLost(nodes[1], i%2 == 0)
		c.run(50 * time.Second)
	}
	c.expectTitles(0, "warning: disk failed", "resolved: disk failed", "warning: disk failed")
	c.finish("")
}

// After crashes, partitions and failed deliveries, the receiver knows every lasting warning, and then its end.
func TestAlertsUnderFaults(t *testing.T) {
	for seed := range *alertSeeds {
		c, nodes := newAlertChecker(t, seed, "")
		r, model := rand.New(rand.NewPCG(seed, 0)), c.w.Net.Model()
		var isolated *world.Machine
		receiverDown := false
		c.fail = func(from *world.Machine) bool { return receiverDown || (from == isolated && seed%2 == 0) }
		c.loseResponse = func(*world.Machine) bool { return r.IntN(4) == 0 }
		for range 10 {
			m := nodes[r.IntN(len(nodes))]
			actions := []string{"crash", "toggle disk", "toggle disk", "toggle receiver", "isolate",
				"heal"}
			switch actions[r.IntN(len(actions))] {
			case "crash":
				c.w.Crash(m)
			case "toggle disk":
				c.setDiskLost(m, c.w.LostDisks[m.Name] == nil)
			case "toggle receiver":
				receiverDown = !receiverDown
			case "isolate":
				model.ClearFaults()
				isolated = m
				if err := model.Isolate(m.Name); err != nil {
					t.Fatal(err)
				}
			case "heal":
				model.ClearFaults()
				isolated = nil
				for _, m := range nodes {
					c.w.BootIfDown(m)
				}
			}
			c.run(time.Duration(5+r.IntN(80)) * time.Second)
		}
		model.ClearFaults()
		c.fail, c.loseResponse = nil, nil
		for _, m := range nodes {
			c.w.BootIfDown(m)
		}
		c.w.Crash(nodes[seed%3])
		c.setDiskLost(nodes[(seed+1)%3], true)
		c.expectAgreement(4 * time.Minute)
		c.w.BootIfDown(nodes[seed%3])
		clear(c.w.LostDisks)
		c.expectAgreement(3 * time.Minute)
		if c.finish(""); len(c.poll()) > 0 || len(c.messages) < 2 {
			t.Errorf("seed %d: warnings %v remain after %d messages", seed, c.poll(), len(c.messages))
		}
	}
}

// The end of a warning is announced even if its sender was lost between sending it and recording that.
func TestAlertEndsAfterItsSenderIsLost(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("alert: only a delivered warning is resolved") {
		c, nodes := newAlertChecker(t, 4, mutant)
		c.setDiskLost(nodes[2], true)
		c.run(30 * time.Second)
		for range 300 {
			if len(c.messages) == 0 {
				c.w.mustRun(t, 100*time.Millisecond)
			}
		}
		c.w.Crash(nodes[0])
		c.expectTitles(0, "warning: disk failed")
		c.setDiskLost(nodes[2], false)
		c.fail = func(*world.Machine) bool { return true }
		c.run(time.Minute)
		c.fail = nil
		c.expectAgreement(2 * time.Minute)
		c.finish(mutant)
	}
}

// A stored URL that a later version refuses causes a warning at once, although no alert is waiting.
func TestInvalidStoredDestinationIsReported(t *testing.T) {
	c, _ := newAlertChecker(t, 1, "")
	c.w.AlertURLError = errors.New("unknown option")
	if status := c.call(0, "GET", "/v1/status", ""); !strings.Contains(status, "Its URL is invalid (unknown option)") {
		t.Errorf("the status does not warn of the destination:\n%s", status)
	}
	if code, text := sendAdminRequest(t, c.w, 0, "PUT", "/v1/alerts/new", `{"url":"x"}`, nil); code != 400 {
		t.Errorf("adding an invalid URL: %d %s", code, text)
	}
}
