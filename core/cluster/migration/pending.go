package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// PendingWork is a node's outstanding migration work for the live layouts.
type PendingWork struct {
	// Version is the version that the node must sync with next. It is Newest, the newest version, unless
	// reads still use the previous version and that version assigns data to this node that it lacks.
	Version, Newest uint64
	// Sync is true if the store does not yet hold all data of Version. Synced is the newest version with
	// which it is in sync. Lost is true if it replaces a lost store and is not yet in sync with any version.
	// Replaced is true if the node has ever lost a store.
	Sync           bool
	Synced         uint64
	Lost, Replaced bool
	// LostUpTo is the store's NodeProgress.LostUpTo.
	LostUpTo uint64
	// Generation is the generation under which the store is listed in the document, or is about to be.
	Generation uint64
	// Uncorrectable is true if the store replaces a lost one, and no store that is in sync is left to give it the
	// later state of the global tables. Whatever it has forgotten, such as a revocation, stays forgotten.
	Uncorrectable bool
	// Step is the last step of the migration to Newest for which the store holds all data.
	Step int
	// FencedStep is the last step of that migration for which the store has read-fenced the previous version.
	FencedStep int
	// TransferRegisters is true if the node, as a voter of the previous version, must transfer its Paxos
	// registers to the voters of Newest.
	TransferRegisters bool
}

// PendingWorkOf returns the outstanding migration work of a node with the given store. pending is false if there is
// none. isAway reports whether a node has been unreachable for too long to wait for it.
func (s *RoutingState) PendingWorkOf(self rt.NodeID, store []byte, isAway func(rt.NodeID) bool) (p PendingWork,
	pending bool) {
	if s.Layout == nil {
		return p, false
	}
	guard, progress := s.Guard(self, store), s.Node(self)
	p = PendingWork{
		Newest:     s.NewestNumber(),
		Synced:     guard.Synced,
		Lost:       guard.Replacement,
		Replaced:   guard.Replacement || progress.Generation > 1,
		Step:       guard.SyncedStep,
		FencedStep: guard.ReadFenceStep,
	}
	p.Generation = max(progress.Generation, progress.WithStore(store).Generation)
	if !p.Lost { // otherwise the document may still list the lost store, whose bound does not cover its own writes
		p.LostUpTo = progress.LostUpTo
	}
	if guard.ReadFence >= p.Newest {
		p.FencedStep = layout.LastStep
	}

	wanted := s.Layout
	if s.Migrating() && guard.Synced < s.Before.Number && s.Before.IsStorageNode(self) &&
		s.isNeededInPrevious(self, p) && s.canSyncWithPrevious(self, p, isAway) {
		wanted = s.Before
	}
	p.Version = wanted.Number
	p.Sync = wanted.IsStorageNode(self) && guard.Synced < p.Version
	p.Uncorrectable = p.Lost && p.Sync && !s.hasGlobalSourceFor(self)
	p.TransferRegisters = (!guard.Replacement || s.Global.Live[0].Emergency) &&
		progress.RegistersTransferred < p.Newest && slices.Contains(s.outgoing, self)
	return p, p.Sync || p.TransferRegisters
}

// isNeededInPrevious reports whether a node has a reason to get in sync with the previous version. Reads are one. The
// other is the transfer of the registers: a replacement store takes part in it only once it is in sync with some
// version, and a leaving node has no other.
func (s *RoutingState) isNeededInPrevious(self rt.NodeID, work PendingWork) bool {
	return s.readsUseVersion(s.Before.Number) ||
		(work.Lost && !s.Layout.IsStorageNode(self) && !s.hasTransferredRegisters())
}

// canSyncWithPrevious reports whether a node can get in sync with the previous version. A replacement store cannot if
// it needs the old set of a partition whose reads have moved on (see SyncTargetFor), and that set has too few sources.
// Waiting for the set's retirement is no way out, because the migration may in turn be waiting for this node.
func (s *RoutingState) canSyncWithPrevious(self rt.NodeID, work PendingWork, isAway func(rt.NodeID) bool) bool {
	if !work.Lost {
		return true
	}
	work.Version = s.Before.Number
	for view := range s.allViews() {
		target, needed := work.SyncTargetFor(self, view)
		if !needed || target.Set.Version == view.ReadSet().Version || target.Set.Emergency {
			continue
		}

		isAboutToFence := s.isReadFenced(view.ReadSet(), view.Step) && s.hasTransferredRegisters()
		isSource := func(id rt.NodeID) bool {
			n := s.Node(id)
			return n.holdsData(work.Version, view.Step) && !n.isReadFenced(work.Newest, view.Step) && !isAway(id)
		}
		if !isAboutToFence && !target.HasEnoughSources(isSource) {
			return false
		}
	}
	return true
}

// hasGlobalSourceFor reports whether a node other than self holds the global tables of a live version.
func (s *RoutingState) hasGlobalSourceFor(self rt.NodeID) bool {
	return slices.ContainsFunc(s.Global.Live, func(set layout.QuorumSet) bool {
		return slices.ContainsFunc(set.Nodes, func(id rt.NodeID) bool {
			progress := s.Node(id)
			return id != self && !progress.Lost && progress.holdsData(set.Version, layout.GlobalStep)
		})
	})
}

// readsUseVersion reports whether reads of any partition, or of the global tables, are served by the given
// version.
func (s *RoutingState) readsUseVersion(version uint64) bool {
	return s.hasView(func(view View) bool { return view.ReadSet().Version == version })
}
