package plan

import (
	"slices"

	"granary/core/layout"
)

// replicaCopy is one replica to copy. Nodes are indices into nodeTable.members.
type replicaCopy struct {
	to      int
	sources []int // previous holders that are online
	needed  int   // number of sources that must each send bytes
	bytes   uint64
}

// fillMigration sets Report.Migration from the replicas to copy.
func (m *reportBuilder) fillMigration() {
	g := &m.Migration
	g.TransfersMax = layout.TransfersPerNode
	if m.in.Previous == nil {
		return
	}

	g.Measured = len(m.in.PartitionBytes) > 0
	for _, bytes := range m.in.PartitionBytes {
		g.PartitionMax = max(g.PartitionMax, bytes)
	}

	if g.Measured {
		g.PartitionMean = m.Usable.Stored / uint64(len(m.in.PartitionBytes))
	}
	m.moves = m.listMoves()
	g.Replicas = len(m.moves)
	g.Share = ratio(float64(g.Replicas), float64(len(m.Next.Table)))
	for _, mv := range m.moves {
		g.Bytes += mv.bytes
	}
	m.scheduleRounds()
}

// listMoves returns the replicas that must be copied to new nodes, in partition order.
func (m *reportBuilder) listMoves() []replicaCopy {
	var moves []replicaCopy
	for p, after := range m.nodeTable.after {
		before := m.nodeTable.before[p]
		for _, to := range after {
			if slices.Contains(before, to) {
				continue
			}
			mv := replicaCopy{to: to, bytes: m.Next.Size}
			if len(m.in.PartitionBytes) > 0 {
				mv.bytes = m.in.partitionBytes(layout.Partition(p), m.Next.Params.Partitions)
			}
			for _, n := range before {
				if !m.in.isDown(m.nodeTable.members[n].id) {
					mv.sources = append(mv.sources, n)
				}
			}
			moves = append(moves, m.withFragmentSources(mv, layout.Partition(p)))
		}
	}
	return moves
}

// withFragmentSources sets the number of sources that a move needs, assuming that all data is erasure-coded if the
// live layout has a code. A fragment is copied from its former holder if possible, and otherwise computed from k
// other fragments.
func (m *reportBuilder) withFragmentSources(mv replicaCopy, p layout.Partition) replicaCopy {
	prev := m.in.Previous
	if mv.needed = max(1, prev.Params.Data); mv.needed == 1 || prev.Params.Data != m.Next.Params.Data {
		return mv
	}
	first, _ := p.Range(m.Next.Params.Partitions)
	before := prev.ErasureCode(prev.PartitionOf(first))
	wanted, _ := m.Next.ErasureCode(p).Position(m.nodeTable.members[mv.to].id)
	for _, from := range mv.sources {
		if held, _ := before.Position(m.nodeTable.members[from].id); held == wanted {
			mv.sources, mv.needed = []int{from}, 1
			break
		}
	}
	return mv
}

// scheduleRounds orders the moves into transfer rounds. If there are too many moves, it only computes the
// number of rounds that the busiest receiver needs.
func (m *reportBuilder) scheduleRounds() {
	if len(m.moves) <= layout.ScheduledMax {
		m.Rounds = layout.TransferRounds(m.in.Previous, m.Next, m.Migration.TransfersMax, m.in.Down)
		m.Migration.Rounds = len(m.Rounds)
		return
	}
	most := 0
	for _, c := range m.nodeTable.members {
		most = max(most, c.newLoad-c.kept)
	}
	m.Migration.Rounds = (most + m.Migration.TransfersMax - 1) / m.Migration.TransfersMax
}
