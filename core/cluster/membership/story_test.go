package membership

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/golden"
	"granary/core/rt"
	simnet "granary/sim/net"
)

// TestStories runs the scenarios in testdata. The -update flag rewrites their expected output.
func TestStories(t *testing.T) {
	for _, path := range []string{"testdata/operators.txt", "testdata/theft.txt"} {
		s := &story{testCluster: newTestCluster(t, 11, 4), plans: map[string]*layout.Version{}}
		s.form(3)
		golden.Check(t, path, golden.RunScript(t, path, s.execute))
	}
}

// story is a test cluster in which operators act.
type story struct {
	*testCluster
	plans map[string]*layout.Version // by the machine where they were made
}

func (s *story) machine(name string) *machine {
	for _, m := range s.machines {
		if m.name == name {
			return m
		}
	}
	s.t.Fatalf("no machine %q", name)
	return nil
}

// execute runs a line of the story and returns its output.
func (s *story) execute(words []string) string {
	if words[0] == "settle" {
		s.within(time.Minute, s.settled)
		return ""
	}
	m := s.machine(words[0])
	what := words[1]
	args := words[2:]
	switch what {
	case "join":
		other := s.machine(args[0])
		s.join(other, other.role())
		return ""
	case "away":
		m.env.Kill()
		s.run(10 * time.Second) // until the others notice
		return ""
	case "back":
		s.boot(m)
		s.run(10 * time.Second) // until it is connected
		return ""
	case "stay":
		s.stay = true
		return ""
	}
	var out string
	err := s.on(m, func(ctx context.Context, c *Cluster) (err error) {
		out, err = s.operate(ctx, m, what, args)
		return err
	})
	if err != nil {
		return out + "! " + err.Error() + "\n"
	}
	return out
}

func (s *story) operate(ctx context.Context, m *machine, what string, args []string) (string, error) {
	number := func(i int) (n uint64) {
		if i < len(args) {
			n, _ = strconv.ParseUint(args[i], 10, 64)
		}
		return n
	}
	switch what {
	case "stage":
		other := s.machine(args[0])
		role := other.role()
		role.Node, role.Capacity = simnet.NodeIDOf(other.id), number(1)<<40
		return "", m.c.LayoutChanger().StageRole(ctx, role)
	case "retire":
		return "", m.c.LayoutChanger().StageRoleRemoval(ctx, simnet.NodeIDOf(s.machine(args[0]).id))
	case "params":
		zones, _ := strconv.Atoi(strings.TrimPrefix(args[0], "min_zones="))
		return "", m.c.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.MinZones = zones })
	case "revert":
		return "", m.c.LayoutChanger().StageRevert(ctx, number(0))
	case "plan":
		return s.plan(ctx, m)
	case "adopt":
		if s.plans[m.name] == nil {
			return "nothing to apply\n", nil
		}
		return "", m.c.LayoutChanger().ApplyVersion(ctx, s.plans[m.name])
	case "pending":
		status := m.c.Status()
		return s.changes(status.Pending, status.PendingParams, status.Params), nil
	case "remove":
		return "", m.c.Remover().RemoveEmptyMember(ctx, simnet.NodeIDOf(s.machine(args[0]).id))
	case "remove-now":
		return s.removeNow(ctx, m, simnet.NodeIDOf(s.machine(args[0]).id))
	case "members":
		var names []string
		for _, id := range m.c.docs.doc.memberIDs() {
			names = append(names, s.name(id))
		}
		slices.Sort(names)
		return strings.Join(names, " ") + "\n", nil
	case "status":
		return m.c.NotReadyReason() + "\n", nil
	case "history":
		return s.history(m.c.LayoutHistory()), nil
	}
	s.t.Fatalf("unknown command %q", what)
	return "", nil
}

// settled reports whether the machines that run and were not removed agree.
func (s *story) settled() bool {
	first := s.machines[0].c
	for _, m := range s.machines {
		if !m.env.Dead() && first.docs.doc.isMember(m.env.Self()) && m.c.docs.cache.digest != first.docs.cache.digest {
			return false
		}
	}
	return (first.docs.doc.Stable == first.docs.doc.NewestNumber() && !first.docs.doc.layoutUsesRemovedNode()) || s.stay
}

func (s *story) removeNow(ctx context.Context, m *machine, node rt.NodeID) (string, error) {
	r, err := m.c.Remover().RemoveNow(ctx, node)
	if err != nil {
		return "", err
	}
	out := fmt.Sprintf("layout version %d\n", r.Layout)
	for _, id := range r.Unnotified {
		out += s.name(id) + " has not heard of it\n"
	}
	if r.Delay != nil {
		out += fmt.Sprintf("its data waits: %v\n", r.Delay)
	}
	return out, nil
}

// plan makes the next version as the admin API does, and keeps it for adopt.
func (s *story) plan(ctx context.Context, m *machine) (string, error) {
	if err := m.c.SyncWithVoters(ctx); err != nil {
		return "", err
	}
	status := m.c.Status()
	delete(s.plans, m.name)
	if len(status.Pending) == 0 && !status.PendingParams {
		return "nothing is staged\n", nil
	}
	v, err := layout.Assign(status.Roles, status.Params, status.Layout)
	if err != nil {
		return "", err
	}
	s.plans[m.name] = v
	return fmt.Sprintf("version %d: %.1f TiB usable\n", v.Number, float64(v.UsableCapacity())/(1<<40)), nil
}

func (s *story) changes(list []layout.RoleChange, params bool, p layout.Params) string {
	var b strings.Builder
	for _, c := range list {
		fmt.Fprintf(&b, "%s: %s -> %s\n", s.name(c.Node), tebibytes(c.From), tebibytes(c.To))
	}
	if params {
		fmt.Fprintf(&b, "at least %d zones\n", p.MinZones)
	}
	return b.String()
}

func (s *story) history(list []migration.PastVersion) string {
	var b strings.Builder
	for i, v := range list {
		fmt.Fprintf(&b, "version %d: %.1f TiB usable\n", v.Number, float64(v.Usable)/(1<<40))
		changed := i == 0 || v.Params != list[i-1].Params
		for _, line := range strings.SplitAfter(s.changes(v.Changes, changed, v.Params), "\n") {
			if line != "" {
				b.WriteString("  " + line)
			}
		}
	}
	return b.String()
}

func (s *story) name(id rt.NodeID) string {
	for _, m := range s.machines {
		if simnet.NodeIDOf(m.id) == id {
			return m.name
		}
	}
	return id.Short()
}

func tebibytes(r *layout.Role) string {
	if r == nil {
		return "no role"
	}
	return fmt.Sprintf("%d TiB", r.Capacity>>40)
}
