package diagnosis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/warning"
)

// randomCluster returns a cluster with up to five storage nodes and two newcomers, some of which are offline or lost.
func randomCluster(t *testing.T, r *rand.Rand) membership.Status {
	zones := make([]string, 1+r.IntN(5))
	for i := range zones {
		zones[i] = string(rune('a' + r.IntN(4)))
	}
	c := clusterOf(t, 1+r.IntN(len(zones)), zones...)
	c.Level = membership.LevelMax
	if c.Params.Replicas == 3 && r.IntN(3) == 0 {
		c.Params.Data = 2
	} else if c.Params.Replicas == len(zones) && r.IntN(2) == 0 {
		c.Params.WantedReplicas = len(zones) + 1
	}
	var err error
	if c.Layout, err = layout.Assign(c.Roles, c.Params, nil); err != nil {
		t.Fatal(err)
	}
	for range r.IntN(3) {
		addNewcomer(&c)
	}
	for i := range c.Nodes {
		switch r.IntN(8) {
		case 0, 1:
			changeNode(&c, i, down)
		case 2:
			changeNode(&c, i, func(n *membership.NodeStatus) {
				n.Connected = false
				n.Lost = true
				n.Capacity = 0
			})
			c.Roles = slices.DeleteFunc(c.Roles, func(role layout.Role) bool { return role.Node == c.Nodes[i].ID })
		}
	}
	staged := layout.StagedChanges{}.WithParams(1, c.Params)
	for _, role := range c.Roles {
		staged = staged.WithRole(1, role)
	}
	_, c.Params = staged.DesiredRoles(nil)
	return c
}

func addNewcomer(c *membership.Status) {
	role := layout.Role{Node: rt.NodeID{byte(len(c.Nodes) + 1)}, Zone: "new", Capacity: 1 << 40}
	c.Roles = append(c.Roles, role)
	c.Nodes = append(c.Nodes, membership.NodeStatus{ID: role.Node, Capacity: role.Capacity, Connected: true})
}

// checkOutcome returns an error unless a layout can be computed, and gives nothing to a newcomer that is offline.
func checkOutcome(c membership.Status, roles []layout.Role, params layout.Params) error {
	next, err := layout.Assign(roles, params, nil)
	if err != nil {
		return err
	}
	for _, n := range c.Nodes {
		if n.Partitions == 0 && !n.Connected && next.IsStorageNode(n.ID) {
			return fmt.Errorf("the offline newcomer %s gets data", n.ID.Short())
		}
	}
	return nil
}

// TestEveryAdvisedCommandHasPlan also checks that the plan leads to a possible layout, and that the text agrees.
func TestEveryAdvisedCommandHasPlan(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(1000) {
		c := randomCluster(t, rand.New(rand.NewPCG(seed, 0)))
		for _, w := range layoutWarnings(healthyProcess, c) {
			for _, a := range w.Actions {
				seen[a.Kind]++
				var n membership.NodeStatus
				isSubject := func(n membership.NodeStatus) bool { return n.ID.String() == a.Node }
				if i := slices.IndexFunc(c.Nodes, isSubject); i >= 0 {
					n = c.Nodes[i]
				}

				var p NodePlan
				var err error
				switch a.Kind {
				case warning.RemoveNode:
					if p, err = PlanRemoval(c, n, rt.NodeID{}); err == nil && len(p.Nodes) > 0 {
						err = checkOutcome(c, p.Roles, p.Params)
					}
				case warning.ReplaceNode:
					_, err = PlanReplacement(c, n)
				case warning.ApplyLayout:
					err = checkOutcome(c, c.Roles, c.Params)
				case warning.AcceptLoss: // the text names several nodes with one placeholder
					continue
				}
				if err != nil || !strings.Contains(w.Remedy, a.Quoted()) {
					t.Errorf("seed %d: %s: %v\n%s", seed, a.Command, err, w.Text)
				}
			}
		}
	}
	for _, kind := range []string{warning.RemoveNode, warning.ReplaceNode, warning.ApplyLayout, warning.AcceptLoss} {
		if seen[kind] < 10 {
			t.Errorf("%s was advised only %d times", kind, seen[kind])
		}
	}
}

func TestSoleServicesAreNamed(t *testing.T) {
	c := clusterOf(t, 3, "paris", "lyon", "lille")
	c.Nodes[0].Member.Services = membership.ServiceS3 | membership.ServiceWebsites
	c.Nodes[2].Member.Services = c.Nodes[0].Member.Services | membership.ServiceIMAP | membership.ServiceBackups
	changeNode(&c, 0, same)

	for _, plan := range []func() (NodePlan, error){
		func() (NodePlan, error) { return PlanRemoval(c, c.Nodes[2], c.Nodes[0].ID) },
		func() (NodePlan, error) { return PlanReplacement(c, c.Nodes[2]) },
	} {
		p, err := plan()
		if err != nil || !strings.Contains(fmt.Sprint(p.Steps), "ONLY node for mail (IMAP) and backups:") {
			t.Errorf("got %q, %v", p.Steps, err)
		}
	}
	if s := EvaluateStop(healthyProcess, c, []rt.NodeID{c.Nodes[0].ID}); !s.OKToStop || len(s.StoppedServices) > 0 {
		t.Errorf("with another node for websites: %+v", s)
	}
	changeNode(&c, 2, down)
	s := EvaluateStop(healthyProcess, c, []rt.NodeID{c.Nodes[0].ID})
	if !slices.Equal(s.StoppedServices, []string{"websites"}) {
		t.Errorf("while the other node for websites is offline: %+v", s)
	}
}
