package migration

import (
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// modelState is a state of a migration from version 1 to version 2, in a cluster whose nodes all know the same facts.
type modelState struct {
	nodes      [5]modelNode
	stable     uint64
	lostStores int
}

// modelNode is the comparable part of a NodeProgress.
type modelNode struct {
	generation, since, synced, transferred, fenced uint64
	lost                                           bool
}

// modelLayout describes a layout of the nodes first to last, each in a zone of its own.
type modelLayout struct{ first, last, replicas int }

func modelNodeID(i int) rt.NodeID { return rt.NodeID{byte(i), 1} }

func isNeverAway(rt.NodeID) bool { return false }

func (l modelLayout) assign(t *testing.T, before *layout.Version) *layout.Version {
	var roles []layout.Role
	for i := l.first; i <= l.last; i++ {
		zone := layout.ZoneName(rune('a' + i))
		roles = append(roles, layout.Role{Node: modelNodeID(i), Zone: zone, Capacity: 1 << 30})
	}
	v, err := layout.Assign(roles, layout.Params{Replicas: l.replicas, Partitions: 4}, before)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// migrationModel applies the rules of this package as packages membership and rebalance do.
type migrationModel struct {
	before, after        *layout.Version
	nodes, lostStoresMax int
}

func (m migrationModel) routing(s modelState) *RoutingState {
	layouts := Layouts{Layout: m.after, Before: m.before, Stable: s.stable}
	return NewRoutingState(layouts, func(id rt.NodeID) NodeProgress {
		n := s.nodes[id[0]]
		return NodeProgress{
			Generation:           n.generation,
			Since:                n.since,
			Synced:               n.synced,
			RegistersTransferred: n.transferred,
			ReadFenced:           n.fenced,
			Lost:                 n.lost,
		}
	}, nil)
}

// servesReads reports whether a node is in sync with the anchor of a plan, and has no read fence for it.
func servesReads(r *RoutingState, id rt.NodeID, plan Plan) bool {
	return r.Guard(id, nil).checkReadFence(plan) == nil && r.Node(id).holdsData(plan.Anchor, plan.Step)
}

// canSync reports whether enough sources admit a node for each of its partitions.
func canSync(r *RoutingState, self rt.NodeID, work PendingWork) bool {
	for view := range r.allViews() {
		target, needed := work.SyncTargetFor(self, view)
		plan := Plan{Newest: work.Newest, Anchor: target.Set.Version, Step: view.Step}
		admits := func(id rt.NodeID) bool { return servesReads(r, id, plan) }
		if needed && !target.HasEnoughSources(admits) {
			return false
		}
	}
	return true
}

// successors returns the states that follow s without a fault, and those that follow after a fault: a node loses its
// store, with or without the record of its read fence, or raises that fence while the stragglers are away. A store
// without that record may also have a document in which the migration has not ended.
func (m migrationModel) successors(s modelState) (steps, faults []modelState) {
	r, always := m.routing(s), func(rt.NodeID) bool { return true }
	if s.stable == 1 && r.PreviousRetired() {
		s.stable = 2
		return []modelState{s}, nil
	}

	for i := range m.nodes {
		if s.nodes[i].lost {
			continue
		}
		self := modelNodeID(i)
		with := func(change func(*modelNode)) modelState {
			next := s
			change(&next.nodes[i])
			return next
		}
		work, _ := r.PendingWorkOf(self, nil, isNeverAway)
		if work.Sync && canSync(r, self, work) {
			p := r.Node(self).WithSynced(work.Version)
			steps = append(steps, with(func(n *modelNode) { n.since, n.synced = p.Since, p.Synced }))
		}
		if work.TransferRegisters {
			steps = append(steps, with(func(n *modelNode) { n.transferred = 2 }))
		}

		fenced := with(func(n *modelNode) { n.fenced = 2 })
		waits := func(rt.NodeID) bool { return !r.ReadsBlocked(always) }
		if r.FenceableStep(self, always, waits) == layout.LastStep {
			steps = append(steps, fenced)
		} else if r.FenceableStep(self, always, func(rt.NodeID) bool { return false }) == layout.LastStep {
			faults = append(faults, fenced)
		}

		if s.lostStores < m.lostStoresMax {
			lost := with(func(n *modelNode) {
				n.generation = 2
				n.since = 0
				n.synced = 0
			})
			lost.lostStores++
			faults = append(faults, lost)
			if s.lostStores == 0 { // doing so for every loss takes twice as long
				lost.nodes[i].transferred, lost.nodes[i].fenced = 0, 0
				faults = append(faults, lost)
				lost.stable = 1
				faults = append(faults, lost)
			}
		}
	}
	return steps, faults
}

// isReadable reports whether every partition has a live set in which a read quorum is in sync and has no read fence.
func isReadable(r *RoutingState) bool {
	for view := range r.allViews() {
		if !slices.ContainsFunc(view.Live, func(set layout.QuorumSet) bool {
			plan := Plan{Newest: view.Layout, Anchor: set.Version, Step: view.Step}
			return set.HasReadQuorum(func(id rt.NodeID) bool { return servesReads(r, id, plan) })
		}) {
			return false
		}
	}
	return true
}

// finalStates returns the reachable states in which no step is possible without a fault. It checks invariant 4 in all
// reachable states.
func (m migrationModel) finalStates(t *testing.T) (final []modelState) {
	first := modelState{stable: 1}
	for i := range m.nodes {
		if first.nodes[i].generation = 1; m.before.IsStorageNode(modelNodeID(i)) {
			first.nodes[i].since, first.nodes[i].synced = 1, 1
		}
	}

	seen := map[modelState]bool{first: true}
	for queue := []modelState{first}; len(queue) > 0; queue = queue[1:] {
		if s := queue[0]; s.lostStores == 0 && !isReadable(m.routing(s)) {
			t.Fatalf("no read quorum: %+v", s.nodes[:m.nodes])
		}
		steps, faults := m.successors(queue[0])
		if len(steps) == 0 {
			final = append(final, queue[0])
		}
		for _, next := range slices.Concat(steps, faults) {
			if !seen[next] {
				seen[next], queue = true, append(queue, next)
			}
		}
	}
	return final
}

// withLeavingStoresDeclaredLost plays the operator who gives up the leaving nodes that have lost their stores, and then
// takes steps until none is left.
func (m migrationModel) withLeavingStoresDeclaredLost(s modelState) modelState {
	for i := range m.nodes {
		s.nodes[i].lost = s.nodes[i].generation > 1 && !m.after.IsStorageNode(modelNodeID(i))
	}
	for steps, _ := m.successors(s); len(steps) > 0; steps, _ = m.successors(s) {
		s = steps[0]
	}
	return s
}

// TestEveryMigrationEnds visits every order of the steps of a migration and of lost stores. The migration finishes
// unless several stores were lost that form a write quorum. Then the new replicas have their data and wait only for
// former ones, which an operator can declare lost, or the nodes report a deadlock, so that the operator merges them.
func TestEveryMigrationEnds(t *testing.T) {
	for name, change := range map[string][2]modelLayout{
		"replace one of 1": {{0, 0, 1}, {1, 1, 1}},
		"replace one of 2": {{0, 1, 2}, {1, 2, 2}},
		"replace one of 3": {{0, 2, 3}, {1, 3, 3}},
		"replace one of 4": {{0, 3, 4}, {1, 4, 4}},
		"replace two of 3": {{0, 2, 3}, {2, 4, 3}},
		"add to 2":         {{0, 1, 2}, {0, 2, 2}},
		"add to 3":         {{0, 2, 3}, {0, 3, 3}},
		"remove from 3":    {{0, 2, 2}, {1, 2, 2}},
		"remove from 4":    {{0, 3, 3}, {1, 3, 3}},
		"1 to 3 replicas":  {{0, 0, 1}, {0, 2, 3}},
		"2 to 3 replicas":  {{0, 1, 2}, {0, 2, 3}},
		"3 to 2 replicas":  {{0, 2, 3}, {1, 2, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			if change[0].last >= 3 {
				testtier.SkipSlow(t)
			}
			m := migrationModel{
				before:        change[0].assign(t, nil),
				nodes:         max(change[0].last, change[1].last) + 1,
				lostStoresMax: testtier.Repetitions(2, 3),
			}
			m.after = change[1].assign(t, m.before)
			tolerated := max(1, min(m.before.QuorumSet(0).Write, m.after.QuorumSet(0).Write)-1)
			for _, s := range m.finalStates(t) {
				r := m.routing(s)
				if s.lostStores > tolerated {
					if r.HasDeadlock() {
						continue
					}
					r = m.routing(m.withLeavingStoresDeclaredLost(s))
				}
				if r.Migrating() || len(r.UnsyncedNodes()) > 0 {
					t.Fatalf("stuck after %d lost stores: %+v", s.lostStores, s.nodes[:m.nodes])
				}
			}
		})
	}
}

// TestInSyncReplicas: a node counts only while it is in a live set and holds that set's data. One that is given a
// partition may still have old rows of it, so it does not count before it has copied.
func TestInSyncReplicas(t *testing.T) {
	m := migrationModel{before: modelLayout{0, 1, 2}.assign(t, nil)}
	m.after = modelLayout{1, 2, 2}.assign(t, m.before)
	old, copied := modelNode{generation: 1, since: 1, synced: 1}, modelNode{generation: 1, since: 1, synced: 2}
	for name, c := range map[string]struct {
		state modelState
		want  [3]bool
	}{
		"migrating": {modelState{stable: 1, nodes: [5]modelNode{old, old, old}}, [3]bool{true, true, false}},
		"straggler": {modelState{stable: 2, nodes: [5]modelNode{old, copied, old}}, [3]bool{1: true}},
		"reads have moved": {modelState{stable: 1, nodes: [5]modelNode{old, copied, copied}},
			[3]bool{1: true, true}},
		"finished": {modelState{stable: 2, nodes: [5]modelNode{old, copied, copied}}, [3]bool{1: true, true}},
	} {
		for i, want := range c.want {
			if got := m.routing(c.state).IsInSyncReplica(modelNodeID(i), 0); got != want {
				t.Errorf("%s: node %d: got %v, want %v", name, i, got, want)
			}
		}
	}
}

// TestRetirementIsProvedAgain: a node that learned of the end of a migration before it raised its read fence records
// the fence once another is lost with its store. A node that has missed the end could otherwise never derive it.
func TestRetirementIsProvedAgain(t *testing.T) {
	m := migrationModel{before: modelLayout{0, 2, 3}.assign(t, nil)}
	m.after = modelLayout{1, 3, 3}.assign(t, m.before)
	copied, fenced := modelNode{generation: 1, synced: 2}, modelNode{generation: 1, synced: 2, fenced: 2}
	s := modelState{stable: 2, nodes: [5]modelNode{fenced, fenced, copied, copied}}
	if step := m.routing(s).FenceableStep(modelNodeID(2), nil, nil); step != 0 {
		t.Errorf("without a lost store, the node fences step %d", step)
	}
	s.nodes[0] = modelNode{generation: 2}
	if step := m.routing(s).FenceableStep(modelNodeID(2), nil, nil); step != layout.LastStep {
		t.Errorf("after a lost store, the node fences step %d", step)
	}
}

// A leaving node has lost the record of its transfer with its store, and another old voter is dead. The fence of the
// third proves the transfer, so the replacement can raise the second fence.
func TestReadFenceProvesTransfer(t *testing.T) {
	m := migrationModel{before: modelLayout{0, 2, 3}.assign(t, nil)}
	m.after = modelLayout{1, 3, 3}.assign(t, m.before)
	copied := modelNode{generation: 1, synced: 2}
	s := modelState{stable: 1, nodes: [5]modelNode{{generation: 2}, copied, copied, copied}}
	s.nodes[1].transferred = 2
	if step := m.routing(s).FenceableStep(modelNodeID(0), isNeverAway, nil); step != 0 {
		t.Errorf("without a proof of the transfer, the node fences step %d", step)
	}
	s.nodes[1].fenced = 2
	if step := m.routing(s).FenceableStep(modelNodeID(0), nil, nil); step != layout.LastStep {
		t.Errorf("after another node, the node fences step %d", step)
	}
}

// A replacement store skips the old version if it would have to wait for a dead node of a set whose reads have moved.
func TestReplacementDoesNotWaitForDeadSource(t *testing.T) {
	m := migrationModel{before: modelLayout{0, 2, 3}.assign(t, nil)}
	m.after = modelLayout{1, 3, 3}.assign(t, m.before)
	self := modelNodeID(1)
	dead := modelNodeID(0)
	steps := StepsDone{2, layout.GlobalStep}
	r := NewRoutingState(Layouts{Layout: m.after, Before: m.before, Stable: 1}, func(id rt.NodeID) NodeProgress {
		switch id {
		case self:
			return NodeProgress{Generation: 2}
		case dead:
			return NodeProgress{Generation: 1, Since: 1, Synced: 1}
		case modelNodeID(3):
			return NodeProgress{Generation: 1, SyncedSteps: steps}
		}
		return NodeProgress{Generation: 1, Since: 1, Synced: 1, SyncedSteps: steps}
	}, nil)
	r.Global.Read = 1 // reads of the global tables have moved, and those of the partitions have not

	if work, _ := r.PendingWorkOf(self, nil, isNeverAway); work.Version != 1 {
		t.Errorf("with all sources, the store syncs with version %d", work.Version)
	}
	if work, _ := r.PendingWorkOf(self, nil, func(id rt.NodeID) bool { return id == dead }); work.Version != 2 {
		t.Errorf("with a dead source, the store syncs with version %d", work.Version)
	}
}

// The generation of a store's work changes as soon as the document lists a rival store, and not again when the store
// has overtaken it. The migrator starts its copies over when it changes.
func TestGenerationOfPendingWork(t *testing.T) {
	layouts := Layouts{Layout: modelLayout{0, 2, 3}.assign(t, nil), Stable: 1}
	for _, c := range []struct {
		listed           string
		generation, want uint64
	}{{"lost", 1, 2}, {"own", 2, 2}, {"rival", 2, 3}, {"own", 3, 3}} {
		r := NewRoutingState(layouts, func(rt.NodeID) NodeProgress {
			return NodeProgress{Generation: c.generation, Store: []byte(c.listed)}
		}, nil)
		if work, _ := r.PendingWorkOf(modelNodeID(0), []byte("own"), isNeverAway); work.Generation != c.want {
			t.Errorf("%+v: got generation %d", c, work.Generation)
		}
	}
}

// Whatever a node has reported, the others take it for in sync exactly if its own guard does. In particular, the steps
// that a straggler has finished say nothing about the next migration, which numbers its steps anew.
func TestRoutingAgreesWithGuards(t *testing.T) {
	env := sched.New(sched.Options{Seed: 1}).NewEnv(rt.NodeID{1}, "replica")
	second := modelLayout{1, 3, 3}.assign(t, modelLayout{0, 2, 3}.assign(t, nil))
	layouts := Layouts{Layout: modelLayout{2, 4, 3}.assign(t, second), Before: second, Stable: 2}
	straggler := modelNodeID(3)
	reports := []StepsDone{{}, {2, layout.GlobalStep}, {2, layout.LastStep - 1}, {3, layout.LastStep - 1}}
	for synced := range uint64(4) {
		for _, steps := range reports {
			progress := NodeProgress{Generation: 1, Since: min(synced, 1), Synced: synced, SyncedSteps: steps}
			r := NewRoutingState(layouts, func(id rt.NodeID) NodeProgress {
				if id == straggler {
					return progress
				}
				return NodeProgress{Generation: 1, Since: 1, Synced: 2}
			}, nil)

			first, _ := layout.Partition(0).Range(len(r.Partitions))
			_, isCounted := r.FirstInSyncReplica(first, func(id rt.NodeID) bool { return id == straggler })
			if serves := r.Guard(straggler, nil).isInSync(env, r.Partitions[0].Plan()); isCounted != serves {
				t.Errorf("%+v: counted as in sync: %v, serves reads: %v", progress, isCounted, serves)
			}
		}
	}
}
