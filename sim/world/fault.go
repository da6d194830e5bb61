package world

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/kv/keysum"
	"granary/core/node"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/machine"
	"granary/sim/sched"
)

// CorruptRow flips one bit of a row in the machine's store. It reports false if there is no row.
func (m *Machine) CorruptRow(r *rand.Rand) bool {
	return m.KV.FlipValueBitFrom([]byte{rowkey.First}, r.Uint64)
}

// CorruptRowKey flips one bit in the key of a row in the machine's store. It reports false if there is no row.
func (m *Machine) CorruptRowKey(r *rand.Rand) bool {
	return m.KV.FlipKeyBitFrom([]byte{rowkey.First}, r.Uint64)
}

// failRowReads makes the machine's disk fail to read about the given percentage of its rows, and returns their number.
// It selects only from tables whose rows can be large enough for a value file, because a read error in any other
// record stops a real node. Global rows are left out too, since they would only make all requests fail.
func (m *Machine) failRowReads(r *rand.Rand, percent int) (count int) {
	m.KV.Reader().Ascend([]byte{rowkey.First}, []byte{rowkey.First + 1}, func(key, _ []byte) bool {
		switch replica.TableID(rowkey.Table(key)) {
		case replica.Object, replica.Version, replica.Content, replica.Upload, replica.Garbage, replica.K2VItem:
			if r.IntN(100) < percent {
				m.KV.FailReads(key)
				count++
			}
		}
		return true
	})
	return count
}

// onStoreFailure stops a node whose metadata store has failed. As in production, the supervisor restarts the
// node only after a corrupt key, which startup repairs.
func (w *World) onStoreFailure(m *Machine, env *sched.Env, err error) {
	if errors.Is(err, keysum.ErrDamaged) {
		w.Restart(m, env)
	} else {
		w.Kill(m)
	}
}

// RollbackDetectable reports whether every other machine has persisted a heartbeat of m's store that is newer
// than b. If so, any peer that m asks will detect a rollback to b, even after a restart. It returns false if
// b is still current or predates m's joining the cluster.
//
// Errors: read errors of the metadata stores.
func (w *World) RollbackDetectable(m *Machine, b machine.Backup) (bool, error) {
	image := b.KV.Reader()
	was, err := node.ReadIncarnation(image)
	if err != nil {
		return false, err
	}
	life, named, err := membership.ReadLastHeard(image, m.ID)
	if err != nil {
		return false, err
	}
	switch {
	case life == 0:
		return false, nil
	case !bytes.Equal(named.Store, was.Store):
		life++ // the store is not in the cluster document yet
	}
	for _, other := range w.Machines {
		if other == m {
			continue
		}
		now, heard, err := membership.ReadLastHeard(other.KV.Reader(), m.ID)
		if err != nil {
			return false, err
		}
		later := heard.Boot > was.Boot || heard.Seq > was.Seq
		if now < life || (now == life && !(bytes.Equal(heard.Store, was.Store) && later)) {
			return false, nil
		}
	}
	return true, nil
}

// Rejoin joins a machine that lost its store to the cluster again, through any running machine of
// Inviters. It retries until it succeeds or ctx is done.
func (w *World) Rejoin(ctx context.Context, m *Machine) error {
	for {
		if err := w.Env.Sleep(ctx, time.Second); err != nil {
			return err
		}
		via := w.runningInviter(m)
		if m.Down() || via == nil {
			continue
		}
		err := w.JoinVia(ctx, m, via, w.InitialRole(m))
		if err == nil || errors.Is(err, membership.ErrInCluster) {
			return nil
		}
		if ctx.Err() != nil {
			return err
		}
	}
}

// ResetAndJoin cuts a machine's power, erases its store and disks, and makes one attempt to join it through via. It
// must be called from a task outside the cluster.
func (w *World) ResetAndJoin(ctx context.Context, m, via *Machine) error {
	w.Crash(m)
	if err := w.Env.Sleep(ctx, 5*time.Second); err != nil {
		return err
	}
	w.LoseStore(m)
	w.BootIfDown(m)
	for m.Down() {
		if err := w.Env.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return w.JoinVia(ctx, m, via, w.InitialRole(m))
}

// AllKnownInSync is like LayoutSettled, but also requires that every node has learned that all others are in sync.
func (w *World) AllKnownInSync() bool {
	return w.LayoutSettled() && !slices.ContainsFunc(w.Machines, func(m *Machine) bool {
		return !m.Down() && len(m.Node.Cluster().Routing().UnsyncedNodes()) > 0
	})
}

// Inviters returns the machines through which m can join the cluster: all others that it can dial or, if there are
// none, those that can dial it.
func (w *World) Inviters(m *Machine) []*Machine {
	var direct, reversed []*Machine
	for _, o := range w.Machines {
		switch {
		case o == m || o.destroyed:
		case w.opts.Topology.CanDial(m.Name, o.Name):
			direct = append(direct, o)
		case w.opts.Topology.CanDial(o.Name, m.Name):
			reversed = append(reversed, o)
		}
	}
	if len(direct) > 0 {
		return direct
	}
	return reversed
}

func (w *World) runningInviter(m *Machine) *Machine {
	for _, o := range w.Inviters(m) {
		if !o.Down() && o.Node.Cluster().IsInCluster() {
			return o
		}
	}
	return nil
}

// Down reports whether the machine has no running node.
func (m *Machine) Down() bool { return m.Node == nil }

// RollbackChecked reports whether the machine's node is up and has verified that its store was not rolled
// back. The node serves its data only after that check.
func (m *Machine) RollbackChecked() bool {
	return !m.Down() && m.Node.Cluster().RollbackDetector().Heartbeat().Boot > 0
}

// HoldsLease reports whether the machine's node is up and may use its copy of the buckets and access keys. It then
// accepts requests, even if its own store does not count towards quorums yet.
func (m *Machine) HoldsLease() bool {
	return !m.Down() && m.Node.Ready() == nil && m.Node.Tables().CheckLease(0) == nil
}

// InSync reports whether the machine's node is up, is a cluster member and is in sync with the newest layout.
func (m *Machine) InSync() bool {
	if m.Down() || m.Node.Cluster().LayoutNumber() == 0 {
		return false
	}
	_, pending := m.Node.Cluster().PendingMigration()
	return !pending
}

// SkipTime advances virtual time with all machines paused, so that clocks advance without the cost of
// simulating events.
func (w *World) SkipTime(d time.Duration) error {
	for _, m := range w.Machines {
		m.SetPaused(true)
	}
	err := w.Sched.Run(max(d, 0))
	for _, m := range w.Machines {
		m.SetPaused(false)
	}
	return err
}

// takeSnapshot stands for the daemon's metadata snapshots, which the simulator does not store.
func (m *Machine) takeSnapshot(context.Context) (name string, err error) {
	m.Snapshots++
	return "snapshot", nil
}
