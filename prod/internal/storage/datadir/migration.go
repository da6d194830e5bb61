package datadir

import (
	"context"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/prod/internal/storage/diskfs"
)

// This file migrates the directory of a release before the previous one. Readers accept the formats of all releases, so
// the migration only raises the feature level: here in the FORMAT file, and then in the store, in membership.Open.

// oldPeersTimeout is the time that the other members have to answer CheckOldPeers.
const oldPeersTimeout = 10 * time.Second

// needsMigration reports whether the start will raise the directory from the level of an earlier release. The level in
// the FORMAT file counts too, because the store may be an old snapshot.
func (in *Inspection) needsMigration() bool {
	return in.store != nil && max(in.format.Level, in.store.Level) < membership.LevelMin
}

// beginMigration locks the earlier releases out of a directory that needs a migration. It must precede the opening of
// the stores, whose first write can be in a format that such a release takes for damage. There is no way back
// afterwards, so a start that would fail for lack of room is refused first.
func (st *Storage) beginMigration() error {
	if !st.dir.needsMigration() {
		return nil
	}
	if err := st.dir.checkUpgradeSnapshot(); err != nil {
		return err
	}
	st.log.Warn("migrating the data of an earlier release, which can then no longer use it",
		"from", st.dir.store.Level, "to", membership.LevelMin)
	return st.dir.raiseLevel(membership.LevelMin)
}

// CheckOldPeers returns membership.ErrUpgradeSkipped if the start would migrate the directory while other members still
// serve at the old level. They would refuse this node, and its former version would refuse the directory. A member that
// does not answer is no obstacle, and neither is any once one has migrated. It must precede OpenStores.
func (st *Storage) CheckOldPeers(ctx context.Context, t rpc.Transport) error {
	if !st.dir.needsMigration() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, oldPeersTimeout)
	defer cancel()
	addrs := st.dir.store.MemberAddrs()
	delete(addrs, t.Self())
	levels := make(chan uint16)
	for id, addr := range addrs {
		go func() { levels <- peekLevel(ctx, t, rpc.Target{Addr: addr, Peer: id}) }()
	}

	var highest membership.FeatureLevel
	for range addrs {
		highest = max(highest, membership.FeatureLevel(<-levels))
	}
	if highest == 0 {
		return nil
	}
	return highest.CheckMinimum()
}

// peekLevel returns the feature level that a node uses, or 0 if it does not answer.
func peekLevel(ctx context.Context, t rpc.Transport, to rpc.Target) uint16 {
	c, err := t.Dial(ctx, to)
	if err != nil {
		return 0
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	level, _ := rpc.PeekLevel(c)
	return level
}

// predictUpgradeSkipped keeps a running node of an earlier release from restarting into the refusal of CheckOldPeers.
func (in *Inspection) predictUpgradeSkipped() error {
	if in.formatErr != nil || !in.lastRun.hasPeers || in.wasLastUsedByThisVersion() || !diskfs.IsInUse(in.path) {
		return nil
	}
	return in.format.Level.CheckMinimum()
}
