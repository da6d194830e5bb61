package integration

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/service/diagnosis"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// natOptions returns a cluster with one machine per zone. zones has an o for each open zone, an n for each zone
// behind NAT, and a g for an open zone whose machine is a gateway.
func natOptions(zones string) world.Options {
	topo := netsim.UniformTopology("nat", len(zones), 1, netsim.Path{Delay: 12 * time.Millisecond}, netsim.Path{})
	var gateways []string
	for i := range topo.Zones {
		if topo.Zones[i].NAT = zones[i] == 'n'; zones[i] == 'g' {
			gateways = append(gateways, topo.Nodes[i].Name)
		}
	}
	o := world.DefaultOptions(1, topo)
	o.Gateways = gateways
	return o
}

// agreedAnswer returns the part of an admin response that all machines must agree on.
func agreedAnswer[T, Part any](c *client, path string, part func(T) Part) Part {
	c.t.Helper()
	first := part(answerOf[T](c.from(0), "GET", path, ""))
	for i := 1; i < len(c.w.Machines); i++ {
		if got := part(answerOf[T](c.from(i), "GET", path, "")); !reflect.DeepEqual(got, first) {
			c.t.Errorf("%s: machine %d answers %+v, machine 0 %+v", path, i, got, first)
		}
	}
	return first
}

// For each node in turn, all nodes predict whether it can stop, and the prediction comes true when it does.
func TestStopCheckIsTrueBehindNAT(t *testing.T) {
	for zones, needed := range map[string][]int{"oon": nil, "onn": {0}, "ognn": nil, "gnnn": {0}} {
		w, c := withBucket(t, natOptions(zones))
		c.disableBackupReminder()
		for i, m := range w.Machines {
			w.mustRun(t, 20*time.Second)
			report := agreedAnswer(c, "/v1/status", func(s statusapi.Status) string {
				closed := ""
				for _, n := range s.Nodes {
					closed += map[bool]string{true: " " + n.Name}[n.NoOpenPort]
				}
				return fmt.Sprintf("%s[%s] %d closed", s.FaultTolerance.Text, s.Warnings, strings.Count(closed, " "))
			})
			want := fmt.Sprintf("any zone[] %d closed", strings.Count(zones, "n"))
			if needed != nil {
				want = "nothing; without node a1, everything stops[node a1 is a single point of failure"
			}
			if !strings.HasPrefix(report, want) {
				t.Errorf("%s: the status is %q, want %q", zones, report, want)
			}
			check := agreedAnswer(c, "/v1/ok-to-stop?node="+m.Name,
				func(s diagnosis.StopCheck) diagnosis.StopCheck { return s })
			if check.OKToStop == slices.Contains(needed, i) || check.OKToStop != (check.Remedy == "") {
				t.Errorf("%s: stopping %s: %+v", zones, m.Name, check)
			}
			w.Crash(m)
			w.mustRun(t, 2*table.LeaseDuration)
			status := map[bool]int{true: 200, false: 503}[check.OKToStop]
			for j := range w.Machines {
				if j != i {
					c.from(j).expect(status, "PUT", "/photos/"+m.Name, make([]byte, 100<<10))
					c.from(j).expect(status, "GET", "/photos/"+m.Name, nil)
				}
			}
			w.BootIfDown(m)
		}
	}
}

// A node that is connected to two others, which are cut off from each other, must not stop.
func TestStopCheckSeesACutBetweenOtherNodes(t *testing.T) {
	w, c := withBucket(t, natOptions("ooo"))
	if err := w.Net.Model().Cut(w.Machines[1].Name, w.Machines[2].Name); err != nil {
		t.Fatal(err)
	}
	w.mustRun(t, 20*time.Second)
	if s := answerOf[diagnosis.StopCheck](c, "GET", "/v1/ok-to-stop", ""); s.OKToStop || s.Until == "" {
		t.Errorf("stopping the node in the middle: %+v", s)
	}
	if s := answerOf[diagnosis.StopCheck](c, "GET", "/v1/ok-to-stop?node="+w.Machines[1].Name, ""); !s.OKToStop {
		t.Errorf("stopping a node at the cut: %+v", s)
	}
	if s := answerOf[statusapi.Status](c, "GET", "/v1/status", ""); len(s.Warnings) != 1 ||
		!strings.Contains(s.Warnings[0].Text, "not connected to each other") {
		t.Errorf("warnings: %q", s.Warnings)
	}
}

