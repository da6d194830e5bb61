package world

import (
	"time"

	"granary/sim/machine"
)

// RollBackToSnapshot is like RollBack, but the store gets a new identity before the node starts, as with "granary
// snapshot restore".
func (w *World) RollBackToSnapshot(m *Machine, b machine.Backup) {
	w.RollBack(m, b)
	m.restoredSnapshot = m.KV
}

// RestoreSnapshot stops a machine, calls RollBackToSnapshot, and runs the simulation until the node has started again.
func (w *World) RestoreSnapshot(m *Machine, snapshot machine.Backup) error {
	w.Kill(m)
	w.RollBackToSnapshot(m, snapshot)
	w.Boot(m)
	return w.Sched.RunUntil(time.Minute, func() bool { return !m.Down() })
}
