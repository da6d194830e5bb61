package world

import (
	"context"
	"time"

	"granary/core/lib/kv/memkv"
	"granary/core/node"
	"granary/sim/disk"
	"granary/sim/machine"
)

// RestoreSnapshot stops a machine with a single disk, and restores it from a backup as granary snapshot restore does:
// unlike after RollBack, the store has a new identity. It runs the simulation until the node has started again.
func (w *World) RestoreSnapshot(m *Machine, snapshot machine.Backup) error {
	w.Kill(m)
	w.RollBack(m, snapshot)
	err := w.Do(time.Minute, func(ctx context.Context) error {
		blocks, err := disk.Open(w.Env, m.Disk)
		if err == nil {
			_, err = node.RenewStoreIdentity(ctx, w.Env, memkv.Open(w.Env, m.KV, memkv.Options{}), blocks)
		}
		return err
	})
	if err != nil {
		return err
	}
	w.Boot(m)
	return w.Sched.RunUntil(time.Minute, func() bool { return !m.Down() })
}
