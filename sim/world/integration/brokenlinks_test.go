package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/service/health"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// equalSites returns the options for a cluster with one node in each of the zones.
func equalSites(zones int) world.Options {
	o := world.DefaultOptions(1, netsim.UniformTopology("sites", zones, 1, netsim.Path{Delay: time.Millisecond},
		netsim.Path{}))
	o.Partitions = 32
	return o
}

// Of five nodes, one is stopped and two cannot reach each other. Those two keep their leases, but fail requests that
// the others serve. They are unready until the link is back. With two nodes stopped, all fail alike, and stay ready.
func TestNodeWithFewerQuorumsIsUnready(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("readiness: a lease is enough",
		"readiness: a node yields to its equal") {
		w, c := withBucket(t, equalSites(5), mutant)
		first := w.Machines[0]
		c.ok(w.Net.Model().Cut(first.Name, w.Machines[1].Name))
		w.Kill(w.Machines[4])
		withBrokenLink := w.AwaitReadiness()
		if err := first.Node.CheckServing(); mutant == "" && !errors.Is(err, health.ErrPeerHasMoreQuorums) {
			t.Errorf("the readiness with a broken link: %v", err)
		}

		w.Net.Model().HealAllCuts()
		w.Kill(w.Machines[3])
		w.mustRun(t, 30*time.Second)
		err := errors.Join(withBrokenLink, w.AwaitReadiness(), first.Node.CheckServing())
		if (err != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, err)
		}
	}
}

// Once a bucket has been created again, no node serves its predecessor, whether or not the creator can reach that node.
func TestRecreatedBucketIsNeverEmpty(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: a name is reused at once") {
		for _, outage := range []string{"link", "node", "none"} {
			w, c := withBucket(t, equalSites(5), mutant)
			w.mustRun(t, 2*time.Second)
			switch outage {
			case "link":
				c.ok(w.Net.Model().Cut(w.Machines[0].Name, w.Machines[1].Name))
			case "node":
				w.Kill(w.Machines[4])
			}
			status, err := w.CheckRecreatedBucket(c.key, "photos", 0, 1)
			if mustFail := mutant != "" && outage == "link"; (status != 200) != mustFail || (err != nil) != mustFail {
				t.Errorf("outage of %s, mutant %q: status %d, %v", outage, mutant, status, err)
			}
		}
	}
}

// A request that is overtaken by the deletion and the creation of its bucket asks its client to retry, and the retry
// reaches the new bucket.
func TestRecreatedBucketIsNeverMissing(t *testing.T) {
	const writeMutant = "bucket: a refused write overlooks the new bucket"
	const settingMutant = "bucket: a recreated bucket is reported as missing"
	for _, test := range []struct {
		method, target, mutant string
		status                 int
	}{
		{"PUT", "/photos/key", writeMutant, 200},
		{"DELETE", "/photos?cors", settingMutant, 204},
		{"DELETE", "/photos", settingMutant, 204},
	} {
		for _, mutant := range sched.MutantsToTest(test.mutant) {
			var slow *world.Machine // its calls wait until the bucket has been recreated
			o := equalSites(5)
			o.Intercept = func(ctx context.Context, from rt.NodeID, to *world.Machine, method string,
				handle func(context.Context) error) error {
				for slow != nil && from == slow.ID && to.Env.Sleep(ctx, 10*time.Millisecond) == nil {
				}
				return handle(ctx)
			}
			w, c := withBucket(t, o, mutant)
			w.mustRun(t, 2*time.Second)

			slow = w.Machines[1]
			answer := c.from(1).startPatientRequest(test.method, test.target, "")
			w.mustRun(t, 100*time.Millisecond)
			c.from(0).expect(204, "DELETE", "/photos", nil)
			c.expect(200, "PUT", "/photos", nil)
			slow = nil
			w.mustRun(t, 3*time.Second)

			if want := map[bool]int{true: 503, false: 404}[mutant == ""]; answer.status != want {
				t.Errorf("%s %s, mutant %q: status %d, want %d", test.method, test.target, mutant, answer.status, want)
			}
			c.from(1).expect(test.status, test.method, test.target, nil)
		}
	}
}

// An offline gateway raises a warning, which ends if the operator follows its advice. The cluster stays healthy.
func TestOfflineGatewayIsReported(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("status: an offline gateway is ignored") {
		o := equalSites(4)
		o.Gateways = []string{"d1"}
		w, c := withBucket(t, o, mutant)
		gateway := w.Machines[3]
		w.mustRun(t, 20*time.Second)
		c.expectWarningKind("gateway-offline", false)

		w.Kill(gateway)
		w.mustRun(t, 20*time.Second)
		if err := w.CheckOfflineReported(w.Machines[0], gateway); (err != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, err)
		}
		if state := c.expectWarningKind("gateway-offline", mutant == "").Health.State; state != "healthy" {
			t.Errorf("the cluster is %s", state)
		}

		c.post("/v1/layout/remove", map[string]string{"node": gateway.ID.Short()}, "")
		c.post("/v1/layout/apply", struct{}{}, "")
		w.mustRun(t, 20*time.Second)
		c.expectWarningKind("gateway-offline", mutant == "") // it is still a member, although it has no role
		c.expectRemoval(200, gateway)
		c.expectWarningKind("gateway-offline", false)
	}
}
