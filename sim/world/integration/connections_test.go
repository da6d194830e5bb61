package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/netsim"
	"granary/sim/world"
)

func TestOfflineNodeIsShownWithItsConnectionError(t *testing.T) {
	w, c := withBucket(t, natOptions("ooo"))
	expectReason := func(want string) {
		t.Helper()
		w.mustRun(t, 20*time.Second)
		s, got := answerOf[statusapi.Status](c, "GET", "/v1/status", ""), ""
		for _, n := range s.Nodes {
			got += n.ConnectionError
		}
		if !strings.Contains(got, want) || (got == "") != (want == "") || !strings.Contains(s.Warnings.String(), got) {
			t.Errorf("connection error %q, want %q; warnings: %s", got, want, s.Warnings)
		}
	}

	m := w.Machines[2]
	w.Kill(m)
	expectReason("connection refused")
	w.BootIfDown(m)
	expectReason("")
	c.ok(w.Net.Model().Isolate(m.Name))
	expectReason("deadline exceeded")
}

// expectFailingNode checks that all nodes warn about the last of three machines, and that the others must not stop.
func (c *client) expectFailingNode(kind, cause string) {
	c.t.Helper()
	c.expectWarningNodes("during the fault", kind, 3)
	failing := c.w.Machines[2]
	for _, w := range answerOf[statusapi.Status](c, "GET", "/v1/status", "").Warnings {
		isRight := w.Subject == failing.ID.String() && strings.Contains(w.Text, cause)
		if (w.Kind == kind && !isRight) || w.Kind == "nodes-disconnected" {
			c.t.Errorf("unexpected warning %+v", w)
		}
	}
	for _, m := range c.w.Machines[:2] {
		s := answerOf[diagnosis.StopCheck](c, "GET", "/v1/ok-to-stop?node="+m.Name, "")
		if s.OKToStop || s.Until == "" {
			c.t.Errorf("stopping %s: %+v", m.Name, s)
		}
	}
}

// expectAnyNodeMayStop checks that the cluster is healthy, and that each node may stop.
func (c *client) expectAnyNodeMayStop() {
	c.t.Helper()
	for i, m := range c.w.Machines {
		s := answerOf[statusapi.Status](c.from(i), "GET", "/v1/status?brief=true", "")
		if s.Health.State != diagnosis.Healthy || !s.Stop.OKToStop {
			c.t.Errorf("%s is %v, with the stop check %+v: %s", m.Name, s.Health, s.Stop, s.Warnings)
		}
	}
}

// One failed upload reveals a path that drops large packets. The warning lasts without further requests, ends when the
// path works, and leaves no test traffic behind.
func TestPathThatDropsLargePackets(t *testing.T) {
	o, tests := natOptions("ooo"), 0
	o.Intercept = func(ctx context.Context, _ rt.NodeID, _ *world.Machine, method string,
		handle func(context.Context) error) error {
		if method == "health.test_transfer" {
			tests++
		}
		return handle(ctx)
	}
	w, c := withBucket(t, o)
	w.mustRun(t, 20*time.Second)

	name, model := w.Machines[2].Name, w.Net.Model()
	for _, fault := range []struct {
		from, to        string
		through, status int
	}{{name, netsim.AnyNode, 2, 503}, {netsim.AnyNode, name, 0, 200}} {
		c.ok(model.LimitMTU(fault.from, fault.to, 1420))
		c.from(fault.through).expect(fault.status, "PUT", "/photos/large", incompressibleBytes(fault.through))
		w.mustRun(t, 3*time.Minute)
		c.expectFailingNode("transfers-failing", "MTU")

		c.ok(model.LimitMTU(fault.from, fault.to, netsim.MTU))
		w.mustRun(t, 20*time.Second)
		c.expectWarningNodes("after the fault", "transfers-failing", 0)
		w.mustRun(t, time.Minute) // idle connections that were stuck time out
		tests = 0
		w.mustRun(t, 5*time.Minute)
		c.expectAnyNodeMayStop()
		if tests > 0 {
			t.Errorf("%d test transfers on a working network", tests)
		}
	}
}

func incompressibleBytes(seed int) []byte {
	data := make([]byte, 300<<10)
	rand.NewChaCha8([32]byte{byte(seed)}).Read(data)
	return data
}

func TestFailingAntiEntropyIsReported(t *testing.T) {
	o, isBroken := natOptions("ooo"), false
	o.Intercept = func(ctx context.Context, _ rt.NodeID, to *world.Machine, method string,
		handle func(context.Context) error) error {
		if isBroken && to.Name == "c1" && method == "table.compare" {
			return errors.New("input/output error")
		}
		return handle(ctx)
	}
	w, c := withBucket(t, o)

	isBroken = true
	w.mustRun(t, 90*time.Second)
	c.expectAnyNodeMayStop()
	w.mustRun(t, 3*time.Minute)
	c.expectFailingNode("anti-entropy-failing", "input/output error")
	if s := answerOf[diagnosis.StopCheck](c, "GET", "/v1/ok-to-stop?node=c1", ""); !s.OKToStop {
		t.Errorf("stopping the failing node itself: %+v", s)
	}

	isBroken = false
	w.mustRun(t, time.Minute)
	c.expectAnyNodeMayStop()
}

// Neither an outage that interrupts transfers nor the backlog on a slow link afterwards counts as failing transfers.
// Whether the first fetches overload the link depends on the schedule, so the test tries several.
func TestSlowPeerIsNotFailing(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed=", seed+1), func(t *testing.T) { catchUpOverSlowLink(t, seed+1) })
	}
}

func catchUpOverSlowLink(t *testing.T, seed uint64) {
	o := natOptions("ooo")
	o.Sched.Seed = seed
	o.Topology.Zones[2].Up, o.Topology.Zones[2].Down = 500_000, 500_000
	w, c := withBucket(t, o)

	c.ok(w.Net.Model().Isolate("c1"))
	for i := range 20 {
		c.expect(200, "PUT", fmt.Sprint("/photos/", i), incompressibleBytes(i))
	}
	w.mustRun(t, 3*time.Minute)
	c.ok(w.Net.Model().EndIsolation("c1"))

	for range 60 {
		w.mustRun(t, 5*time.Second)
		for _, n := range answerOf[[]diagnosis.Node](c, "GET", "/v1/nodes", "") {
			if n.TransfersFailing {
				t.Fatalf("%s is reported as failing", n.Name)
			}
		}
	}
	c.expectAnyNodeMayStop()
}
