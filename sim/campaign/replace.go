package campaign

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/rt"
	"granary/sim/internal/workload"
	"granary/sim/world"
)

// replacementStream is the random stream that decides whether and how a plan replaces a machine.
const replacementStream = 27

// Replacement is the last phase of some plans with erasure coding: while clients work, a machine is destroyed and an
// operator replaces it. If the cluster has three zones or more, the machine held the whole of its zone's data.
type Replacement struct {
	Lost  string              `json:"lost"`
	Spare string              `json:"spare"` // a gateway in the same zone
	How   world.LossProcedure `json:"how"`
	// Code, if not empty, is applied first. Alternatively, the node Resized gets a third of its capacity. The
	// machine is destroyed Delay later, usually during the migration.
	Code    string        `json:"code,omitempty"`
	Resized string        `json:"resized,omitempty"`
	Delay   time.Duration `json:"delay"`
}

// drawReplacement adds a spare node and a Replacement to two thirds of the plans that run to their end.
func (c *Config) drawReplacement(r *rand.Rand) {
	if c.SafetyOnly || r.IntN(3) == 0 {
		return
	}
	lost := c.Nodes[max(c.Zones, 3)-1]
	inZone := slices.DeleteFunc(slices.Clone(c.Nodes), func(name string) bool { return name[0] != lost[0] })
	x := Replacement{
		Lost:  lost,
		Spare: fmt.Sprintf("%c%d", lost[0], len(inZone)+1),
		How:   pick(r, []world.LossProcedure{world.Unassign, world.RemoveNow, world.AcceptLoss}),
		Delay: time.Duration(r.Int64N(int64(pick(r, []time.Duration{time.Second, 5 * time.Second})))),
	}
	switch r.IntN(3) {
	case 0:
		x.Code = pick(r, erasureCodes[max(c.Zones, 3)])
	case 1:
		x.Resized = pick(r, []string{c.Nodes[0], c.Nodes[len(c.Nodes)-1], x.Spare})
	}
	c.Nodes, c.Gateways = slices.Concat(c.Nodes, []string{x.Spare}), slices.Concat(c.Gateways, []string{x.Spare})
	c.Erasure.Replacement = x
}

// machineNamed returns nil if the plan has no such node.
func (sim *simulation) machineNamed(name string) *world.Machine {
	if i := slices.Index(sim.plan.Config.Nodes, name); i >= 0 {
		return sim.w.Machines[i]
	}
	return nil
}

// checkReplacement runs the plan's Replacement on a healthy, idle cluster. Afterwards the remaining nodes must hold
// exactly what the new layout assigns to them, and serve every object.
func (sim *simulation) checkReplacement() error {
	x := sim.plan.Config.Erasure.Replacement
	lost, spare := sim.machineNamed(x.Lost), sim.machineNamed(x.Spare)
	if lost == nil || spare == nil {
		return fmt.Errorf("cannot replace %q with %q: no such node", x.Lost, x.Spare)
	}
	var survivors []int
	for i, m := range sim.w.Machines {
		if m != lost {
			survivors = append(survivors, i)
		}
	}
	sim.blocks.ForgetDamage()
	err := sim.w.Do(2*phaseTimeout, func(ctx context.Context) error {
		ctx, cancel := sim.w.Env.WithTimeout(ctx, phaseTimeout)
		defer cancel()
		g := rt.NewGroup(sim.w.Env, ctx)
		g.Go("operator", func(ctx context.Context) error { return sim.loseAndReplace(ctx, lost, spare) })
		g.Go("archive", func(context.Context) error {
			c := sim.archiveClientConfig()
			c.Reachable = survivors
			workload.Run(c, newWorkloadPlan(withNewIDs(sim.plan.Archive)))
			return nil
		})
		return g.Wait()
	})
	if err == nil {
		settled := func() bool { return !sim.faults.OperatorBusy() && sim.w.LayoutSettled() }
		err = sim.w.Sched.RunUntil(phaseTimeout, settled)
	}
	if err != nil {
		return fmt.Errorf("replace %s:%s\n%w", x.Lost, sim.w.DescribeMigration(), err)
	}
	coded, err := sim.awaitPlacement()
	if err != nil {
		return err
	}
	sim.w.Env.Sometimes("a destroyed node's fragments were rebuilt on its replacement", coded > 0)
	return sim.checkAllServed(survivors)
}

func (sim *simulation) loseAndReplace(ctx context.Context, lost, spare *world.Machine) error {
	x := sim.plan.Config.Erasure.Replacement
	if err := sim.w.DiscardStaged(ctx); err != nil {
		return fmt.Errorf("discard staged changes: %w", err)
	}
	if x.Code != "" {
		sim.faults.ChangeCode(0, x.Code)
	} else if m := sim.machineNamed(x.Resized); m != nil {
		if err := sim.w.Resize(ctx, m, resizedCapacity); err != nil {
			return fmt.Errorf("resize %s: %w", m.Name, err)
		}
	}
	if err := sim.w.Env.Sleep(ctx, x.Delay); err != nil {
		return err
	}
	sim.w.Env.Sometimes("a node was destroyed during a migration", lost.Node.Cluster().Layouts().Migrating())
	sim.w.Destroy(lost)
	return sim.w.Replace(ctx, lost, spare, x.How)
}

// resizedCapacity is a third of the capacity of a simulated node, in bytes.
const resizedCapacity = 1 << 40 / 3

// withNewIDs returns operations that can run although ops have run before: each write needs its own value.
func withNewIDs(ops []workload.Op) []workload.Op {
	ops = slices.Clone(ops)
	for i := range ops {
		ops[i].ID += firstLateOpID / 2
	}
	return ops
}
