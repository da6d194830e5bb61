package world

import (
	"fmt"
	"time"

	"granary/sim/fault"
	"granary/sim/sched"
)

const (
	// noticeablePause is the duration from which a peer must report the pause of a virtual machine. It allows for
	// the time until connections are closed, and for the drift that peers tolerate.
	noticeablePause = 8 * time.Second
	// staleConnectionTime is the time after a pause by which a node has closed the connections from before it.
	staleConnectionTime = 5 * time.Second
)

// vmPause is a pause of the virtual machine in which one incarnation of a node was running.
type vmPause struct {
	env        *sched.Env
	began      time.Duration
	length     time.Duration // 0 until the pause has ended
	witnesses  []*sched.Env  // the peers that knew the node's clock when the pause began
	nodeExited time.Duration // when the incarnation stopped; 0 while it runs
}

// restartAfterPause implements node.Config.RestartAfterPause.
func (w *World) restartAfterPause(m *Machine, env *sched.Env, limitResetsAt time.Time) {
	m.pauseLimitResetsAt = limitResetsAt
	w.Restart(m, env)
}

// UnnoticedPause returns the total length of the fault.VMPause faults that had hit the incarnation which ran on m at
// the given virtual time. Until a peer makes that incarnation restart, its leases last that much longer. This is a
// documented limitation, for which the checkers of revocations allow.
func (m *Machine) UnnoticedPause(at time.Duration) (total time.Duration) {
	for _, p := range m.vmPauses {
		wasRunning := p.nodeExited == 0 || at <= p.nodeExited
		if p.began <= at && wasRunning {
			total += p.length
		}
	}
	return total
}

// recordNodeExit notes that the current incarnation of m is stopping.
func (m *Machine) recordNodeExit(now time.Duration) {
	for _, p := range m.vmPauses {
		if p.env == m.Env {
			p.nodeExited = now
		}
	}
}

// beginVMPause records the start of a pause, and the peers that must later report it.
func (f *Faults) beginVMPause(e fault.Event, m *Machine) {
	if m.Down() {
		return
	}
	p := &vmPause{env: m.Env, began: f.w.Sched.Now()}
	m.vmPauses, f.vmPauses[e] = append(m.vmPauses, p), p
	if f.countFreezes(m) > 1 {
		return
	}

	// A peer that is frozen itself neither closes its connections nor, if it sleeps, counts the time.
	for _, peer := range f.w.Machines {
		if !peer.Down() && f.countFreezes(peer) == 0 && peer.Node.KnowsClockOf(m.Node) {
			p.witnesses = append(p.witnesses, peer.Env)
		}
	}
}

// countFreezes returns the number of faults in the plan during which m's process exists but takes no step.
func (f *Faults) countFreezes(m *Machine) (n int) {
	for _, e := range f.plan {
		if e.On == m.Name && (e.Kind == fault.Pause || e.Kind.IsSleep()) {
			n++
		}
	}
	return n
}

// endVMPause records the end of a pause, and checks that the node does not work with any of its witnesses again
// before it has restarted.
func (f *Faults) endVMPause(e fault.Event, m *Machine) {
	p := f.vmPauses[e]
	if p == nil {
		return
	}
	p.length = f.w.Sched.Now() - p.began
	if p.length < noticeablePause {
		return
	}
	f.w.Sched.After(staleConnectionTime, func() {
		if p.nodeExited != 0 || p.env.Paused() {
			return
		}
		for _, witness := range p.witnesses {
			if !witness.Dead() && m.Node.IsConnectedTo(witness.Self()) {
				f.w.Sched.Fail(fmt.Errorf("fault %v: the node has reconnected to %s without restarting", e,
					witness.Name()))
			}
		}
	})
}
