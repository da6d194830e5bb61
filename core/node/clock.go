package node

import (
	"context"
	"encoding/binary"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// rpcClock adapts the hybrid logical clock to rpc.Clock, which timestamps messages.
type rpcClock struct{ *hlc.Clock }

// Merge advances the clock to the timestamp of a received message, within the bound that
// hlc.Clock.MergeBounded enforces.
func (c rpcClock) Merge(s hlc.Stamp) { c.MergeBounded(s) }

func (n *Node) persistClockCeiling(ctx context.Context, ceiling hlc.Stamp) error {
	raw := binary.BigEndian.AppendUint64(nil, uint64(ceiling))
	return n.kv.Store.Update(ctx, func(w kv.Writer) error { w.Put(keyClockCeiling, raw); return nil })
}

func (n *Node) renewClockCeilingLoop(ctx context.Context) error {
	for n.env.Sleep(ctx, rt.UntilTick(n.env, hlc.RenewInterval)) == nil {
		if !n.cluster.IsInCluster() {
			continue // nothing has checked the wall clock yet
		}
		if err := n.clock.RenewCeiling(ctx); err != nil && ctx.Err() == nil {
			n.env.Error("failed to persist the clock ceiling", "err", err)
		}
	}
	return nil
}

// wallClockEnv is an rt.Env whose wall clock is replaced by one of the dates of hlc.Clock.
type wallClockEnv struct {
	rt.Env
	wall func() time.Time
}

// Wall returns the time of the replacement clock.
func (e wallClockEnv) Wall() time.Time { return e.wall() }

// Env returns the environment for the node's endpoints. Its wall clock is corrected if a majority of the storage
// nodes report that it is off by more than hlc.SkewMax. Signatures, access keys and tokens expire by this clock, so
// that a node with a wrong clock does not accept them for too long.
func (n *Node) Env() rt.Env { return wallClockEnv{n.env, n.clock.Corrected} }
