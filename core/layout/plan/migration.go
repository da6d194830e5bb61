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
func (rb *reportBuilder) fillMigration() {
	g := &rb.Migration
	g.TransfersMax = layout.TransfersPerNode
	if rb.in.Previous == nil {
		return
	}

	g.Measured = len(rb.in.PartitionBytes) > 0
	sizes := slices.Clone(rb.in.PartitionBytes)
	for p, bytes := range rb.in.RowBytes {
		sizes[p*len(sizes)/len(rb.in.RowBytes)] += bytes
	}
	if g.Measured {
		g.PartitionMax = slices.Max(sizes)
		g.PartitionMean = rb.Usable.Stored / uint64(len(rb.in.PartitionBytes))
	}
	rb.moves = rb.listMoves()
	g.Replicas = len(rb.moves)
	g.Share = ratio(float64(g.Replicas), float64(len(rb.Next.Table)))
	for _, mv := range rb.moves {
		g.Bytes += mv.bytes
	}
	rb.scheduleRounds()
}

// listMoves returns the replicas that must be copied to new nodes, in partition order.
func (rb *reportBuilder) listMoves() []replicaCopy {
	var moves []replicaCopy
	size := rb.fullReplicaBytes()
	for p, after := range rb.nodeTable.after {
		before := rb.nodeTable.before[p]
		for _, to := range after {
			if slices.Contains(before, to) {
				continue
			}
			mv := replicaCopy{to: to, bytes: size}
			if len(rb.in.PartitionBytes) > 0 {
				mv.bytes = rb.in.partitionBytes(layout.Partition(p), rb.Next.Params.Partitions)
			}
			for _, n := range before {
				if !rb.in.isDown(rb.nodeTable.members[n].id) {
					mv.sources = append(mv.sources, n)
				}
			}
			moves = append(moves, rb.withFragmentSources(mv, layout.Partition(p)))
		}
	}
	return moves
}

// fullReplicaBytes returns the size of a replica in the next layout if the cluster is as full as both layouts allow.
func (rb *reportBuilder) fullReplicaBytes() uint64 {
	prev, next := rb.in.Previous, rb.Next
	size := float64(prev.Size) * float64(prev.Params.Partitions) / float64(next.Params.Partitions)
	if prev.Params.HasCode() && prev.Params.Data != next.Params.Data {
		size *= float64(prev.Params.Data) // full copies replace the fragments
	}
	if size >= float64(next.Size) {
		return next.Size
	}
	return uint64(size)
}

// withFragmentSources sets the number of sources that a move needs, assuming that all data is erasure-coded if the
// live layout has a code. A fragment is copied from its former holder if possible, and otherwise computed from k
// other fragments.
func (rb *reportBuilder) withFragmentSources(mv replicaCopy, p layout.Partition) replicaCopy {
	prev := rb.in.Previous
	mv.needed = max(1, prev.Params.Data)
	if mv.needed == 1 || prev.Params.Data != rb.Next.Params.Data {
		return mv
	}
	first, _ := p.Range(rb.Next.Params.Partitions)
	before := prev.ErasureCode(prev.PartitionOf(first))
	wanted, _ := rb.Next.ErasureCode(p).Position(rb.nodeTable.members[mv.to].id)
	for _, from := range mv.sources {
		if held, _ := before.Position(rb.nodeTable.members[from].id); held == wanted {
			mv.sources, mv.needed = []int{from}, 1
			break
		}
	}
	return mv
}

// scheduleRounds orders the moves into transfer rounds. If there are too many moves, it only computes the
// number of rounds that the busiest receiver needs.
func (rb *reportBuilder) scheduleRounds() {
	if len(rb.moves) <= layout.ScheduledMax {
		rb.Rounds = layout.TransferRounds(rb.in.Previous, rb.Next, rb.Migration.TransfersMax, rb.in.Down)
		rb.Migration.Rounds = len(rb.Rounds)
		return
	}
	most := 0
	for _, c := range rb.nodeTable.members {
		most = max(most, c.newLoad-c.kept)
	}
	rb.Migration.Rounds = (most + rb.Migration.TransfersMax - 1) / rb.Migration.TransfersMax
}
