package paxos

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/sim/sched"
)

// retryCluster runs scenarios in which only voter a accepts the first attempt of a change. The register starts with the
// value "old", or unset, and the proposer is not a voter.
type retryCluster struct {
	*testCluster
	a, b, c, proposer *testNode
	round             uint64 // of the last competing ballot
}

var errRefused = errors.New("refused")

// TestRetriedChange checks that the attempts of a change have one outcome (invariant 8). A scenario returns the promise
// that was broken. That must be none, except under the mutant that removes its rule.
func TestRetriedChange(t *testing.T) {
	const twice, refused = "register: a change is applied to its own value", "register: a refusal leaves its attempt"
	for _, tc := range []struct {
		name, initial, mutant string
		play                  func(*retryCluster) error
	}{
		{name: "own value", initial: "old", mutant: twice, play: playOwnValue},
		{name: "value of an earlier attempt", initial: "old", mutant: twice, play: playEarlierValue},
		{name: "refusal", initial: "old", mutant: refused, play: playRefusedRetry},
		{name: "refusal in an unset register", mutant: refused, play: playRefusedRetry},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutant) {
			t.Run(tc.name, func(t *testing.T) {
				base := newTestCluster(t, 4, mutant)
				c := &retryCluster{
					testCluster: base,
					a:           base.homes[0],
					b:           base.homes[1],
					c:           base.homes[2],
					proposer:    base.homes[3],
				}
				c.view = migration.View{Layout: 1, Live: []layout.QuorumSet{c.voters(1, c.a, c.b, c.c)}}
				if tc.initial != "" {
					_, err := c.decide(c.proposer, tc.initial)
					c.check(err)
				}
				c.run(time.Second)

				if broken := tc.play(c); (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
				}
			})
		}
	}
}

// preempt has voters promise a ballot above that of the proposer's current attempt.
func (c *retryCluster) preempt(ctx context.Context, voters ...*testNode) {
	c.round += 10
	for _, h := range voters {
		req := &prepareRequest{Key: "name", Ballot: ballot{Round: c.round}, Plan: c.view.Plan()}
		_, err := methodPrepare.Call(ctx, c.proposer.registers.Endpoint, h.env.Self(), req)
		c.check(err)
	}
}

// hideAttempt lets only a accept the value that is about to be sent, and cuts a off before the next attempt.
func (c *retryCluster) hideAttempt(ctx context.Context) {
	c.preempt(ctx, c.b, c.c)
	c.s.After(roundTrip*8/10, func() { c.check(c.model.Isolate(c.a.name)) })
}

// appendOnce runs a change that appends "+" to the register. step is called with the number of each call of the
// change's function, and can refuse it.
func (c *retryCluster) appendOnce(step func(ctx context.Context, call int) error) (value string, err error) {
	c.do(c.proposer, func(ctx context.Context) {
		var decided []byte
		calls := 0
		decided, err = c.proposer.registers.Change(ctx, "name", func(now []byte) ([]byte, error) {
			calls++
			return append(now, '+'), step(ctx, calls)
		})
		value = string(decided)
	})
	return value, err
}

func playOwnValue(c *retryCluster) error {
	value, err := c.appendOnce(func(ctx context.Context, call int) error {
		if call == 1 {
			c.preempt(ctx, c.b, c.c)
			c.s.After(roundTrip*8/10, func() { c.check(c.model.Isolate(c.c.name)) })
		}
		return nil
	})
	if err != nil || value != "old+" {
		return fmt.Errorf("the change returned %q, %v", value, err)
	}
	return nil
}

// No voter accepts the second attempt, and the third finds the value of the first.
func playEarlierValue(c *retryCluster) error {
	value, err := c.appendOnce(func(ctx context.Context, call int) error {
		switch call {
		case 1:
			c.hideAttempt(ctx)
		case 2:
			c.check(c.model.EndIsolation(c.a.name))
			c.preempt(ctx, c.a, c.b, c.c)
			c.check(c.model.Isolate(c.c.name))
		}
		return nil
	})
	if value != "old+" && !errors.Is(err, quorum.ErrUnknown) {
		return fmt.Errorf("the change returned %q, %v", value, err)
	}
	return nil
}

// The second attempt misses the value of the first, and is refused. A later read then hears from a.
func playRefusedRetry(c *retryCluster) error {
	_, refusal := c.appendOnce(func(ctx context.Context, call int) error {
		if call > 1 {
			return errRefused
		}
		c.hideAttempt(ctx)
		return nil
	})
	if errors.Is(refusal, quorum.ErrUnknown) {
		return nil
	}

	c.check(c.model.EndIsolation(c.a.name))
	c.check(c.model.Isolate(c.c.name))
	var value []byte
	var err error
	c.do(c.a, func(ctx context.Context) { value, err = c.a.registers.Read(ctx, "name") })
	if !errors.Is(refusal, errRefused) || err != nil || string(value) != "old" {
		return fmt.Errorf("the change returned %v, and a later read %q, %v", refusal, value, err)
	}
	return nil
}
