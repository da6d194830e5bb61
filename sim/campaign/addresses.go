package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/sim/check"
	"granary/sim/internal/workload"
	"granary/sim/world"
)

const (
	// addressStream is the random stream that draws an AddressChange.
	addressStream = 64
	// connectAttempts is the number of times that the operator tries to connect a node, since Buggify fails dials.
	connectAttempts = 5
)

// AddressChange is the last phase of some plans: all nodes stop, and start again at other addresses. An operator then
// follows "Changed addresses" in the recovery guide.
type AddressChange string

// The ways in which addresses change.
const (
	// FreshAddresses leaves nothing at the old addresses.
	FreshAddresses AddressChange = "fresh"
	// RotatedAddresses gives each node the address of another one, as a DHCP server may.
	RotatedAddresses AddressChange = "rotated"
)

// drawAddressChange adds an AddressChange to an eighth of the plans that run to their end and have no other ending.
func (c *Config) drawAddressChange(r *rand.Rand) {
	hasOtherEnding := c.SafetyOnly || c.Disaster.isEnabled() || c.Topic != "" || c.Mail
	if r.IntN(8) == 0 && !hasOtherEnding {
		c.AddressChange = pick(r, []AddressChange{FreshAddresses, RotatedAddresses})
	}
}

// checkAddressChange runs the plan's AddressChange on a healthy, idle cluster. A wrong address must connect nothing.
// The right one must bring back the whole cluster with all its data, and must not be needed again after a restart.
func (sim *simulation) checkAddressChange() error {
	change, machines := sim.plan.Config.AddressChange, sim.w.Machines
	if change == "" {
		return nil
	}
	var addrs []string
	for i, m := range machines {
		switch change {
		case FreshAddresses:
			addrs = append(addrs, "moved-"+sim.w.Net.Addr(m.Name))
		case RotatedAddresses:
			addrs = append(addrs, sim.w.Net.Addr(machines[(i+1)%len(machines)].Name))
		default:
			return fmt.Errorf("unknown address change %q", change)
		}
	}
	if err := sim.restartAllAt(addrs); err != nil {
		return err
	}

	hasOpenPort := func(m *world.Machine) bool { return !sim.plan.Config.allBehindNAT([]string{m.Name}) }
	hub := slices.IndexFunc(machines, hasOpenPort)
	err := sim.w.Do(phaseTimeout, func(ctx context.Context) error {
		for i, m := range machines {
			if i == hub {
				continue
			}
			if err := sim.connectToHub(ctx, m, machines[hub]); err != nil {
				return fmt.Errorf("connect %s to %s: %w", m.Name, machines[hub].Name, err)
			}
		}
		return nil
	})
	if err == nil {
		err = sim.w.Sched.Run(reconnectTime)
	}
	if err == nil {
		err = sim.restartAllAt(addrs)
	}
	if err != nil {
		return err
	}

	sim.w.Env.Sometimes("a cluster reconnected at new addresses", true)
	return sim.w.Do(phaseTimeout, func(context.Context) error {
		if i := slices.IndexFunc(machines, func(m *world.Machine) bool { return !m.HoldsLease() }); i >= 0 {
			return fmt.Errorf("%s has not found the other nodes", machines[i].Name)
		}
		since, _ := workload.ReadBackAll(sim.clientConfig())
		sim.Violations = slices.Concat(sim.Violations, check.Durable(sim.History, since),
			check.OpsSucceed(sim.History, since))
		return nil
	})
}

// restartAllAt stops all nodes, starts each at the address with its index, and gives them time to connect.
func (sim *simulation) restartAllAt(addrs []string) error {
	for _, m := range sim.w.Machines {
		sim.w.Kill(m)
	}
	if err := sim.w.Sched.Run(time.Second); err != nil {
		return err
	}
	for i, m := range sim.w.Machines {
		sim.w.Net.SetAddr(m.Name, addrs[i])
	}
	for _, m := range sim.w.Machines {
		sim.w.BootIfDown(m)
	}
	return sim.w.Sched.Run(reconnectTime)
}

// connectToHub gives m the address of hub, after first giving it its own by mistake.
func (sim *simulation) connectToHub(ctx context.Context, m, hub *world.Machine) error {
	return sim.w.WithCluster(ctx, m, func(ctx context.Context, c *membership.Cluster) (err error) {
		// Any node that has connected before may already have told m where the hub is.
		if addr, _ := c.MemberAddr(hub.ID); addr != sim.w.Net.Addr(hub.Name) {
			if _, err := c.Joiner().ConnectAt(ctx, hub.ID, sim.w.Net.Addr(m.Name)); err == nil {
				if addr, _ = c.MemberAddr(hub.ID); addr != sim.w.Net.Addr(hub.Name) {
					return errors.New("another node was accepted as the hub")
				}
			}
		}
		for range connectAttempts {
			if _, err = c.Joiner().ConnectAt(ctx, hub.ID, sim.w.Net.Addr(hub.Name)); err == nil {
				break
			}
		}
		return err
	})
}
