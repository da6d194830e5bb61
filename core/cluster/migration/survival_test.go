package migration

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/sim/testtier"
)

const survivalNodes, survivalPartitions = 7, 2

// survivalModel follows the data of each partition through a series of layouts and lost nodes. All nodes know the same
// facts, and drop a partition as soon as they may.
type survivalModel struct {
	t        *testing.T
	layouts  Layouts
	routing  *RoutingState
	progress [survivalNodes]NodeProgress
	// holds records which nodes have the data that was written under the first layout.
	holds   [survivalNodes][survivalPartitions]bool
	history []string
}

func newSurvivalModel(t *testing.T, replicas int, nodes []int) *survivalModel {
	m := &survivalModel{t: t}
	for i := range m.progress {
		m.progress[i].Generation = 1
	}
	m.applyLayout(replicas, nodes)
	for _, i := range nodes {
		m.progress[i] = m.progress[i].WithSynced(1)
		for p, view := range m.routing.Partitions {
			m.holds[i][p] = slices.Contains(view.Targets(), modelNodeID(i))
		}
	}
	m.settle("start")
	return m
}

func (m *survivalModel) applyLayout(replicas int, nodes []int) {
	var roles []layout.Role
	for _, i := range nodes {
		zone := layout.ZoneName(rune('a' + i))
		roles = append(roles, layout.Role{Node: modelNodeID(i), Zone: zone, Capacity: 1 << 30})
	}
	v, err := layout.Assign(roles, layout.Params{Replicas: replicas, Partitions: survivalPartitions}, m.layouts.Layout)
	if err != nil {
		m.t.Fatal(err)
	}
	m.layouts = m.layouts.Join(m.layouts.SuccessorDelta(v, hlc.Stamp(v.Number)))
	m.settle(fmt.Sprintf("layout %d: %d replicas on %v", v.Number, replicas, nodes))
}

func (m *survivalModel) loseNode(i int) {
	m.progress[i].Lost, m.holds[i] = true, [survivalPartitions]bool{}
	m.settle(fmt.Sprint(i, " is lost"))
}

// advance lets a node take its next step in the migration, if it has one. It never waits for stragglers.
func (m *survivalModel) advance(i int) {
	self, progress := modelNodeID(i), &m.progress[i]
	always, never := func(rt.NodeID) bool { return true }, func(rt.NodeID) bool { return false }
	work, _ := m.routing.PendingWorkOf(self, nil, isNeverAway)
	switch {
	case progress.Lost:
	case work.TransferRegisters:
		progress.RegistersTransferred = work.Newest
		m.settle(fmt.Sprint(i, " transfers"))
	case m.routing.FenceableStep(self, always, never) == layout.LastStep:
		progress.ReadFenced = work.Newest
		m.settle(fmt.Sprint(i, " fences"))
	case work.Sync && m.copyData(i, work):
		*progress = progress.Join(progress.WithSynced(work.Version))
		m.settle(fmt.Sprint(i, " syncs with ", work.Version))
	}
}

// serves reports whether a node's guard admits reads from a set.
func (m *survivalModel) serves(id rt.NodeID, set layout.QuorumSet, view View) bool {
	plan := Plan{Newest: view.Layout, Anchor: set.Version, Step: view.Step}
	if set.Emergency {
		return m.routing.Guard(id, nil).checkReadFence(plan) == nil
	}
	return !m.routing.Node(id).Lost && servesReads(m.routing, id, plan)
}

// copyData copies a node's partitions, and reports whether all of them had enough sources.
func (m *survivalModel) copyData(i int, work PendingWork) bool {
	holds := m.holds[i]
	for p, view := range m.routing.Partitions {
		target, needed := work.SyncTargetFor(modelNodeID(i), view)
		if !needed {
			continue
		}
		admits := func(id rt.NodeID) bool { return m.serves(id, target.Set, view) }
		if !target.HasEnoughSources(admits) {
			return false
		}
		holds[p] = holds[p] || slices.ContainsFunc(target.Set.Nodes, func(id rt.NodeID) bool {
			return admits(id) && m.holds[id[0]][p]
		})
	}
	m.holds[i] = holds
	return true
}

// settle derives the routing state after an event, lets the nodes drop what they may, and checks the invariant.
func (m *survivalModel) settle(event string) {
	m.history = append(m.history, event)
	progress := m.progress
	node := func(id rt.NodeID) NodeProgress { return progress[id[0]] }
	m.routing = NewRoutingState(m.layouts, node, m.routing)
	if m.layouts.Stable < m.layouts.NewestNumber() && m.routing.PreviousRetired() {
		m.layouts.Stable = m.layouts.NewestNumber()
		m.routing = NewRoutingState(m.layouts, node, m.routing)
	}

	for p, view := range m.routing.Partitions {
		if !m.survives(p) {
			continue
		}
		first, _ := layout.Partition(p).Range(survivalPartitions)
		for i := range m.holds {
			ranges, _ := m.routing.DroppableRanges(modelNodeID(i))
			if slices.ContainsFunc(ranges, func(r PrefixRange) bool { return r.First <= first && first <= r.Last }) {
				m.holds[i][p] = false
			}
		}

		set := view.ReadSet()
		deniesData := func(id rt.NodeID) bool { return m.serves(id, set, view) && !m.holds[id[0]][p] }
		if !m.survives(p) {
			m.t.Fatalf("the last copy of partition %d was dropped: %s", p, strings.Join(m.history, "; "))
		} else if set.HasReadQuorum(deniesData) {
			m.t.Fatalf("reads of partition %d miss its data: %s", p, strings.Join(m.history, "; "))
		}
	}
}

func (m *survivalModel) survives(partition int) bool {
	return slices.ContainsFunc(m.holds[:], func(h [survivalPartitions]bool) bool { return h[partition] })
}

// TestSurvivingDataIsServed takes random walks through layout changes and losses of nodes. As long as any surviving
// node has a partition's data, reads find it, and its last copy is not dropped.
func TestSurvivingDataIsServed(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(testtier.Repetitions(600, 15_000)) {
		r := rand.New(rand.NewPCG(seed, 0))
		replicas := 1 + r.IntN(3)
		m := newSurvivalModel(t, replicas, r.Perm(survivalNodes)[:replicas+r.IntN(2)])
		for range 150 {
			survivors := slices.DeleteFunc(r.Perm(survivalNodes), func(i int) bool { return m.progress[i].Lost })
			switch action := r.IntN(30); {
			case action < 3 && !m.layouts.Migrating():
				replicas = min(1+r.IntN(3), len(survivors))
				m.applyLayout(replicas, survivors[:min(replicas+r.IntN(2), len(survivors))])
			case action == 3 && len(survivors) > 1:
				m.loseNode(survivors[0])
			default:
				m.advance(survivors[0])
			}
		}
	}
}

// The successor of the only replica is lost before it has copied anything, and so is the next one. The first node still
// has the data, although none of the last two layouts names it.
func TestStandInOutlivesSuccessors(t *testing.T) {
	for successors := 1; successors <= 3; successors++ {
		m := newSurvivalModel(t, 1, []int{0})
		finishMigration := func() {
			for i := range 4 * survivalNodes {
				m.advance(i % survivalNodes)
			}
		}
		for i := 1; i <= successors; i++ {
			m.applyLayout(1, []int{i})
			m.loseNode(i)
			finishMigration()
		}
		m.applyLayout(1, []int{6})
		finishMigration()
		if m.layouts.Migrating() || !m.holds[6][0] || m.holds[0][0] {
			t.Errorf("the data has not moved: %s", strings.Join(m.history, "; "))
		}
	}
}
