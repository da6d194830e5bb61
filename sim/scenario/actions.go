package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/sim/internal/enumerate"
	"granary/sim/world"
)

const (
	// requestPause is how long the next step waits for a request. It allows several rounds of Paxos, but no timeout.
	requestPause = 500 * time.Millisecond
	// deliveryPause lets the messages that are in flight arrive, and be answered.
	deliveryPause = 6 * linkDelay
	// operatorPause is how long the next step waits for an operator's command to take effect.
	operatorPause = 5 * time.Second
	// detectionTime is enough for all nodes to persist a peer's heartbeat, by which they can detect its rollback.
	detectionTime = 15 * time.Second
	// stallTime is how long a commit of a stalled store takes.
	stallTime = replica.WriteTimeout + time.Second
	// clockLag is how far a lagging wall clock is behind.
	clockLag = hlc.SkewMax / 2
)

// The actions without nodes.
const (
	heal         = "heal"
	calm         = "calm"
	clearKeys    = "clear"
	refuseEvents = "refuse events"
	rollBack     = "roll back"
	waitPurge    = "wait purge"
)

// parseAction returns the function that performs an action. It may be called before the world exists.
func (r *run) parseAction(action string) (func(context.Context), error) {
	switch action {
	case heal:
		return func(ctx context.Context) { r.healFaults(); r.sleep(ctx, 2*time.Second) }, nil
	case calm:
		return func(context.Context) { r.noise.rules = nil }, nil
	case refuseEvents:
		return func(context.Context) { r.refusesEvents, r.lasting = true, true }, nil
	case clearKeys:
		if r.Subject == Model {
			return nil, fmt.Errorf("the subject %s has no keys to clear", Model)
		}
		return r.clearKeys, nil
	case rollBack:
		return r.rollBackCluster, nil
	case waitPurge:
		return func(ctx context.Context) { r.awaitPurge(ctx) }, nil
	}

	verb, names, _ := strings.Cut(action, " ")
	if verb == sendSteps && r.Subject == Model {
		return r.parseSend(names)
	}
	if verb == "wait" {
		d, err := time.ParseDuration(names)
		if err != nil || d <= 0 || d > livenessLimit {
			return nil, fmt.Errorf(`want "purge", or a duration of up to %v`, livenessLimit)
		}
		return func(ctx context.Context) { r.sleep(ctx, d) }, nil
	}
	if verb == "lose" || verb == "delay" {
		rule, err := r.parseNoiseRule(action)
		return func(context.Context) { r.noise.rules, r.lasting = append(r.noise.rules, rule), true }, err
	}
	if verb == "load" {
		l, err := r.parseLoad(action)
		return func(ctx context.Context) { r.startLoad(ctx, l) }, err
	}
	if slices.Contains(r.allRequests(), verb) {
		node := strings.Index(r.allNames(), names)
		if len(names) != 1 || node < 0 {
			return nil, fmt.Errorf("want one of the nodes a to %s", r.spareName())
		}
		return func(ctx context.Context) { r.sendRequest(ctx, verb, node) }, nil
	}

	inject := map[string]func(context.Context, []*world.Machine){
		"restart": r.restart,
		"crash":   r.crash,
		"isolate": r.isolate,
		"stall":   r.stall,
		"lag":     r.lag,
		"wipe":    r.wipe,
		"image":   r.takeImages,
		"restore": r.restore,
		"reload":  r.reload,
		"drain":   r.drain,
		"shrink":  r.shrink,
		"grow":    r.grow,
	}[verb]
	switch {
	case inject == nil:
		return nil, fmt.Errorf("unknown action for the subject %s", r.Subject)
	case names == "" || strings.Trim(names, r.replicaNames()) != "":
		return nil, fmt.Errorf("want replicas from a to %s", r.lastReplica())
	case len(names) > 1 && (verb == "drain" || verb == "shrink" || verb == "grow"):
		return nil, errors.New("a layout change takes one node")
	}
	return func(ctx context.Context) {
		inject(ctx, slices.DeleteFunc(slices.Clone(r.w.Machines), func(m *world.Machine) bool {
			return !strings.Contains(names, m.Name)
		}))
		r.lastFaultAt = r.w.Sched.Now()
	}, nil
}

