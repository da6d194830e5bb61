package nat

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// callbacksMax is the maximum number of concurrent dials at one member's request. Further requests are dropped.
const callbacksMax = 64

var errUnrequested = errors.New("no task is waiting for this callback")

// canReverse reports whether a peer has dialled this node, and can therefore be asked to dial it again.
func (t *Transport) canReverse(peer rt.NodeID) bool {
	path, ok := t.endpoint.PathFrom(peer)
	return ok && path.Kind == rpc.Direct
}

// dialReversed returns a connection for calls to a peer, which the peer opens.
func (t *Transport) dialReversed(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	tun, err := t.requestTunnel(ctx, to.Peer)
	if err != nil {
		return nil, err
	}
	if err := tun.sendHeader(header{op: opCalls, class: to.Class}); err != nil {
		return nil, err
	}
	tun.update(func() { tun.deadline, tun.callee = 0, to.Peer })
	return indirectConn{tun, to.Class, rpc.Path{Kind: rpc.Reversed}}, nil
}

// requestTunnel asks a peer to open a tunnel to this node, and waits for it. All tunnels from one peer are
// alike, so requests need no identifiers.
func (t *Transport) requestTunnel(ctx context.Context, peer rt.NodeID) (*tunnel, error) {
	arrival := rt.NewFuture[*tunnel](t.env)
	t.lock.Lock()
	p := t.peerOf(peer)
	p.awaiting = append(p.awaiting, arrival)
	t.lock.Unlock()
	t.endpoint.RequestCallback(peer)
	start := t.env.Now()
	isOverdue := func() bool { return t.env.Now()-start >= t.endpoint.StretchTimeout(setupTimeout, peer) }
	for !arrival.Done() && ctx.Err() == nil && !isOverdue() && t.canReverse(peer) {
		step, cancel := t.env.WithTimeout(ctx, pollInterval)
		_, _ = arrival.Get(step)
		cancel()
	}
	t.lock.Lock()
	p.awaiting = slices.DeleteFunc(p.awaiting, func(f *rt.Future[*tunnel]) bool { return f == arrival })
	t.lock.Unlock()
	arrival.Set(nil, fmt.Errorf("%w: it did not call back", rpc.ErrUnreachable)) // no effect if it has
	return arrival.Get(rt.Forever)
}

// deliverCallback passes a tunnel that was opened on request to the task that has waited longest.
func (t *Transport) deliverCallback(tun *tunnel) error {
	var arrival *rt.Future[*tunnel]
	t.lock.Lock()
	if p := t.peerOf(tun.Peer()); len(p.awaiting) > 0 {
		arrival, p.awaiting = p.awaiting[0], p.awaiting[1:]
	}
	t.lock.Unlock()
	if arrival == nil || !arrival.Set(tun, nil) {
		return errUnrequested
	}
	return nil
}

// OnCallback opens a tunnel to a member that has asked for one, at its advertised address. It is the
// OnCallback hook of rpc.Hooks, and does not block.
func (t *Transport) OnCallback(from rt.NodeID) {
	if !t.isMember(from) {
		return
	}
	t.lock.Lock()
	defer t.lock.Unlock()

	p := t.peerOf(from)
	if p.callbacks >= callbacksMax {
		return
	}

	p.callbacks++
	t.group.Go("nat.callback", func(ctx context.Context) error {
		tun, err := t.dialTunnel(ctx, from)
		t.lock.Lock()
		p.callbacks--
		t.lock.Unlock()
		if err != nil {
			t.env.Debug("a member could not be called back", "peer", from.Short(), "err", err)
		} else if tun.sendHeader(header{op: opCallback}) == nil {
			t.serveTunnel(ctx, tun)
		}
		return nil
	})
}
