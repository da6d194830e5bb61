package migration

import (
	"granary/core/rt"
)

// Pending is what a node still has to do for the live layouts.
type Pending struct {
	// Version is the version that the node has to get in sync with. It is the newest one or, while reads
	// still ask the version before and that gives this node data, the one before. Newest is the newest
	// version.
	Version, Newest uint64
	// Sync says that the store does not yet hold all data of Version. Synced is the last version that it is
	// in sync with. Lost says that it replaces a lost store, and is in sync with no version. Replaced says
	// that the node has ever lost a store.
	Sync           bool
	Synced         uint64
	Lost, Replaced bool
	// Step is the last migration step to Newest of which the store holds all data.
	Step int
	// TransferRegisters says that the node, a voter of the version before, has to transfer its registers to
	// the voters of Newest.
	TransferRegisters bool
}

// Pending returns what a node with this store still has to do, and whether that is anything.
func (s *State) Pending(self rt.NodeID, store []byte) (p Pending, pending bool) {
	if s.Layout == nil {
		return p, false
	}
	guard, is := s.Guard(self, store), s.Node(self)
	p = Pending{Newest: s.Number(), Synced: guard.Synced, Lost: guard.Replacement,
		Replaced: guard.Replacement || is.Generation > 1, Step: guard.SyncedStep}
	wanted := s.Layout
	if s.Migrating() && guard.Synced < s.Before.Number && s.reads(s.Before.Number) && s.Before.Stores(self) {
		wanted = s.Before
	}
	p.Version = wanted.Number
	p.Sync = wanted.Stores(self) && guard.Synced < p.Version
	p.TransferRegisters = s.Migrating() && !guard.Replacement && is.RegistersTransferred < p.Newest &&
		s.Before.Stores(self)
	return p, p.Sync || p.TransferRegisters
}

// reads reports whether reads ask a version's set, for any partition or the global tables.
func (s *State) reads(version uint64) bool {
	for view := range s.views() {
		if view.ReadSet().Version == version {
			return true
		}
	}
	return false
}