func (r *run) validateSteps() (all error) {
	for _, step := range r.Scenario.Steps {
		var err error
		if !slices.Contains([]string{enumerate.Hold, enumerate.Drop, enumerate.Release}, step.Action) {
			_, err = r.parseAction(step.Action)
		}
		if step.IsPlaced() && !r.isPlaceable(step.At.Method) {
			err = fmt.Errorf("want one of the methods %v", faultMethods)
		}
		if err != nil {
			all = errors.Join(all, fmt.Errorf("step %q: %w", step, err))
		}
	}
	return all
}

// hasFaults reports whether the scenario has any steps besides requests.
func (r *run) hasFaults() bool {
	return slices.ContainsFunc(r.Scenario.Steps, func(s enumerate.Step) bool {
		verb, _, _ := strings.Cut(s.Action, " ")
		return !slices.Contains(r.allRequests(), verb)
	})
}

func (r *run) perform(ctx context.Context, action string) {
	r.w.Env.Info("step: " + action)
	f, _ := r.parseAction(action) // validateSteps has accepted it
	f(ctx)
}

// runInBackground starts a task outside the cluster, and waits until it has ended or for at most pause.
func (r *run) runInBackground(ctx context.Context, pause time.Duration, task func(context.Context)) {
	done := rt.NewFuture[struct{}](r.w.Env)
	r.backgroundTasks++
	r.w.Env.Go("step", func() {
		task(r.w.Env.Background())
		r.backgroundTasks--
		done.Set(struct{}{}, nil)
	})
	ctx, cancel := r.w.Env.WithTimeout(ctx, pause)
	defer cancel()
	_, _ = done.Get(ctx) // the task may outlast the step
}

func (r *run) sendRequest(ctx context.Context, request string, node int) {
	r.runInBackground(ctx, requestPause, func(ctx context.Context) {
		r.client.send(request, node, mainKey)
		r.sleep(ctx, deliveryPause) // for the messages that follow the response
	})
}

func (r *run) restart(ctx context.Context, machines []*world.Machine) {
	for _, m := range machines {
		r.w.Kill(m)
	}
	r.sleep(ctx, deliveryPause)
	for _, m := range machines {
		r.w.BootIfDown(m)
	}
	r.awaitLeases(ctx, machines)
}

// awaitLeases waits until the machines accept requests, unless other faults prevent that.
func (r *run) awaitLeases(ctx context.Context, machines []*world.Machine) {
	r.await(ctx, operatorPause, 100*time.Millisecond, func() bool {
		return !slices.ContainsFunc(machines, func(m *world.Machine) bool { return !m.HoldsLease() })
	})
}

func (r *run) crash(ctx context.Context, machines []*world.Machine) {
	for _, m := range machines {
		r.w.Crash(m)
	}
	r.lasting = true
	r.sleep(ctx, deliveryPause)
}

func (r *run) isolate(ctx context.Context, machines []*world.Machine) {
	for _, m := range machines {
		for _, other := range r.w.Machines {
			if !slices.Contains(machines, other) {
				r.w.Sched.Fail(r.w.Net.Model().Cut(m.Name, other.Name))
			}
		}
	}
	r.lasting = true
	r.sleep(ctx, deliveryPause)
}

// stall silences the replicas but keeps their connections alive, so that callers wait for them until a timeout.
func (r *run) stall(_ context.Context, machines []*world.Machine) {
	for _, m := range machines {
		m.SyncDelay = stallTime
	}
	r.lasting = true
}

func (r *run) lag(_ context.Context, machines []*world.Machine) {
	for _, m := range machines {
		m.SetWallOffset(-clockLag)
	}
}

// toleratesLoss reports whether every acknowledged write survives if the machines lose their stores now.
func (r *run) toleratesLoss(machines []*world.Machine) bool {
	lost := len(machines)
	for _, m := range r.w.Machines {
		if slices.Contains(r.damaged, m) && !slices.Contains(machines, m) && !(m.RollbackChecked() && m.InSync()) {
			lost++
		}
	}
	return lost <= r.lossesMax()
}

// replaceStores cuts the power of the machines, changes their stores, and starts them again.
func (r *run) replaceStores(ctx context.Context, machines []*world.Machine, change func(*world.Machine)) {
	r.damaged = append(r.damaged, machines...)
	for _, m := range machines {
		r.w.Crash(m)
		change(m)
	}
	r.sleep(ctx, deliveryPause)
	for _, m := range machines {
		r.w.BootIfDown(m)
	}
}

