package paxos

import (
	"bytes"
	"context"
	"encoding/binary"
	"math"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// stampIn returns the timestamp of a value that says "at" and the timestamp.
func stampIn(value []byte) hlc.Stamp {
	if raw, ok := bytes.CutPrefix(value, []byte("at")); ok && len(raw) == 8 {
		return hlc.Stamp(binary.BigEndian.Uint64(raw))
	}
	return 0
}

// TestLiarBlocksNoRegister has a voter send the maximum round, or a value with the maximum timestamp, and
// claim to have promised and accepted them. The others must still be able to change the register, both while
// that voter responds and after it is removed.
func TestLiarBlocksNoRegister(t *testing.T) {
	for name, round := range map[string]func(*hlc.Clock) uint64{
		"greatest":           func(*hlc.Clock) uint64 { return math.MaxUint64 },
		"last that is taken": func(c *hlc.Clock) uint64 { return uint64(c.Horizon()) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, 0)
			liar, honest := c.homes[len(c.homes)-1], c.homes[:len(c.homes)-1]
			at := round(honest[0].registers.Clock)
			lie := ballot{Round: at, Node: liar.env.Self()}
			value := append([]byte("at"), binary.BigEndian.AppendUint64(nil, at)...)
			do := func(h *testNode, f func(ctx context.Context, r *Registers)) {
				h.env.Go("test", func() { f(h.env.Background(), h.registers) })
				c.run(time.Minute)
			}
			do(liar, func(ctx context.Context, r *Registers) {
				plan := migration.Plan{Newest: 1, Anchor: 1}
				_, err := r.updateAcceptorState(ctx, "k", plan, func(acceptorState) (acceptorState, bool) {
					return acceptorState{Promised: lie, Accepted: lie, Value: value}, true
				})
				for _, h := range honest {
					to := h.env.Self()
					_, prepared := methodPrepare.Call(ctx, r.Endpoint, to, &prepareRequest{"k", lie, plan})
					_, accepted := methodAccept.Call(ctx, r.Endpoint, to,
						&acceptRequest{"k", ballot{Round: 1}, value, plan})
					if taken := prepared == nil; taken != (at < math.MaxUint64) {
						t.Errorf("prepare: %v, accept: %v", prepared, accepted)
					}
				}
				if err != nil {
					t.Error(err)
				}
			})
			change := func(h *testNode, to string) {
				err := error(rt.ErrTimeout)
				do(h, func(ctx context.Context, r *Registers) {
					_, err = r.Change(ctx, "k", func([]byte) ([]byte, error) { return []byte(to), nil })
				})
				if err != nil {
					t.Errorf("%s: %v", to, err)
				}
			}
			change(honest[0], "while it is a member")
			if err := c.model.Isolate(liar.name); err != nil {
				t.Fatal(err)
			}
			change(honest[1], "after it was shut out")
		})
	}
}
