package nat

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// sweepInterval is the interval between rounds of the sweeper while any tunnel is open.
const sweepInterval = time.Second

// probeBackoff spaces the probes of a member that is reached indirectly.
var probeBackoff = rt.Backoff{Min: time.Second, Max: time.Minute}

// runSweeper closes the tunnels that are past their deadline, and moves connections to better paths. It does
// not wake up while there are no tunnels.
func (t *Transport) runSweeper(ctx context.Context) error {
	for t.sweeper.Park(ctx) == nil {
		for open := true; open && t.env.Sleep(ctx, rt.UntilTick(t.env, sweepInterval)) == nil; {
			open = t.sweep()
		}
	}
	return nil
}

// sweep runs one round of the sweeper, and reports whether any tunnel was open.
func (t *Transport) sweep() (open bool) {
	now := t.env.Now()
	var callees []rt.NodeID
	expired := t.tunnelsWhere(func(tun *tunnel) bool {
		open = true
		if !tun.callee.IsZero() {
			callees = append(callees, tun.callee)
		}
		return tun.deadline != 0 && now >= tun.deadline
	})
	for _, tun := range expired {
		tun.Close()
	}
	slices.SortFunc(callees, rt.NodeID.Compare)
	for _, peer := range slices.Compact(callees) {
		t.improvePath(peer, now)
	}
	return open
}

// improvePath replaces the indirect connections to a peer if a better path is known, and starts a probe of the
// peer's port if one is due.
func (t *Transport) improvePath(peer rt.NodeID, now time.Duration) {
	t.lock.Lock()
	p := t.peerOf(peer)
	diallable := !p.undiallable
	due := !diallable && !p.probing && now >= p.probeAt
	p.probing = p.probing || due
	t.lock.Unlock()

	if diallable {
		t.endpoint.ReplaceWorsePaths(peer, rpc.Direct)
	} else if t.canReverse(peer) {
		t.endpoint.ReplaceWorsePaths(peer, rpc.Reversed)
	}
	if !due {
		return
	}

	t.group.Go("nat.probe", func(ctx context.Context) error {
		failed := t.probePort(ctx, peer) != nil
		now := t.env.Now()
		t.lock.Lock()
		defer t.lock.Unlock()
		p.probing = false
		if failed {
			p.probeAt = now + probeBackoff.Delay(p.probes)
			p.probes++
		}
		return nil
	})
}

// probePort checks that a member accepts connections at its advertised address and proves its key there.
func (t *Transport) probePort(ctx context.Context, peer rt.NodeID) error {
	tun, err := t.dialTunnel(ctx, peer)
	for errors.Is(err, rpc.ErrLookupPending) && ctx.Err() == nil { // a slow name server says nothing about the port
		tun, err = t.dialTunnel(ctx, peer)
	}
	t.setUndiallable(peer, err != nil)
	if err == nil {
		tun.Close()
	}
	return err
}

// PortCheck is the result of a member's attempt to connect to this node.
type PortCheck struct {
	Addr string `cbor:"1,keyasint"` // the address that was dialled
	// Failure is the reason why the attempt failed. It is empty if the port is open.
	Failure string `cbor:"2,keyasint,omitempty"`
}

// methodDialBack asks a member to connect to the caller's advertised address, and to report the result.
var methodDialBack = rpc.NewMethod[struct{}, PortCheck]("nat.dial_back", rpc.Meta)

// CheckPort asks a member to dial this node at its advertised address. Only members may ask, and they cannot
// name another address. It takes five seconds if the dial is not answered.
//
// Errors: RPC errors, which mean that the result is unknown.
func (t *Transport) CheckPort(ctx context.Context, by rt.NodeID) (PortCheck, error) {
	// A node that has just joined has not measured the path yet, and may have to connect first.
	ctx, cancel := t.env.WithTimeout(ctx, setupTimeoutMax)
	defer cancel()
	check, err := methodDialBack.Call(ctx, t.endpoint, by, &struct{}{})
	if err != nil {
		return PortCheck{}, err
	}
	return *check, nil
}

func (t *Transport) handleDialBack(ctx context.Context, from rt.NodeID, _ *struct{}) (*PortCheck, error) {
	addr, _ := t.members.MemberAddr(from)
	check := &PortCheck{Addr: addr}
	switch err := t.probePort(ctx, from); {
	case err == nil:
	case errors.Is(err, rpc.ErrIdentity):
		check.Failure = "another node answers at that address"
	case errors.Is(err, context.DeadlineExceeded):
		check.Failure = "no answer"
	default:
		check.Failure = err.Error()
	}
	return check, nil
}