func (r *run) wipe(ctx context.Context, machines []*world.Machine) {
	r.writesLost = r.writesLost || !r.toleratesLoss(machines)
	r.rejoining = append(r.rejoining, machines...)
	r.replaceStores(ctx, machines, func(m *world.Machine) { r.w.LoseStore(m) })
	for _, m := range machines {
		r.runInBackground(ctx, 0, func(ctx context.Context) {
			r.w.Sched.Fail(r.w.Rejoin(ctx, m))
			i := slices.Index(r.rejoining, m)
			r.rejoining = slices.Delete(r.rejoining, i, i+1)
		})
	}
	r.awaitLeases(ctx, machines)
}

func (r *run) takeImages(_ context.Context, machines []*world.Machine) {
	for _, m := range machines {
		// Restoring such an image would be another loss of the store, after which an operator must join the node again.
		if slices.Contains(r.rejoining, m) {
			r.w.Env.Info("step skipped: the node has not rejoined yet", "node", m.Name)
			continue
		}
		r.images[m] = m.Backup()
	}
}

func (r *run) restore(ctx context.Context, machines []*world.Machine) {
	undetectable := func(m *world.Machine) bool {
		detectable, err := r.w.RollbackDetectable(m, r.images[m])
		r.w.Sched.Fail(err)
		return !detectable
	}
	if !r.await(ctx, detectionTime, time.Second, func() bool { return !slices.ContainsFunc(machines, undetectable) }) {
		r.w.Env.Info("step skipped: the rollback could not be detected")
		return
	}
	if !r.toleratesLoss(machines) {
		r.w.Env.Info("step skipped: too many stores are damaged to be sure that the rollback is detected")
		return
	}
	r.replaceStores(ctx, machines, func(m *world.Machine) { r.w.RollBack(m, r.images[m]) })
	r.awaitLeases(ctx, machines)
}

func (r *run) reload(ctx context.Context, machines []*world.Machine) {
	r.writesLost = r.writesLost || !r.toleratesLoss(machines)
	r.replaceStores(ctx, machines, func(m *world.Machine) { r.w.RollBackToSnapshot(m, r.images[m]) })
	r.awaitLeases(ctx, machines)
}

func (r *run) rollBackCluster(ctx context.Context) {
	r.writesLost = true
	r.replaceStores(ctx, r.w.Machines[:r.Replicas], func(m *world.Machine) { r.w.RollBackToSnapshot(m, r.images[m]) })
	r.lastFaultAt = r.w.Sched.Now()
}

func (r *run) drain(ctx context.Context, machines []*world.Machine) {
	r.moveToSpare(ctx, machines[0], 0)
}

func (r *run) shrink(ctx context.Context, machines []*world.Machine) {
	r.moveToSpare(ctx, machines[0], spareCapacity>>10)
}

// moveToSpare reduces the capacity of a replica so far that the spare takes its place.
func (r *run) moveToSpare(ctx context.Context, m *world.Machine, capacity uint64) {
	if r.drained != nil {
		r.w.Env.Info("step skipped: the spare is in use")
		return
	}
	r.drained = m
	r.resize(ctx, m, capacity)
}

func (r *run) grow(ctx context.Context, machines []*world.Machine) {
	r.resize(ctx, machines[0], replicaCapacity)
}

func (r *run) resize(ctx context.Context, m *world.Machine, capacity uint64) {
	r.runInBackground(ctx, operatorPause, func(ctx context.Context) {
		ctx, cancel := r.w.Env.WithTimeout(ctx, operatorPause)
		defer cancel()
		if err := r.w.Resize(ctx, m, capacity); err != nil {
			r.w.Env.Info("step failed", "error", err) // other faults can prevent a layout change
		}
		r.sleep(ctx, deliveryPause)
	})
}

// healFaults starts all nodes, reconnects them, releases the held messages and ends the noise.
func (r *run) healFaults() {
	r.player.Release()
	r.noise.rules, r.refusesEvents = nil, false
	if !r.lasting {
		return
	}
	r.lasting, r.lastFaultAt = false, r.w.Sched.Now()
	r.w.Net.Model().HealAllCuts()
	for _, m := range r.w.Machines {
		if m.SyncDelay > 0 {
			m.SyncDelay, r.lastFaultAt = 0, r.w.Sched.Now()+stallTime // a commit may have just begun
		}
		r.w.BootIfDown(m)
	}
}
