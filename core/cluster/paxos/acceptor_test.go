package paxos

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// TestBallotsNeverDecrease sends one voter requests and copied states with random ballots. Its promised and accepted
// ballots must always be the highest that it was entitled to take (invariant 1).
func TestBallotsNeverDecrease(t *testing.T) {
	c := newTestCluster(t, 0)
	r := c.homes[0].registers
	random := c.s.Rand("test")
	plan := c.view.Plan()
	c.do(c.homes[0], func(ctx context.Context) {
		var promised, accepted uint64
		for i := range uint64(300) {
			round := 1 + i/4 + random.Uint64N(8)
			b, value := ballot{Round: round}, fmt.Append(nil, round)
			var err error
			switch random.IntN(3) {
			case 0:
				_, err = r.handlePrepare(ctx, rt.NodeID{}, &prepareRequest{Key: "k", Ballot: b, Plan: plan})
			case 1:
				_, err = r.handleAccept(ctx, rt.NodeID{}, &acceptRequest{Key: "k", Ballot: b, Value: value, Plan: plan})
				if round >= promised {
					accepted = round
				}
			case 2:
				copied := []keyedAcceptorState{{"k", acceptorState{Promised: b, Accepted: b, Value: value}}}
				err = r.Store.Update(ctx, func(w kv.Writer) error { return r.mergeAcceptorStates(w, copied) })
				accepted = max(accepted, round)
			}
			promised = max(promised, round)

			got, readErr := r.handlePrepare(ctx, rt.NodeID{}, &prepareRequest{Key: "k", Plan: plan})
			if err = errors.Join(err, readErr); err != nil {
				t.Error(err)
				return
			}
			if s := got.State; s.Promised.Round != promised || s.Accepted.Round != accepted {
				t.Errorf("step %d: %+v, want round %d promised and round %d accepted", i, s, promised, accepted)
				return
			}
		}
	})
}

// TestBallotIsPromisedOnce checks that a second attempt with the same ballot gets no quorum, even after all nodes have
// restarted (invariant 2).
func TestBallotIsPromisedOnce(t *testing.T) {
	c := newTestCluster(t, 0)
	h := c.homes[0]
	prepare := func() (err error) {
		c.do(h, func(ctx context.Context) {
			attempt := &proposal{Registers: h.registers, key: "k"}
			_, _, err = attempt.prepare(ctx, ballot{Round: 1, Node: h.env.Self()})
		})
		c.run(time.Second)
		return err
	}
	if err := prepare(); err != nil {
		t.Fatal(err)
	}
	if err := prepare(); !errors.Is(err, errPreempted) {
		t.Errorf("the second attempt: %v, want it preempted", err)
	}

	for _, n := range c.homes {
		n.env.Kill()
		c.boot(n)
	}
	c.run(time.Second)
	if err := prepare(); !errors.Is(err, errPreempted) {
		t.Errorf("an attempt after a restart: %v, want it preempted", err)
	}
}

// TestLateVotesAreNotCounted lets the deadline of a change pass while its accept requests are in flight (invariant 6).
func TestLateVotesAreNotCounted(t *testing.T) {
	c := newTestCluster(t, 0)
	h := c.homes[0]
	c.do(h, func(ctx context.Context) {
		if _, err := h.registers.Decide(ctx, "opens the connections", []byte("x")); err != nil {
			t.Error(err)
		}
		ctx, cancel := h.env.WithTimeout(ctx, roundTrip*3/2)
		defer cancel()
		if _, err := h.registers.Decide(ctx, "k", []byte("x")); !errors.Is(err, quorum.ErrUnknown) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}
