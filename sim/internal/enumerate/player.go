package enumerate

import (
	"context"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/sim/machine"
	"granary/sim/sched"
)

// lateTimeout is the timeout of a handler whose request was held until after its caller gave up. A request carries its
// remaining time and not its deadline, so a late one starts afresh.
const lateTimeout = 10 * time.Second

// Player executes the steps of one scenario in a simulated cluster.
//
// While a step that is placed at a message runs, that message and all others of its calling process stand still. The
// step therefore happens at exactly that point of the caller's protocol, however long it takes. If it ends the process,
// those messages are lost. A held request, however, is already in the network: it is delivered even after its caller
// has restarted.
type Player struct {
	cluster *machine.Cluster
	steps   []Step
	perform func(ctx context.Context, action string)

	active   bool
	counts   map[Call]int
	messages []Message
	stalled  []*sched.Env // the calling process of each placed step that is running
	releases int
	waiters  []rt.Waiter // tasks that wait for a change of stalled or releases
}

// NewPlayer returns a player that lets all messages pass until Play is called. perform executes an action of the
// simulated system in a task of c.Env, and returns when the next step may begin.
func NewPlayer(c *machine.Cluster, steps []Step, perform func(ctx context.Context, action string)) *Player {
	return &Player{cluster: c, steps: steps, perform: perform, counts: map[Call]int{}}
}

// Play executes the steps that are not placed, one after the other. The others remain armed until Stop is called. Play
// must be called from a task of the cluster's Env.
func (p *Player) Play(ctx context.Context) {
	p.active = true
	for _, step := range p.steps {
		if !step.IsPlaced() {
			p.performAction(ctx, step.Action)
			p.AwaitPlacedSteps()
		}
	}
}

func (p *Player) performAction(ctx context.Context, action string) {
	if action == Release {
		p.Release()
	} else {
		p.perform(ctx, action)
	}
}

// AwaitPlacedSteps waits until no placed step is running. It must be called from a task of the cluster's Env.
func (p *Player) AwaitPlacedSteps() {
	p.waitWhile(p.cluster.Env, func() bool { return len(p.stalled) > 0 })
}

// Release delivers the messages that are being held.
func (p *Player) Release() {
	p.releases++
	p.wakeWaiters()
}

// Stop releases all messages, disarms the remaining steps and ends the recording.
func (p *Player) Stop() {
	p.active = false
	p.Release()
}

// Messages returns the messages since the first step, in order.
func (p *Player) Messages() []Message { return slices.Clip(p.messages) }

// Intercept implements rpc.Config.Intercept for a call between two machines. The simulated system calls it for the
// methods at which faults may be placed.
func (p *Player) Intercept(ctx context.Context, from, to *machine.Machine, method string,
	handle func(context.Context) error) error {
	if !p.active {
		return handle(ctx)
	}
	call := Call{Method: method, From: from.Name, To: to.Name}
	caller := from.Env
	callee := to.Env
	p.counts[call]++
	m := Message{Call: call, Number: p.counts[call]}

	inTime := ctx.Err() == nil
	if !p.awaitDelivery(m, caller, callee) {
		return rpc.ErrUnanswered
	}
	if inTime && ctx.Err() != nil && from != to {
		late, cancel := callee.WithTimeout(callee.Background(), lateTimeout)
		defer cancel()
		ctx = late
	}
	err := handle(ctx)

	if m.Reply = true; p.active && !p.awaitDelivery(m, caller, callee) {
		return rpc.ErrUnanswered
	}
	return err
}

// awaitDelivery records a message, starts the steps that are placed at it, and waits until it may proceed. It returns
// false if the message is lost. It runs in a task of callee.
func (p *Player) awaitDelivery(m Message, caller, callee *sched.Env) bool {
	p.messages = append(p.messages, m)
	callee.Debug("message", "at", m)
	var actions []string
	held, releases := false, p.releases
	for _, step := range p.steps {
		switch {
		case step.At != m:
		case step.Action == Drop:
			p.cluster.Net.ResetConns(m.From, m.To)
			return false
		case step.Action == Hold:
			held = true
		default:
			actions = append(actions, step.Action)
		}
	}
	if len(actions) > 0 {
		p.startPlacedSteps(caller, actions)
	}

	stalled := slices.Contains(p.stalled, caller)
	p.waitWhile(callee, func() bool { return slices.Contains(p.stalled, caller) || (held && p.releases == releases) })
	return held || !stalled || !caller.Dead()
}

func (p *Player) startPlacedSteps(caller *sched.Env, actions []string) {
	p.stalled = append(p.stalled, caller)
	p.cluster.Env.Go("placed step", func() {
		for _, action := range actions {
			p.performAction(p.cluster.Env.Background(), action)
		}
		i := slices.Index(p.stalled, caller)
		p.stalled = slices.Delete(p.stalled, i, i+1)
		p.wakeWaiters()
	})
}

// waitWhile blocks the current task, which belongs to env, for as long as blocked reports true.
func (p *Player) waitWhile(env *sched.Env, blocked func() bool) {
	for blocked() {
		w := env.NewWaiter()
		p.waiters = append(p.waiters, w)
		if w.Park(env.Background()) != nil {
			return // the process is ending
		}
	}
}

func (p *Player) wakeWaiters() {
	waiters := p.waiters
	p.waiters = nil
	for _, w := range waiters {
		w.Unpark()
	}
}
