package layout

import "granary/core/rt"

const (
	// TransfersPerNode is the default limit on a node's concurrent partition transfers in each direction.
	TransfersPerNode = 4
	// ScheduledMax is the largest number of moves that are scheduled individually into transfer rounds.
	ScheduledMax = 20_000
)

// A layout migration proceeds in numbered steps. GlobalStep migrates the global tables, and the following
// steps, up to LastStep, migrate partitions. Zero means no step.
const (
	GlobalStep = 1
	LastStep   = 65
)

// MigrationSteps returns, for each partition of next, the migration step in which its last replica is copied.
// Steps follow the order of TransferRounds with TransfersPerNode and no node down; if there are many rounds,
// several share a step. Partitions that do not move belong to the first partition step, as do all partitions
// if more than ScheduledMax replicas move.
//
// Nodes exchange step numbers, so the result for a given pair of versions must never change between releases.
//
// Determinism and cost: as for TransferRounds.
func MigrationSteps(prev, next *Version) []int {
	steps := make([]int, next.Params.Partitions)
	var rounds [][]ReplicaMove
	if next.CountMovesFrom(prev) <= ScheduledMax {
		rounds = TransferRounds(prev, next, TransfersPerNode, nil)
	}
	const most = LastStep - GlobalStep
	perStep := (len(rounds) + most - 1) / most
	for i, round := range rounds {
		for _, m := range round {
			steps[m.Partition] = i / perStep
		}
	}
	for p := range steps {
		steps[p] += GlobalStep + 1
	}
	return steps
}

// Transfer is the round in which a node copies a replica, and the node it copies from.
type Transfer struct {
	Round int       // zero-based
	From  rt.NodeID // zero if any source will do
}

// IncomingTransfers returns the transfer of each replica that node to receives, as scheduled by TransferRounds with
// TransfersPerNode and no node down. If more than ScheduledMax replicas move, the result is empty and each
// node copies its partitions in ascending order.
//
// Determinism and cost: as for TransferRounds.
func IncomingTransfers(prev, next *Version, to rt.NodeID) map[Partition]Transfer {
	transfers := map[Partition]Transfer{}
	if next.CountMovesFrom(prev) > ScheduledMax {
		return transfers
	}
	for i, round := range TransferRounds(prev, next, TransfersPerNode, nil) {
		for _, m := range round {
			if m.To == to {
				transfers[m.Partition] = Transfer{i, m.From}
			}
		}
	}
	return transfers
}
