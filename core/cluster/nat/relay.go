package nat

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// streamsMax is the maximum number of streams that a node relays for one member. Further ones are refused.
	streamsMax = 256
	// pairStreamsMax is the maximum number of those streams that have the same target. Beyond it the oldest
	// is closed, because a member whose address has changed cannot close its old streams.
	pairStreamsMax = 16
	// streamIdleTimeout is how long a relayed stream may carry no data. Its ends ping every 30 seconds or more
	// often.
	streamIdleTimeout = 150 * time.Second
	// forwardBytes is the size of a relay's buffer for one direction of a stream.
	forwardBytes = 32 << 10
	// candidatesMax is the number of members that one attempt asks to relay.
	candidatesMax = 8
)

var errNoRelay = fmt.Errorf("%w: no member can relay to it", rpc.ErrUnreachable)

type canRelayRequest struct {
	Target rt.NodeID `cbor:"1,keyasint"`
}

type canRelayResponse struct {
	Yes bool `cbor:"1,keyasint,omitempty"`
}

// methodCanRelay asks a member whether it can relay a stream to another member.
var methodCanRelay = rpc.NewMethod[canRelayRequest, canRelayResponse]("nat.can_relay", rpc.Meta)

func (t *Transport) handleCanRelay(_ context.Context, from rt.NodeID, r *canRelayRequest) (*canRelayResponse, error) {
	return &canRelayResponse{Yes: t.checkCanRelay(from, r.Target) == nil}, nil
}

// checkCanRelay returns nil if this node may relay another stream from one member to another. Its own path to
// the target must not be relayed, so a stream passes through one relay at most.
func (t *Transport) checkCanRelay(from, to rt.NodeID) error {
	if to == from {
		return errHeader
	}
	if !t.isMember(to) {
		return fmt.Errorf("target %s: %w", to.Short(), errNotMember)
	}
	if path, ok := t.endpoint.PathTo(to); !ok || path.Kind == rpc.Relayed {
		return fmt.Errorf("target %s: %w", to.Short(), rpc.ErrUnreachable)
	}
	return nil
}

// mayUseRelay reports whether one end is known to have no open port: this node, because it serves a reversed
// connection, or the peer, because it uses a relay itself. A cut between two open ports is not bridged.
func (t *Transport) mayUseRelay(peer rt.NodeID) bool {
	if path, _ := t.endpoint.PathFrom(peer); path.Kind == rpc.Relayed {
		return true
	}
	t.lock.Lock()
	defer t.lock.Unlock()
	return slices.ContainsFunc(t.tunnels, func(tun *tunnel) bool { return tun.servesCalls })
}

// findRelay asks a random sample of the members that this node has dialled directly, and returns the first one
// that can relay to peer. That is usually the nearest. The relay that is already in use is preferred.
func (t *Transport) findRelay(ctx context.Context, peer rt.NodeID) (rt.NodeID, error) {
	candidates := slices.DeleteFunc(t.members.MemberIDs(), func(id rt.NodeID) bool {
		path, ok := t.endpoint.PathTo(id)
		return id == peer || !ok || path.Kind != rpc.Direct
	})

	if path, _ := t.endpoint.PathTo(peer); slices.Contains(candidates, path.Relay) {
		return path.Relay, nil
	}

	t.env.Rand("nat/relay").Shuffle(len(candidates), func(i, j int) {
		candidates[i], candidates[j] = candidates[j], candidates[i]
	})
	candidates = candidates[:min(len(candidates), candidatesMax)]

	// The queue has room for every answer, so the calls that finish after the first success do not block.
	answers := rt.NewQueue[rt.NodeID](t.env, candidatesMax) // the zero ID is a refusal
	for _, id := range candidates {
		t.group.Go("nat.ask", func(context.Context) error {
			var answer rt.NodeID
			r, err := methodCanRelay.Call(ctx, t.endpoint, id, &canRelayRequest{Target: peer})
			if err == nil && r.Yes {
				answer = id
			}
			answers.TryPut(answer)
			return nil
		})
	}

	for range candidates {
		if id, err := answers.Get(ctx); err != nil || !id.IsZero() {
			return id, err
		}
	}
	return rt.NodeID{}, errNoRelay
}

