package cli

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/rebalance"
	"granary/core/service/warning"
	"granary/sim/testtier"
)

// TestClusterReturnsToItsReplicas takes a cluster through numbers of nodes, with the commands that the status advises.
func TestClusterReturnsToItsReplicas(t *testing.T) {
	testtier.SkipSlow(t)
	for _, path := range []string{"232", "21234", "4323"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			o := newOwner(t, true)
			o.causeFaults()
			first := o.Machines[0]
			others := []string{"b1", "c1"}
			spareZones := []string{"b", "c", "a"}
			for _, digit := range strings.Split(path, "") {
				nodes, _ := strconv.Atoi(digit)
				if nodes <= len(others) {
					o.run(first, "granary node remove --yes "+others[0])
					others = others[1:]
				} else {
					others, spareZones = append(others, o.joinSpare(spareZones[0]).Name), spareZones[1:]
					s := o.readStatus()
					if nodes >= 3 && s.Cluster.Replicas < 3 && s.Health.State == diagnosis.Healthy {
						t.Errorf("%d nodes with %d replicas are healthy", nodes, s.Cluster.Replicas)
					}
					for _, w := range s.Warnings {
						if w.Kind == warning.LayoutStaged { // a fourth node in one of three zones stays idle
							o.run(first, o.findAdvice(w, warning.ApplyLayout)+" --confirm idle_node")
						} else if offers(w, warning.ApplyLayout) {
							o.run(first, o.findAdvice(w, warning.ApplyLayout))
						}
					}
				}
				o.must(o.Sched.Run(2 * time.Minute))
				s := o.readStatus()
				if (s.Cluster.Replicas == 3) != (nodes >= 3) || s.Health.State != diagnosis.Healthy {
					t.Fatalf("%d nodes:\n%s", nodes, o.run(first, "granary status --details"))
				}
			}
			o.checkData()
		})
	}
}

// The new machine fails for good while it replaces a single node.
func TestFailedReplacementOfSingleNode(t *testing.T) {
	testtier.SkipSlow(t)
	o := newOwner(t, true)
	o.causeFaults()
	old := o.Machines[0]
	o.run(old, "granary node remove --yes b1")
	o.run(old, "granary node remove --yes c1")
	successor := o.joinSpare("b")
	successor.Node.Jobs().Find(rebalance.JobName).Pause()
	o.run(old, "granary layout remove a1")
	o.run(old, "granary layout apply --yes")
	o.must(o.Sched.Run(10 * time.Second))
	o.destroy(successor)
	o.must(o.Sched.Run(time.Minute))

	o.run(old, "granary node accept-loss --yes b2")
	o.must(o.Sched.Run(time.Minute))
	if tolerance := o.readStatus().FaultTolerance; tolerance.Survives != "nothing" {
		t.Errorf("the cluster is said to survive the loss of %s", tolerance.Text)
	}
	o.run(old, "granary status --details")
	o.recoverCluster()
	o.checkData()
}

// A new capacity takes effect after a running migration, without the command that has asked for it.
func TestScheduledRole(t *testing.T) {
	testtier.SkipSlow(t)
	o := newOwner(t, false)
	o.causeFaults(runningMigration)
	at := o.Machines[0]
	o.run(at, "granary layout assign b1 --capacity 40M")
	request := layoutapi.ScheduleRemovalRequest{Version: o.readStatus().Cluster.Layout + 1, Yes: true}
	o.must(o.Do(time.Minute, func(ctx context.Context) error {
		return admin.ScheduleRole.For("b1").Call(ctx, o.AdminClient(at), request, nil)
	}))
	if o.readStatus().Cluster.Layout == request.Version {
		t.Fatal("no migration was running")
	}
	o.must(o.Sched.Run(10 * time.Minute))
	s := o.readStatus()
	isResized := func(n diagnosis.Node) bool { return n.Name == "b1" && n.Capacity == 40e6 && !n.Removed }
	if s.Cluster.Layout != request.Version || !slices.ContainsFunc(s.Nodes, isResized) {
		t.Errorf("the capacity has not changed:\n%s", o.run(at, "granary status --details"))
	}
}

// Nodes announce their listeners, so that the others know what would stop, and what nobody serves.
func TestServicesCount(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	s := newSandbox(t)
	s.startNode("alpha", "granary init --zone paris --set web.listen=")
	s.startNode("beta", "granary join TOKEN --zone lyon --set web.listen=")
	s.startNode("gamma", "granary join TOKEN --zone lille")
	s.awaitSettled()
	s.run(withBuckets("blog") + "echo hello >files/index.html; granary website publish files site --owner me")
	s.awaitStatus(func(status statusapi.Status) bool {
		return slices.ContainsFunc(status.Nodes, func(n diagnosis.Node) bool { return len(n.SoleServices) > 0 })
	})
	s.find("no other node takes over websites", "granary node ok-to-stop gamma --dry-run --wait 1m")
	s.find("ONLY node for websites", "! granary node remove gamma")
	s.run("granary status >told; ! grep web.listen told; granary node remove gamma --yes")
	s.find(`Set\s+web.listen`, "granary status")
}