// A join reports whether the new node's port is open. A node behind NAT has its invitations issued by a member
// with an open port; if there is none, the join fails with an error that says so, unless the inviter dials.
func TestJoinBehindNAT(t *testing.T) {
	testtier.SkipSlow(t)
	w, err := newWorld(natOptions("onnono"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	w.mustRun(t, time.Second)
	c := &client{t: t, w: w}
	role := func(i int) string { return fmt.Sprintf(`"zone":%q,"capacity_bytes":1000000000`, w.Machines[i].Zone) }
	invite := func(i int) string { return answerOf[clusterapi.JoinToken](c.from(i), "POST", "/v1/nodes", "").Token }

	answerOf[statusapi.Status](c.from(4), "POST", "/v1/init", "{"+role(4)+"}")
	token, _ := membership.ParseToken(invite(4))
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.WithCluster(ctx, w.Machines[3], func(ctx context.Context, cl *membership.Cluster) error {
			return cl.Joiner().JoinWith(ctx, token, w.InitialRole(w.Machines[3]))
		})
	})
	if !errors.Is(err, membership.ErrInviterUnreachable) {
		t.Errorf("joining a founder behind NAT: %v", err)
	}
	last := w.Machines[5]
	w.runAsClient(t, func(ctx context.Context) error {
		return w.JoinVia(ctx, last, w.Machines[4], w.InitialRole(last))
	})

	answerOf[statusapi.Status](c, "POST", "/v1/init", "{"+role(0)+"}")
	for i, want := range []string{"closed", "closed", "open"} {
		body := fmt.Sprintf(`{"token":%q,%s}`, invite(i), role(i+1))
		got := answerOf[statusapi.Status](c.from(i+1), "POST", "/v1/join", body).PortCheck
		if got == nil || got.Result != want || got.By != w.Machines[0].Name {
			t.Fatalf("machine %d: %+v, want %s", i+1, got, want)
		}
	}
}

// The only machine with an open port is destroyed, which cuts the others off from each other. Its replacement can dial
// none of them. Later it loses its store, and rejoins in the same way.
func TestOnlyOpenNodeIsReplaced(t *testing.T) {
	for _, zones := range []string{"onn", "gnnn"} {
		w, c := withBucket(t, natOptions(zones))
		open := w.Machines[0]
		c.expect(200, "PUT", "/photos/old", make([]byte, 100<<10))
		w.mustRun(t, 10*time.Second)
		w.Destroy(open)
		w.mustRun(t, 3*time.Minute)
		c.from(1).expect(503, "GET", "/photos/old", nil)

		checkAllServe := func() {
			t.Helper()
			w.mustRun(t, time.Minute)
			for i, m := range w.Machines {
				c.from(i).expect(200, "GET", "/photos/old", nil)
				c.from(i).expect(200, "PUT", "/photos/new", make([]byte, 100<<10))
				if !m.InSync() {
					t.Errorf("%s: %s is not in sync", zones, m.Name)
				}
			}
		}
		c.ok(w.Do(10*time.Minute, func(ctx context.Context) error { return w.ReplaceInPlace(ctx, open) }))
		checkAllServe()

		w.Crash(open)
		w.LoseStore(open)
		w.Boot(open)
		c.ok(w.Do(time.Minute, func(ctx context.Context) error { return w.Rejoin(ctx, open) }))
		checkAllServe()
	}
}