// dialRelayed returns a connection for calls to a peer through a relay, authenticated end to end.
func (t *Transport) dialRelayed(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	relay, err := t.findRelay(ctx, to.Peer)
	if err != nil {
		return nil, err
	}
	var inner rpc.Conn
	tun, err := t.dialTunnel(ctx, relay)
	if err == nil {
		err = tun.sendHeader(header{op: opForward, node: to.Peer})
	}
	if err == nil {
		inner, err = t.DialOver(tun, to)
	}
	if err != nil {
		return nil, fmt.Errorf("through relay %s: %w", relay.Short(), err)
	}
	tun.update(func() { tun.deadline, tun.callee = 0, to.Peer })
	return indirectConn{inner, inner.Class(), rpc.Path{Kind: rpc.Relayed, Relay: relay}}, nil
}

// acceptRelayed authenticates the caller of a relayed stream, and passes the connection to the endpoint. The
// relay's claim about the caller is only compared with the result.
func (t *Transport) acceptRelayed(tun *tunnel, claimed rt.NodeID) error {
	inner, err := t.AcceptOver(tun)
	if err != nil {
		return err
	}
	if err := t.checkCaller(inner, claimed); err != nil {
		inner.Close()
		return err
	}
	tun.update(func() { tun.deadline = 0 })
	t.endpoint.Serve(indirectConn{inner, inner.Class(), rpc.Path{Kind: rpc.Relayed, Relay: tun.Peer()}})
	return nil
}

// checkCaller checks the authenticated caller of a relayed connection. The transport also admits the keys of
// join tokens, which must connect directly.
func (t *Transport) checkCaller(inner rpc.Conn, claimed rt.NodeID) error {
	caller := inner.Peer()
	if !t.isMember(caller) {
		return fmt.Errorf("caller %s: %w", caller.Short(), errNotMember)
	}
	if inner.Class() > rpc.Bulk {
		return fmt.Errorf("%w: a tunnel inside a tunnel", errHeader)
	}
	if caller != claimed {
		return fmt.Errorf("%w: caller %s was announced as %s", rpc.ErrIdentity, caller.Short(), claimed.Short())
	}
	return nil
}

// relayStream opens a tunnel to the target, and copies data between the two tunnels until either closes.
func (t *Transport) relayStream(ctx context.Context, in *tunnel, target rt.NodeID) error {
	if err := t.checkCanRelay(in.Peer(), target); err != nil {
		return err
	}
	if err := t.admitStream(in, target); err != nil {
		return err
	}

	open := t.dialTunnel
	if path, _ := t.endpoint.PathTo(target); path.Kind == rpc.Reversed {
		open = t.requestTunnel
	}

	out, err := open(ctx, target)
	if err != nil {
		return err
	}
	if err := out.sendHeader(header{op: opRelayed, node: in.Peer()}); err != nil {
		return err
	}

	t.group.Go("nat.forward", func(ctx context.Context) error { t.forward(ctx, out, in); return nil })
	t.forward(ctx, in, out)
	return nil
}

// admitStream counts a new stream against the limits of the member that asked for it.
func (t *Transport) admitStream(in *tunnel, target rt.NodeID) error {
	in.update(func() { in.forwardsTo = target })
	all := t.tunnelsWhere(func(tun *tunnel) bool { return tun.Peer() == in.Peer() && !tun.forwardsTo.IsZero() })
	pair := t.tunnelsWhere(func(tun *tunnel) bool { return tun.Peer() == in.Peer() && tun.forwardsTo == target })
	surplus := pair[:max(0, len(pair)-pairStreamsMax)]
	for _, tun := range surplus {
		tun.Close()
	}
	if len(all)-len(surplus) > streamsMax {
		return errLimit
	}
	return nil
}

// forward copies one direction of a relayed stream, and then closes both tunnels.
func (t *Transport) forward(ctx context.Context, from, to *tunnel) {
	defer from.Close()
	defer to.Close()
	buf := make([]byte, forwardBytes)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			deadline := t.env.Now() + streamIdleTimeout
			from.update(func() { from.deadline, to.deadline = deadline, deadline })
			t.env.Count("relayed_bytes_total", float64(n))
			failed := t.endpoint.ThrottleRelayed(ctx, from.Peer(), to.Peer(), n)
			if failed == nil {
				_, failed = to.Write(buf[:n])
			}
			err = errors.Join(err, failed)
		}
		if err != nil || ctx.Err() != nil {
			return
		}
	}
}
